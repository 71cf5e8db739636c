//! Pictures of pages. Those of the manual are made anew by the first run after the look of the pages has changed.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use sha2::{Digest, Sha256};

use crate::web_ui::browser::Browser;

const IN_THE_MANUAL: [&str; 3] = ["overview.png", "task.png", "why-not.png"];
/// What decides how pages look.
const SOURCES: [&str; 2] = ["master/pages/assets", "master/pages/src/html"];

fn folder() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("pictures")
}

/// Saves the page in `target/tmp/pictures`.
pub(crate) fn take(browser: &Browser, name: &str) -> Result<()> {
    fs::create_dir_all(folder())?;
    Ok(fs::write(folder().join(format!("{name}.png")), browser.screenshot()?)?)
}

/// No two runs give the same pixels, so a checksum of the sources says whether the manual's pictures are old.
pub(crate) fn renew_the_manual() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut hash = Sha256::new();
    for source in SOURCES {
        let mut files = fs::read_dir(root.join(source))?
            .map(|entry| Ok(entry?.path()))
            .collect::<Result<Vec<_>>>()?;
        files.sort();
        for file in files {
            hash.update(fs::read(file)?);
        }
    }
    let (manual, checksum) = (root.join("docs/pictures"), hex::encode(hash.finalize()) + "\n");
    let stamp = manual.join("pages.sha256");
    if fs::read_to_string(&stamp).is_ok_and(|recorded| recorded == checksum) {
        return Ok(());
    }
    for name in IN_THE_MANUAL {
        fs::copy(folder().join(name), manual.join(name))?;
    }
    Ok(fs::write(stamp, checksum)?)
}

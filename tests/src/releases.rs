//! The data directories of earlier releases in `tests/releases/`, and the binaries of some.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

/// Unpacks an archive as the `--work_dir` `folder`.
pub fn unpack(archive: &str, folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(archive);
    let mut tar = Command::new("tar");
    tar.arg("-xzf")
        .arg(archive)
        .arg("--strip-components=1")
        .arg("-C")
        .arg(folder);
    ensure!(tar.status()?.success(), "{tar:?} failed");
    Ok(())
}

/// The binary of the last release: `MESORAFT_PREVIOUS_BIN`, or what `cargo xtask` has built from the git history.
pub fn previous_binary() -> Result<PathBuf> {
    crate::framework::client("MESORAFT_PREVIOUS_BIN", "previous/quick/mesoraft")
}

/// The same for 0.6.0, which writes the data that cannot be a sample, because it has private keys and certificates that expire.
pub fn binary_of_0_6() -> Result<PathBuf> {
    crate::framework::client("MESORAFT_0_6_BIN", "0.6.0/quick/mesoraft")
}

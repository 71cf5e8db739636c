//! Moves a running node to a newly installed binary: the executor exits, and its shell starts it again from its checkpoint.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use tokio::process::Command;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// The executor's shell restarts it after any code above 128. This one is that of SIGHUP.
pub(super) const RESTART_CODE: i32 = 129;

/// Returns once the name that this process was started by leads to another binary that can take over.
pub(super) async fn installed() {
    let program = PathBuf::from(env::args_os().next().unwrap_or_default());
    let running = identity(&program);
    let (mut previous, mut rejected) = (running, None);
    loop {
        sleep(INTERVAL).await;
        let found = identity(&program);
        // A file that has changed since the last look may still be being written.
        if std::mem::replace(&mut previous, found) != found || found.is_none() || found == running {
            continue;
        }
        match probe(&program).await {
            Ok(()) => return,
            Err(_) if rejected == found => {}
            Err(error) => tracing::warn!(error, "not switching to the newly installed binary"),
        }
        rejected = found;
    }
}

/// Inode, size and modification time of the file that a shell would run.
fn identity(program: &Path) -> Option<(u64, u64, i64)> {
    let file = match program.components().count() {
        1 => env::split_paths(&env::var_os("PATH")?).find_map(|folder| fs::metadata(folder.join(program)).ok()),
        _ => fs::metadata(program).ok(),
    }?;
    Some((file.ino(), file.size(), file.mtime()))
}

/// A binary that does not start would end the node, and an older one may not understand the checkpoint.
async fn probe(program: &Path) -> Result<(), String> {
    let output = timeout(
        PROBE_TIMEOUT,
        Command::new(program).arg("--version").kill_on_drop(true).output(),
    )
    .await;
    let output = output
        .map_err(|_| "it hangs")?
        .map_err(|error| format!("it does not start: {error}"))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    match printed.strip_prefix("mesoraft ").and_then(release) {
        None => Err(format!("it prints no version ({})", output.status)),
        found if found < release(env!("CARGO_PKG_VERSION")) => Err(format!("{} is older", printed.trim())),
        _ => Ok(()),
    }
}

fn release(version: &str) -> Option<Vec<u64>> {
    version
        .split(|it: char| !it.is_ascii_digit())
        .take(3)
        .map(|number| number.parse().ok())
        .collect()
}

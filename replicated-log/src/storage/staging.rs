//! Replaces the log and the snapshots in one step, and keeps the old files. All calls block.
//!
//! ```text
//! repair.new/       being written; a start removes it
//! repair.done/      complete; a start moves its content into place
//! damaged/SECONDS/  the files that one repair replaced, and its reason
//! ```

use std::collections::BTreeMap;
use std::io;

use crate::storage::directory::{Directory, LOG, SNAPSHOTS};

const STAGED: &str = "repair.new";
const COMMITTED: &str = "repair.done";
const DAMAGED: &str = "damaged";
const REASON: &str = "reason";
/// Repairs whose files are kept, and repairs within [`WINDOW_SECONDS`].
const REPAIRS_MAX: usize = 3;
const WINDOW_SECONDS: u64 = 24 * 3600;

/// The reasons of the latest repairs, by their time in seconds since the Unix epoch.
#[derive(Clone, Debug, Default)]
pub(crate) struct PastRepairs(BTreeMap<u64, String>);

impl PastRepairs {
    pub(crate) fn read(data: &Directory) -> io::Result<PastRepairs> {
        let damaged = data.child(DAMAGED);
        let repair = |name: &String| {
            let reason = match damaged.child(name).read(REASON) {
                Ok(reason) => String::from_utf8_lossy(&reason.unwrap_or_default()).into_owned(),
                Err(error) => format!("the reason is unreadable: {error}"),
            };
            Some((name.parse().ok()?, reason))
        };
        Ok(PastRepairs(damaged.names()?.iter().filter_map(repair).collect()))
    }

    /// The reasons of the last day, oldest first.
    pub(crate) fn recent(&self, now_micros: u64) -> Vec<String> {
        let recent = self
            .0
            .iter()
            .filter(|(at, _)| at.abs_diff(now_micros / 1_000_000) < WINDOW_SECONDS);
        recent.map(|(_, reason)| reason.clone()).collect()
    }

    /// Why no further repair is attempted now.
    pub(crate) fn limit(&self, data: &Directory, now_micros: u64) -> Option<String> {
        (self.recent(now_micros).len() >= REPAIRS_MAX).then(|| {
            let damaged = data.child(DAMAGED);
            format!("paused after {REPAIRS_MAX} repairs within a day: replace the disk, or delete {damaged} to resume")
        })
    }
}

/// Adds a repair to the history, and deletes the files of the oldest.
pub(crate) fn record(data: &Directory, now_micros: u64, reason: &str) -> io::Result<()> {
    let (damaged, PastRepairs(earlier)) = (data.child(DAMAGED), PastRepairs::read(data)?);
    for old in earlier.keys().rev().skip(REPAIRS_MAX - 1) {
        damaged.remove(&old.to_string())?;
    }
    let next = earlier.keys().last().map_or(0, |last| last.saturating_add(1));
    let directory = damaged.child(&next.max(now_micros / 1_000_000).to_string());
    directory.ensure()?;
    directory.write_durably(REASON, reason.as_bytes())
}

/// An empty directory for a new log, and optionally new snapshots.
pub(crate) fn begin(data: &Directory) -> io::Result<Directory> {
    discard(data)?;
    if !data.has_space()? {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let staged = data.child(STAGED);
    staged.ensure()?;
    Ok(staged)
}

pub(crate) fn discard(data: &Directory) -> io::Result<()> {
    data.remove(STAGED)
}

/// Makes the staged files, which must be durable, the current ones.
pub(crate) fn commit(data: &Directory) -> io::Result<()> {
    data.child(STAGED).sync()?;
    data.rename(STAGED, data, COMMITTED)?;
    finish(data)
}

/// Completes a commit, if one has begun.
pub(crate) fn finish(data: &Directory) -> io::Result<()> {
    if !data.has(COMMITTED)? {
        return Ok(());
    }
    data.sync()?;
    let latest = PastRepairs::read(data)?.0.into_keys().last().unwrap_or_default();
    let (new, old) = (data.child(COMMITTED), data.child(DAMAGED).child(&latest.to_string()));
    old.ensure()?;
    for name in [SNAPSHOTS, LOG] {
        if !new.has(name)? {
            continue;
        }
        if data.has(name)? {
            data.rename(name, &old, name)?;
            old.sync()?;
            data.sync()?;
        }
        new.rename(name, data, name)?;
        data.sync()?;
    }
    data.remove(COMMITTED)?;
    data.sync()
}

/// Where the log or the snapshots are, for a reader that changes nothing.
pub(crate) fn locate(data: &Directory, name: &str) -> io::Result<Directory> {
    let new = data.child(COMMITTED);
    Ok(if new.has(name)? {
        new.child(name)
    } else {
        data.child(name)
    })
}

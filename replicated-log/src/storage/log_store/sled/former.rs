//! Directories written by 8f52d2f: their values are so large that sled keeps some of them in files of their own, which are
//! lost with the power.
//!
//! Such a directory is written anew beside the old one, once, and takes its place when all of it is durable. Whatever ends a start
//! meanwhile leaves the old one as it was.
//!
//! ```text
//! log  log.new        the new one is being written
//! log.old  log.new    for a moment; the old one gets its name back
//! log  log.old        the new one counts, the old one is removed
//! ```

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::super::layout::OpenError;
use super::super::{NodeRecord, Recovered};
use super::SledDisk;
use crate::storage::durable;

/// Ending of a directory that is not complete.
const NEW: &str = "new";
/// Ending of one whose place was taken.
const OLD: &str = "old";

/// Where the log is that belongs into `directory`, for who changes nothing.
pub(crate) fn place_of(directory: &Path) -> PathBuf {
    let old = directory.with_extension(OLD);
    if old.exists() && !directory.exists() {
        old
    } else {
        directory.to_owned()
    }
}

/// Ends what an earlier start could not: afterwards the log is in `directory`, if there is one, and nothing beside it.
pub(super) fn finish_rewriting(directory: &Path) -> io::Result<()> {
    let (new, old) = (directory.with_extension(NEW), directory.with_extension(OLD));
    if old.exists() && !directory.exists() {
        fs::rename(&old, directory)?;
        sync_parent(directory)?;
    }
    remove(&new)?;
    remove(&old)
}

/// Writes what was recovered from `directory` into a new one, which takes its place. Nobody may have it open.
pub(super) fn rewrite(directory: &Path, node: &NodeRecord, recovered: &Recovered) -> Result<(), OpenError> {
    tracing::info!(
        entries = recovered.entries.len(),
        "rewriting the log: an earlier release left records in it that would not survive a power loss"
    );
    let (new, old) = (directory.with_extension(NEW), directory.with_extension(OLD));
    remove(&new)?;
    if let Err(error) = SledDisk::create(&new.as_path().into(), node, recovered) {
        // It may have filled the disk.
        remove(&new)?;
        return Err(error);
    }
    fs::rename(directory, &old)?;
    fs::rename(&new, directory)?;
    sync_parent(directory)?;
    Ok(remove(&old)?)
}

fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn sync_parent(directory: &Path) -> io::Result<()> {
    directory.parent().map_or(Ok(()), durable::sync_directory)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use openraft::EntryPayload;
    use tempfile::TempDir;

    use super::super::super::codec::{encode_record, split_record};
    use super::super::super::{Change, ClusterId, ClusterRecord, Disk, keys};
    use super::super::open;
    use super::*;
    use crate::types::type_config::{CommandGroup, Entry, log_id, vote};

    fn node() -> NodeRecord {
        NodeRecord {
            node_id: 1,
            cluster_name: "former".into(),
        }
    }

    fn entry(index: u64) -> Entry {
        let bytes = if index == 20 { 300_000 } else { 30_000 };
        let commands = vec![vec![index as u8; bytes].into()];
        Entry {
            log_id: log_id(1, index),
            payload: EntryPayload::Normal(CommandGroup::new(0, index, commands)),
        }
    }

    fn files_apart(log: &Path) -> usize {
        fs::read_dir(log.join("blobs")).unwrap().count()
    }

    /// A log as 8f52d2f left it, purged up to index 2.
    fn former() -> (TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let log = root.path().join("log");
        let (mut disk, _) = open(&log, &node()).unwrap();
        let beside = [
            Change::Cluster(ClusterRecord::founded(ClusterId([7; 16]))),
            Change::Vote(vote(4, 1, false)),
            Change::Purge(log_id(1, 2)),
        ];
        disk.write(&beside).unwrap();
        for index in 3..40 {
            let record = encode_record(&[entry(index)]).unwrap();
            for (part, value) in (0..).zip(split_record(record, 96 << 10)) {
                let tree = &disk.layout().trees.log;
                tree.insert(keys::log_key(index, part), value).unwrap();
            }
        }
        disk.write(&[Change::Committed(Some(log_id(1, 30)))]).unwrap();
        disk.make_durable().unwrap();
        drop(disk);
        assert!(files_apart(&log) > 0);
        (root, log)
    }

    /// Starts on it, and once more after another write.
    fn assert_is_whole(root: &TempDir, log: &Path) {
        for end in [40, 41] {
            let (mut disk, found) = open(log, &node()).unwrap();
            assert!(
                found.entries == (3..end).map(entry).collect::<Vec<_>>(),
                "other entries"
            );
            assert_eq!(found.cluster, Some(ClusterRecord::founded(ClusterId([7; 16]))));
            assert_eq!(found.vote, Some(vote(4, 1, false)));
            assert_eq!(
                (found.purged, found.committed),
                (Some(log_id(1, 2)), Some(log_id(1, 30)))
            );
            disk.write(&[Change::Append(vec![entry(end)])]).unwrap();
            disk.make_durable().unwrap();
            assert_eq!(files_apart(log), 0);
            assert_eq!(
                fs::read_dir(root.path()).unwrap().count(),
                1,
                "something is left beside it"
            );
        }
    }

    #[test]
    fn a_log_of_8f52d2f_is_written_anew_with_all_that_is_in_it() {
        let (root, log) = former();
        assert_is_whole(&root, &log);
    }

    #[test]
    fn whatever_ends_a_start_meanwhile_the_next_one_finds_all_of_it() {
        let (new, old) = ("log.new", "log.old");
        for left in [[new].as_slice(), &[old, new], &[old]] {
            let (root, log) = former();
            if left.contains(&old) && left.contains(&new) {
                fs::rename(&log, root.path().join(old)).unwrap();
            }
            for name in left {
                fs::create_dir_all(root.path().join(name)).unwrap();
            }
            finish_rewriting(&log).unwrap();
            assert!(log.exists(), "{left:?}");
            assert_is_whole(&root, &log);
        }
    }
}

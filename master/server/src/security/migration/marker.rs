//! The file that tells a starting master of a migration in progress. Some frameworks exit if they are rejected even once.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use enrollment::Migration;

use crate::master::LOG_DIRECTORY;

pub(super) fn path(work_dir: &Path) -> PathBuf {
    work_dir.join("migration.json")
}

/// Without a usable file, the master enforces everything until it has caught up.
pub(super) fn read(work_dir: &Path) -> Option<Migration> {
    let path = path(work_dir);
    let has_log = (work_dir.join(LOG_DIRECTORY).read_dir()).is_ok_and(|mut entries| entries.next().is_some());
    let read = || match has_log {
        true => Ok(Some(serde_json::from_slice(&fs::read(&path)?)?)),
        // It is that of a cluster which the machine has left.
        false => write(&path, None).map(|()| None),
    };
    read().unwrap_or_else(|error: io::Error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(path = %path.display(), %error, "ignoring the saved state of the migration");
        }
        None
    })
}

pub(super) fn write(path: &Path, migration: Option<&Migration>) -> io::Result<()> {
    match migration {
        Some(migration) => {
            let mut file = File::create(path)?;
            file.write_all(&serde_json::to_vec(migration)?)?;
            file.sync_all()?;
        }
        None => match fs::remove_file(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            removed => removed?,
        },
    }
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

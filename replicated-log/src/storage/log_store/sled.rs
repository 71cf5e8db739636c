//! The disk of a real replica: a sled database, and our own `fdatasync`.
//!
//! sled's `flush` on Linux ends in `sync_file_range`, which survives the death of the process but not the loss of
//! power. So after each flush the file sled writes to is synced once more through a second handle, and only then is a
//! change reported as durable. That file, `db`, holds all that sled has (`trees` says how, and `former` what becomes
//! of directories in which it does not). What is in the trees is the concern of `layout`.

#[cfg(test)]
mod crash;
#[cfg(test)]
mod damage;
mod files;
mod former;
mod open;
#[cfg(test)]
mod power_loss;
mod scan;
pub(super) mod segments;
mod trees;

use std::io;

pub(crate) use self::files::remove_derived;
pub(crate) use self::former::place_of;
#[cfg(test)]
pub(crate) use self::open::open;
pub(crate) use self::open::{open_or_upgrade, read};
pub(super) use self::scan::Scan;
pub(super) use self::trees::SledTrees;

type SledDisk = super::LogDisk<SledTrees>;

fn sled_error(error: ::sled::Error) -> io::Error {
    match error {
        ::sled::Error::Io(error) if error.kind() == io::ErrorKind::StorageFull => io::Error::new(
            io::ErrorKind::StorageFull,
            "the disk became full in the middle of a write; free disk space and restart the replica",
        ),
        ::sled::Error::Io(error) => error,
        error @ (::sled::Error::Corruption { .. } | ::sled::Error::ReportableBug(_)) => {
            io::Error::new(io::ErrorKind::InvalidData, error.to_string())
        }
        other => io::Error::other(other.to_string()),
    }
}

/// Hooks with which tests leave out the sync or watch it. Not in release builds.
#[cfg(test)]
pub(crate) mod testing {
    use std::sync::Arc;

    /// Called after each sync.
    type Hook = Arc<dyn Fn() + Send + Sync>;

    #[derive(Clone, Default)]
    pub(crate) struct SyncControl {
        pub(crate) leave_out: bool,
        pub(crate) after: Option<Hook>,
    }

    impl SyncControl {
        pub(crate) fn after_sync(&self) {
            if let Some(after) = &self.after {
                after();
            }
        }
    }
}

//! Reads the marks by which an agent recognises its Linux host.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::store::record::Fingerprint;

/// `lock` is a file of the work directory that is never replaced.
pub(super) fn read(lock: &Path) -> Fingerprint {
    Fingerprint {
        // Only root can read it, and only on machines with SMBIOS.
        hardware: id_in("/sys/class/dmi/id/product_uuid"),
        installation: id_in("/etc/machine-id"),
        directory: inode(lock).unwrap_or_default(),
    }
}

/// Empty unless the file has 128 bits in hexadecimal: that of an image may say `uninitialized`.
fn id_in(path: &str) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let id = uuid::Uuid::try_parse(text.trim())
        .ok()
        .filter(|id| !id.is_nil() && !id.is_max());
    id.map(|id| id.to_string()).unwrap_or_default()
}

/// Without the device, whose number can change at a reboot.
fn inode(path: &Path) -> Option<String> {
    let metadata = path.metadata().ok()?;
    let birth = metadata
        .created()
        .ok()
        .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    Some(format!("{}@{}", metadata.ino(), birth.unwrap_or_default().as_nanos()))
}

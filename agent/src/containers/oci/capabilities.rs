//! Linux capabilities, named without `CAP_`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::spec::container::Confinement;

/// Docker's word for every capability.
pub(crate) const ALL: &str = "ALL";

/// In the order of their numbers.
const NAMES: &str = "CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE \
    NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT SYS_PTRACE \
    SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL \
    SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE";

const DOCKER_DEFAULT: &str = "CHOWN DAC_OVERRIDE FOWNER FSETID KILL SETGID SETUID SETPCAP NET_BIND_SERVICE NET_RAW \
    SYS_CHROOT MKNOD AUDIT_WRITE SETFCAP";

pub(crate) fn all() -> BTreeSet<String> {
    NAMES.split(' ').map(str::to_owned).collect()
}

pub(crate) fn default() -> BTreeSet<String> {
    DOCKER_DEFAULT.split(' ').map(str::to_owned).collect()
}

/// The defaults for a framework that may not run as root. A device file would outlast the container, and a raw socket reads the
/// traffic of others.
pub(crate) fn restricted() -> BTreeSet<String> {
    let mut names = default();
    names.retain(|name| !matches!(name.as_str(), "MKNOD" | "NET_RAW"));
    names
}

/// The defaults for an image from `--image_dir`, as a bit mask. No cgroup limits its devices, so it never gets `MKNOD`.
pub(crate) fn mask_for_image_dir(is_restricted: bool) -> u64 {
    let names = if is_restricted { restricted() } else { default() };
    let granted = NAMES
        .split(' ')
        .enumerate()
        .filter(|(_, name)| names.contains(*name) && *name != "MKNOD");
    granted.fold(0, |mask, (bit, _)| mask | 1 << bit)
}

/// The value of `cap-add` or `cap-drop`.
pub(crate) fn parse(text: &str) -> Result<String, String> {
    let upper = text.to_ascii_uppercase();
    let known = NAMES
        .split(' ')
        .chain([ALL])
        .find(|name| *name == upper.trim_start_matches("CAP_"));
    known
        .map(str::to_owned)
        .ok_or_else(|| format!("unknown capability '{text}'"))
}

/// The five sets, without the capabilities that are not `available` on this host. `execve` leaves a user other than
/// root only the ambient ones.
pub(super) fn sets(confinement: &Confinement, available: u64) -> Value {
    let list = |set: &BTreeSet<String>| -> Vec<String> {
        let granted = NAMES
            .split(' ')
            .enumerate()
            .filter(|(bit, name)| available >> bit & 1 == 1 && set.contains(*name));
        granted.map(|(_, name)| format!("CAP_{name}")).collect()
    };
    let (all, ambient) = (list(&confinement.bounding), list(&confinement.ambient));
    json!({"bounding": all, "permitted": all, "effective": all, "inheritable": ambient, "ambient": ambient})
}

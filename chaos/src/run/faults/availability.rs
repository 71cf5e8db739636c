//! Which faults work on this machine, and why the others do not.

use std::path::{Path, PathBuf};

use crate::fault::FaultKind;
use crate::run::network::{NetworkKind, wires};

/// Where distributions put the library that fakes the clock.
const FAKETIME: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
];

pub(super) const ONLY_SIMULATED: &str = "works in the simulator only";

/// What there is on this machine.
#[derive(Clone, Debug)]
pub(crate) struct Surroundings {
    /// Whether this process is root.
    pub(crate) is_root: bool,
    /// Whether file systems can be mounted through FUSE.
    pub(crate) has_fuse: bool,
    /// The library that fakes the clock.
    pub(crate) faketime: Option<PathBuf>,
    /// What the network can do, where it is the system's own.
    pub(crate) wires: Option<wires::Abilities>,
}

impl Surroundings {
    /// Looks around, for a run with this network.
    ///
    /// # Errors
    /// Why there can be no such network here.
    pub(crate) fn look(network: NetworkKind) -> Result<Self, String> {
        let wires = match network {
            NetworkKind::Proxies => None,
            NetworkKind::NameSpaces => Some(wires::look()?),
        };
        let is_root = nix::unistd::geteuid().is_root();
        let mounts = is_root
            || ["/bin", "/usr/bin"]
                .iter()
                .any(|dir| Path::new(dir).join("fusermount3").exists());
        Ok(Surroundings {
            is_root,
            has_fuse: mounts && Path::new("/dev/fuse").exists(),
            faketime: FAKETIME.iter().map(PathBuf::from).find(|path| path.exists()),
            wires,
        })
    }
}

/// Why a fault cannot be injected into processes started here; `None` when it can.
pub(crate) fn obstacle(kind: FaultKind, around: &Surroundings, spares: usize) -> Option<&'static str> {
    use FaultKind as K;
    match kind {
        _ if kind.is_partial() && around.wires.is_none() => Some("needs --network=namespaces"),
        K::Duplicate | K::Reorder if around.wires.is_some() => Some("needs --network=proxies"),
        K::Reset if around.wires.is_some_and(|it| !it.reset) => {
            Some("this kernel does not support killing connections ('ss -K')")
        }
        K::ClockJump | K::ClockSkew if around.faketime.is_none() => {
            Some("needs libfaketime (Debian package libfaketime)")
        }
        K::DiskFull if !around.has_fuse && !around.is_root => Some("needs root, or FUSE"),
        K::DiskLost | K::DiskError | K::DiskSlow if !around.has_fuse => {
            Some("needs FUSE: /dev/fuse, and root or fusermount3")
        }
        K::Descriptors => lack_of_prlimit(),
        K::HostOutage if spares == 0 => Some("needs --spares"),
        K::HostOutage
        | K::IsolatedMasters
        | K::Overload
        | K::PauseAutopilot
        | K::UnmountedVolume
        | K::ReplaceAllMasters => None,
        K::Restore => Some("is an operation of --lifecycle"),
        _ if kind.is_basic() || kind.is_partial() => None,
        _ => Some(ONLY_SIMULATED),
    }
}

pub(crate) fn lack_of_prlimit() -> Option<&'static str> {
    let is_missing = local_cluster::run("prlimit", &["--version"], "").is_err();
    is_missing.then_some("needs the program 'prlimit' (package util-linux)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_network_lacks_is_left_out_with_a_reason() {
        let around = |wires| Surroundings {
            is_root: true,
            has_fuse: true,
            faketime: None,
            wires,
        };
        let plain = wires::Abilities::default();
        let able = wires::Abilities { reset: true };
        assert!(obstacle(FaultKind::Reset, &around(Some(plain)), 0).is_some());
        assert_eq!(obstacle(FaultKind::Reset, &around(Some(able)), 0), None);
        assert_eq!(obstacle(FaultKind::Reset, &around(None), 0), None);
        assert!(obstacle(FaultKind::Duplicate, &around(Some(able)), 0).is_some());
        assert_eq!(obstacle(FaultKind::Partition, &around(Some(plain)), 0), None);
    }
}

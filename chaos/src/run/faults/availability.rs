//! Which faults work on this machine, and why the others do not.

use std::path::{Path, PathBuf};

use crate::fault::{AnyFault, FaultKind};
use crate::partial::Kind;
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
pub(crate) fn obstacle(kind: AnyFault, around: &Surroundings, spares: usize) -> Option<&'static str> {
    use AnyFault as F;
    match kind {
        F::Basic(kind) => unavailable(kind, around),
        F::Partial(_) if around.wires.is_none() => Some("needs --network=namespaces"),
        F::Partial(Kind::Descriptors) => lack_of_prlimit(),

        F::HostOutage if spares == 0 => Some("needs --spares"),
        F::Partial(_)
        | F::HostOutage
        | F::IsolatedMasters
        | F::Overload
        | F::PauseAutopilot
        | F::UnmountedVolume
        | F::ReplaceAllMasters => None,
        F::Restore => Some("is an operation of --lifecycle"),
        _ => Some(ONLY_SIMULATED),
    }
}

pub(crate) fn lack_of_prlimit() -> Option<&'static str> {
    let is_missing = local_cluster::run("prlimit", &["--version"], "").is_err();
    is_missing.then_some("needs the program 'prlimit' (package util-linux)")
}

fn unavailable(kind: FaultKind, around: &Surroundings) -> Option<&'static str> {
    use FaultKind as K;
    if let Some(wires) = around.wires {
        match kind {
            K::Duplicate | K::Reorder => return Some("needs --network=proxies"),
            K::Reset if !wires.reset => return Some("this kernel does not support killing connections ('ss -K')"),
            _ => {}
        }
    }
    match kind {
        K::ClockJump | K::ClockSkew if around.faketime.is_none() => {
            Some("needs libfaketime (Debian package libfaketime)")
        }
        K::DiskFull if !around.has_fuse && !around.is_root => Some("needs root, or FUSE"),
        K::DiskLost | K::DiskError | K::DiskSlow if !around.has_fuse => {
            Some("needs FUSE: /dev/fuse, and root or fusermount3")
        }
        _ if !kind.in_processes(around.is_root) && kind.in_processes(true) => Some("needs root"),
        _ if !kind.in_processes(true) => Some(ONLY_SIMULATED),
        _ => None,
    }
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
        assert!(unavailable(FaultKind::Reset, &around(Some(plain))).is_some());
        assert_eq!(unavailable(FaultKind::Reset, &around(Some(able))), None);
        assert_eq!(unavailable(FaultKind::Reset, &around(None)), None);
        assert!(unavailable(FaultKind::Duplicate, &around(Some(able))).is_some());
        assert_eq!(unavailable(FaultKind::Partition, &around(Some(plain))), None);
    }
}

//! The one list of faults, operator actions and operator mistakes. [`FaultKind`] is stored in histories, and cannot grow.

use std::fmt::{Display, Formatter};
use std::str::FromStr;

use super::FaultKind;
use crate::partial;

macro_rules! any_fault {
    ($($kind:ident = $name:literal, $what:literal;)*) => {
        /// Anything that a run can do to a cluster, apart from the [routine operations](crate::lifecycle::Operation).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum AnyFault {
            /// One that histories name.
            Basic(FaultKind),
            /// A partial failure.
            Partial(partial::Kind),
            $(#[doc = $what] $kind,)*
        }

        impl AnyFault {
            /// All of them.
            pub fn all() -> impl Iterator<Item = AnyFault> {
                let basic = FaultKind::ALL.iter().copied().map(AnyFault::Basic);
                basic.chain(partial::Kind::ALL.iter().copied().map(AnyFault::Partial)).chain([$(AnyFault::$kind,)*])
            }

            /// The name in flags and counts.
            pub const fn name(self) -> &'static str {
                match self {
                    AnyFault::Basic(kind) => kind.name(),
                    AnyFault::Partial(kind) => kind.name(),
                    $(AnyFault::$kind => $name,)*
                }
            }

            /// One line for people.
            pub const fn what(self) -> &'static str {
                match self {
                    AnyFault::Basic(kind) => kind.what(),
                    AnyFault::Partial(kind) => kind.what(),
                    $(AnyFault::$kind => $what,)*
                }
            }
        }
    };
}

any_fault! {
    HostOutage = "host-outage", "a master is down for long enough that a spare replaces it";
    IsolatedMasters = "isolated-masters", "the masters reach each other, but no agent or framework";
    DamagedEntries = "damaged-entries", "all masters stop, and all but one get a flipped bit in a log entry";
    LatentDamage = "latent-damage", "a file of a running master is damaged, and the operator scrubs later";
    FlippedMemory = "flipped-memory", "a bit of a master's state flips in memory";
    HoldVersion = "hold-version", "the operator holds the cluster version, and releases it";
    PauseAutopilot = "pause-autopilot", "the operator pauses the autopilot, and resumes it";
    ReplaceAllMasters = "replace-all-masters", "the operator replaces one master after the other by a new one on another host";
    Restore = "restore", "the operator saves a backup, and later restores all masters from it";
    UnmountedVolume = "unmounted-volume", "a master starts without its volume, which is back after a reboot";
    OldImage = "old-image", "a master starts from an earlier image of its disk";
    ForgottenProcess = "forgotten-process", "a master is replaced or the cluster restored, and an old process keeps running";
    OutdatedFlags = "outdated-flags", "a master starts with flags that its host had earlier";
    Overload = "overload", "clients flood the leader with reconciliations, reads of /state or wrong passwords";
}

impl AnyFault {
    /// The kind under which a history records it: one that demands no more of the liveness check.
    pub const fn recorded_as(self) -> FaultKind {
        use AnyFault as F;
        match self {
            F::Basic(kind) => kind,
            F::Partial(_) | F::IsolatedMasters | F::PauseAutopilot | F::Restore => FaultKind::PartitionClients,
            F::HoldVersion => FaultKind::Upgrade,
            F::Overload => FaultKind::FrameworkKill,
            F::DamagedEntries | F::LatentDamage | F::FlippedMemory => FaultKind::Corrupt,
            F::UnmountedVolume | F::OldImage | F::OutdatedFlags => FaultKind::Wipe,
            F::HostOutage | F::ForgottenProcess | F::ReplaceAllMasters => FaultKind::ReplaceMember,
        }
    }
}

impl Display for AnyFault {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for AnyFault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        AnyFault::all().find(|fault| fault.name() == name).ok_or_else(|| {
            let names = Vec::from_iter(AnyFault::all().map(AnyFault::name)).join(", ");
            format!("unknown fault '{name}'; expected one of: {names}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_selects_one_fault() {
        for fault in AnyFault::all() {
            assert_eq!(fault.name().parse(), Ok(fault));
        }
        assert!("flood".parse::<AnyFault>().unwrap_err().contains("old-image"));
    }
}

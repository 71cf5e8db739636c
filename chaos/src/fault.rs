//! The vocabulary of faults: one name for each, in the simulator, in the real-process runner, in histories and counters.
//!
//! Must never inject anything itself; the two harnesses do, each in its own way.

mod damage;
mod partition;

use serde::{Deserialize, Serialize};
use strum::{Display, EnumMessage, EnumString, IntoStaticStr, VariantArray};

pub use self::damage::FileDamage;
pub use self::partition::PartialPartition;

/// Anything that a run can do to a cluster, apart from the [routine operations](crate::lifecycle::Operation). `mesoraft chaos
/// faults` prints the comments.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
    EnumMessage,
    EnumString,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", parse_err_ty = String, parse_err_fn = unknown)]
pub enum FaultKind {
    // The basic faults.
    /// a master is killed (kill -9) and restarted
    Kill,
    /// all masters are killed at once and restarted
    KillAll,
    /// a master is stopped (SIGTERM), transfers leadership if it leads, and is restarted
    Stop,
    /// one master, or all, are paused (SIGSTOP) and resumed
    Pause,
    /// a master's directory is wiped, or replaced by an older copy
    Wipe,
    /// the masters are split into two groups, or one reaches only one other
    Partition,
    /// messages pass in one direction only, on one link or all links of a master
    PartitionOneWay,
    /// each master reaches only its neighbours in a ring or a chain
    PartitionRing,
    /// each master reaches a different majority
    PartitionMajorityRing,
    /// the leader reaches the other masters, but no agent or framework
    PartitionClients,
    /// links have high latency, jitter or low bandwidth
    Delay,
    /// links lose 2 % of their packets, or so many that connections stall
    Loss,
    /// traffic between two masters is replayed later on another connection
    Duplicate,
    /// messages on different connections are reordered
    Reorder,
    /// connections of a live leader are reset
    Reset,
    /// the wall clock of a master jumps
    ClockJump,
    /// the wall clock of a master runs fast or slow
    ClockSkew,
    /// a master joins the cluster
    AddMember,
    /// a master is permanently removed from the cluster
    RemoveMember,
    /// a master is replaced by another with a new id
    ReplaceMember,
    /// leadership is transferred to another master
    Transfer,
    /// the masters get a rolling upgrade to another build
    Upgrade,
    /// a snapshot is taken and the log purged
    Snapshot,
    /// an agent is killed and restarted
    AgentKill,
    /// an agent is paused and resumed
    AgentPause,
    /// a framework dies and fails over to another scheduler
    FrameworkKill,
    /// a master loses power: unsynced data is lost, and the last write may be torn
    DiskLost,
    /// reads or writes of a master's disk fail
    DiskError,
    /// a master's disk is full for a while
    DiskFull,
    /// the disk of one master, or of all, is slow or hangs
    DiskSlow,
    /// a master's file gets a flipped bit or a zeroed block, loses its end, or is deleted
    Corrupt,
    // The partial failures.
    /// packets are dropped in one direction
    OneWay,
    /// packets to one port are dropped
    OnePort,
    /// established connections are dropped, and new ones pass
    Forgotten,
    /// large packets are dropped, and small ones pass
    LargePackets,
    /// the first of two name servers is silent
    FirstNameServer,
    /// both name servers are silent
    AllNameServers,
    /// standard error is a full pipe that is not read
    StalledLog,
    /// a process has no file descriptors left
    Descriptors,
    /// a work directory has no inodes left
    Inodes,
    // The others, most of which are an operator's actions and mistakes.
    /// a master is down for long enough that a spare replaces it
    HostOutage,
    /// the masters reach each other, but no agent or framework
    IsolatedMasters,
    /// all masters stop, and all but one get a flipped bit in a log entry
    DamagedEntries,
    /// a file of a running master is damaged, and the operator scrubs later
    LatentDamage,
    /// a bit of a master's state flips in memory
    FlippedMemory,
    /// the operator holds the cluster version, and releases it
    HoldVersion,
    /// the operator pauses the autopilot, and resumes it
    PauseAutopilot,
    /// the operator replaces one master after the other by a new one on another host
    ReplaceAllMasters,
    /// the operator saves a backup, and later restores all masters from it
    Restore,
    /// a master starts without its volume, which is back after a reboot
    UnmountedVolume,
    /// a master starts from an earlier image of its disk
    OldImage,
    /// a master is replaced or the cluster restored, and an old process keeps running
    ForgottenProcess,
    /// a master starts with flags that its host had earlier
    OutdatedFlags,
    /// clients flood the leader with reconciliations, reads of /state or wrong passwords
    Overload,
}

fn unknown(name: &str) -> String {
    crate::unknown_name("fault", name, FaultKind::ALL)
}

impl FaultKind {
    /// All of them.
    pub const ALL: &[FaultKind] = FaultKind::VARIANTS;

    /// As it is typed and recorded.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// One line for people.
    pub fn what(self) -> &'static str {
        self.get_documentation().unwrap_or_default()
    }

    /// Whether a run has it unless it names its faults.
    pub fn is_basic(self) -> bool {
        self < FaultKind::OneWay
    }

    /// Whether it is a [partial failure](crate::partial).
    pub fn is_partial(self) -> bool {
        (FaultKind::OneWay..=FaultKind::Inodes).contains(&self)
    }

    /// All partial failures.
    pub fn partial() -> Vec<FaultKind> {
        FaultKind::ALL.iter().copied().filter(|it| it.is_partial()).collect()
    }

    /// Reads the name of a partial failure.
    ///
    /// # Errors
    /// The names that there are.
    pub fn parse_partial(name: &str) -> Result<FaultKind, String> {
        let found = name.parse().ok().filter(|it: &FaultKind| it.is_partial());
        found.ok_or_else(|| crate::unknown_name("partial failure", name, &FaultKind::partial()))
    }

    /// Whether a master's files or memory get wrong contents, or it starts with the wrong ones.
    pub fn damages_master(self) -> bool {
        use FaultKind as K;
        matches!(
            self,
            K::Corrupt | K::DamagedEntries | K::LatentDamage | K::FlippedMemory
        ) || matches!(self, K::Wipe | K::UnmountedVolume | K::OldImage | K::OutdatedFlags)
    }

    /// Whether a new member takes the place of another.
    pub fn replaces_member(self) -> bool {
        use FaultKind as K;
        matches!(
            self,
            K::ReplaceMember | K::HostOutage | K::ForgottenProcess | K::ReplaceAllMasters
        )
    }

    /// Whether it can keep agents and frameworks from the masters.
    pub fn cuts_off_clients(self) -> bool {
        self.is_partial() || matches!(self, FaultKind::PartitionClients | FaultKind::IsolatedMasters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_read_as_written_and_another_is_refused_with_all_names() {
        for kind in FaultKind::ALL {
            assert_eq!(kind.name().parse::<FaultKind>().unwrap(), *kind);
            assert_eq!(serde_json::to_string(kind).unwrap(), format!("\"{kind}\""));
        }
        let error = "kil".parse::<FaultKind>().unwrap_err();
        assert!(
            error.contains("'kil'") && error.contains("partition-majority-ring"),
            "{error}"
        );
    }
}

//! Small, realistic defects that the chaos tests must find: the test of the tests.
//!
//! The product asks [`is_planted`] at the places where such a mistake could have been made. Without the feature
//! `planted-bugs` the answer is a constant, and nothing of a defect is compiled; with it, one defect at most is chosen,
//! by [`plant`] or by the variable [`VARIABLE`] of the environment. A build without debug assertions ignores the feature.

mod defect;
mod release;

use std::fmt::{Display, Formatter};
use std::str::FromStr;
#[cfg(all(feature = "planted-bugs", debug_assertions))]
use std::sync::atomic::{AtomicU32, Ordering};

pub use defect::Defect;
pub use release::{RELEASE_VARIABLE, Release, pretended_release};

/// Variable of the environment that names the defect of a process built with them.
pub const VARIABLE: &str = "MESORAFT_PLANTED_BUG";

macro_rules! bugs {
    ($(#[$attribute:meta])* $set:ident: $($bug:ident = $name:literal, $what:literal;)*) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $set {
            $(#[doc = $what] $bug,)*
        }

        impl $set {
            /// All of them.
            pub const ALL: &'static [$set] = &[$($set::$bug,)*];

            /// As it is typed and reported.
            pub const fn name(self) -> &'static str {
                match self { $($set::$bug => $name,)* }
            }

            /// What is wrong.
            pub const fn what(self) -> &'static str {
                match self { $($set::$bug => $what,)* }
            }
        }
    };
}

bugs! {
    /// A defect.
    Bug:
    // The log and its disk.
    AcknowledgeBeforeSync = "acknowledge-before-sync", "an append counts as durable before it is synced";
    LargeRecordsApart = "large-records-apart", "a large record goes into a file of its own, which is never synced";
    ForgetVote = "forget-vote", "a vote is answered before it is synced";
    SnapshotNotSynced = "snapshot-not-synced", "a snapshot counts as durable before it is synced";
    CutDamagedLog = "cut-damaged-log", "a corrupt record truncates the log instead of failing startup";
    TruncateTooMuch = "truncate-too-much", "a truncation drops one entry more than it should";
    TruncateTooLittle = "truncate-too-little", "a truncation is not written to the disk";
    PurgeTooMuch = "purge-too-much", "a purge removes three entries more than it should";
    ApplyTwice = "apply-twice", "a restarted replica applies its last entry again";
    SnapshotClaimsLess = "snapshot-claims-less", "a snapshot claims the index before its own";
    SnapshotSkipsTask = "snapshot-skips-task", "a snapshot leaves out the last task";
    // Raft.
    SkipTermCheck = "skip-term-check", "entries of a deposed leader are accepted";
    WipedVotes = "wiped-votes", "a replica with a wiped directory rejoins under its old id";
    StaleRead = "stale-read", "a read is served without confirmation by a quorum";
    UnknownAsDone = "unknown-as-done", "a call whose command may be lost is reported as successful";
    // The registry.
    NondeterministicApply = "nondeterministic-apply", "one of the replicas applies a kill differently";
    TerminalRevives = "terminal-revives", "an update of a task that has ended changes its state";
    KillForgotten = "kill-forgotten", "a kill is sent but not persisted";
    RefusedSilently = "refused-silently", "a task rejected when its launch is applied is not reported";
    UnreachableForever = "unreachable-forever", "tasks of an unreachable agent are not restored when it reregisters";
    ExecutorForgotten = "executor-forgotten", "an executor missing from a report is removed although it may be starting";
    // The leading master.
    SendBeforeCommit = "send-before-commit", "a task is sent to its agent when it is proposed";
    UpdateBeforeCommit = "update-before-commit", "an update reaches the framework when it is proposed";
    AcknowledgeForFramework = "acknowledge-for-framework", "an update is acknowledged before the framework acknowledges it";
    LosePendingKill = "lose-pending-kill", "a new leader does not resend in-flight kills";
    LoseLaunch = "lose-launch", "a new leader does not resend launches that their agents lack";
    LaunchSentTwice = "launch-sent-twice", "a master resends a launch to an agent that does not deduplicate launches";
    KillOvertakesLaunch = "kill-overtakes-launch", "a kill is sent to an agent that may have lost the launch with its connection";
    ReuseOfferId = "reuse-offer-id", "each leader reuses the offer ids of the previous one";
    OldOfferHonoured = "old-offer-honoured", "an ACCEPT with an offer of another leadership still launches";
    FrameworkForgotten = "framework-forgotten", "the failover timeout keeps running after the framework resubscribes";
    ReplyToWrongCaller = "reply-to-wrong-caller", "the response to a command goes to the caller of the next one";
    TaskUpdateDropped = "task-update-dropped", "an update for a disconnected framework is treated as acknowledged";
    DescriptorLeak = "descriptor-leak", "streams of disconnected frameworks are never closed";
}

bugs! {
    /// A defect of the ZooKeeper store.
    #[non_exhaustive]
    ZkBug:
    LocalSync = "zk-local-sync", "a sync is answered without the leader";
    ReadOvertakesWrite = "zk-read-overtakes-write", "a read does not wait for the session's earlier writes";
    ResendApplied = "zk-resend-applied", "writes that are resent after an election are applied twice";
    VersionIgnored = "zk-version-ignored", "a conditional write succeeds with an old version";
    SequenceReused = "zk-sequence-reused", "a sequential node is numbered by the current number of children";
    EphemeralSurvives = "zk-ephemeral-survives", "an ephemeral node outlives its session";
    OrphanNeverExpires = "zk-orphan-never-expires", "a session never expires once its connection is gone";
    ReaderExpires = "zk-reader-expires", "pings and reads do not restart a session's timer";
    EventLost = "zk-event-lost", "a change triggers only one of the watches on a node";
    MissedChangeIgnored = "zk-missed-change-ignored", "a restored watch ignores a change that the client has missed";
}

impl ZkBug {
    /// Whether this process is to behave as if it had this defect.
    #[inline(always)]
    pub fn is_injected(self) -> bool {
        is_injected(Defect::Zk(self))
    }
}

bugs! {
    /// A defect of the agent that shows only after a routine operation.
    #[non_exhaustive]
    AgentBug:
    ShutdownOutlives = "agent-shutdown-outlives", "a framework's launches are ignored after the agent has restarted";
    ExitUnreported = "agent-exit-unreported", "a restarted agent never notices that a recovered task has exited";
    ExecutorUnreported = "agent-executor-unreported", "the exit of an executor is not reported, so its resources stay allocated";
    VolumeWiped = "agent-volume-wiped", "a restarted agent empties its persistent volumes";
    KillIgnored = "agent-kill-ignored", "a restarted agent ignores kills of recovered tasks";
    ProcessLeft = "agent-process-left", "the shutdown of a framework leaves its processes running";
    TaskRestarted = "agent-task-restarted", "a task whose process was lost in a reboot is started again instead of failing";
    ContainerLeft = "agent-container-left", "the containers and networks of tasks that were lost in a reboot are never removed";
}

impl AgentBug {
    /// Whether this process is to behave as if it had this defect.
    #[inline(always)]
    pub fn is_injected(self) -> bool {
        is_injected(Defect::Agent(self))
    }
}

bugs! {
    /// A defect that shows only while a machine is partly broken.
    #[non_exhaustive]
    PartialBug:
    LeaderStays = "partial-leader-stays", "a leader that cannot serve never hands over";
    NoForwarding = "partial-no-forwarding", "followers redirect a framework that cannot reach the leader";
    SmallProbes = "partial-small-probes", "the probes between masters fit into small packets";
    BlindStatus = "partial-blind-status", "a cluster is healthy whenever its masters reach each other";
    HastyHandover = "partial-hasty-handover", "a leader hands over although no other master reaches the agents";
    OutageIgnored = "partial-outage-ignored", "masters that are cut off remove their agents and frameworks";
}

impl PartialBug {
    /// Whether this process is to behave as if it had this defect.
    #[inline(always)]
    pub fn is_injected(self) -> bool {
        is_injected(Defect::Partial(self))
    }
}

bugs! {
    /// A defect in the detection or repair of damage.
    #[non_exhaustive]
    RepairBug:
    RecoveringVotes = "repair-recovering-votes", "a damaged member votes before it has recovered its log";
    NoFence = "repair-no-fence", "a member recovers from a leader that no quorum has confirmed";
    FillsByIndex = "repair-fills-by-index", "a gap is filled with any entry of the same index";
    NeedsLeader = "repair-needs-leader", "a gap is filled only while there is a leader";
    OlderImageTrusted = "repair-older-image-trusted", "a member that has gone back still votes";
    HashesIgnored = "repair-hashes-ignored", "a member whose state differs from the majority's keeps running";
    ApplyPanics = "repair-apply-panics", "applying entry 30 panics";
    HistoriesIgnored = "repair-histories-ignored", "two histories that have diverged are taken for one";
    LimitsRestarts = "repair-limits-restarts", "after three repairs, a member keeps serving a state that it knows to be damaged";
}

impl RepairBug {
    /// Whether this process is to behave as if it had this defect.
    #[inline(always)]
    pub fn is_injected(self) -> bool {
        is_injected(Defect::Repair(self))
    }
}

bugs! {
    /// A defect that shows when an operator restores a cluster or changes its masters.
    #[non_exhaustive]
    OperationBug:
    PartialRestore = "restore-served-in-part", "a leader without the snapshot serves an interrupted restore";
    RestoreYields = "restore-yields", "a restored master exits in favor of the cluster that it has replaced";
    SplitUnreported = "status-ignores-split", "status does not compare the masters with each other";
    IdsRepeat = "ids-repeat", "frameworks and agents get their ids from a counter alone";
    HastyPromotion = "promote-beside-dead-voter", "a promotion raises the quorum while a voter is down";
    BlindTransfer = "transfer-to-dead-voter", "the leadership is transferred to a voter that is down";
    LearnerNeedsJoin = "learner-needs-join", "an emptied spare or learner returns only through the addresses in its --join";
    ClientReturns = "client-leaves-restore", "a client that has followed a restore returns to the replaced cluster";
}

impl OperationBug {
    /// Whether this process is to behave as if it had this defect.
    #[inline(always)]
    pub fn is_injected(self) -> bool {
        is_injected(Defect::Operation(self))
    }
}

impl Display for Bug {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A name that no defect has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown injected bug '{name}'; expected one of: {}", names())]
pub struct UnknownBug {
    /// What was asked for.
    pub name: String,
}

fn names() -> String {
    Defect::all().map(Defect::name).collect::<Vec<_>>().join(", ")
}

impl FromStr for Bug {
    type Err = UnknownBug;

    fn from_str(name: &str) -> Result<Self, UnknownBug> {
        let found = Bug::ALL.iter().find(|bug| bug.name() == name);
        found.copied().ok_or_else(|| UnknownBug { name: name.to_owned() })
    }
}

/// Whether this build has the defects in it.
pub const COMPILED_IN: bool = cfg!(all(feature = "planted-bugs", debug_assertions));

/// Whether this process is to behave as if `bug` had been made.
#[cfg(not(all(feature = "planted-bugs", debug_assertions)))]
#[inline(always)]
pub const fn is_planted(_bug: Bug) -> bool {
    false
}

/// Whether this process is to behave as if `bug` had been made.
#[cfg(all(feature = "planted-bugs", debug_assertions))]
pub fn is_planted(bug: Bug) -> bool {
    is_injected(Defect::Bug(bug))
}

/// Whether this process is to behave as if it had `defect`.
#[cfg(not(all(feature = "planted-bugs", debug_assertions)))]
#[inline(always)]
pub const fn is_injected(_defect: Defect) -> bool {
    false
}

/// Whether this process is to behave as if it had `defect`.
#[cfg(all(feature = "planted-bugs", debug_assertions))]
pub fn is_injected(defect: Defect) -> bool {
    match CHOSEN.load(Ordering::Relaxed) {
        UNREAD => {
            inject(from_environment());
            is_injected(defect)
        }
        chosen => chosen == defect.number(),
    }
}

#[cfg(all(feature = "planted-bugs", debug_assertions))]
const UNREAD: u32 = u32::MAX;
#[cfg(all(feature = "planted-bugs", debug_assertions))]
const NONE: u32 = u32::MAX - 1;
#[cfg(all(feature = "planted-bugs", debug_assertions))]
static CHOSEN: AtomicU32 = AtomicU32::new(UNREAD);

/// Chooses the defect of this process, whatever the environment says.
#[cfg(all(feature = "planted-bugs", debug_assertions))]
pub fn plant(bug: Option<Bug>) {
    inject(bug.map(Defect::Bug));
}

/// Like [`plant`], for any defect.
#[cfg(all(feature = "planted-bugs", debug_assertions))]
pub fn inject(defect: Option<Defect>) {
    CHOSEN.store(defect.map_or(NONE, Defect::number), Ordering::Relaxed);
}

#[cfg(all(feature = "planted-bugs", debug_assertions))]
fn from_environment() -> Option<Defect> {
    let name = std::env::var(VARIABLE).ok().filter(|name| !name.is_empty())?;
    match name.parse() {
        Ok(bug) => Some(bug),
        // A misspelt defect must not pass for a test of it.
        Err(error) => {
            eprintln!("{VARIABLE}: {error}");
            std::process::exit(2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_read_as_written_and_another_is_refused_with_all_names() {
        for bug in Bug::ALL {
            assert_eq!(bug.name().parse(), Ok(*bug));
        }
        for defect in Defect::all() {
            assert_eq!(defect.name().parse(), Ok(defect));
        }
        let error = "none".parse::<Bug>().map(drop).map_err(|error| error.to_string());
        assert!(error.is_err_and(|text| text.contains("'none'") && text.contains("forget-vote")));
    }

    #[test]
    fn nothing_is_planted_unless_it_is_chosen() {
        #[cfg(all(feature = "planted-bugs", debug_assertions))]
        {
            plant(Some(Bug::ForgetVote));
            assert!(is_planted(Bug::ForgetVote) && !is_planted(Bug::StaleRead));
            assert!(!is_injected(Defect::FixedTimers));
            inject(Some(Defect::FixedTimers));
            assert_eq!(Defect::all().filter(|defect| is_injected(*defect)).count(), 1);
            plant(None);
        }
        assert!(Bug::ALL.iter().all(|bug| !is_planted(*bug)));
    }
}

//! Every bug that can be injected.

use strum::{Display, EnumString, IntoStaticStr, VariantArray, VariantNames};

/// A bug. Its name is that of the variant, as in `forget-vote`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString, IntoStaticStr, VariantArray, VariantNames)]
#[strum(serialize_all = "kebab-case", parse_err_ty = String, parse_err_fn = unknown)]
pub enum Bug {
    // The log and its disk.
    /// An append counts as durable before it is synced.
    AcknowledgeBeforeSync,
    /// A large record goes into a file of its own, which is never synced.
    LargeRecordsApart,
    /// A vote is answered before it is synced.
    ForgetVote,
    /// A snapshot counts as durable before it is synced.
    SnapshotNotSynced,
    /// A corrupt record truncates the log instead of failing startup.
    CutDamagedLog,
    /// A truncation drops one entry more than it should.
    TruncateTooMuch,
    /// A truncation is not written to the disk.
    TruncateTooLittle,
    /// A purge removes three entries more than it should.
    PurgeTooMuch,
    /// A restarted replica applies its last entry again.
    ApplyTwice,
    /// A snapshot claims the index before its own.
    SnapshotClaimsLess,
    /// A snapshot leaves out the last task.
    SnapshotSkipsTask,
    // Raft.
    /// Entries of a deposed leader are accepted.
    SkipTermCheck,
    /// A replica with a wiped directory rejoins under its old id.
    WipedVotes,
    /// A read is served without confirmation by a quorum.
    StaleRead,
    /// A call whose command may be lost is reported as successful.
    UnknownAsDone,
    // The registry.
    /// One of the replicas applies a kill differently.
    NondeterministicApply,
    /// An update of a task that has ended changes its state.
    TerminalRevives,
    /// A kill is sent but not persisted.
    KillForgotten,
    /// A task rejected when its launch is applied is not reported.
    RefusedSilently,
    /// Tasks of an unreachable agent are not restored when it reregisters.
    UnreachableForever,
    /// An executor missing from a report is removed although it may be starting.
    ExecutorForgotten,
    // The leading master.
    /// A task is sent to its agent when it is proposed.
    SendBeforeCommit,
    /// An update reaches the framework when it is proposed.
    UpdateBeforeCommit,
    /// An update is acknowledged before the framework acknowledges it.
    AcknowledgeForFramework,
    /// A new leader does not resend in-flight kills.
    LosePendingKill,
    /// A new leader does not resend launches that their agents lack.
    LoseLaunch,
    /// A master resends a launch to an agent that does not deduplicate launches.
    LaunchSentTwice,
    /// A kill is sent to an agent that may have lost the launch with its connection.
    KillOvertakesLaunch,
    /// Each leader reuses the offer ids of the previous one.
    ReuseOfferId,
    /// An ACCEPT with an offer of another leadership still launches.
    OldOfferHonoured,
    /// The failover timeout keeps running after the framework resubscribes.
    FrameworkForgotten,
    /// The response to a command goes to the caller of the next one.
    ReplyToWrongCaller,
    /// An update for a disconnected framework is treated as acknowledged.
    TaskUpdateDropped,
    /// Streams of disconnected frameworks are never closed.
    DescriptorLeak,
    /// The default Raft timers stay at 15, 50 and 100 ms, however slow the network and the disks are.
    FixedTimers,
    /// An operation is sent to an Apache Mesos agent again although an earlier copy may still arrive.
    UnfencedOperation,
    // The ZooKeeper store.
    /// A sync is answered without the leader.
    ZkLocalSync,
    /// A read does not wait for the session's earlier writes.
    ZkReadOvertakesWrite,
    /// Writes that are resent after an election are applied twice.
    ZkResendApplied,
    /// A conditional write succeeds with an old version.
    ZkVersionIgnored,
    /// A sequential node is numbered by the current number of children.
    ZkSequenceReused,
    /// An ephemeral node outlives its session.
    ZkEphemeralSurvives,
    /// A session never expires once its connection is gone.
    ZkOrphanNeverExpires,
    /// Pings and reads do not restart a session's timer.
    ZkReaderExpires,
    /// A change triggers only one of the watches on a node.
    ZkEventLost,
    /// A restored watch ignores a change that the client has missed.
    ZkMissedChangeIgnored,
    // The agent, after a routine operation.
    /// A framework's launches are ignored after the agent has restarted.
    AgentShutdownOutlives,
    /// A restarted agent never notices that a recovered task has exited.
    AgentExitUnreported,
    /// The exit of an executor is not reported, so its resources stay allocated.
    AgentExecutorUnreported,
    /// A restarted agent empties its persistent volumes.
    AgentVolumeWiped,
    /// A restarted agent ignores kills of recovered tasks.
    AgentKillIgnored,
    /// The shutdown of a framework leaves its processes running.
    AgentProcessLeft,
    /// A task whose process was lost in a reboot is started again instead of failing.
    AgentTaskRestarted,
    /// The containers and networks of tasks that were lost in a reboot are never removed.
    AgentContainerLeft,
    // While a machine is partly broken.
    /// A leader that cannot serve never hands over.
    PartialLeaderStays,
    /// Followers redirect a framework that cannot reach the leader.
    PartialNoForwarding,
    /// The probes between masters fit into small packets.
    PartialSmallProbes,
    /// A cluster is healthy whenever its masters reach each other.
    PartialBlindStatus,
    /// A leader hands over although no other master reaches the agents.
    PartialHastyHandover,
    /// Masters that are cut off remove their agents and frameworks.
    PartialOutageIgnored,
    // The detection and repair of damage.
    /// A damaged member votes before it has recovered its log.
    RepairRecoveringVotes,
    /// A member recovers from a leader that no quorum has confirmed.
    RepairNoFence,
    /// A gap is filled with any entry of the same index.
    RepairFillsByIndex,
    /// A gap is filled only while there is a leader.
    RepairNeedsLeader,
    /// A member that has gone back still votes.
    RepairOlderImageTrusted,
    /// A member whose state differs from the majority's keeps running.
    RepairHashesIgnored,
    /// Applying entry 30 panics.
    RepairApplyPanics,
    /// Two histories that have diverged are taken for one.
    RepairHistoriesIgnored,
    /// After three repairs, a member keeps serving a state that it knows to be damaged.
    RepairLimitsRestarts,
    // Restores, and changes of the masters.
    /// A leader without the snapshot serves an interrupted restore.
    RestoreServedInPart,
    /// A restored master exits in favor of the cluster that it has replaced.
    RestoreYields,
    /// Status does not compare the masters with each other.
    StatusIgnoresSplit,
    /// Frameworks and agents get their ids from a counter alone.
    IdsRepeat,
    /// A promotion raises the quorum while a voter is down.
    PromoteBesideDeadVoter,
    /// The leadership is transferred to a voter that is down.
    TransferToDeadVoter,
    /// An emptied spare or learner returns only through the addresses in its --join.
    LearnerNeedsJoin,
    /// A client that has followed a restore returns to the replaced cluster.
    ClientLeavesRestore,
}

fn unknown(name: &str) -> String {
    let names = <Bug as VariantNames>::VARIANTS.join(", ");
    format!("unknown injected bug '{name}'; expected one of: {names}")
}

impl Bug {
    /// All of them.
    pub const ALL: &[Bug] = <Bug as VariantArray>::VARIANTS;

    /// As it is typed and reported.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

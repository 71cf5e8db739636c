//! The reasons for which a checker accepts what would otherwise be a violation. Each is a limit in `docs/guarantees.md`.

/// The state went back: see [`Rollback`](crate::history::Rollback).
pub(super) const ROLLBACK: &str = "rollback";
/// A rollback may have lost the release of a reservation, and its writer has reserved again.
pub(super) const LOST_RELEASE: &str = "lost-release";
/// A change of a reservation or a volume may still have waited for its agent in the backup that was restored.
pub(super) const UNDELIVERED_OPERATION: &str = "undelivered-operation";
/// A fault may have cut the task's agent off from the leader.
pub(super) const AGENT_LOST: &str = "agent-lost";
/// The task started while its agent was unreachable, and has ended since.
pub(super) const LATE_LAUNCH: &str = "late-launch";
/// An agent like Apache's has started a task whose denial was lost in a change of the leader.
pub(super) const LOST_DENIAL: &str = "lost-denial";
/// The task's agent has ended, or an operator has removed it.
pub(super) const AGENT_ENDED: &str = "agent-ended";
/// The task's framework was removed.
pub(super) const FRAMEWORK_REMOVED: &str = "framework-removed";
/// The agent and the framework were not both connected for long enough after the faults.
pub(super) const NOT_RECONNECTED: &str = "not-reconnected";
/// A ZooKeeper session did not reach the leader for half of its timeout.
pub(super) const SESSION_OUT_OF_CONTACT: &str = "session-out-of-contact";
/// No majority of the masters could communicate and write.
pub(super) const NO_MAJORITY: &str = "no-majority";
/// Clients could not reach the leader, or links or disks were worse than the timers support.
pub(super) const UNSUPPORTED_CONDITIONS: &str = "unsupported-conditions";

/// The name of every excuse that a [`Judgement`](super::Judgement) can have.
pub const EXCUSES: &[&str] = &[
    ROLLBACK,
    LOST_RELEASE,
    UNDELIVERED_OPERATION,
    AGENT_LOST,
    LATE_LAUNCH,
    LOST_DENIAL,
    AGENT_ENDED,
    FRAMEWORK_REMOVED,
    NOT_RECONNECTED,
    SESSION_OUT_OF_CONTACT,
    NO_MAJORITY,
    UNSUPPORTED_CONDITIONS,
];

//! The replicated state: everything that has to survive the death of a leader. It changes only by [`Registry::apply`].
//!
//! Built of persistent maps with values behind `Arc`: a clone takes a microsecond and shares everything, so snapshots and
//! reads never stop `apply`. All maps are ordered, because their order can be observed.
//!
//! Invariants (checked by [`Registry::check_invariants`], see `invariants.rs`):
//! * an agent is admitted, unreachable or gone, never two of these;
//! * every task that is not completed belongs to a known framework and an admitted agent, or is in its framework's
//!   unreachable list; a task id of a framework is live or unreachable at most once;
//! * a terminal task never becomes non-terminal;
//! * an agent's used resources are the sum over its executors and its tasks that have not ended;
//! * an agent's total holds its reservations and volumes, and the same quantities as without them;
//! * an operation belongs to an admitted or unreachable agent, and so do a deactivation and a resource provider;
//! * an extension belongs to a known entity;
//! * no agent is admitted whose machine is down;
//! * a quota has a valid top-level role and guarantees within its limits, a weight is positive;
//! * bounded lists stay within their bounds, ids never repeat, the clock never runs backwards.

mod accessors;
mod agent;
mod apply;
mod cluster;
mod deactivation;
mod difference;
mod executor;
mod extension;
mod framework;
mod history;
mod identities;
mod invariants;
mod leaderships;
mod live_tasks;
mod maintenance;
mod minting;
mod operation;
mod pid;
mod provider;
mod quota;
mod record;
#[cfg(debug_assertions)]
mod rehearsal;
mod restoration;
mod ring;
mod scheduler;
mod settings;
mod snapshot;
mod store;
mod table;
mod task;
#[cfg(test)]
pub(crate) mod tests;
mod version;
mod zookeeper;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

pub use agent::{Agent, AgentRecord, GoneAgent, UnreachableAgent};
pub use cluster::{Cluster, LeaderRecord};
pub use deactivation::{Deactivation, Drain};
pub use difference::TaskPlace;
pub use executor::Executor;
pub use framework::{CompletedFramework, Framework};
pub use history::History;
pub use leaderships::{Comeback, LEADERSHIPS_MAX, LeadershipRecord, Recovery};
pub use maintenance::{Machine, MachineName};
pub use master_common::provider_of;
pub use operation::{Operation, Settlement};
pub use provider::{Provider, is_disk_operation};
pub use quota::{Amounts, Quota, Weight, amounts_text};
#[cfg(debug_assertions)]
pub use rehearsal::Rehearsal;
pub use restoration::{Restoration, RestorationParts};
pub use ring::Ring;
pub use scheduler::{AcceptStep, Claim, FAILED_OVER, RelaySession};
pub use settings::{ClusterSettings, HistoryLimits, LocalDomain};
pub use snapshot::{Contents, SnapshotError};
pub use task::{GroupLaunch, KillRequest, Launch, STATUSES_PER_TASK_MAX, Task, TaskUser, is_terminal, uuid_bytes};

use self::extension::{Entity, Extension};
use self::table::{Agents, Histories, Table};
use crate::command::UuidBytes;
use crate::encoded::Decoded;
use crate::ids::{AgentId, FrameworkId, TaskId};
use crate::version::ClusterVersion;

/// The default of `--max_completed_frameworks`.
pub const COMPLETED_FRAMEWORKS_MAX: usize = 50;
/// The default of `--max_completed_tasks_per_framework`.
pub const COMPLETED_TASKS_PER_FRAMEWORK_MAX: usize = 1000;
/// The default of `--max_unreachable_tasks_per_framework`.
pub const UNREACHABLE_TASKS_PER_FRAMEWORK_MAX: usize = 1000;
/// The default of `--registry_max_agent_count`.
pub const UNREACHABLE_AGENTS_MAX: usize = 102_400;

/// Where in the log a command stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Raft term.
    pub term: u64,
    /// Log index.
    pub index: u64,
}

/// The whole replicated state. Records are in tables, except for the cluster's and the ZooKeeper store's.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    cluster: Arc<Cluster>,
    frameworks: Table<OrdMap<FrameworkId, Arc<Framework>>>,
    /// Of frameworks that have subscribed through a relay, or more than once.
    schedulers: Table<OrdMap<FrameworkId, scheduler::Scheduler>>,
    completed_frameworks: Table<Ring<FrameworkId, CompletedFramework>>,
    agents: Table<Agents>,
    /// Index of `agents`; two may claim one address until the older one is removed.
    agents_by_pid: OrdSet<(Arc<str>, AgentId)>,
    unreachable_agents: Table<Ring<AgentId, UnreachableAgent>>,
    gone_agents: Table<Ring<AgentId, GoneAgent>>,
    /// Live tasks: on admitted agents, ended ones until their framework acknowledged.
    tasks: Table<live_tasks::LiveTasks>,
    /// Unreachable and completed tasks of known and completed frameworks.
    histories: Table<Histories>,
    /// Index of the unreachable tasks in `histories`.
    unreachable_by_agent: OrdSet<(AgentId, FrameworkId, TaskId)>,
    /// By role; never empty ones.
    quotas: Table<OrdMap<Arc<str>, Arc<Quota>>>,
    /// By role.
    weights: Table<OrdMap<Arc<str>, Arc<Weight>>>,
    /// By agent, in the order in which they were committed: not confirmed by the agent, or not acknowledged by the framework.
    operations: Table<OrdMap<(AgentId, u64), Arc<Operation>>>,
    /// Of admitted or unreachable agents; never an empty list.
    providers: Table<OrdMap<AgentId, Arc<[Provider]>>>,
    /// The last operations that those providers have ended, oldest first; never an empty list.
    ended_operations: Table<OrdMap<AgentId, Arc<[UuidBytes]>>>,
    /// `None`: the defaults.
    settings: Table<Option<Arc<ClusterSettings>>>,
    /// Agents that operators took out of use, admitted or unreachable.
    deactivations: Table<OrdMap<AgentId, Arc<Deactivation>>>,
    /// Machines that are to be taken down, or are down.
    machines: Table<OrdMap<MachineName, Arc<Machine>>>,
    /// `None` is version 0: then logs, snapshots and hashes are those of 8f52d2f.
    version: Table<Option<Arc<ClusterVersion>>>,
    #[cfg(debug_assertions)]
    rehearsal: Table<Option<Arc<Rehearsal>>>,
    /// The snapshot this cluster began with, if it did.
    restoration: Table<Option<Arc<Restoration>>>,
    /// By term, the latest ones.
    leaderships: Table<OrdMap<u64, Arc<LeadershipRecord>>>,
    zookeeper: zookeeper_tree::Tree,
    enrollment: Table<enrollment::Directory>,
    /// Never an empty one.
    extensions: Table<OrdMap<Entity, Decoded<Extension>>>,
}

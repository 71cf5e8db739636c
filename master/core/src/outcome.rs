//! The details of an [`Outcome`](crate::machine::Outcome). A refused command is an outcome too, the same on every replica.

use std::sync::Arc;

use proto::v1::TaskState;
use proto::v1::task_status::Reason;

use crate::ids::{AgentId, ExecutorId, FrameworkId, TaskId};

/// What a status update changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusChange {
    /// The task's record changed.
    Recorded,
    /// An update the record already holds, or one that cannot change an ended task; relayed to the framework.
    Repeated,
    /// Task not known here; relayed to the framework, stored nowhere.
    UnknownTask,
    /// The framework had acknowledged this update: the agent is told so again.
    AlreadyAcknowledged,
}

/// A task that was not launched.
#[derive(Clone, Debug, PartialEq)]
pub struct RefusedTask {
    /// Which one.
    pub task_id: TaskId,
    /// State told to the framework.
    pub state: TaskState,
    /// Reason told to the framework.
    pub reason: Reason,
    /// Text told to the framework.
    pub message: String,
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// A cluster takes state over only before it is used.
    #[error("cannot import state into a cluster that has already had a leader")]
    TooLateToImport,
    /// The version of a cluster only rises.
    #[error("cluster version {to} is not higher than the current version {now}")]
    VersionNotAbove {
        /// Version of the command.
        to: u32,
        /// Version in the registry.
        now: u32,
    },
    /// A part of a snapshot that a former leader had proposed.
    #[error("snapshot part {part} is out of order, expected part {expected}")]
    OtherPartExpected {
        /// The place of the part.
        part: u32,
        /// The place of the next one.
        expected: u32,
    },
    /// A later leader was announced already.
    #[error("term {term} is not above the announced term {announced}")]
    StaleTerm {
        /// Term of the command.
        term: u64,
        /// Term in the registry.
        announced: u64,
    },
    /// The framework was removed; the text is the one its scheduler gets.
    #[error("Framework has been removed")]
    FrameworkRemoved,
    /// The principal differs; the text is the one its scheduler gets.
    #[error("Changing framework's principal is not allowed.")]
    PrincipalChanged,
    /// No such framework.
    #[error("framework {0} is unknown")]
    UnknownFramework(FrameworkId),
    /// No such admitted agent.
    #[error("agent {0} is not admitted")]
    AgentNotAdmitted(AgentId),
    /// The operator said that this agent never comes back; the text is the one the agent gets.
    #[error("Agent has been marked gone")]
    AgentGone,
    /// No such agent, admitted or unreachable; the text is the one the operator gets.
    #[error("Unknown agent")]
    UnknownAgent,
    /// An agent of an older version; the text is the one the operator gets.
    #[error("Agent {0} is not capable of draining")]
    AgentCannotDrain(AgentId),
    /// The agent is in use; the text is the one the operator gets.
    #[error("Agent is not deactivated")]
    AgentNotDeactivated,
    /// Something is still on the agent; the text is the one the operator gets.
    #[error("Agent is still in the DRAINING state")]
    AgentDraining,
    /// Drains and maintenance do not go together; the text is the one the operator gets.
    #[error("Agent {agent_id} is part of a maintenance schedule under Machine {machine}")]
    AgentInMaintenance {
        /// Which agent.
        agent_id: AgentId,
        /// Its machine as JSON.
        machine: String,
    },
    /// The machine was taken down for maintenance; the text is the one the agent gets.
    #[error("Machine is `DOWN`")]
    MachineDown,
    /// A schedule or list of machines that makes no sense now; the text is the one the operator gets.
    #[error("{0}")]
    InvalidMaintenance(String),
    /// No such task.
    #[error("task {1} of framework {0} is unknown")]
    UnknownTask(FrameworkId, TaskId),
    /// No such executor.
    #[error("executor {1} of framework {0} is unknown")]
    UnknownExecutor(FrameworkId, ExecutorId),
    /// A quota that makes no sense; the text is the one the operator gets.
    #[error("{0}")]
    InvalidQuota(String),
    /// Only top-level roles have quotas; the text is the one the operator gets.
    #[error("Updating quota on nested role '{0}' is not supported yet")]
    NestedQuota(Arc<str>),
    /// More is guaranteed than there is.
    #[error(
        "total quota guarantees '{guarantees}' exceed cluster capacity '{capacity}' (use 'force' flag to bypass this \
         check)"
    )]
    QuotaOvercommits {
        /// Of all roles.
        guarantees: String,
        /// Of all agents.
        capacity: String,
    },
    /// The role has more than it would be limited to.
    #[error(
        "Role '{role}' is already consuming '{consumed}'; this is higher than the requested limits '{limits}' (use \
         'force' flag to bypass this check)"
    )]
    QuotaBelowConsumption {
        /// Which one.
        role: Arc<str>,
        /// What it consumes.
        consumed: String,
        /// What it would be limited to.
        limits: String,
    },
    /// The role has a quota; the text is the one the operator gets.
    #[error("Cannot set quota for role '{0}' which already has quota")]
    QuotaExists(Arc<str>),
    /// The role has no quota; the text is the one the operator gets.
    #[error("Role '{0}' has no quota set")]
    NoQuota(Arc<str>),
    /// A weight that makes no sense; the text is the one the operator gets after what was asked.
    #[error("Failed to validate update weights request JSON{0}")]
    InvalidWeight(String),
    /// The agent's free resources do not allow the operation, or a relayed scheduler has been replaced. The caller gets the text.
    #[error("{0}")]
    OperationRefused(String),
    /// A message inside the command cannot be decoded or lacks what it needs.
    #[error("{what} of the command is malformed: {why}")]
    Malformed {
        /// Which part.
        what: &'static str,
        /// What is wrong with it.
        why: String,
    },
}

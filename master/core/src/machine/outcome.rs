//! What came of a command, the same on every replica.

use std::sync::Arc;

use crate::outcome::{RefusedTask, Rejection, StatusChange};
use crate::registry::Task;
use crate::{AgentId, Effect, Event, ExecutorId, FrameworkId};

/// Everything that follows from one applied command.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// For the caller.
    pub outcome: Outcome,
    /// For the leader, in this order; followers drop them.
    pub effects: Vec<Effect>,
    /// For operators, in this order.
    pub events: Vec<Event>,
}

/// The answer to the caller, by command.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// AnnounceLeader.
    LeaderAnnounced {
        /// Id of the cluster, which this command may have named.
        cluster_id: Arc<str>,
    },
    /// SubscribeFramework.
    FrameworkSubscribed {
        /// Its id, minted here when it brought none.
        framework_id: FrameworkId,
        /// It was not known before (or only from an agent's report: then `false`).
        is_new: bool,
        /// Its info differs from before.
        info_changed: bool,
    },
    /// UpdateFramework.
    FrameworkUpdated {
        /// Which one.
        framework_id: FrameworkId,
        /// Its info differs from before.
        info_changed: bool,
    },
    /// RemoveFramework.
    FrameworkRemoved {
        /// Which one.
        framework_id: FrameworkId,
        /// The tasks it still had, now recorded as killed.
        tasks: Vec<Arc<Task>>,
    },
    /// AdmitAgent.
    AgentAdmitted {
        /// Its new id.
        agent_id: AgentId,
    },
    /// ReregisterAgent.
    AgentReregistered {
        /// Which one.
        agent_id: AgentId,
    },
    /// MarkAgentUnreachable.
    AgentUnreachable {
        /// Which one.
        agent_id: AgentId,
        /// Its tasks that had not ended, as they are recorded now.
        tasks: Vec<Arc<Task>>,
    },
    /// RemoveAgent.
    AgentRemoved {
        /// Which one.
        agent_id: AgentId,
    },
    /// MarkAgentGone.
    AgentGone {
        /// Which one.
        agent_id: AgentId,
    },
    /// DeactivateAgent, DrainAgent, ReactivateAgent.
    AgentUseChanged {
        /// Which one.
        agent_id: AgentId,
    },
    /// UpdateMaintenanceSchedule, StartMaintenance, StopMaintenance.
    MaintenanceChanged,
    /// UpdateAgent, UpdateProviders.
    AgentUpdated {
        /// Which one.
        agent_id: AgentId,
        /// Its total resources differ from before.
        total_changed: bool,
    },
    /// LaunchTasks.
    TasksLaunched {
        /// Now staging; each carries its launch payload.
        launched: Vec<Arc<Task>>,
        /// Not launched; their updates are among the effects.
        refused: Vec<RefusedTask>,
        /// Executors that are started with them: their resources are in use too.
        executors: Vec<ExecutorId>,
    },
    /// UpdateTaskStatus.
    TaskStatusUpdated {
        /// What the update changed.
        change: StatusChange,
    },
    /// LoseTasks.
    TasksLost {
        /// The ended tasks, as they are recorded now.
        tasks: Vec<Arc<Task>>,
    },
    /// AcknowledgeStatus.
    StatusAcknowledged {
        /// The acknowledged update was the terminal one: the task is completed.
        completed: bool,
    },
    /// KillTask.
    KillRecorded,
    /// RemoveExecutor.
    ExecutorRemoved,
    /// UpdateQuota, SetQuota, RemoveQuota.
    QuotaUpdated {
        /// Whose quotas may differ from before.
        roles: Vec<Arc<str>>,
    },
    /// UpdateWeights.
    WeightsUpdated {
        /// Whose weights may differ from before.
        roles: Vec<Arc<str>>,
    },
    /// ApplyOperation.
    OperationApplied {
        /// Whose total has changed.
        agent_id: AgentId,
    },
    /// UpdateOperationStatus, AcknowledgeOperationStatus.
    OperationStatusRecorded,
    /// ImportState, RestoreState.
    StateImported,
    /// RaiseVersion.
    VersionRaised,
    /// RecordRecovery.
    RecoveryRecorded,
    /// UpdateSettings.
    SettingsUpdated,
    /// PruneAgents.
    AgentsPruned,
    /// UpdateEnrollment. Its proposer reads the result from the directory.
    EnrollmentUpdated,
    /// Rehearse.
    #[cfg(debug_assertions)]
    Rehearsed,
    /// Nothing was changed.
    Rejected(Rejection),
}

impl From<Outcome> for Applied {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            effects: Vec::new(),
            events: Vec::new(),
        }
    }
}

impl From<Rejection> for Applied {
    fn from(rejection: Rejection) -> Self {
        Outcome::Rejected(rejection).into()
    }
}

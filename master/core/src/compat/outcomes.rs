use std::sync::Arc;

use crate::outcome::{RefusedTask, Rejection, StatusChange};
use crate::registry::Task;
use crate::{AgentId, Effect, Event, ExecutorId, FrameworkId, machine};

/// Superseded by [`machine::Applied`].
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    pub outcome: Outcome,
    pub effects: Vec<Effect>,
    pub events: Vec<Event>,
}

macro_rules! released_outcomes {
    ($($(#[$only:meta])? $name:ident $({ $($field:ident: $type:ty),* })?,)*) => {
        /// Superseded by [`machine::Outcome`].
        #[derive(Clone, Debug, PartialEq)]
        pub enum Outcome { $($(#[$only])? $name $({ $($field: $type),* })?,)* Rejected(Rejection) }

        impl Applied {
            pub(super) fn of(machine::Applied { outcome, effects, events }: machine::Applied) -> Self {
                let outcome = match outcome {
                    $($(#[$only])? machine::Outcome::$name $({ $($field),* })? => Outcome::$name $({ $($field),* })?,)*
                    machine::Outcome::Rejected(rejection) => Outcome::Rejected(rejection),
                    // What 0.4.0 returned for the commands that had no outcome of their own.
                    _ => Outcome::RecoveryRecorded,
                };
                Applied { outcome, effects, events }
            }
        }
    };
}

released_outcomes! {
    LeaderAnnounced { cluster_id: Arc<str> },
    FrameworkSubscribed { framework_id: FrameworkId, is_new: bool, info_changed: bool },
    FrameworkUpdated { framework_id: FrameworkId, info_changed: bool },
    FrameworkRemoved { framework_id: FrameworkId, tasks: Vec<Arc<Task>> },
    AgentAdmitted { agent_id: AgentId },
    AgentReregistered { agent_id: AgentId },
    AgentUnreachable { agent_id: AgentId, tasks: Vec<Arc<Task>> },
    AgentRemoved { agent_id: AgentId },
    AgentGone { agent_id: AgentId },
    AgentUseChanged { agent_id: AgentId },
    MaintenanceChanged,
    AgentUpdated { agent_id: AgentId, total_changed: bool },
    TasksLaunched { launched: Vec<Arc<Task>>, refused: Vec<RefusedTask>, executors: Vec<ExecutorId> },
    TaskStatusUpdated { change: StatusChange },
    TasksLost { tasks: Vec<Arc<Task>> },
    StatusAcknowledged { completed: bool },
    KillRecorded,
    ExecutorRemoved,
    QuotaUpdated { roles: Vec<Arc<str>> },
    WeightsUpdated { roles: Vec<Arc<str>> },
    OperationApplied { agent_id: AgentId },
    OperationStatusRecorded,
    StateImported,
    VersionRaised,
    RecoveryRecorded,
    #[cfg(debug_assertions)] Rehearsed,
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

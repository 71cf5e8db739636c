//! The input and output of the replicated state machine: every change of the registry is a [`Command`], and has an [`Outcome`].
//!
//! A node that meets a command it does not know must stop, since applying something else would let the replicas diverge.

pub(crate) mod encoding;
mod outcome;
#[cfg(test)]
mod tests;

use serde::de::{Error, SeqAccess};
use serde::{Serialize, Serializer};

pub use self::outcome::{Applied, Outcome};
use crate::command;
use crate::timestamp::Timestamp;
use crate::version::{self, Feature};

/// One change, with the time at which the leader proposed it.
#[derive(Clone, Debug, PartialEq)]
pub struct Command {
    /// The leader's wall clock. Used for every time the command records; never makes the registry's clock run backwards.
    pub proposed_at: Timestamp,
    /// What to change.
    pub kind: CommandKind,
}

impl Command {
    /// A command proposed at `proposed_at`.
    pub fn new(proposed_at: Timestamp, kind: impl Into<CommandKind>) -> Self {
        let kind = kind.into();
        Self { proposed_at, kind }
    }
}

macro_rules! commands {
    ($($(#[$only:meta])? ($format:literal, $tag:literal) $name:ident $(needs $feature:ident)?;)*) => {
        /// Every kind of change. [`command`] describes the payloads.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs)]
        pub enum CommandKind { $($(#[$only])? $name(command::$name),)* }

        impl CommandKind {
            /// The names of all kinds, for logs and metrics.
            pub const NAMES: &'static [&'static str] = &[$($(#[$only])? stringify!($name),)*];

            /// The index of this kind in [`CommandKind::NAMES`].
            pub fn number(&self) -> usize {
                enum Number { $($(#[$only])? $name,)* }
                match self { $($(#[$only])? Self::$name(_) => Number::$name as usize,)* }
            }

            /// What the cluster must have before this is proposed: members without it stop when they meet the command.
            pub fn feature(&self) -> Option<Feature> {
                match self { $($(#[$only])? Self::$name(_) => [$(version::$feature)?].into_iter().next(),)* }
            }

            fn format(&self) -> u8 {
                match self { $($(#[$only])? Self::$name(_) => $format,)* }
            }

            fn write<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                match self { $($(#[$only])? Self::$name(it) => <(u32, _)>::serialize(&($tag, it), to),)* }
            }

            fn read<'de, A: SeqAccess<'de>>(format: u8, mut from: A) -> Result<Self, A::Error> {
                let kind = match (format, from.next_element::<u32>()?) {
                    $($(#[$only])? ($format, Some($tag)) => from.next_element()?.map(Self::$name),)*
                    _ => None,
                };
                kind.ok_or_else(|| A::Error::custom("unknown kind of command"))
            }
        }

        $($(#[$only])? impl From<command::$name> for CommandKind {
            fn from(payload: command::$name) -> Self { Self::$name(payload) }
        })*
    };
}

// The format and tag under which each command is stored, its payload, and the feature that it needs. Append-only.
commands! {
    (1, 0) AnnounceLeader;
    (1, 1) SubscribeFramework;
    (1, 2) UpdateFramework;
    (1, 3) RemoveFramework;
    (1, 4) AdmitAgent;
    (1, 5) ReregisterAgent;
    (1, 6) MarkAgentUnreachable;
    (1, 7) RemoveAgent;
    (1, 8) MarkAgentGone;
    (1, 9) UpdateAgent;
    (1, 10) LaunchTasks;
    (1, 11) UpdateTaskStatus;
    (1, 12) LoseTasks;
    (1, 13) AcknowledgeStatus;
    (1, 14) KillTask;
    (1, 15) RemoveExecutor;
    (1, 16) UpdateQuota;
    (1, 17) SetQuota;
    (1, 18) RemoveQuota;
    (1, 19) UpdateWeights;
    (1, 20) ApplyOperation;
    (1, 21) UpdateOperationStatus;
    (1, 22) AcknowledgeOperationStatus;
    (1, 23) DeactivateAgent;
    (1, 24) DrainAgent;
    (1, 25) ReactivateAgent;
    (1, 26) UpdateMaintenanceSchedule;
    (1, 27) StartMaintenance;
    (1, 28) StopMaintenance;
    (1, 29) ResizeVolume;
    (1, 30) ImportState;
    (1, 31) RaiseVersion;
    (1, 32) RestoreState needs RESTORATION;
    (1, 33) RecordRecovery needs LEADERSHIP_HISTORY;
    #[cfg(debug_assertions)]
    (1, 34) Rehearse needs REHEARSAL;
    (2, 0) UpdateSettings needs CLUSTER_SETTINGS;
    (2, 1) PruneAgents needs CLUSTER_SETTINGS;
    (2, 2) UpdateProviders needs RESOURCE_PROVIDERS;
    (2, 3) SubscribeRelayed needs RELAY_SESSIONS;
    (2, 4) AcceptRelayed needs RELAY_SESSIONS;
    (2, 5) UpdateEnrollment needs ENROLLMENT;
}

impl CommandKind {
    /// Name for logs and metrics.
    pub fn name(&self) -> &'static str {
        Self::NAMES[self.number()]
    }

    /// The command that this one carries, if any.
    pub fn nested(&self) -> Option<&CommandKind> {
        match self {
            CommandKind::AcceptRelayed(accept) => Some(&accept.operation),
            _ => None,
        }
    }
}

use bytes::Bytes;
use proto::internal::update_slave_message::ResourceProviders;
use serde::{Deserialize, Serialize};

use crate::command::{self, DecodeError};
use crate::machine::{self, encoding};
use crate::registry::ClusterSettings;
use crate::version::Feature;
use crate::{AgentId, Encoded, Timestamp};

macro_rules! released_command {
    ($(#[$attribute:meta])? $name:ident, $kind:ty, $format:literal) => {
        /// Superseded by [`machine::Command`].
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        $(#[$attribute])?
        pub struct $name { pub proposed_at: Timestamp, pub kind: $kind }

        impl $name {
            pub fn encode_behind(&self, header: &[u8]) -> Bytes { encoding::encode(header, $format, self) }

            pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
                encoding::decode(bytes, $format, |from| Self::deserialize(from))
            }
        }
    };
}

released_command! { Command, CommandKind, 1 }
released_command! { #[non_exhaustive] ExtendedCommand, ExtendedKind, 2 }

impl Command {
    pub fn new(proposed_at: Timestamp, kind: impl Into<CommandKind>) -> Self {
        let kind = kind.into();
        Self { proposed_at, kind }
    }

    pub fn encode(&self) -> Bytes {
        self.encode_behind(&[])
    }
}

impl ExtendedCommand {
    pub fn new(proposed_at: Timestamp, kind: ExtendedKind) -> Self {
        Self { proposed_at, kind }
    }

    pub fn is_encoded_in(bytes: &[u8]) -> bool {
        bytes.first() == Some(&2)
    }
}

macro_rules! released_kinds {
    ($($(#[$only:meta])? $name:ident)*) => {
        /// Superseded by [`machine::CommandKind`].
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub enum CommandKind { $($(#[$only])? $name(command::$name),)* }

        impl CommandKind {
            pub const NAMES: &'static [&'static str] = &[$($(#[$only])? stringify!($name),)*];

            pub fn number(&self) -> usize { machine::CommandKind::from(self.clone()).number() }
            pub fn name(&self) -> &'static str { Self::NAMES[self.number()] }
            pub fn feature(&self) -> Option<Feature> { machine::CommandKind::from(self.clone()).feature() }
        }

        impl From<CommandKind> for machine::CommandKind {
            fn from(kind: CommandKind) -> Self {
                match kind { $($(#[$only])? CommandKind::$name(payload) => Self::$name(payload),)* }
            }
        }

        $($(#[$only])? impl From<command::$name> for CommandKind {
            fn from(payload: command::$name) -> Self { Self::$name(payload) }
        })*
    };
}

released_kinds! {
    AnnounceLeader SubscribeFramework UpdateFramework RemoveFramework AdmitAgent ReregisterAgent MarkAgentUnreachable
    RemoveAgent MarkAgentGone UpdateAgent LaunchTasks UpdateTaskStatus LoseTasks AcknowledgeStatus KillTask
    RemoveExecutor UpdateQuota SetQuota RemoveQuota UpdateWeights ApplyOperation UpdateOperationStatus
    AcknowledgeOperationStatus DeactivateAgent DrainAgent ReactivateAgent UpdateMaintenanceSchedule StartMaintenance
    StopMaintenance ResizeVolume ImportState RaiseVersion RestoreState RecordRecovery #[cfg(debug_assertions)] Rehearse
}

/// Superseded by [`machine::CommandKind`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExtendedKind {
    UpdateSettings(ClusterSettings),
    PruneAgents(Timestamp),
    UpdateProviders(AgentId, Encoded<ResourceProviders>),
}

impl ExtendedKind {
    pub fn feature(&self) -> Feature {
        let feature = machine::CommandKind::from(self.clone()).feature();
        feature.expect("each of these commands needs a feature")
    }
}

impl From<ExtendedKind> for machine::CommandKind {
    fn from(kind: ExtendedKind) -> Self {
        match kind {
            ExtendedKind::UpdateSettings(settings) => command::UpdateSettings { settings }.into(),
            ExtendedKind::PruneAgents(before) => command::PruneAgents { before }.into(),
            ExtendedKind::UpdateProviders(agent_id, report) => command::UpdateProviders::new(agent_id, report).into(),
        }
    }
}

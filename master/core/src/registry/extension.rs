//! The fields that an entity has gained since its record was released.
//!
//! Records are encoded by position, so theirs cannot grow. An [`Extension`] is encoded with tags, and leaves out the fields that
//! are not set. A new field therefore changes no existing snapshot or hash. `docs/internals/cluster-versions.md` has an example.

use prost::Message;
use serde::{Deserialize, Serialize};

use super::Registry;
use crate::encoded::Decoded;
use crate::ids::{AgentId, FrameworkId};

/// The owner of an extension, which is removed with it. Append-only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Entity {
    Cluster,
    /// Until it is removed.
    Framework(FrameworkId),
    /// While it is admitted or unreachable.
    Agent(AgentId),
}

/// Each field is set only once the cluster has its feature. Tags are never reused, and no field is a hash map.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Extension {
    /// Of the cluster: how the ids of those begin that it descends from by restores, the latest first. Since
    /// [`UNIQUE_IDS`](crate::version::UNIQUE_IDS).
    #[prost(string, repeated, tag = "1")]
    pub(crate) ancestors: Vec<String>,
    /// Of an agent: the master that admitted it. Since [`REHEARSAL`](crate::version::REHEARSAL).
    #[cfg(debug_assertions)]
    #[prost(uint64, optional, tag = "1000")]
    pub(crate) admitted_by: Option<u64>,
}

impl Registry {
    /// `None` if no field is set.
    pub(crate) fn extension(&self, entity: &Entity) -> Option<&Extension> {
        self.extensions.get(entity).map(|extension| &**extension)
    }

    /// Changes fields of an entity that exists.
    pub(super) fn extend(&mut self, entity: Entity, change: impl FnOnce(&mut Extension)) {
        let mut extension = self.extension(&entity).cloned().unwrap_or_default();
        change(&mut extension);
        match extension.encoded_len() {
            0 => self.extensions.remove(&entity),
            _ => self.extensions.insert((entity, Decoded::new(extension))),
        };
    }

    pub(super) fn check_extensions(&self) -> Result<(), String> {
        let is_orphan = |entity: &&Entity| match entity {
            Entity::Cluster => false,
            Entity::Framework(id) => self.framework(id).is_none(),
            Entity::Agent(id) => self.last_record(id).is_none(),
        };
        let orphan = self.extensions.keys().find(is_orphan);
        orphan.map_or(Ok(()), |entity| {
            Err(format!("{entity:?} has an extension, but is not known"))
        })
    }
}

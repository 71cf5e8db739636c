//! The end of an agent id. Must never remove the directory of a volume.

use super::Book;

impl Book {
    /// Differs for each agent process.
    pub(crate) fn resource_version(&self) -> &[u8] {
        &self.resource_version
    }

    pub(crate) fn has_reservations(&self) -> bool {
        !self.checkpointed_resources.is_empty()
    }

    /// The next registration asks for a new id, with the reservations and volumes of this one. Its tasks end without
    /// updates.
    pub(crate) fn forget_id(&mut self) {
        self.shut_down_everything();
        self.held_exits.iter_mut().for_each(Vec::clear);
        (self.info.id, self.registered_info, self.drain) = (None, None, None);
        self.operations.pending.clear();
        self.save_agent();
    }

    /// The same without reservations and volumes: frameworks would take a clone's for the originals.
    pub(crate) fn become_new_agent(&mut self) {
        for resource in std::mem::take(&mut self.checkpointed_resources) {
            if let Some(path) = self.layout.volume(&resource) {
                tracing::warn!(path = %path.display(), "a volume of the previous id stays on disk, and is not offered");
            }
        }
        self.forget_id();
    }
}

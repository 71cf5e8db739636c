//! RaiseVersion: what every member supports counts from here on, on every replica from the same entry.

use super::Changes;
use crate::command::RaiseVersion;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::{Recovery, Registry};
use crate::version::EQUIVALENT_RESOURCES;

impl Registry {
    pub(super) fn raise_version(
        &mut self,
        command: &RaiseVersion,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let (to, now) = (command.to.number, self.version());
        if to <= now {
            return Err(Rejection::VersionNotAbove { to, now });
        }
        self.put_version(command.to.clone());
        if now < EQUIVALENT_RESOURCES.since && self.has(EQUIVALENT_RESOURCES) {
            self.translate_recorded(changes);
        }
        // The history may begin here, with a leadership that is under way.
        self.note_leadership(Recovery::default());
        Ok(Outcome::VersionRaised)
    }
}

//! RaiseVersion: what every member supports counts from here on, on every replica from the same entry.

use crate::command::RaiseVersion;
use crate::outcome::{Outcome, Rejection};
use crate::registry::{Recovery, Registry};

impl Registry {
    pub(super) fn raise_version(&mut self, command: &RaiseVersion) -> Result<Outcome, Rejection> {
        let (to, now) = (command.to.number, self.version());
        if to <= now {
            return Err(Rejection::VersionNotAbove { to, now });
        }
        self.put_version(command.to.clone());
        // The history may begin here, with a leadership that is under way.
        self.note_leadership(Recovery::default());
        Ok(Outcome::VersionRaised)
    }
}

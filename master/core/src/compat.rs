//! Released types that cannot grow, as adapters of those in [`machine`]. `clippy.toml` keeps them out of the product.
#![allow(missing_docs, clippy::disallowed_types)]

pub(crate) mod commands;
pub(crate) mod outcomes;

use self::commands::{Command, CommandKind, ExtendedCommand};
use self::outcomes::Applied;
use crate::command::ReregisterAgent;
use crate::decide::Reregistration;
use crate::{Position, Registry, machine};

impl Registry {
    /// Superseded by [`Registry::apply_command`].
    pub fn apply(&mut self, position: Position, command: &Command) -> Applied {
        let command = machine::Command::new(command.proposed_at, command.kind.clone());
        Applied::of(self.apply_command(position, &command))
    }

    /// Superseded by [`Registry::apply_command`].
    pub fn apply_extended(&mut self, command: &ExtendedCommand) -> Applied {
        let command = machine::Command::new(command.proposed_at, command.kind.clone());
        Applied::of(self.apply_command(Position::default(), &command))
    }
}

/// The released type of [`Reregistration::command`], which only ever holds a [`ReregisterAgent`].
impl Reregistration {
    pub(crate) fn difference(&self) -> Option<&ReregisterAgent> {
        match &self.command {
            Some(CommandKind::ReregisterAgent(command)) => Some(command),
            _ => None,
        }
    }
}

/// Names what 0.1.0 exported from the root of the crate.
pub(crate) mod root {
    pub use super::commands::{Command, CommandKind};
    pub use super::outcomes::{Applied, Outcome};
}

//! A [`StateMachine`] without its types.
//!
//! openraft's code is generic over the state machine. Behind this boundary it is compiled once, in this crate, and not again in every
//! crate that brings a state machine. Values get their types back only from the state machine that made them, so no downcast here can fail.

use std::any::Any;
use std::io;
use std::sync::Arc;

use super::state_machine::{Restore, StateMachine};
use crate::{Applied, LogPosition};

/// A [`StateMachine::Outcome`].
pub(crate) type Outcome = Box<dyn Any + Send>;

/// A [`StateMachine::View`].
pub(crate) type View = Arc<dyn Any + Send + Sync>;

/// The methods of a [`StateMachine`].
pub(crate) trait AnyMachine: Send + Sync {
    fn apply(&mut self, position: LogPosition, command: &[u8]) -> Outcome;
    fn applied(&mut self, upto: LogPosition);
    fn view(&self) -> View;
    fn install(&mut self, upto: LogPosition, view: View);
    fn version(&self) -> u32;
    fn restore(&self) -> Option<Restore>;
    fn is_restore(&self) -> bool;
    fn state_hash(&self) -> Option<u128>;
    fn format(&self) -> ViewFormat;
}

/// How a state machine's views are written to snapshots and read from them.
#[derive(Clone, Copy)]
pub(crate) struct ViewFormat {
    pub(crate) write: fn(&View, &mut dyn io::Write) -> io::Result<()>,
    pub(crate) read: fn(&mut dyn io::Read) -> io::Result<View>,
    pub(crate) verify: fn(&mut dyn io::Read) -> io::Result<()>,
}

struct Typed<S>(S);

pub(crate) fn erase(machine: impl StateMachine) -> Box<dyn AnyMachine> {
    Box::new(Typed(machine))
}

impl<S: StateMachine> AnyMachine for Typed<S> {
    fn apply(&mut self, position: LogPosition, command: &[u8]) -> Outcome {
        Box::new(self.0.apply(position, command))
    }

    fn applied(&mut self, upto: LogPosition) {
        self.0.applied(upto);
    }

    fn view(&self) -> View {
        Arc::new(self.0.view())
    }

    fn install(&mut self, upto: LogPosition, view: View) {
        let view = view.downcast().expect("a view of this state machine");
        self.0.install(upto, Arc::unwrap_or_clone(view));
    }

    fn version(&self) -> u32 {
        self.0.version()
    }

    fn restore(&self) -> Option<Restore> {
        self.0.restore()
    }

    fn is_restore(&self) -> bool {
        self.0.is_restore()
    }

    fn state_hash(&self) -> Option<u128> {
        self.0.state_hash()
    }

    fn format(&self) -> ViewFormat {
        ViewFormat {
            write: |view, out| S::write_snapshot(view.downcast_ref().expect("a view of this state machine"), out),
            read: |input| Ok(Arc::new(S::read_snapshot(input)?)),
            verify: S::verify_snapshot,
        }
    }
}

pub(crate) fn typed<S: StateMachine>(applied: Applied<Outcome>) -> Applied<S::Outcome> {
    Applied {
        position: applied.position,
        outcome: *applied.outcome.downcast().expect("an outcome of this state machine"),
    }
}

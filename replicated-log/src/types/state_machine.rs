//! The trait that the owner of the replicated state implements.

use std::io;

use crate::LogPosition;

/// Replicated state.
///
/// All calls come in log order, one at a time, from one task that also is Raft's apply path: none may block. A small
/// command that takes long belongs into [`seams::block_in_place`].
pub trait StateMachine: Send + Sync + 'static {
    /// What the proposer of a command gets back. Stays on the replica that proposed it.
    type Outcome: Send + 'static;

    /// The state at one moment. Cheap to clone, never changes.
    type View: Clone + Send + Sync + 'static;

    /// Applies one committed command. Must be pure, total and deterministic: the same commands give the same state on
    /// every replica, and no bytes make it panic. The commands of one entry share a position and come in order.
    fn apply(&mut self, position: LogPosition, command: &[u8]) -> Self::Outcome;

    /// Called after each batch of entries, before the proposers of its commands get their outcomes. `upto` is the last
    /// entry of the batch; it may be one without commands.
    fn applied(&mut self, upto: LogPosition);

    /// The state now.
    fn view(&self) -> Self::View;

    /// Writes a view. Runs on a background thread.
    fn write_snapshot(view: &Self::View, out: &mut dyn io::Write) -> io::Result<()>;

    /// Reads what [`StateMachine::write_snapshot`] wrote, all of it. Runs on a background thread; damage was already
    /// ruled out by checksums.
    fn read_snapshot(input: &mut dyn io::Read) -> io::Result<Self::View>;

    /// Fails if [`StateMachine::read_snapshot`] would. No log is purged for a snapshot before this has accepted it, so it should
    /// compute the state's hash again. Override it to do without a second copy of the state.
    fn verify_snapshot(input: &mut dyn io::Read) -> io::Result<()>
    where
        Self: Sized,
    {
        Self::read_snapshot(input).map(drop)
    }

    /// Replaces the whole state by `view`, which is the state after the entry `upto`.
    fn install(&mut self, upto: LogPosition, view: Self::View);

    /// The version that the applied commands have agreed on: a replica whose program supports less cannot join. Only grows.
    fn version(&self) -> u32 {
        0
    }

    /// Set, for good, if the state began as a copy of another cluster's. This replica then never exits in favor of another cluster,
    /// and is never repaired from one.
    fn restore(&self) -> Option<Restore> {
        None
    }

    /// The same as soon as the copy is complete, if that is before it has its id. The commit of an entry is recorded with the next
    /// one, so a replica that crashes at once does not replay the entry that has set [`StateMachine::restore`].
    fn is_restore(&self) -> bool {
        self.restore().is_some()
    }

    /// A hash of the state, which the replicas compare. Called after every entry, so it must be cheap.
    fn state_hash(&self) -> Option<u128> {
        None
    }
}

/// Says that a state began as a copy of another cluster's. The ids are the application's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    pub(crate) id: String,
    pub(crate) replaced: String,
}

impl Restore {
    /// Of the cluster `id`, which has replaced the cluster `replaced`.
    pub fn new(id: impl Into<String>, replaced: impl Into<String>) -> Restore {
        Restore {
            id: id.into(),
            replaced: replaced.into(),
        }
    }
}

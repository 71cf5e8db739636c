//! Sums and indexes that catch up with the registry when they are read, at the cost of what has changed since.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use master_core::Registry;
use tokio::time::Instant;

use super::locked;
use crate::replication::state_machine::Published;

/// What nobody has read for so long is dropped, and with it the old registry that it holds on to.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Something that follows from a registry; its default from the empty one.
pub(super) trait Follow: Default {
    fn follow(&mut self, former: &Registry, present: &Registry);
}

/// A `T`, the registry that it stands for, and when it was last read. Its methods block.
#[derive(Debug)]
pub(super) struct Derived<T> {
    published: Arc<ArcSwap<Published>>,
    state: Mutex<Option<(T, Registry, Instant)>>,
}

impl<T: Follow> Derived<T> {
    pub(super) fn new(published: &Arc<ArcSwap<Published>>) -> Self {
        Derived {
            published: published.clone(),
            state: Mutex::new(None),
        }
    }

    /// Reads it as of all that is applied by now.
    pub(super) fn read<R>(&self, read: impl FnOnce(&T, &Registry) -> R) -> R {
        let mut state = locked(&self.state);
        // Taken out, so that a panic leaves nothing half done behind.
        let (mut derived, former) = state
            .take()
            .map(|(derived, former, _)| (derived, former))
            .unwrap_or_default();
        let present = self.published.load().registry.clone();
        derived.follow(&former, &present);
        let (derived, present, _) = state.insert((derived, present, Instant::now()));
        read(derived, present)
    }

    pub(super) fn drop_if_idle(&self) {
        locked(&self.state).take_if(|(_, _, read_at)| read_at.elapsed() > IDLE_MAX);
    }
}

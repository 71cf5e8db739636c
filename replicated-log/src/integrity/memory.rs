//! Restarts a replica whose state has changed in memory. Its files are intact, so it needs no other member.

use std::io;
use std::sync::Arc;

use super::quarantine::Quarantine;
use super::scrub::Scrubber;
use crate::storage::directory::{Directory, SNAPSHOTS};

impl Scrubber {
    /// Writes the state to a temporary snapshot, whose verification computes its hash again.
    pub(super) async fn verify_memory(&self) -> io::Result<()> {
        let builder = self
            .raft
            .with_state_machine(|machine| Box::pin(async move { machine.builder() }));
        let builder = builder.await.map_err(io::Error::other)?;
        // The directory itself may be what is missing.
        self.data.child(SNAPSHOTS).unblock(Directory::ensure).await?;
        let check = move || builder.write_verified()?.discard_if_partial();
        self.snapshots.off_the_runtime(check).await
    }

    /// Waits until a snapshot or a scrub finds the state damaged. The limit on repairs does not apply, because the only alternatives
    /// to a restart are to serve that state, or nothing.
    pub(crate) async fn watch_memory(self: Arc<Self>) {
        let reason = self.snapshots.damaged_state().await;
        let is_limited = || {
            self.guard
                .state()
                .repairs
                .limit(&self.data, self.clock.now_micros())
                .is_some()
        };
        if planted::Bug::RepairLimitsRestarts.is_injected() && is_limited() {
            return;
        }
        self.guard.quarantine.trip(Quarantine::Memory(reason));
    }
}

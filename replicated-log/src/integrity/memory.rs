//! Restarts a replica whose state has changed in memory. Its files are intact, so it needs no other member.

use std::io;

use super::quarantine::Quarantine;
use crate::network::server::Context;
use crate::storage::directory::{Directory, SNAPSHOTS};

/// Writes the state to a temporary snapshot, whose verification computes its hash again.
pub(super) async fn verify(context: &Context) -> io::Result<()> {
    let builder = context
        .raft
        .with_state_machine(|machine| Box::pin(async move { machine.builder() }));
    let builder = builder.await.map_err(io::Error::other)?;
    // The directory itself may be what is missing.
    context
        .peers
        .guard()
        .data()
        .child(SNAPSHOTS)
        .unblock(Directory::ensure)
        .await?;
    let check = move || builder.write_verified()?.discard_if_partial();
    context.snapshots.off_the_runtime(check).await
}

/// Waits until a snapshot or a scrub finds the state damaged. The limit on repairs does not apply, because the only alternatives
/// to a restart are to serve that state, or nothing.
pub(crate) async fn run(context: Context) {
    let reason = context.snapshots.damaged_state().await;
    let (guard, now) = (context.peers.guard(), context.peers.seams().clock.now_micros());
    if planted::RepairBug::LimitsRestarts.is_injected() && guard.state().repairs.limit(guard.data(), now).is_some() {
        return;
    }
    guard.quarantine(Quarantine::Memory(reason));
}

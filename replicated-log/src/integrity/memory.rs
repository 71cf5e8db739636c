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

/// Waits until a snapshot or a scrub finds the state damaged.
pub(crate) async fn run(context: Context) {
    let (guard, reason) = (context.peers.guard(), context.snapshots.damaged_state().await);
    // If a defect of the program damages the state on every member, endless restarts would be worse than the defect.
    let limit = guard
        .state()
        .repairs
        .limit(guard.data(), context.peers.seams().clock.now_micros());
    match limit {
        None => guard.quarantine(Quarantine::Memory(reason)),
        Some(limit) => {
            tracing::error!(node_id = context.config.node_id, reason, limit, "not restarting");
            guard.state().memory_damage = Some(format!(
                "{reason}. Restart this master; until then it purges no log. Automatic restarts are {limit}"
            ));
        }
    }
}

//! Every master enforces revocations on its ports. The leader also finishes rotations, follows `--secrets_key` and prunes.

use std::sync::Arc;
use std::time::Duration;

use enrollment::{Authority, Change};
use recurring::RecurringBy;
use seams::Peek;
use tokio::time::sleep;

use super::{Failure, commit, rotation, with_issuer};
use crate::actor::Context;

const REVOCATION_INTERVAL: Duration = Duration::from_millis(500);
const LEADER_INTERVAL: Duration = Duration::from_secs(2);
const ROUNDS_PER_PRUNING: u64 = 300;

pub(crate) async fn enforce_revocations(context: Arc<Context>) {
    let (mut enforced, mut failures) = (None, RecurringBy::default());
    loop {
        let directory = context.authentication.identities.directory();
        // Between reading and enforcing, so that a gone agent still gets its shutdown.
        sleep(REVOCATION_INTERVAL).await;
        let revocations = Some(directory.revocations());
        // The saved list stays in force while the log is replayed.
        if directory.authority().is_err()
            || enforced == revocations
            || enforced.is_none() && !is_current(&context, revocations).await
        {
            continue;
        }
        let ids = directory
            .identities()
            .filter(|it| !it.is_live())
            .map(|it| it.id.clone())
            .collect();
        match with_issuer(&context, move |issuer| issuer.reject(ids)).await {
            Ok(()) => enforced = revocations,
            Err(error) if failures.is_due_at_once(&()) => {
                tracing::warn!(%error, "cannot save the revocations; retrying")
            }
            Err(_) => {}
        }
    }
}

async fn is_current(context: &Context, revocations: Option<u128>) -> bool {
    context.log.read_barrier().await.is_ok()
        && Some(context.authentication.identities.directory().revocations()) == revocations
}

pub(crate) async fn maintain(context: Arc<Context>) {
    let mut failures = RecurringBy::default();
    for round in 1.. {
        sleep(LEADER_INTERVAL).await;
        let is_due = context.leader.peek().is_here() && context.authentication.identities.has_authority();
        if is_due
            && let Err(error) = maintain_once(&context, round).await
            && failures.is_due_at_once(&())
        {
            tracing::warn!(%error, "cannot maintain the authority; retrying");
        }
    }
}

async fn maintain_once(context: &Context, round: u64) -> Result<(), Failure> {
    let (authority, secrets) = context.authentication.identities.authority()?;
    if crate::security::secrets::shared_key(context).is_some_and(|key| key.key_of(&authority.sealed).is_none()) {
        rotation::store(context, Authority::clone(&authority), &secrets).await?;
    }
    let overview = rotation::overview(context)?;
    if overview.is_rotating && overview.pending.is_empty() {
        rotation::finish(context, overview.generation).await?;
    }
    if round.is_multiple_of(ROUNDS_PER_PRUNING) {
        commit(context, Change::Prune).await?;
    }
    Ok(())
}

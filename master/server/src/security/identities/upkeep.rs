//! Every master enforces revocations on its ports. The leader also finishes rotations, follows `--secrets_key` and prunes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use enrollment::{Authority, Cause, Change, Role};
use master_core::version::MACHINE_IDENTITIES;
use recurring::RecurringBy;
use seams::Peek;
use tokio::time::sleep;

use super::{Failure, address_of, commit, known_agents, rotation, with_issuer};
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
        match with_issuer(&context, move |issuer| issuer.reject(directory.rejected_units())).await {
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
    let (mut failures, mut rounds_led) = (RecurringBy::default(), 0);
    loop {
        sleep(LEADER_INTERVAL).await;
        if !context.leader.peek().is_here() || !context.authentication.identities.has_authority() {
            rounds_led = 0;
            continue;
        }
        match maintain_once(&context, rounds_led).await {
            Ok(()) => rounds_led += 1,
            Err(error) if failures.is_due_at_once(&()) => {
                tracing::warn!(%error, "cannot maintain the authority; retrying");
            }
            Err(_) => {}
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
        prune(context).await?;
    }
    Ok(())
}

async fn prune(context: &Context) -> Result<(), Failure> {
    let (published, now) = (context.published.load_full(), context.seams.clock.now_micros());
    let (registry, directory) = (&published.registry, published.registry.enrollment());
    if !registry.has(MACHINE_IDENTITIES) {
        // The earlier rule may drop a revocation that still bars a token.
        if directory.plan(&Change::Prune, now)? == directory.plan(&Change::Forget, now)? {
            commit(context, Change::Prune).await?;
        }
        return Ok(());
    }
    let status = context.log.status().peek().clone();
    let agents = BTreeSet::from_iter(known_agents(registry).filter_map(|it| address_of(it)));
    let vanished = directory.vanished(now, |it| match it.role {
        Role::Agent => it.address.is_some_and(|address| agents.contains(&address)),
        _ => it.node_id.is_some_and(|id| status.address_of(id).is_some()),
    })?;
    if !vanished.is_empty() {
        tracing::info!(ids = ?vanished, "ending the identities of machines that have vanished");
    }
    for change in [Change::End(vanished, Cause::Gone), Change::Normalize, Change::Forget] {
        commit(context, change).await?;
    }
    Ok(())
}

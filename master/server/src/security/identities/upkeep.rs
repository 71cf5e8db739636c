//! Every master enforces revocations on its ports. The leader also finishes rotations, follows `--secrets_key` and prunes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use enrollment::{Authority, Cause, Change, Role};
use seams::Peek;
use seams::RecurringBy;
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
    let (mut failures, mut rounds) = (RecurringBy::default(), Rounds::default());
    let identities = &context.authentication.identities;
    loop {
        sleep(LEADER_INTERVAL).await;
        if !identities.has_authority() {
            continue;
        }
        let mut outcome = rotation::observe_peers(&context).await;
        if !context.leader.peek().is_here() {
            rounds = Rounds::default();
            identities.rotation.pending.store(Arc::default());
        } else if outcome.is_ok() {
            outcome = maintain_once(&context, &mut rounds).await;
        }
        if let Err(error) = outcome
            && failures.is_due_at_once(&())
        {
            tracing::warn!(%error, "cannot maintain the authority; retrying");
        }
    }
}

/// Of one leadership.
#[derive(Default)]
struct Rounds {
    completed: u64,
    /// In the last one, a rotation had nothing to wait for.
    was_ready: bool,
}

async fn maintain_once(context: &Context, rounds: &mut Rounds) -> Result<(), Failure> {
    let identities = &context.authentication.identities;
    let (authority, secrets) = identities.authority()?;
    if crate::security::secrets::shared_key(context).is_some_and(|key| key.key_of(&authority.sealed).is_none()) {
        rotation::store(context, Authority::clone(&authority), &secrets).await?;
    }
    let overview = rotation::overview(context).await?;
    let is_ready = overview.is_rotating && overview.pending.is_empty();
    identities.rotation.pending.store(Arc::new(overview.pending));
    // Twice, because a peer that moves to another master is seen by none for a moment.
    if std::mem::replace(&mut rounds.was_ready, is_ready) && is_ready {
        rotation::finish(context, overview.generation).await?;
    }
    if rounds.completed.is_multiple_of(ROUNDS_PER_PRUNING) {
        prune(context).await?;
    }
    rounds.completed += 1;
    Ok(())
}

/// Removes the exemptions, privileges and handovers that have served their purpose. There are none before their cluster version.
pub(crate) async fn withdraw_stale_concessions(context: &Context) -> Result<(), Failure> {
    let (published, now) = (context.published.load_full(), context.seams.clock.now_micros());
    let is_pending = |id: &str, principal: &str| {
        let framework = published.registry.framework(&id.into());
        framework.is_some_and(|it| it.info.principal() != principal)
    };
    let stale = published.registry.enrollment().stale_concessions(now, is_pending);
    commit(context, Change::Withdraw(stale)).await.map(drop)
}

async fn prune(context: &Context) -> Result<(), Failure> {
    let (published, now) = (context.published.load_full(), context.seams.clock.now_micros());
    let (registry, directory) = (&published.registry, published.registry.enrollment());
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
    withdraw_stale_concessions(context).await
}

//! Replaces the authority. All progress is in the log, so any leader continues.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use authorization::{Action, Rights};
use enrollment::{Authority, Change, Overview, Role, Secrets};
use master_core::Registry;
use seams::Peek;
use seams::address::host;

use super::{Failure, commit, with_issuer};
use crate::actor::{self, Context};
use crate::health::service;

/// Of each master. The list travels with the probes between members.
const OUTDATED_PEERS_MAX: usize = 20;
const PENDING_SHOWN_MAX: usize = 3;

/// What this master has last observed of a rotation.
#[derive(Default)]
pub(crate) struct Progress {
    /// Its peers that still use a certificate of the former authority.
    pub(crate) outdated_peers: ArcSwap<Vec<String>>,
    /// While it leads: see [`Overview::pending`].
    pub(super) pending: ArcSwap<Vec<String>>,
}

impl Progress {
    /// For `status`.
    pub(crate) fn warning(&self, rights: &Rights) -> Option<String> {
        let pending = self.pending.load();
        let (first, rest) = pending.split_at(pending.len().min(PENDING_SHOWN_MAX));
        let text = format!("the rotation waits for {}", first.join(", "));
        (!first.is_empty() && rights.allows_all(Action::ViewFrameworks)).then(|| match rest.len() {
            0 => text,
            others => format!("{text}, and {others} more"),
        })
    }
}

/// Their addresses. Only mesoraft's agents deduplicate launches.
fn apache_agents(registry: &Registry) -> BTreeSet<String> {
    let agents = registry.agents().filter(|it| !it.deduplicates_launches);
    agents
        .filter_map(|it| Some(it.pid.split_once('@')?.1.to_owned()))
        .collect()
}

/// Renewed files do not show what a program uses: libmesos reads its certificate once.
pub(super) async fn observe_peers(context: &Context) -> Result<(), Failure> {
    let identities = &context.authentication.identities;
    let authority = identities.directory().authority()?.clone();
    let mut peers = match authority.roots.first().filter(|_| authority.is_rotating).cloned() {
        Some(root) => {
            let agents = apache_agents(&context.published.load().registry);
            with_issuer(context, move |issuer| issuer.outdated_peers(&root.api, &agents)).await?
        }
        None => Vec::new(),
    };
    peers.truncate(OUTDATED_PEERS_MAX);
    identities.rotation.outdated_peers.store(Arc::new(peers));
    Ok(())
}

/// Does nothing unless `generation` is the present one, and is complete.
pub(crate) async fn begin(context: &Context, generation: u32) -> Result<(), Failure> {
    let (authority, secrets) = context.authentication.identities.authority()?;
    if authority.generation != generation || authority.is_rotating {
        return Ok(());
    }
    let (mut authority, mut secrets) = (Authority::clone(&authority), Secrets::clone(&secrets));
    let rotate = with_issuer(context, move |issuer| {
        issuer
            .rotate(&mut authority, &mut secrets)
            .map(|()| (authority, secrets))
    });
    let (authority, secrets) = rotate.await?;
    store(context, authority, &secrets).await
}

/// Ends the trust in the predecessor of `generation`.
pub(crate) async fn finish(context: &Context, generation: u32) -> Result<(), Failure> {
    let (authority, secrets) = context.authentication.identities.authority()?;
    let mut authority = Authority::clone(&authority);
    if authority.generation == generation && std::mem::take(&mut authority.is_rotating) {
        store(context, authority, &secrets).await?;
    }
    Ok(())
}

/// Commits the next version, encrypted with the preferred key if all masters have that.
pub(super) async fn store(context: &Context, mut authority: Authority, secrets: &Secrets) -> Result<(), Failure> {
    let keys = context.config.secrets_keys.key_of(&authority.sealed);
    let keys = crate::security::secrets::shared_key(context)
        .or(keys)
        .unwrap_or_default();
    authority.sealed = keys.seal(secrets, &context.seams).map_err(Failure::Misconfigured)?;
    authority.version += 1;
    let authority = Arc::new(authority);
    if *commit(context, Change::SetAuthority(authority.clone()))
        .await?
        .authority()?
        != authority
    {
        return Err(Failure::Unavailable("the authority has changed meanwhile".to_owned()));
    }
    tracing::info!(authority.generation, authority.is_rotating, "stored the authority");
    Ok(())
}

/// A rotation waits until members, admitted agents and frameworks have renewed, and no connection of a master rests on an old
/// certificate. Other holders catch up when they return.
pub(crate) async fn overview(context: &Context) -> Result<Overview, Failure> {
    let published = context.published.load_full();
    let (directory, mut overview) = (published.registry.enrollment(), Overview::default());
    let authority = directory.authority()?;
    (overview.generation, overview.is_rotating) = (authority.generation, authority.is_rotating);
    if !authority.is_rotating {
        return Ok(overview);
    }
    let status = context.log.status().peek().clone();
    let masters = status.members().map(|(_, address)| ("master", host(address)));
    let agents = published
        .registry
        .agents()
        .filter_map(|it| Some(("agent", host(it.pid.split_once('@')?.1))));
    let in_use = BTreeSet::from_iter(masters.chain(agents).map(|(kind, host)| (kind, host.to_owned())));
    let mut unjoined = in_use.clone();
    let apache_agents = apache_agents(&published.registry);
    let apache_hosts = BTreeSet::from_iter(apache_agents.iter().map(|it| host(it)));
    for identity in directory.identities().filter(|it| it.is_live()) {
        let kind = if matches!(identity.role, Role::Master | Role::Manager) {
            "master"
        } else {
            "agent"
        };
        let mut is_needed = matches!(identity.role, Role::Framework { .. });
        // An agent's certificate may name only a port of its address.
        let address = identity
            .address
            .filter(|_| identity.role == Role::Agent)
            .map(|it| it.to_string());
        for host in identity.hosts.iter().chain(&address) {
            is_needed |= in_use.contains(&(kind, host.clone()));
            unjoined.remove(&(kind, host.clone()));
        }
        if is_needed && identity.generation < authority.generation {
            let is_apache = address.is_some_and(|it| apache_hosts.contains(&*it));
            overview
                .pending
                .push(match is_apache || matches!(identity.role, Role::Framework { .. }) {
                    true => format!("{} (needs `mesoraft identities renew`)", identity.principal),
                    false => identity.principal.clone(),
                });
        }
    }
    overview.pending.extend(
        unjoined
            .iter()
            .map(|(kind, host)| format!("the {kind} at {host} (has no identity)")),
    );
    overview.pending.sort();
    overview.pending.extend(unconverted_programs(context).await?);
    Ok(overview)
}

async fn unconverted_programs(context: &Context) -> Result<Vec<String>, Failure> {
    let own = context.authentication.identities.rotation.outdated_peers.load_full();
    let peers = BTreeSet::from_iter(service::outdated_peers_of_others(context).chain(own.iter().cloned()));
    let returning = actor::ask(context, |leadership| leadership.view().returning_programs()).await;
    let returning = returning.ok_or_else(|| Failure::Unavailable("this master is not leading".to_owned()))?;
    let peers = peers
        .iter()
        .map(|it| format!("{it} (still uses its old certificate: restart it after the renewal)"));
    let returning = returning.iter().map(|it| format!("{it} (has yet to resubscribe)"));
    Ok(peers.chain(returning).collect())
}

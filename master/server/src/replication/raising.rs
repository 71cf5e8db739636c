//! Raises the version of the cluster when every member supports more: what [`master_core::version`] lists counts from there on.
//!
//! The log says what each member supports, again and again while this replica leads, so that nothing here has to be remembered
//! when a proposal fails or a leader dies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use master_core::Registry;
use master_core::command::RaiseVersion;
use master_core::machine::CommandKind;
use master_core::version::{CLUSTER_SETTINGS, ClusterVersion};
use replicated_log::{ProposeError, Support, Survey};
use seams::Peek;
use tokio::time::Instant;

use super::agreement::version_holders;
use super::first_leader::dissenting_voters;
use crate::actor::Context;
use crate::backup::completeness;

use crate::version::VERSION;

/// How long the first leader waits for a member's supported version. All members took part in the bootstrap a moment ago, so
/// one that stays silent has failed since, and must not keep the cluster from serving.
pub(super) const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_secs(5);

const WARNING_INTERVAL: Duration = Duration::from_secs(30);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Looks at what the members have answered last.
pub(crate) fn consider(context: &Arc<Context>, survey: &Survey) {
    let status = context.log.status().peek().clone();
    if !status.is_leader() || status.term != survey.term {
        return;
    }
    let published = context.published.load();
    let registry = &published.registry;
    if let Some(kind) = raise(registry, survey, u32::MAX).filter(|_| !is_held(context, survey)) {
        propose(context, kind);
    }
    super::agreement::consider(context);
    #[cfg(debug_assertions)]
    if let Some(kind) = rehearse(registry, survey.term) {
        propose(context, kind);
        seams::spawn(send_rehearsal(context.clone()));
    }
}

/// The descriptions may be of a later survey, in which the member with the hold was silent, so all must be there.
fn is_held(context: &Context, survey: &Survey) -> bool {
    let descriptions = context.log.descriptions();
    let has_description =
        |support: &Option<Support>| support.as_ref().is_some_and(|it| it.version >= CLUSTER_SETTINGS.since);
    let is_unknown = |(id, support)| has_description(support) && !descriptions.contains_key(id);
    survey.members.iter().any(is_unknown) || !version_holders(context, &descriptions).is_empty()
}

fn raise(registry: &Registry, survey: &Survey, limit: u32) -> Option<CommandKind> {
    let number = survey
        .supported_by_all()
        .min(Some(limit))
        .filter(|all| *all > registry.version())?;
    let raised_by = VERSION.into();
    Some(
        RaiseVersion {
            to: ClusterVersion { number, raised_by },
        }
        .into(),
    )
}

/// Each leader once, so that the command is there in every mixture of members.
#[cfg(debug_assertions)]
fn rehearse(registry: &Registry, term: u64) -> Option<CommandKind> {
    let is_done = registry.rehearsal().is_some_and(|done| done.terms.contains(&term));
    let is_due = registry.has(master_core::version::REHEARSAL) && !is_done;
    is_due.then(|| master_core::command::Rehearse { term }.into())
}

/// Sends a message that only members with the feature understand, until all of them have answered or this replica leads no more.
#[cfg(debug_assertions)]
async fn send_rehearsal(context: Arc<Context>) {
    while context.log.status().peek().is_leader() {
        match context.log.rehearse(master_core::version::REHEARSAL.since).await {
            Ok(()) => return tracing::info!("every member has understood the new message"),
            Err(error) => tracing::warn!(error, "a member has not responded to the new message"),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

fn entry(context: &Context, kind: CommandKind) -> Bytes {
    context.log_entry(kind)
}

fn propose(context: &Arc<Context>, kind: CommandKind) {
    propose_entry(context, kind.name(), entry(context, kind));
}

/// Proposes an entry that the next survey proposes again if it is still needed.
pub(crate) fn propose_entry(context: &Context, name: &'static str, entry: Bytes) {
    let proposed = context.log.propose_with(entry, move |result| {
        if let Err(error) = result {
            tracing::info!(command = name, %error, "not committed; retrying after the next poll of the members");
        }
    });
    if let Err(error) = proposed {
        tracing::info!(command = name, %error, "not proposed; retrying after the next poll of the members");
    }
}

/// Raises the version of a new cluster before its first leader serves anybody, so that no request is handled by the rules of
/// version 0 only because it came early. Waits at least for the version `needed`. Returns at once if the cluster turns out to
/// have had a leader: its log had not been replayed yet. Nothing happens while the voters' initial states differ, because the
/// file decides the version, or while this master cannot finish an interrupted restore or import.
pub(crate) async fn raise_new_cluster(context: &Context, term: u64, needed: u32) -> Result<(), ProposeError> {
    let deadline = Instant::now() + SILENT_MEMBER_TIMEOUT;
    let mut warn_at = deadline;
    loop {
        let status = context.log.status().peek().clone();
        if !status.is_leader() || status.term != term {
            return Err(ProposeError::NotLeader { leader: status.leader });
        }
        let survey = context.log.survey().peek().clone();
        let dissenting = dissenting_voters(context).await?;
        let published = context.published.load_full();
        let registry = &published.registry;
        let supported = context.config.supported_version;
        // Until then the cluster may only look new, and the log may hold a part of a restore.
        let is_replayed = completeness::is_replayed(&status);
        if registry.cluster().leader.is_some() {
            return Ok(());
        } else if !dissenting.is_empty() {
            if Instant::now() >= warn_at {
                tracing::warn!(
                    own = ?context.config.initial_state,
                    ?dissenting,
                    "--initial_state differs between the masters; restart those with the wrong file"
                );
                warn_at = Instant::now() + WARNING_INTERVAL;
            }
        } else if let Some(obstacle) = completeness::obstacle(context, registry) {
            if is_replayed && Instant::now() >= warn_at {
                tracing::error!("{obstacle}");
                warn_at = Instant::now() + WARNING_INTERVAL;
            }
        } else if registry.version() >= supported.max(needed) {
            // An earlier leader has raised it, but the voters' files are only known after a survey.
            if is_replayed && (survey.term == term || supported == 0 || Instant::now() >= deadline) {
                return Ok(());
            }
        } else if survey.term == term {
            let backup_holds = context.config.initial_state.as_ref().and_then(|it| it.holds_version());
            let is_held = is_held(context, &survey);
            if (is_held || backup_holds == Some(true)) && !is_replayed {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            // A member's flag takes the place of the backup's hold, so that removing the flag still ends it.
            if backup_holds == Some(true)
                && survey.supported_by_all().is_some()
                && context.log.version_holders().is_empty()
            {
                let held = context.log.hold_version().await;
                held.map_err(|error| ProposeError::Unavailable {
                    reason: format!("cannot store the hold on the cluster version: {error}"),
                })?;
            }
            let limit = match keeps_version(backup_holds, registry.restoration().is_some(), is_held) {
                true => needed,
                false => u32::MAX,
            };
            if let Some(kind) = raise(registry, &survey, limit) {
                context.log.propose(entry(context, kind)).await?;
                continue;
            }
            let is_final = survey.supported_by_all().is_some() || Instant::now() >= deadline;
            if is_replayed && is_final && registry.version() >= needed {
                return Ok(());
            }
            if is_replayed && Instant::now() >= warn_at {
                warn_of_lagging_members(&survey, needed);
                warn_at = Instant::now() + WARNING_INTERVAL;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A hold does not apply to a cluster without a past. `backup_holds` is `None` unless this master has a snapshot to restore,
/// which it does not need if an earlier leader has appended all parts.
fn keeps_version(backup_holds: Option<bool>, has_restored_parts: bool, is_held: bool) -> bool {
    let has_past = backup_holds.is_some() || has_restored_parts;
    backup_holds == Some(true) || (has_past && is_held)
}

fn warn_of_lagging_members(survey: &Survey, needed: u32) {
    let lagging = (survey.members.iter()).filter(|(_, it)| it.as_ref().is_none_or(|it| it.version < needed));
    let members = Vec::from_iter(lagging.map(|(id, _)| id));
    tracing::warn!(
        ?members,
        needed,
        "--initial_state waits until these members respond and support its cluster version"
    );
}

#[cfg(test)]
mod tests {
    use super::keeps_version;

    #[test]
    fn a_hold_applies_to_a_restore_that_a_leader_finishes_without_the_file() {
        assert!(keeps_version(None, true, true));
        assert!(!keeps_version(None, true, false));
        assert!(!keeps_version(None, false, true), "a new cluster has no past");
    }
}

//! Raises the version of the cluster when every member supports more: what [`master_core::version`] lists counts from there on.
//!
//! The log says what each member supports, again and again while this replica leads, so that nothing here has to be remembered
//! when a proposal fails or a leader dies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use master_core::command::RaiseVersion;
use master_core::machine::CommandKind;
use master_core::version::{ClusterVersion, FLOOR};
use replicated_log::{ProposeError, StartError, Support, Survey};
use seams::Peek;
use tokio::time::Instant;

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
    if let Some(number) = survey.supported_by_all().filter(|all| *all > registry.version())
        && is_prepared(context)
        && !is_held(context, survey)
    {
        propose(context, raise(number));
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
    let is_unknown = |(id, support): (_, &Option<Support>)| support.is_some() && !descriptions.contains_key(id);
    survey.members.iter().any(is_unknown) || !context.log.version_holders().is_empty()
}

fn raise(number: u32) -> CommandKind {
    let raised_by = VERSION.into();
    RaiseVersion {
        to: ClusterVersion { number, raised_by },
    }
    .into()
}

/// Each leader once, so that the command is there in every mixture of members.
#[cfg(debug_assertions)]
fn rehearse(registry: &master_core::Registry, term: u64) -> Option<CommandKind> {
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

fn propose(context: &Arc<Context>, kind: CommandKind) {
    propose_entry(context, kind.name(), context.log_entry(kind));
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

/// Whether a leader can serve at once.
pub(crate) fn is_prepared(context: &Context) -> bool {
    context.had_a_leader() && context.published.load().registry.version() >= FLOOR
}

/// What a leader has to do before it serves.
enum Step {
    Serve,
    Raise(u32),
    /// With the obstacle, if it is worth a warning.
    Wait(Option<String>),
}

/// Raises the version before this leader serves anybody: that of an old cluster to the [`FLOOR`], and that of a new one as far
/// as its members allow, and at least to `needed`. A cluster can look like either only because its log is still being replayed.
pub(crate) async fn raise_before_serving(context: &Context, term: u64, needed: u32) -> Result<(), ProposeError> {
    let deadline = Instant::now() + SILENT_MEMBER_TIMEOUT;
    let mut warn_at = deadline;
    while !is_prepared(context) {
        let (status, survey) = (context.log.status().peek().clone(), context.log.survey().peek().clone());
        if !status.is_leader() || status.term != term {
            return Err(ProposeError::NotLeader { leader: status.leader });
        }
        let step = match context.had_a_leader() {
            _ if !completeness::is_replayed(&status) || survey.term != term => Step::Wait(None),
            true => step_of_old_cluster(context, &status, &survey),
            false => step_of_new_cluster(context, &survey, needed, Instant::now() >= deadline).await?,
        };
        match step {
            Step::Serve => break,
            Step::Raise(number) => {
                context.log.propose(context.log_entry(raise(number))).await?;
            }
            Step::Wait(Some(obstacle)) if Instant::now() >= warn_at => {
                tracing::error!("{obstacle}");
                warn_at = Instant::now() + WARNING_INTERVAL;
            }
            Step::Wait(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
    Ok(())
}

/// Holds and silent members do not count, because this release has no other way to serve. A member of an earlier release would
/// stop at the new version, so this master makes way for it instead.
fn step_of_old_cluster(context: &Context, status: &replicated_log::Status, survey: &Survey) -> Step {
    let earlier = survey
        .members
        .iter()
        .filter(|(_, it)| it.as_ref().is_some_and(|it| it.version <= FLOOR));
    let members = Vec::from_iter(earlier.filter_map(|(id, _)| status.address_of(*id))).join(", ");
    if is_prepared(context) {
        return Step::Serve;
    } else if members.is_empty() {
        return Step::Raise(FLOOR);
    }
    // Only the first reason counts.
    context
        .service
        .failure
        .set(StartError::EarlierRelease { members }.to_string())
        .ok();
    Step::Wait(None)
}

/// Nothing happens while the voters' initial states differ, because the file decides the version, or while this master cannot
/// finish an interrupted restore or import.
async fn step_of_new_cluster(
    context: &Context,
    survey: &Survey,
    needed: u32,
    is_overdue: bool,
) -> Result<Step, ProposeError> {
    let (initial, dissenting) = (context.config.initial_state.as_ref(), dissenting_voters(context).await?);
    if !dissenting.is_empty() {
        return Ok(Step::Wait(Some(format!(
            "--initial_state differs between the masters; restart those with the wrong file. This one has {initial:?}, others \
             have {dissenting:?}"
        ))));
    }
    let (published, by_all) = (context.published.load_full(), survey.supported_by_all());
    let registry = &published.registry;
    if let Some(obstacle) = completeness::obstacle(context, registry) {
        return Ok(Step::Wait(Some(obstacle.to_string())));
    }
    if registry.version() >= context.config.supported_version.max(needed) {
        return Ok(Step::Serve);
    }
    if by_all.is_none() && !is_overdue {
        return Ok(Step::Wait(None));
    }
    let (backup_holds, is_held) = (initial.and_then(|it| it.holds_version()), is_held(context, survey));
    // A member's flag takes the place of the backup's hold, so that removing the flag still ends it.
    if backup_holds == Some(true) && context.log.version_holders().is_empty() {
        let held = context.log.hold_version().await;
        held.map_err(|error| ProposeError::Unavailable {
            reason: format!("cannot store the hold on the cluster version: {error}"),
        })?;
    }
    let keeps = keeps_version(backup_holds, registry.restoration().is_some(), is_held);
    let wanted = by_all
        .map_or(0, |all| if keeps { all.min(needed) } else { all })
        .max(FLOOR);
    Ok(match registry.version() {
        version if version < wanted => Step::Raise(wanted),
        version if version >= needed => Step::Serve,
        _ => Step::Wait(Some(lagging_members(survey, needed))),
    })
}

/// A hold does not apply to a cluster without a past. `backup_holds` is `None` unless this master has a snapshot to restore,
/// which it does not need if an earlier leader has appended all parts.
fn keeps_version(backup_holds: Option<bool>, has_restored_parts: bool, is_held: bool) -> bool {
    let has_past = backup_holds.is_some() || has_restored_parts;
    backup_holds == Some(true) || (has_past && is_held)
}

fn lagging_members(survey: &Survey, needed: u32) -> String {
    let lagging = (survey.members.iter()).filter(|(_, it)| it.as_ref().is_none_or(|it| it.version < needed));
    let members = Vec::from_iter(lagging.map(|(id, _)| id));
    format!("--initial_state waits until these members respond and support its cluster version, {needed}: {members:?}")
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

//! Raises the version of the cluster when every member supports more: what [`master_core::version`] lists counts from there on.
//!
//! The log says what each member supports, again and again while this replica leads, so that nothing here has to be remembered
//! when a proposal fails or a leader dies.

use std::sync::Arc;

use master_core::command::RaiseVersion;
use master_core::version::ClusterVersion;
use master_core::{Command, CommandKind, Registry, Timestamp};
use replicated_log::Survey;
use seams::{Peek, PeekAndUpdate};

use crate::actor::Context;
use crate::state_machine::log_entry;
use crate::version::VERSION;

/// Looks at what the members have answered last.
pub(crate) fn consider(context: &Arc<Context>, survey: &Survey) {
    let status = context.log.status().peek().clone();
    if !status.is_leader() || status.term != survey.term {
        return;
    }
    let published = context.published.load();
    let registry = &published.registry;
    if let Some(kind) = raise(registry, survey) {
        propose(context, kind);
    }
    #[cfg(debug_assertions)]
    if let Some(kind) = rehearse(registry, survey.term) {
        propose(context, kind);
        tokio::spawn(send_rehearsal(context.clone()));
    }
}

fn raise(registry: &Registry, survey: &Survey) -> Option<CommandKind> {
    let number = survey.supported_by_all().filter(|all| *all > registry.version())?;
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
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
}

fn propose(context: &Arc<Context>, kind: CommandKind) {
    let name = kind.name();
    let command = Command::new(Timestamp(context.seams.clock.now_micros()), kind);
    let proposed = context.log.propose_with(log_entry(&command), move |result| {
        if let Err(error) = result {
            tracing::info!(command = name, %error, "not committed; retrying after the next poll of the members");
        }
    });
    if let Err(error) = proposed {
        tracing::info!(command = name, %error, "not proposed; retrying after the next poll of the members");
    }
}

/// Waits until the cluster has the version that its members support, or until it is known that one of them does not answer; at
/// least for the version `needed`. Ends, too, when the term does.
pub(crate) async fn raised(context: &Context, term: u64, needed: u32) {
    let (mut survey, mut status) = (context.log.survey(), context.log.status());
    loop {
        if status.peek_and_update().term != term {
            return;
        }
        let version = context.published.load().registry.version();
        let asked = survey.peek_and_update().clone();
        let wanted = asked.supported_by_all().unwrap_or(0).max(needed);
        if asked.term == term && version >= wanted {
            return;
        }
        let changed = tokio::select! {
            changed = survey.changed() => changed,
            changed = status.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

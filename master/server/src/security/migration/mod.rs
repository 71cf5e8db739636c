//! What a master waives while an Apache Mesos fleet moves in. The log decides that, so one command ends it on all masters.
//!
//! `docs/internals/enrollment.md` has the design.

mod marker;
pub(crate) mod usage;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use authorization::{Acls, Action, Rights};
use enrollment::Role;
use seams::RecurringBy;
use tokio::time::sleep;

use crate::actor::Context;
use crate::config::MasterConfig;
use crate::replication::state_machine::Published;

const INTERVAL: Duration = Duration::from_millis(500);
/// Of each kind, in `status`.
const NAMED_MAX: usize = 10;

pub(crate) struct Migration {
    published: Arc<ArcSwap<Published>>,
    /// A replay of the log passes through a migration that has long been finished. So the log counts only once it is current.
    is_current: AtomicBool,
    /// In force until then.
    saved: Option<Arc<enrollment::Migration>>,
    marker: Option<PathBuf>,
    /// The masters' ACLs, and their permissive copy.
    permissive: ArcSwapOption<(Arc<Acls>, Arc<Acls>)>,
}

impl Migration {
    pub(crate) fn new(config: &MasterConfig, published: Arc<ArcSwap<Published>>) -> Migration {
        let work_dir = config.work_dir.as_deref().filter(|_| config.has_identity);
        Migration {
            published,
            is_current: AtomicBool::new(false),
            saved: work_dir.and_then(marker::read).map(Arc::new),
            marker: work_dir.map(marker::path),
            permissive: ArcSwapOption::empty(),
        }
    }

    /// This master has applied everything that was committed before its start.
    pub(crate) fn note_current(&self) {
        self.is_current.store(true, Ordering::Relaxed);
    }

    /// `None` unless one is in progress.
    pub(crate) fn get(&self) -> Option<Arc<enrollment::Migration>> {
        match self.published.load().registry.enrollment().migration() {
            Some(migration) if migration.is_finished => None,
            migration if self.is_current.load(Ordering::Relaxed) => migration.cloned(),
            _ => self.saved.clone(),
        }
    }

    pub(crate) fn is_in_progress(&self) -> bool {
        self.get().is_some()
    }

    pub(crate) fn waives(&self, flag: &str) -> bool {
        self.get().is_some_and(|it| it.waived_flags.contains(flag))
    }

    /// The rules for callers without an identity, if they differ from `acls`.
    pub(crate) fn relax(&self, acls: &Arc<Acls>) -> Option<Arc<Acls>> {
        self.get().filter(|it| it.is_permissive)?;
        let cached = self.permissive.load_full().filter(|it| Arc::ptr_eq(&it.0, acls));
        let pair = cached.unwrap_or_else(|| {
            let pair = Arc::new((acls.clone(), Arc::new(acls.with_permissive(true))));
            self.permissive.store(Some(pair.clone()));
            pair
        });
        Some(pair.1.clone())
    }
}

impl std::fmt::Debug for Migration {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.get().fmt(formatter)
    }
}

/// Saves the state for the next start, and at the end closes the connections that it has allowed.
pub(crate) async fn follow(context: Arc<Context>) {
    let migration = &context.authentication.migration;
    let (mut saved, mut failures) = (migration.saved.clone(), RecurringBy::default());
    let mut was_in_progress = migration.is_in_progress();
    loop {
        if !migration.is_current.load(Ordering::Relaxed) && context.log.read_barrier().await.is_ok() {
            migration.note_current();
        }
        let present = migration.get();
        context.migration_usage.sweep();
        if std::mem::replace(&mut was_in_progress, present.is_some()) && present.is_none() {
            tracing::info!("the migration is finished; enforcing all protections");
            // They are filtered by the permissive ACLs.
            context.event_streams.interrupt_all();
        }
        if let Some(path) = migration.marker.clone().filter(|_| present != saved) {
            let content = present.clone();
            let written = tokio::task::spawn_blocking(move || marker::write(&path, content.as_deref())).await;
            match written.unwrap_or_else(|error| Err(error.into())) {
                Ok(()) => saved = present,
                Err(error) if failures.is_due_at_once(&()) => {
                    tracing::warn!(%error, "cannot save the state of the migration; retrying");
                }
                Err(_) => {}
            }
        }
        sleep(INTERVAL).await;
    }
}

/// For `status`: what is open, and because of whom.
pub(crate) fn warnings(context: &Context, rights: &Rights) -> Vec<String> {
    let Some(migration) = context.authentication.migration.get() else {
        return Vec::new();
    };
    let mut open = vec![match context.config.former_requirement {
        None => "accept plain text and certificates of any authority".to_owned(),
        Some(_) => "connect to agents and drivers with certificates from outside this cluster".to_owned(),
    }];
    if !migration.waived_flags.is_empty() {
        let flags = Vec::from_iter(migration.waived_flags.iter().map(|it| format!("--{it}")));
        open.push(format!("do not enforce {}", flags.join(", ")));
    }
    if migration.is_permissive {
        open.push("let callers without an identity do what no ACL denies".to_owned());
    }
    let mut all = vec![format!(
        "until `mesoraft migration finish`, the masters {}",
        open.join("; ")
    )];
    all.extend(agent_beside_master(context));
    let obstacles = context.migration_usage.obstacles.load_full().unwrap_or_default();
    let named = if rights.allows_all(Action::ViewFrameworks) {
        NAMED_MAX
    } else {
        0
    };
    for (kind, lines) in [
        ("agents or frameworks", &*obstacles),
        ("hosts", &context.migration_usage.clients()),
    ] {
        all.extend(lines.iter().take(named).cloned());
        if lines.len() > named {
            let more = lines.len() - named;
            all.push(format!(
                "{more} more {kind} lack a protection; `mesoraft migration finish --dry_run` lists them"
            ));
        }
    }
    all
}

fn agent_beside_master(context: &Context) -> Option<String> {
    let (published, address) = (context.published.load(), *context.pid.address.ip());
    let agent = published
        .registry
        .enrollment()
        .at(address)
        .find(|it| it.role == Role::Agent && it.is_live());
    agent.map(|_| {
        format!(
            "a task on the agent at {address} can read the cluster's keys, and the migration lets more clients launch \
             one; run `mesoraft leave --agent_only` there"
        )
    })
}

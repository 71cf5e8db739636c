//! What keeps a framework that may not run as root from the host and from other frameworks, and where that is incomplete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use authorization::{Action, Launched, Rights, VOLUMES, covers_privilege, privileges_of};
use master_core::Registry;
use master_core::registry::Framework;
use master_core::version::TENANTS;
use pages::text::shell_word;
use proto::v1::executor_info;
use seams::Peek;
use tokio::time::Instant;
use user_text::printable;

use crate::actor::Context;
use crate::health::FindingKind;

const SHOWN_MAX: usize = 10;
const NAME_CHARS_MAX: usize = 100;
const LIST_CHARS_MAX: usize = 2000;
/// A survey reads every task, so it is reused for this multiple of its duration.
const REUSE_FACTOR: u32 = 50;

/// Whether a framework with these rights needs grants. Only an identity can have any, so `--root_submissions` counts only where
/// there are identities.
pub(crate) fn is_restricted(context: &Context, rights: &Rights) -> bool {
    !rights.allows(Action::RunTasks, Some("root"))
        || (!context.config.root_submissions && context.authentication.identities.has_authority())
}

/// The privileges of a launch that `principal` has not been granted.
pub(crate) fn lacking(registry: &Registry, principal: &str, launched: &[Launched<'_>]) -> BTreeSet<String> {
    let directory = registry.enrollment();
    let mut privileges = privileges_of(launched);
    privileges.retain(|privilege| {
        // An operator creates volumes for the frameworks of their role.
        let is_free = |creator| creator == principal || directory.framework(creator).is_none();
        let mut grants = directory.privileges_of(principal);
        !privilege.strip_prefix(VOLUMES).is_some_and(is_free) && !grants.any(|it| covers_privilege(it, privilege))
    });
    privileges
}

/// Names what is lacking, and the command that grants it.
pub(crate) fn advice(registry: &Registry, principal: &str, lacking: BTreeSet<String>) -> String {
    let list = printable(&Vec::from_iter(lacking).join(","), LIST_CHARS_MAX);
    match registry.enrollment().framework(principal) {
        Some(_) => format!(
            "{list}: to allow that, run `mesoraft identities update {principal} --grant={}`",
            shell_word(&list)
        ),
        None => format!("{list}: that needs the right to run tasks as root, or an identity with this grant"),
    }
}

type Warnings = Vec<(FindingKind, String)>;

/// The leader's last warnings, and until when they are reused.
#[derive(Default)]
pub(crate) struct Survey(Mutex<Option<(Instant, Warnings)>>);

impl Survey {
    /// For `status`.
    pub(crate) fn warnings(&self, context: &Context, rights: &Rights) -> Warnings {
        if !(context.leader.peek().is_here() && rights.allows_all(Action::ViewFrameworks)) {
            return Vec::new();
        }
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let began = Instant::now();
        if let Some((_, warnings)) = last.as_ref().filter(|(until, _)| began < *until) {
            return warnings.clone();
        }
        let registry = &context.published.load_full().registry;
        let grants = missing_grants(context, registry).map(|it| (FindingKind::FrameworkIdentity, it));
        let shared = shared_agents(context, registry).chain(unowned_trees(registry));
        let warnings = Vec::from_iter(grants.chain(shared.map(|it| (FindingKind::Isolation, it))));
        *last = Some((Instant::now() + began.elapsed() * REUSE_FACTOR, warnings.clone()));
        warnings
    }
}

/// Tasks stay when an upgrade or an operator takes away what they use, but their replacements would be rejected.
fn missing_grants(context: &Context, registry: &Registry) -> impl Iterator<Item = String> {
    let mut by_principal = BTreeMap::<&str, BTreeSet<String>>::new();
    for framework in registry.frameworks() {
        let principal = framework.info.principal();
        if is_restricted(context, &context.rights(framework.info.principal.as_deref(), true)) {
            let lacking = lacking_of_running(registry, framework);
            by_principal.entry(principal).or_default().extend(lacking);
        }
    }
    by_principal.retain(|_, lacking| !lacking.is_empty());
    by_principal.into_iter().take(SHOWN_MAX).map(|(principal, lacking)| {
        format!(
            "tasks of '{}' cannot be launched again, because they use {}",
            printable(principal, NAME_CHARS_MAX),
            advice(registry, principal, lacking)
        )
    })
}

fn lacking_of_running(registry: &Registry, framework: &Framework) -> BTreeSet<String> {
    let mut by_executor = BTreeMap::<_, Vec<_>>::new();
    for task in registry
        .tasks_of_framework(&framework.id)
        .filter(|it| !it.is_terminal())
    {
        let parts = (task.details().and_then(|it| it.container), task.resources.to_proto());
        let executor = task.executor_id.as_ref().ok_or(&task.id);
        by_executor.entry((&task.agent_id, executor)).or_default().push(parts);
    }
    let of_executor = |((agent_id, id), tasks): ((_, Result<_, _>), Vec<(Option<_>, Vec<_>)>)| {
        let executor = id
            .ok()
            .and_then(|id| registry.executor(agent_id, &framework.id, id)?.info.decode().ok());
        let is_member = executor
            .as_ref()
            .is_some_and(|it| it.r#type() == executor_info::Type::Default);
        let tasks = tasks.iter().map(|(container, resources)| Launched {
            container: container.as_ref(),
            command: None,
            resources,
            is_member,
        });
        let launched = Vec::from_iter(tasks.chain(executor.as_ref().map(Launched::executor)));
        lacking(registry, framework.info.principal(), &launched)
    };
    by_executor.into_iter().flat_map(of_executor).collect()
}

/// One warning for each reason why agents with the tasks of several identities cannot keep them apart.
fn shared_agents(context: &Context, registry: &Registry) -> impl Iterator<Item = String> {
    let (reported, directory) = (context.service.unisolated_agents.load(), registry.enrollment());
    let mut hosts = BTreeMap::<String, BTreeSet<String>>::new();
    for agent in registry.agents().filter(|_| directory.authority().is_ok()) {
        let of_apache = (!agent.deduplicates_launches).then_some("it is Apache's agent");
        let Some(reason) = of_apache.or(reported.get(&agent.id).map(|it| &**it)) else {
            continue;
        };
        let tasks = registry.tasks_of_agent(&agent.id).filter(|it| !it.is_terminal());
        let frameworks = tasks.filter_map(|it| registry.framework(&it.framework_id));
        let principals = BTreeSet::from_iter(frameworks.map(|it| it.info.principal()));
        let identities = principals
            .iter()
            .filter(|it| directory.of_principal(it).next().is_some());
        if identities.count() > 1 {
            let host = printable(agent.hostname(), NAME_CHARS_MAX);
            hosts.entry(reason.to_owned()).or_default().insert(host);
        }
    }
    hosts.into_iter().take(SHOWN_MAX).map(|(reason, hosts)| {
        format!(
            "the tasks of several identities are not isolated on {}: {reason}",
            some_of(hosts)
        )
    })
}

/// Trees from before cluster version 21, from `zk copy`, or from clients without an identity.
fn unowned_trees(registry: &Registry) -> Option<String> {
    let directory = registry.enrollment();
    let granted = BTreeSet::from_iter(
        directory
            .privileges()
            .filter_map(|(_, it)| it.strip_prefix(enrollment::ZNODE)),
    );
    let mut paths = registry.has(TENANTS).then(|| registry.zookeeper().unowned_trees())?;
    paths.retain(|it| !granted.contains(it.as_str()) && it != kubernetes_api::ROOT);
    let principals = directory
        .identities()
        .filter(|_| !paths.is_empty())
        .map(|it| &it.principal);
    let frameworks = BTreeSet::from_iter(principals.filter(|it| directory.framework(it).is_some()));
    (frameworks.len() > 1).then(|| {
        format!(
            "no identity owns {} in the ZooKeeper store, so every framework can read there: run `mesoraft identities update \
             NAME --grant=znode:PATH` for each of their users",
            some_of(paths.iter().map(|it| printable(it, NAME_CHARS_MAX)).collect())
        )
    })
}

fn some_of(names: BTreeSet<String>) -> String {
    let shown = Vec::from_iter(names.iter().take(SHOWN_MAX).map(String::as_str)).join(", ");
    match names.len().saturating_sub(SHOWN_MAX) {
        0 => shown,
        others => format!("{shown} and {others} more"),
    }
}

//! Turns the observations and the plan into what operators see.

use std::collections::{BTreeMap, BTreeSet};

use kubernetes_api::{Backups, ComponentStatus, Database, Details, MemberStatus, Phase, Status};

use crate::plan::Plan;
use crate::plan::observed::Observed;
use crate::record::Record;
use crate::record::lockout::NODES_MAX;
use crate::sizing::Size;
use crate::state::{Component, Member, Operation, Provenance, Role, Stage};

/// How long a kill for memory is reported, unless the task is replaced earlier.
const MEMORY_KILL_SECONDS: u64 = 24 * 3600;
/// How long a manager's address has been unused when that is reported. A restart takes less.
const UNSERVED_SECONDS: std::ops::Range<u64> = 60..7 * 24 * 3600;
const GROW: &str = "raise --member_memory with `mesoraft kubernetes update`";

pub(super) fn full(record: &Record, observed: &Observed, plan: &Plan, backups: Option<Backups>) -> Status {
    let (status, mut details) = (status(record, observed, plan), Details::default());
    details.activity = record.activity();
    details.progress = progress(record, observed, &status);
    details.member_size = Size::of(&record.spec).to_string();
    details.rollback.clone_from(&record.state.rollback);
    for member in record.state.active() {
        describe_database(&mut details, observed, member);
        describe_resources(&mut details, observed, member);
    }
    details.warnings.extend(volume_warnings(record, observed));
    details.warnings.extend(lockout_warnings(record));
    let hosts = record.lockout.member_hosts.iter();
    details.member_hosts = hosts.map(|(agent, ip)| (agent.clone(), ip.to_string())).collect();
    let warnings = &mut details.warnings;
    for (conflict, _) in crate::overrides::conflicts(&record.spec) {
        warnings.push(format!(
            "a setting from an earlier release is kept, but is no longer accepted: {conflict}"
        ));
    }
    for (host, since) in &record.unserved_names {
        if UNSERVED_SECONDS.contains(&observed.now.saturating_sub(*since)) {
            warnings.push(format!(
                "no manager runs at {host}, so kubeconfigs fail at that address; start it, or run `mesoraft kubernetes \
                 kubeconfig {} --merge`",
                record.spec.name
            ));
        }
    }
    let rollback = record.state.rollback.as_ref();
    warnings.extend(rollback.map(|reason| format!("the last update was rolled back, because {reason}")));
    let error = backups.as_ref().and_then(|it| it.error.as_ref());
    warnings.extend(error.map(|error| format!("the last backup failed: {error}")));
    if record.state.rotation.is_some_and(|it| it.is_paused) {
        warnings.push("the old keys are still accepted; run `mesoraft kubernetes rotate` to remove them".to_owned());
    }
    details.backups = backups;
    Status { details, ..status }
}

fn lockout_warnings(record: &Record) -> Vec<String> {
    let (lockout, name) = (&record.lockout, &record.spec.name);
    let exposed = BTreeSet::from_iter(lockout.exposed.values().map(ToString::to_string));
    let exposed = Vec::from_iter(exposed).join(",");
    let mut warnings = Vec::from_iter((!exposed.is_empty()).then(|| {
        format!(
            "a machine that has left has run a member, and knows the keys: {exposed}; run `mesoraft kubernetes rotate {name}`, \
             or if the disk is safe, `mesoraft kubernetes update {name} --safe_disks={exposed}`"
        )
    }));
    warnings.extend((lockout.revoked.len() >= NODES_MAX).then(|| {
        format!(
            "only the last {NODES_MAX} machines that have left are locked out; run `mesoraft kubernetes rotate {name} \
             --keys=authorities`"
        )
    }));
    warnings
}

/// Such a node is not removed, because its agent may have joined after the backup from which the masters were restored.
pub(super) fn unknown_nodes(observed: &Observed, names: &BTreeMap<String, String>) -> Option<String> {
    let mut unknown = observed
        .gone
        .difference(&observed.marked_gone)
        .filter_map(|id| names.get(id));
    let first = unknown.next()?;
    let others = match unknown.count() {
        0 => String::new(),
        count => format!(" and of {count} more"),
    };
    Some(format!(
        "the masters do not know the agent of node {first}{others}; if the machine is lost, run `kubectl delete node {first}`"
    ))
}

fn volume_warnings(record: &Record, observed: &Observed) -> Vec<String> {
    let (mut warnings, name) = (Vec::new(), &record.spec.name);
    for member in &record.state.members {
        let host = &member.hostname;
        if member.provenance == Provenance::Unknown {
            warnings.push(format!(
                "the volume on {host} has data that the record does not know, and is kept; to destroy it, run `mesoraft \
                 kubernetes update {name} --trust_record`"
            ));
        }
        if let Some(task) = observed
            .task(member, Component::Etcd)
            .filter(|task| task.reports(|it| it.volume.is_none()))
        {
            warnings.push(format!(
                "the member on {host} keeps no copy of the record, which a restore of the masters needs; upgrade mesoraft \
                 there, and kill the task {}",
                task.id
            ));
        }
    }
    if observed.has_namesake {
        warnings.push("another cluster of this name has volumes, which are kept; this record hides it".to_owned());
    }
    warnings
}

fn describe_database(details: &mut Details, observed: &Observed, member: &Member) {
    let Some(found) = observed.peer(member).and_then(|peer| peer.database) else {
        return;
    };
    let mut database = Database::default();
    database.agent_id.clone_from(&member.agent);
    (database.size_mb, database.used_mb, database.quota_mb) = (found.size_mb, found.used_mb, found.quota_mb);
    let alarms = [
        (found.has_space_alarm, "NOSPACE"),
        (found.has_corruption_alarm, "CORRUPT"),
    ];
    database.alarms = alarms.iter().filter(|it| it.0).map(|it| it.1.to_owned()).collect();
    if found.has_corruption_alarm && details.databases.is_empty() {
        let warning = "etcd has found corrupt data and serves nothing; run `mesoraft kubernetes restore`";
        details.warnings.push(warning.to_owned());
    }
    details.databases.push(database);
}

fn describe_resources(details: &mut Details, observed: &Observed, member: &Member) {
    let (host, Size { memory_mb, disk_mb, .. }) = (&member.hostname, member.size);
    for task in Component::ALL.into_iter().filter_map(|it| observed.task(member, it)) {
        let killed_at = task.report.as_ref().and_then(|report| report.memory_killed_at);
        let problem = match u64::from(task.limit_factor) {
            1 if killed_at.is_none_or(|at| observed.now > at + MEMORY_KILL_SECONDS) => continue,
            1 => format!("was killed for memory, with a limit of {memory_mb} MB"),
            factor => format!(
                "was killed for memory at each start, and may use {} MB instead of {memory_mb} until its task ends",
                factor * memory_mb
            ),
        };
        details.memory_kills += 1;
        details
            .warnings
            .push(format!("{} on {host} {problem}; {GROW}", task.component));
    }
    if let Some(task) = observed.task(member, Component::Etcd).filter(|task| task.is_current)
        && let Some(agent) = observed.agents.get(&member.agent)
        && agent.has_volume
        && agent.volume_mb != disk_mb
    {
        details.warnings.push(format!(
            "the volume on {host} has {} MB instead of {disk_mb}; grant the manager resize_volumes, and kill the task {}",
            agent.volume_mb, task.id
        ));
    }
}

/// Changes only when the operation has got further, so that a command can tell a step that is late.
fn progress(record: &Record, observed: &Observed, status: &Status) -> Option<String> {
    let (state, nodes, wanted) = (&record.state, status.nodes, status.wanted_members);
    let of = |step: &str, done: usize, total: usize| format!("{step}: {done} of {total}");
    let members = status.healthy_members().min(wanted);
    match state.operation {
        _ if record.verification.is_some() => return None,
        _ if status.phase != Phase::Upgrading && state.operation.is_none() => return None,
        Some(Operation::Delete) => return Some(format!("releasing the members: {} left", state.members.len())),
        Some(Operation::Create) if members == wanted => {
            return Some(of("joining the nodes", nodes.ready, nodes.wanted));
        }
        Some(Operation::Create | Operation::Restore) => return Some(of("starting the control plane", members, wanted)),
        _ => {}
    }
    let voters = state.voters().count();
    let is_outdated = observed.tasks.iter().any(|task| !task.is_current);
    let restarting = Component::ALL
        .into_iter()
        .filter(|_| is_outdated)
        .find_map(|component| {
            let tasks = state.voters().filter_map(|member| observed.task(member, component));
            let current = tasks.filter(|task| task.is_current).count();
            (current < voters).then(|| of(&format!("restarting {component}"), current, voters))
        });
    let replaces_nodes = match (&state.update, state.rotation) {
        _ if state.operation.is_some() => true,
        (Some(update), _) => update.changes_nodes,
        (None, rotation) => rotation.is_some_and(|it| it.replaces_nodes()),
    };
    let step = match restarting {
        _ if voters < wanted => of("adding members", voters, wanted),
        _ if state.active().count() > wanted => format!("removing members: {} left", state.active().count() - wanted),
        _ if state.active().any(|member| member.size != Size::of(&record.spec)) => "resizing the members".to_owned(),
        Some(step) => step,
        None if replaces_nodes && members == wanted && nodes.wanted > 0 => {
            of("replacing the nodes", nodes.current, nodes.wanted)
        }
        None => "waiting for the control plane".to_owned(),
    };
    let context = match (&state.update, state.rotation.map(|it| it.stage)) {
        (Some(update), _) if update.previous.is_none() && state.rollback.is_some() => "rolling back, ",
        (None, Some(Stage::Trust)) => "adding the new keys, ",
        (None, Some(Stage::Issue)) => "switching to the new keys, ",
        (None, Some(Stage::Retire)) => "removing the old keys, ",
        _ => "",
    };
    Some(format!("{context}{step}"))
}

fn status(record: &Record, observed: &Observed, plan: &Plan) -> Status {
    let member = |member: &Member| {
        let components = Component::ALL.into_iter().filter(|_| member.role != Role::Retired);
        let component = |component: Component| ComponentStatus {
            name: component.to_string(),
            task_id: observed.task(member, component).map(|task| task.id.clone()),
            healthy: observed.is_healthy(member, component),
        };
        let role = match member.role {
            Role::Seed | Role::Joining => "joining",
            Role::Voter => "voter",
            Role::Retired => "retired",
        };
        MemberStatus {
            agent_id: member.agent.clone(),
            hostname: member.hostname.clone(),
            ip: member.ip.to_string(),
            role: role.to_owned(),
            components: components.map(component).collect(),
        }
    };
    Status {
        members: record.state.members.iter().map(member).collect(),
        nodes: observed.nodes,
        waits: plan.waits.clone(),
        ..record.status(plan.phase)
    }
}

//! Finds the newest record after a restore of the masters. Until the members confirm it, the manager only reads.

use kubernetes_api::{Phase, Wait};

use super::observed::{Availability, Observed};
use super::{Action, Plan};
use crate::record::{Record, Verification};
use crate::state::{Component, Member, Operation};

/// How long missing agents are awaited once a majority confirms the record. A rebuild or a restore needs no majority, so
/// only its own members may know of it.
const GRACE_SECONDS: u64 = 30;

pub(super) fn decide(record: &Record, observed: &Observed, fetched: Option<Result<Record, String>>) -> (Record, Plan) {
    let mut next = record.clone();
    let since = next
        .verification
        .replace(Verification::default())
        .and_then(|it| it.confirmed_since);
    let (mut actions, mut waits) = inspect(observed);
    let newest = observed.volumes().max_by_key(|(_, volume)| volume.generation);
    let newer = newest.filter(|(_, volume)| volume.generation > record.generation);
    let quorum = record.state.quorum();
    let missing: Vec<_> = quorum.iter().copied().filter(|it| !confirms(it, observed)).collect();
    let reason = match (newer, fetched) {
        (Some(_), Some(Ok(copy))) if copy.generation > record.generation => {
            next = record.adopting(copy);
            "it has been replaced by a newer copy".to_owned()
        }
        (Some((task, _)), fetched) => {
            actions.push(Action::Fetch {
                agent: task.agent.clone(),
                task: task.id.clone(),
            });
            let problem = fetched.and_then(Result::err).map(|it| format!(", but {it}"));
            format!(
                "{} has a newer copy{}",
                observed.hostname(&task.agent),
                problem.unwrap_or_default()
            )
        }
        // Nothing follows a deletion, which may have destroyed the majority.
        _ if 2 * missing.len() < quorum.len() || record.state.operation == Some(Operation::Delete) => {
            let since = since.unwrap_or(observed.now).min(observed.now);
            next.verification = Some(Verification {
                confirmed_since: Some(since),
            });
            let is_complete = missing.is_empty() && waits.is_empty() && observed.recovering.is_empty();
            if is_complete || observed.now >= since + GRACE_SECONDS {
                next.accept(observed);
            }
            format!("the missing agents have {GRACE_SECONDS} s to show a newer copy")
        }
        // Names are unique, so the other cluster was created after the deletion of this one.
        _ if has_vanished(record, observed) && observed.has_namesake => {
            next.begin_delete(observed);
            "a later cluster has its name".to_owned()
        }
        _ => explain(record, observed, &missing),
    };
    waits.insert(0, Wait::new("the verification of the restored record", reason));
    let mut api_servers = observed.tasks.iter().filter(|it| it.component == Component::ApiServer);
    let phase = match next.state.operation {
        Some(Operation::Delete) => Phase::Deleting,
        _ if api_servers.any(|task| task.reports(|it| it.is_healthy)) => Phase::Degraded,
        _ => Phase::Unavailable,
    };
    let plan = Plan {
        state: next.state.clone(),
        actions,
        waits,
        phase,
        restored: None,
    };
    (next, plan)
}

/// Reads all volumes of the cluster, whether the record knows them or not.
fn inspect(observed: &Observed) -> (Vec<Action>, Vec<Wait>) {
    let (mut actions, mut waits) = (Vec::new(), Vec::new());
    for (id, agent) in observed.agents.iter().filter(|(_, agent)| agent.has_volume) {
        let user = observed.volume_user(id);
        if user.is_none() && agent.availability == Availability::Active {
            actions.push(Action::Inspect(id.clone()));
        }
        let failure = observed.failures.get(&(Member::UNKNOWN, Component::Etcd));
        let reason = match (
            user.and_then(|it| it.report.as_ref()),
            agent.availability.obstacle(),
            failure,
        ) {
            (Some(report), ..) => report.volume.as_ref().and_then(|it| it.problem.clone()),
            (None, Some(obstacle), _) => Some(format!("its agent {obstacle}")),
            (None, None, Some(failure)) => Some(format!("a task that reads it has failed: {failure}")),
            (None, None, None) => Some("it has not been read yet".to_owned()),
        };
        waits.extend(reason.map(|it| Wait::new(format!("the volume on {}", agent.hostname), it)));
    }
    (actions, waits)
}

/// No copy is newer than the record. A member without one, as 0.4.0 has left it, confirms it by what it runs.
fn confirms(member: &Member, observed: &Observed) -> bool {
    let runs = |component| observed.task(member, component).is_some_and(|it| it.report.is_some());
    let has_new_agent = observed
        .volumes()
        .any(|(_, it)| it.member == Some(member.id) && it.generation > 0);
    observed.is_read(&member.agent)
        || has_new_agent
        || (Component::ALL.into_iter().all(runs) && observed.tasks.iter().all(|task| task.is_current))
}

fn has_vanished(record: &Record, observed: &Observed) -> bool {
    let is_accounted_for = |it: &Member| observed.agents.contains_key(&it.agent) || observed.gone.contains(&it.agent);
    observed.agents.values().all(|it| !it.has_volume) && record.state.active().all(is_accounted_for)
}

fn explain(record: &Record, observed: &Observed, missing: &[&Member]) -> String {
    let hosts = Vec::from_iter(missing.iter().map(|it| it.hostname.as_str())).join(", ");
    let trust = format!(
        "if the cluster has not changed since the masters' backup, run `mesoraft kubernetes update {} --trust_record`",
        record.spec.name
    );
    if record.is_placeholder {
        "the cluster is newer than the masters' backup, and no member has shown a copy; start its agents, or `delete` \
         it and `restore` its own backup"
            .to_owned()
    } else if has_vanished(record, observed) {
        "no registered agent has a volume of the cluster; start the missing agents, or run `mesoraft kubernetes delete` \
         if it was deleted or never ran"
            .to_owned()
    } else if missing.is_empty() {
        format!("it is from the start of an operation, and no newer copy has been found; {trust}")
    } else {
        format!(
            "there is no copy from {hosts}, so nothing is changed; start their agents, or `rebuild` or `restore` if \
             they are lost. Members of 0.4.0 keep no copy: {trust}"
        )
    }
}

//! Keeps a copy of the record on each member's volume, and holds back the actions that must not precede it.
//! `verification.rs` reads the copies after a restore of the masters.

use kubernetes_api::Wait;

use super::observed::{Availability, Observed};
use super::{Action, Plan, plan, verification};
use crate::record::Record;
use crate::state::{Component, Member, Operation, Provenance, Role};

/// The next record, and the plan that goes with it. `fetched` is the last copy that a member has sent.
pub(crate) fn decide(record: &Record, observed: &Observed, fetched: Option<Result<Record, String>>) -> (Record, Plan) {
    let is_deleting = record.state.operation == Some(Operation::Delete);
    if record.verification.is_some() || (!is_deleting && observed.newest_generation() > record.generation) {
        return verification::decide(record, observed, fetched);
    }
    let mut state = record.state.clone();
    for member in &mut state.members {
        member.provenance = provenance(member, observed);
    }
    let mut plan = plan(&record.spec, &state, observed);
    let mut next = record.with_plan(&plan).succeeding(record);
    let quorum = next.state.quorum();
    let holders = quorum.iter().filter(|it| has_copy(&next, observed, &it.agent));
    if quorum.is_empty() || holders.count() > quorum.len() / 2 {
        next.committed = next.generation;
    }
    plan.actions.retain(|action| is_allowed(&next, observed, action));
    let users = quorum.iter().filter_map(|it| observed.volume_user(&it.agent));
    if !next.is_committed()
        && next.state.seed.is_some()
        && users.filter(|it| it.report.is_some()).count() <= quorum.len() / 2
    {
        let reason = "a majority of the members has to store it first, for which their agents must be connected";
        plan.waits.push(Wait::new("the changed record", reason));
    }
    for member in &next.state.members {
        maintain(&next, observed, member, &mut plan);
    }
    (next, plan)
}

/// Member ids only grow, so data with a higher one is from a history that the record lacks.
fn provenance(member: &Member, observed: &Observed) -> Provenance {
    if observed.agents.get(&member.agent).is_some_and(|it| !it.has_volume) {
        return Provenance::Known;
    }
    let report = observed.volume_user(&member.agent).and_then(|it| it.report.as_ref());
    let Some(report) = report.filter(|_| member.provenance == Provenance::Unread) else {
        return member.provenance;
    };
    match &report.volume {
        Some(volume) if volume.problem.is_some() => Provenance::Unread,
        Some(volume) if volume.member > Some(member.id) => Provenance::Unknown,
        None if member.id == Member::UNKNOWN => Provenance::Unknown,
        _ => Provenance::Known,
    }
}

/// An executor of 0.4.0 keeps no copy, and must not block its cluster.
fn has_copy(record: &Record, observed: &Observed, agent: &str) -> bool {
    let user = observed.volume_user(agent);
    user.is_some_and(|task| task.reports(|it| it.volume.as_ref().is_none_or(|it| it.generation >= record.generation)))
}

fn is_allowed(record: &Record, observed: &Observed, action: &Action) -> bool {
    match action {
        Action::Configure(member, _) => record.is_committed() && has_copy(record, observed, &member.agent),
        Action::AddLearner(_)
        | Action::UpdatePeer(..)
        | Action::Promote(_)
        | Action::Remove(_)
        | Action::Release(_) => record.is_committed(),
        // A volume that is left behind has to say that its member was retired, or its cluster deleted.
        Action::Stop { agent, task } => {
            let Some(user) = observed.volume_user(agent).filter(|it| it.id == *task && !it.is_silent) else {
                return true;
            };
            let is_behind = (user.volume()).is_some_and(|it| it.generation < record.generation && it.problem.is_none());
            match record.state.provenance(agent) {
                Some(Provenance::Unread) => record.state.operation == Some(Operation::Delete),
                Some(Provenance::Known) => !is_behind,
                Some(Provenance::Unknown) | None => true,
            }
        }
        _ => true,
    }
}

/// Updates the member's copy, or has its volume read.
fn maintain(record: &Record, observed: &Observed, member: &Member, plan: &mut Plan) {
    let user = observed.volume_user(&member.agent);
    let subject = || format!("the volume on {}", member.hostname);
    if let Some((task, volume)) = user.and_then(|task| Some((task, task.volume()?))) {
        plan.waits
            .extend(volume.problem.as_ref().map(|it| Wait::new(subject(), it)));
        if member.provenance == Provenance::Known && volume.generation < record.generation {
            plan.actions.push(Action::Store {
                agent: task.agent.clone(),
                task: task.id.clone(),
            });
        }
    }
    let is_unread = member.provenance == Provenance::Unread && record.state.operation != Some(Operation::Delete);
    let Some(agent) = observed
        .agents
        .get(&member.agent)
        .filter(|_| is_unread && user.is_none())
    else {
        return;
    };
    let starts_etcd = |action: &Action| matches!(action, Action::Launch(it, Component::Etcd) if it.id == member.id);
    if agent.availability == Availability::Active && !plan.actions.iter().any(starts_etcd) {
        plan.actions.push(Action::Inspect(member.agent.clone()));
    }
    if member.role == Role::Retired {
        let reason = match agent.availability.obstacle() {
            Some(obstacle) => format!("it is kept until it has been read, and its agent {obstacle}"),
            None => "it is kept until it has been read".to_owned(),
        };
        plan.waits.push(Wait::new(subject(), reason));
    }
}

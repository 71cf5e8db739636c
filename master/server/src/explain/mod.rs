//! Why something is not offered, and what a framework was offered. The reasons are the allocator's; the registry adds those of
//! agents that it does not offer at all.
//!
//! An answer looks at every agent, but never holds up the actor for more than [`AGENTS_PER_TURN`] of them, however many people
//! ask. So each agent is seen at one moment, and not all at the same.

mod question;
mod reason;
mod tally;
#[cfg(test)]
mod tests;
mod wording;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use authorization::Rights;
use master_core::Registry;
use master_core::allocator::{Demand, EXPLAINED_FRAMEWORKS_MAX};
use master_core::ids::{AgentId, FrameworkId};
use master_core::registry::{Agent, AgentRecord};
use pages::view::{Explanation, Filter, List, Named, OfferRecord, PastOffer, Pod, ReasonCount};

use crate::actor::{self, Context};
use crate::leadership::{Fate, Leadership};
use crate::security::visible::Visible;
pub(crate) use question::Question;
use reason::Reason;
use tally::Tally;
use wording::Row;

/// Agents that the actor looks at before it goes on with its work.
const AGENTS_PER_TURN: usize = 2_000;

/// Filters that are listed for a framework.
const FILTERS_MAX: usize = 50;

/// Roles of a framework that are explained without being asked for: each costs a look at every agent.
const ROLES_MAX: usize = 8;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("There is no framework '{0}'")]
    UnknownFramework(String),
    #[error("This master is not the leader")]
    NotLeading,
}

/// For each agent, the first thing that speaks against what is asked for.
pub(crate) async fn why_not(context: &Context, question: &Question, rights: &Rights) -> Result<Explanation, Error> {
    let registry = context.published.load().registry.clone();
    let demand = question.demand(&registry)?;
    let tally = tally(context, &registry, question, &demand).await?;
    let counts = tally.counts();
    let total = counts.iter().map(|(_, agents)| agents).sum();
    let in_role = || registry.frameworks().filter(|it| it.roles().contains(&&*demand.role));
    let asked = in_role().filter(|it| demand.framework.as_ref().is_none_or(|id| *id == it.id));
    let (kubernetes, others): (Vec<_>, Vec<_>) =
        asked.partition(|it| rights.sees_framework(it) && runs_kubelets(&registry, &it.id));
    let mut summary = match kubernetes.is_empty() {
        true => wording::summary(&counts, total),
        false => wording::summary_for_pods(&counts, total, others.is_empty()),
    };
    if demand.framework.is_none() && in_role().count() > EXPLAINED_FRAMEWORKS_MAX {
        summary += &format!(" Only {EXPLAINED_FRAMEWORKS_MAX} frameworks of the role were checked: specify one.");
    }
    let reasons = counts.into_iter().map(|(reason, agents)| ReasonCount {
        reason: reason.name().to_owned(),
        agents,
    });
    Ok(Explanation {
        role: demand.role.to_string(),
        resources: question.resources.clone(),
        summary,
        reasons: reasons.collect(),
        agents: List {
            total: tally.listed(),
            offset: question.offset,
            limit: question.limit,
            items: tally
                .page()
                .map(|row| row.verdict(&registry, &demand, rights))
                .collect(),
        },
        offers: None,
    })
}

/// Tasks are ordered by id, and that of a node comes before those of pods.
fn runs_kubelets(registry: &Registry, framework: &FrameworkId) -> bool {
    let first = registry.tasks_of_framework(framework).next();
    first.is_some_and(|task| Pod::is_node_task(task.id.as_str(), &task.name))
}

async fn tally<'a>(
    context: &Context,
    registry: &'a Registry,
    question: &'a Question,
    demand: &Demand,
) -> Result<Tally<'a>, Error> {
    let wanted = question.wanted_attributes()?;
    let lacks = |agent: &'a AgentRecord| {
        let missing = wanted.iter().find(|wanted| !wanted.is_met_by(&agent.info));
        missing.map(|missing| Row::Lacks(agent, *missing))
    };
    let (demand, mut tally) = (demand.clone(), Tally::new(registry, question));
    let (impaired, whitelist) = (context.impaired_agents.load_full(), context.whitelist.hostnames());
    let look = move |leadership: &mut Leadership, ids: &[&AgentId]| leadership.explainer().explain(&demand, ids);
    scan(context, registry, look, |agents, findings| {
        for (&agent, found) in agents.iter().zip(findings) {
            let lacking = (!wanted.is_empty()).then(|| lacks(agent.record())).flatten();
            let reason = || Some(Row::Impaired(agent.record(), impaired.get(&agent.id)?.clone()));
            let is_unlisted = whitelist
                .as_ref()
                .is_some_and(|hosts| !hosts.contains(agent.hostname()));
            let unlisted = is_unlisted.then(|| Row::Unlisted(agent.record()));
            tally.add(lacking.or(unlisted).or_else(reason).unwrap_or(Row::Asked(agent, found)));
        }
    })
    .await?;
    for unreachable in registry.unreachable_agents() {
        tally.add(lacks(&unreachable.record).unwrap_or(Row::Unreachable(&unreachable.record)));
    }
    for machine in registry.machines().filter(|it| it.is_down) {
        tally.add(Row::Down(machine));
    }
    Ok(tally)
}

/// What the framework was offered, what it has declined until when, and what holds it back.
pub(crate) async fn framework_offers(
    context: &Context,
    framework_id: &FrameworkId,
    rights: &Rights,
) -> Result<OfferRecord, Error> {
    let registry = context.published.load().registry.clone();
    let mut subscribed = question::roles_of(&registry, framework_id)?;
    subscribed.retain(|role| rights.sees_role(role));
    subscribed.truncate(ROLES_MAX);
    let mut roles = BTreeMap::new();
    for role in subscribed {
        let question = Question {
            role: role.to_owned(),
            framework: Some(framework_id.to_string()),
            ..Question::default()
        };
        roles.insert(role.to_owned(), why_not(context, &question, rights).await?.summary);
    }
    let (id, mut ends) = (framework_id.clone(), Vec::new());
    let look = move |leadership: &mut Leadership, ids: &[&AgentId]| leadership.explainer().filter_ends(&id, ids);
    scan(context, &registry, look, |agents, found| {
        ends.extend(
            found
                .into_iter()
                .map(|(until, role, place)| (until, role, agents[place])),
        );
    })
    .await?;
    ends.retain(|(_, role, _)| rights.sees_role(role));
    let filter_count = ends.len();
    if filter_count > FILTERS_MAX {
        ends.select_nth_unstable_by_key(FILTERS_MAX, |(until, ..)| *until);
    }
    let first: BTreeSet<AgentId> = ends
        .into_iter()
        .take(FILTERS_MAX)
        .map(|(.., agent)| agent.id.clone())
        .collect();
    let (id, first) = (framework_id.clone(), Vec::from_iter(first));
    let read = move |leadership: &mut Leadership| {
        (
            leadership.explainer().offer_history(&id),
            leadership.explainer().declined(&id, &first),
        )
    };
    let (history, mut declined) = actor::ask(context, read).await.ok_or(Error::NotLeading)?;
    declined.retain(|filter| rights.sees_role(&filter.role));
    declined.sort_by_key(|filter| filter.until);
    let named = |id: &AgentId| Named {
        id: id.to_string(),
        name: registry.last_record(id).map_or("", |it| it.hostname()).to_owned(),
    };
    let recent = history.recent().filter(|made| rights.sees_role(&made.offer.role));
    let recent = recent.map(|made| PastOffer {
        agent: named(&made.offer.agent_id),
        role: made.offer.role.clone(),
        resources: made.offer.resources.unallocated().to_string(),
        at: made.at,
        outcome: made.fate.name().to_owned(),
    });
    let filters = declined.iter().take(FILTERS_MAX).map(|filter| Filter {
        agent: named(&filter.agent_id),
        role: filter.role.to_string(),
        resources: filter.resources.to_string(),
        until: filter.until,
    });
    Ok(OfferRecord {
        offered: history.total(),
        accepted: history.count(Fate::Accepted),
        declined: history.count(Fate::Declined),
        rescinded: history.count(Fate::Rescinded),
        outstanding: history.count(Fate::Outstanding),
        recent: recent.collect(),
        filter_count,
        filters: filters.collect(),
        roles,
    })
}

/// Has the actor `look` at all agents of `registry`, in their order, some in each turn. `take` gets those of a turn with what was found.
async fn scan<'a, T: Send + 'static>(
    context: &Context,
    registry: &'a Registry,
    look: impl Fn(&mut Leadership, &[&AgentId]) -> T + Clone + Send + 'static,
    mut take: impl FnMut(&[&'a Arc<Agent>], T),
) -> Result<(), Error> {
    let agents: Vec<&Arc<Agent>> = registry.agents().collect();
    for some in agents.chunks(AGENTS_PER_TURN) {
        // The actor borrows the ids: cloning each would fetch it from memory.
        let (registry, first, look) = (registry.clone(), some[0].id.clone(), look.clone());
        let turn = context.mailbox.long_read().await;
        let found = actor::ask(context, move |leadership| {
            let ids: Vec<&AgentId> = registry.agent_ids_from(&first).take(AGENTS_PER_TURN).collect();
            look(leadership, &ids)
        })
        .await;
        drop(turn);
        take(some, found.ok_or(Error::NotLeading)?);
    }
    Ok(())
}

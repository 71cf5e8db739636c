//! Why something is not offered, and what a framework was offered. The reasons are the allocator's; the registry adds those of
//! agents that it does not offer at all.
//!
//! An answer looks at every agent, but never holds up the actor for more than [`AGENTS_PER_TURN`] of them, however many people
//! ask. So each agent is seen at one moment, and not all at the same.

mod question;
mod reason;
#[cfg(test)]
mod tests;
mod wording;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use authorization::Rights;
use master_core::Registry;
use master_core::allocator::{Demand, EXPLAINED_FRAMEWORKS_MAX};
use master_core::ids::{AgentId, FrameworkId};
use master_core::prefetch::{self, prefetched};
use master_core::registry::AgentRecord;
use pages::view::{Explanation, Filter, List, Named, OfferRecord, PastOffer, ReasonCount};

use crate::actor::{self, Context};
use crate::leadership::{Fate, Leadership};
pub(crate) use question::Question;
use reason::Reason;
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
    #[error("This master does not lead")]
    NotLeading,
}

/// For each agent, the first thing that speaks against what is asked for.
pub(crate) async fn why_not(context: &Context, question: &Question, rights: &Rights) -> Result<Explanation, Error> {
    let registry = context.published.load().registry.clone();
    let demand = question.demand(&registry)?;
    let rows = rows(context, &registry, question, &demand).await?;
    let mut sorted: Vec<(Reason, &Row<'_>)> = rows.iter().map(|row| (row.reason(&registry), row)).collect();
    sorted.sort_by_key(|(reason, _)| *reason);
    let groups = sorted.chunk_by(|a, b| a.0 == b.0);
    let mut counts: Vec<(Reason, usize)> = groups.map(|group| (group[0].0, group.len())).collect();
    counts.sort_by_key(|(_, agents)| Reverse(*agents));
    let mut summary = wording::summary(&counts, rows.len());
    let in_role = registry.frameworks().filter(|it| it.roles().contains(&&*demand.role));
    if demand.framework.is_none() && in_role.count() > EXPLAINED_FRAMEWORKS_MAX {
        summary += &format!(" Only {EXPLAINED_FRAMEWORKS_MAX} frameworks of the role were looked at: name yours.");
    }
    sorted.retain(|(reason, _)| question.reason.is_none_or(|wanted| wanted == *reason));
    let page = sorted.iter().skip(question.offset).take(question.limit);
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
            total: sorted.len(),
            offset: question.offset,
            limit: question.limit,
            items: page.map(|(_, row)| row.verdict(&registry, &demand, rights)).collect(),
        },
        offers: None,
    })
}

async fn rows<'a>(
    context: &Context,
    registry: &'a Registry,
    question: &'a Question,
    demand: &Demand,
) -> Result<Vec<Row<'a>>, Error> {
    let wanted = question.wanted_attributes()?;
    let lacks = |agent: &'a AgentRecord| {
        let missing = wanted.iter().find(|wanted| !wanted.is_among(&agent.info.attributes));
        missing.map(|missing| Row::Lacks(agent, *missing))
    };
    let demand = demand.clone();
    let findings = scan(context, registry, move |leadership, ids| {
        leadership.explain(&demand, ids)
    })
    .await?;
    let admitted = registry.agents().zip(findings);
    let admitted = admitted.map(|(agent, found)| match wanted.is_empty() {
        true => Row::Asked(agent, found),
        false => lacks(agent.record()).unwrap_or(Row::Asked(agent, found)),
    });
    let unreachable = registry
        .unreachable_agents()
        .map(|it| lacks(&it.record).unwrap_or(Row::Unreachable(&it.record)));
    let down = registry.machines().filter(|it| it.is_down).map(|it| Row::Down(it));
    let mut rows = Vec::with_capacity(registry.agent_count());
    admitted.chain(unreachable).chain(down).for_each(|row| rows.push(row));
    Ok(rows)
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
    let id = framework_id.clone();
    let mut ends = scan(context, &registry, move |leadership, ids| {
        let ends = leadership.filter_ends(&id, ids).into_iter();
        ends.map(|(until, role, place)| (until, role, ids[place].clone()))
            .collect()
    })
    .await?;
    ends.retain(|(_, role, _)| rights.sees_role(role));
    let filter_count = ends.len();
    if filter_count > FILTERS_MAX {
        ends.select_nth_unstable_by_key(FILTERS_MAX, |(until, ..)| *until);
    }
    let first: BTreeSet<AgentId> = ends.into_iter().take(FILTERS_MAX).map(|(.., agent)| agent).collect();
    let (id, first) = (framework_id.clone(), Vec::from_iter(first));
    let read = move |leadership: &mut Leadership| (leadership.offer_history(&id), leadership.declined(&id, &first));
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

/// Has the actor look at all agents of `registry`, in their order, some in each turn.
async fn scan<T: Send + 'static>(
    context: &Context,
    registry: &Registry,
    look: impl Fn(&mut Leadership, &[AgentId]) -> Vec<T> + Clone + Send + 'static,
) -> Result<Vec<T>, Error> {
    let ids: Vec<AgentId> = prefetched(registry.agent_ids(), |id| prefetch::ends(id.as_str()))
        .cloned()
        .collect();
    let mut ids = ids.into_iter();
    let mut found = Vec::with_capacity(ids.len());
    while ids.len() > 0 {
        let (some, look): (Vec<AgentId>, _) = (ids.by_ref().take(AGENTS_PER_TURN).collect(), look.clone());
        let _turn = context.mailbox.long_read().await;
        let seen = actor::ask(context, move |leadership| look(leadership, &some)).await;
        found.extend(seen.ok_or(Error::NotLeading)?);
    }
    Ok(found)
}

//! The agents, and one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use master_core::Registry;
use master_core::ids::{AgentId, OfferId};
use master_core::prefetch::{ends, prefetched};
use master_core::registry::{AgentRecord, Deactivation};
use pages::page::{AgentItem, AgentPage};
use pages::text;
use pages::view::{Action, AgentRow, AgentState, List, Location, Maintenance};

use super::query::Window;
use super::scene::{Scene, agent_address, agent_name};
use super::task_index::Filter;
use super::{refusal, tasks, totals, usage};
use crate::actor::reply::Answer;
use crate::http::legacy::Attributes;
use crate::leadership::views::soft_state::OfferSoftState;
use crate::leadership::views::sums::Sums;
use crate::leadership::views::web::Absence;
use crate::security::visible::Visible;

pub(super) fn connected_state(deactivation: Option<&Arc<Deactivation>>) -> AgentState {
    match deactivation.map(|deactivation| deactivation.drain) {
        Some(Some(drain)) if drain.is_done => AgentState::Drained,
        Some(Some(_)) => AgentState::Draining,
        Some(None) => AgentState::Deactivated,
        None => AgentState::Active,
    }
}

pub(super) fn absent_state(absence: Absence) -> AgentState {
    match absence {
        Absence::Recovered => AgentState::Recovered,
        Absence::Disconnected => AgentState::Disconnected,
    }
}

fn admitted_state(scene: &Scene, id: &AgentId) -> AgentState {
    match scene.census.absent.get(id) {
        Some(absence) => absent_state(*absence),
        None => connected_state(scene.registry.deactivation(id)),
    }
}

/// By state, without zeros and without gone agents. Looks only at those that are not active.
pub(super) fn counts(scene: &Scene) -> BTreeMap<AgentState, u64> {
    let registry = &scene.registry;
    let unusual = scene
        .census
        .absent
        .keys()
        .chain(registry.deactivations().map(|it| &it.agent_id));
    let unusual: BTreeSet<_> = unusual.filter(|id| registry.agent(id).is_some()).collect();
    let mut counts = BTreeMap::from([
        (AgentState::Active, (registry.agent_count() - unusual.len()) as u64),
        (AgentState::Unreachable, registry.unreachable_agents().count() as u64),
    ]);
    for id in unusual {
        *counts.entry(admitted_state(scene, id)).or_default() += 1;
    }
    counts.retain(|_, count| *count > 0);
    counts
}

pub(super) fn row(scene: &Scene, id: &AgentId, offers: &[(OfferId, OfferSoftState)]) -> Result<AgentRow, Answer> {
    let registry = &scene.registry;
    let mut resources = Vec::new();
    let (state, since) = if let Some(agent) = registry.agent(id) {
        let own = offers.iter().filter(|(_, offer)| offer.agent_id == *id);
        let offered = Sums::of(&own.map(|(_, offer)| &offer.resources).sum());
        resources = totals::usage(&Sums::of(&agent.total), &Sums::of(&agent.used), &offered);
        let state = admitted_state(scene, id);
        let since = match state {
            AgentState::Active => Some(agent.reregistered_at.unwrap_or(agent.registered_at)),
            AgentState::Recovered => registry.cluster().leader.as_ref().map(|leader| leader.announced_at),
            AgentState::Disconnected => None,
            _ => registry.deactivation(id).map(|deactivation| deactivation.since),
        };
        (state, since)
    } else if let Some(unreachable) = registry.unreachable_agent(id) {
        (AgentState::Unreachable, Some(unreachable.since))
    } else if let Some(gone) = registry.gone_agent(id) {
        (AgentState::Gone, Some(gone.since))
    } else {
        return Err(refusal(404, format!("No agent has the id '{id}'.")));
    };
    Ok(AgentRow {
        id: id.to_string(),
        hostname: agent_name(registry, id).name,
        address: agent_address(registry, id),
        version: registry.last_record(id).map(|record| record.version.to_string()),
        state,
        since: since.map(|since| since.0),
        task_count: registry.tasks_of_agent(id).filter(|task| !task.is_terminal()).count(),
        resources,
    })
}

/// By state, then by hostname. Gone agents pile up for ever, and are listed only when they are asked for.
fn select(scene: &Scene) -> Result<(usize, Vec<AgentId>), Answer> {
    let (registry, query) = (&scene.registry, &scene.query);
    let (search, meant, window) = (query.search(), query.word("state")?, query.window()?);
    if meant == Some(AgentState::Gone) {
        let newest_first = registry.gone_agents().rev().map(|gone| &gone.id);
        let found =
            newest_first.filter(|id| search.finds(&[id.as_str()]) || search.finds(&[&agent_name(registry, id).name]));
        let (total, shown) = window.select(found.enumerate());
        return Ok((total, shown.into_iter().map(|(_, id)| id.clone()).collect()));
    }
    let admitted = prefetched(registry.agents(), |agent| ends(agent.hostname()))
        .map(|agent| (admitted_state(scene, &agent.id), agent.record()));
    let unreachable = registry
        .unreachable_agents()
        .map(|agent| (AgentState::Unreachable, &agent.record));
    let found = admitted.chain(unreachable).filter(|(state, record)| {
        meant.is_none_or(|meant| meant == *state) && search.finds(&[record.hostname(), record.id.as_str(), &record.pid])
    });
    let (total, shown) = window.select(found.map(|(state, record)| (state, record.hostname(), &record.id)));
    Ok((total, shown.into_iter().map(|(_, _, id)| id.clone()).collect()))
}

pub(super) async fn list(scene: Arc<Scene>) -> Result<List<AgentItem>, Answer> {
    let (total, ids) = scene.read(select).await?;
    let (offers, ids) = scene
        .web
        .ask(move |leadership| (leadership.view().open_offers_of_agents(&ids), ids))
        .await?;
    scene
        .read(move |scene| {
            let item = |id| {
                let mut item = AgentItem {
                    agent: row(scene, id, &offers)?,
                    ..AgentItem::default()
                };
                item.workload.usage = usage::of_agent(scene, id);
                item.workload.location = location(&scene.registry, id);
                Ok(item)
            };
            let rows: Result<Vec<_>, Answer> = ids.iter().map(item).collect();
            Ok(scene.query.window()?.list(total, rows?.into_iter()))
        })
        .await
}

pub(super) async fn one(scene: Arc<Scene>) -> Result<AgentPage, Answer> {
    let id = AgentId::from(scene.query.required("id")?);
    let ids = [id.clone()];
    let offers = scene
        .web
        .ask(move |leadership| leadership.view().open_offers_of_agents(&ids))
        .await?;
    scene.read(move |scene| details(scene, &id, &offers)).await
}

fn details(scene: &Scene, id: &AgentId, offers: &[(OfferId, OfferSoftState)]) -> Result<AgentPage, Answer> {
    let (registry, rights) = (&scene.registry, &scene.query.rights);
    let agent = row(scene, id, offers)?;
    let record = registry.last_record(id);
    let offers: Vec<_> = offers.iter().filter_map(|offer| scene.offer(offer)).collect();
    let sees_schedule = rights.allows(authorization::Action::GetMaintenanceSchedules, None);
    let filter = Filter {
        agent: Some(id.as_str()),
        ..Filter::default()
    };
    let (tasks, mut workload) = (tasks::newest(scene, &filter), pages::view::Workload::default());
    workload.usage = usage::of_agent(scene, id);
    workload.location = location(registry, id);
    let page = AgentPage {
        explanation: explanation(scene, id, agent.state),
        total: registry
            .agent(id)
            .map(|agent| rights.visible(&agent.total).to_string())
            .unwrap_or_default(),
        attributes: record.map(|record| attributes(record)).unwrap_or_default(),
        maintenance: record
            .filter(|_| sees_schedule)
            .and_then(|record| maintenance(registry, record)),
        offers: Window::EXCERPT.list(offers.len(), offers.into_iter().take(Window::EXCERPT.limit)),
        tasks,
        actions: match registry.deactivation(id).map(|deactivation| deactivation.drain) {
            _ if record.is_none() => Vec::new(),
            None => vec![Action::Deactivate, Action::Drain, Action::MarkGone],
            Some(None) => vec![Action::Reactivate, Action::Drain, Action::MarkGone],
            Some(Some(drain)) if drain.is_done => vec![Action::Reactivate, Action::MarkGone],
            Some(Some(_)) => vec![Action::MarkGone],
        },
        agent,
        workload,
    };
    Ok(page)
}

fn location(registry: &Registry, id: &AgentId) -> Option<Location> {
    let names = registry.last_record(id)?.info.domain.as_ref()?.location()?;
    Some(Location::new(
        names,
        registry.local_domain().map(|local| &*local.region),
    ))
}

fn attributes(record: &AgentRecord) -> BTreeMap<String, String> {
    let flat = serde_json::json!(Attributes(&record.info.attributes));
    let plain = |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    flat.as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.clone(), plain(value)))
        .collect()
}

fn maintenance(registry: &Registry, record: &AgentRecord) -> Option<Maintenance> {
    let machine = registry.machine_of(record)?;
    let micros = |nanoseconds: i64| nanoseconds.max(0).cast_unsigned() / 1000;
    let start = micros(machine.start);
    Some(Maintenance {
        start,
        end: machine.duration.map(|duration| start + micros(duration)),
    })
}

fn explanation(scene: &Scene, id: &AgentId, state: AgentState) -> String {
    let timeout = text::duration(scene.web.context.config.agent_reregister_timeout.as_micros() as u64);
    let recovered =
        format!("It has not reregistered with this leader. It is marked unreachable {timeout} after the election.");
    match state {
        AgentState::Active => "Its free resources are offered to frameworks.",
        AgentState::Deactivated => "An operator stopped its offers. Its tasks keep running.",
        AgentState::Draining => {
            let obstacles = crate::health::drains::obstacles(&scene.registry, id, &scene.query.rights);
            return format!("The drain has not finished: {obstacles}.");
        }
        AgentState::Drained => "Nothing runs on it, and it is not offered until it is reactivated.",
        AgentState::Disconnected => "Its connection was lost. It is marked unreachable unless it reregisters.",
        AgentState::Recovered => &recovered,
        AgentState::Unreachable => "It stopped responding. Its tasks may still be running, and it may reregister.",
        AgentState::Gone => "An operator marked it gone. It cannot register under this id again.",
    }
    .to_owned()
}

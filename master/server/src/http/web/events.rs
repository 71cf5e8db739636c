//! The latest events of the operator API's stream.

use master_core::registry::Framework;
use master_core::{Event as Happened, Registry};
use pages::view::{Event, EventKind, Events, Named, Word};
use proto::v1::TaskState;

use super::query::Query;
use super::scene::{agent_name, framework_name, visible_framework};
use super::{Web, agents, condition, tasks};
use crate::actor::reply::Answer;
use crate::replication::event_log::LoggedEvent;
use crate::security::visible::Visible;

/// How far back a search goes.
const SEARCHED_MAX: usize = 5_000;

pub(super) fn events(web: &Web, query: &Query) -> Result<Events, Answer> {
    let (search, kind, limit) = (query.search(), query.word::<EventKind>("kind")?, query.window()?.limit);
    let latest = web.context.event_log.latest(SEARCHED_MAX);
    let registry = &web.context.published.load_full().registry;
    let found = latest
        .iter()
        .filter_map(|logged| event(registry, query, logged))
        .filter(|event| {
            let framework = event.framework.as_ref().map_or("", |framework| &framework.name);
            kind.is_none_or(|kind| kind == event.kind)
                && search.finds(&[
                    &event.subject.name,
                    &event.subject.id,
                    &event.change,
                    &event.message,
                    framework,
                ])
        });
    Ok(Events {
        searched: latest.len(),
        events: found.take(limit).collect(),
    })
}

/// `None` if the reader may not see it.
fn event(registry: &Registry, query: &Query, logged: &LoggedEvent) -> Option<Event> {
    let about = |kind, subject, change: &str| Event {
        position: logged.position.to_string(),
        at: logged.at.0,
        kind,
        subject,
        framework: None,
        change: change.to_owned(),
        message: String::new(),
    };
    let named = |id: &str, name: &str| Named {
        id: id.to_owned(),
        name: name.to_owned(),
    };
    let of_framework = |framework: &Framework, change| {
        let is_visible = query.rights.sees_framework(framework);
        is_visible.then(|| about(EventKind::Framework, framework_name(framework), change))
    };
    match &logged.event {
        Happened::TaskAdded { task } => Some(Event {
            framework: Some(framework_name(tasks::owner(registry, query, task)?)),
            ..about(EventKind::Task, named(task.id.as_str(), &task.name), "added")
        }),
        Happened::TaskUpdated {
            framework_id,
            status,
            state,
            user,
        } => {
            let framework = visible_framework(registry, query, framework_id)
                .filter(|framework| query.rights.sees_tasks_of(framework, || user.clone()))?;
            let task = tasks::latest(registry, framework_id, &(&status.task_id).into());
            let task = task.filter(|task| query.rights.sees_task(framework, task));
            let subject = named(&status.task_id.value, task.map_or("", |task| &task.name));
            let is_unhealthy = *state == TaskState::TaskRunning && status.healthy == Some(false);
            Some(Event {
                framework: Some(framework_name(framework)),
                message: condition::explanation(status).unwrap_or_default(),
                ..about(
                    EventKind::Task,
                    subject,
                    if is_unhealthy { "unhealthy" } else { state.as_str_name() },
                )
            })
        }
        Happened::AgentAdded { agent, deactivation } => Some(about(
            EventKind::Agent,
            named(agent.id.as_str(), agent.hostname()),
            agents::connected_state(deactivation.as_ref()).word(),
        )),
        Happened::AgentRemoved { agent_id } => Some(about(EventKind::Agent, agent_name(registry, agent_id), "removed")),
        Happened::FrameworkAdded { framework } => of_framework(framework, "added"),
        Happened::FrameworkUpdated { framework } => of_framework(framework, "updated"),
        Happened::FrameworkRemoved { framework } => of_framework(framework, "removed"),
    }
}

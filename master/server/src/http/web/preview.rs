//! What a change would do, said before it is made.

use master_core::allocator::DEFAULT_WEIGHT;
use master_core::command::{DrainAgent, ReactivateAgent};
use master_core::registry::{Amounts, Quota, amounts_text};
use master_core::resources::{thousandths_to_f64, top_level_role};
use master_core::{Registry, validate};
use pages::text::{self, count};
use pages::view::{Action, AgentRow, Named, Pod, Preview};

use super::query::Query;
use super::scene::{Scene, framework_name};
use super::{action, agents, frameworks, refusal, tasks};
use crate::actor::reply::Answer;
use crate::leadership::views::sums::Sums;

/// What follows, or why it would be refused.
type Consequences = Result<Vec<String>, String>;

/// A form that is opened for the first time shows what is set now.
pub(super) fn fill_in(registry: &Registry, query: &mut Query) {
    let role = query.get("id").unwrap_or_default();
    let quota = registry.quota(role).cloned().unwrap_or_default();
    let weight = registry.weight(role).unwrap_or(DEFAULT_WEIGHT);
    for (name, value) in [
        ("guarantees", amounts_text(&quota.guarantees)),
        ("limits", amounts_text(&quota.limits)),
        ("weight", weight.to_string()),
    ] {
        query.parameters.entry(name.to_owned()).or_insert(value);
    }
}

pub(super) fn preview(scene: &Scene) -> Result<Preview, Answer> {
    let (query, rights) = (&scene.query, &scene.query.rights);
    let (action, id) = action::meant(query)?;
    let (name, consequences) = match action {
        Action::Quota if rights.sees_role(id) && rights.allows(authorization::Action::GetQuotas, Some(id)) => {
            (String::new(), of_quota(scene, id, query.flag("force")?))
        }
        Action::Weight if rights.sees_role(id) => (String::new(), of_weight(scene, id)),
        Action::Quota | Action::Weight => {
            return Err(refusal(
                403,
                format!("The ACLs do not let you see the {action} of the role '{id}'."),
            ));
        }
        Action::Teardown => {
            let framework = frameworks::find(scene)?;
            let tasks = scene
                .web
                .task_totals
                .read(|totals, _| totals.counts([&framework.id]).values().sum());
            let sentences = vec![
                format!("{} will be killed.", count(tasks, "task")),
                "The framework cannot subscribe under this id again. This cannot be undone.".to_owned(),
            ];
            (framework_name(framework).name, Ok(sentences))
        }
        Action::Kill => {
            let (_, task) = tasks::find(&scene.registry, query)?;
            let sentence = if Pod::of_task(id, &task.name).is_some() {
                Pod::KILL_EFFECT
            } else if Pod::is_node_task(id, &task.name) {
                "All pods of this Kubernetes node will be evicted, and then the node shuts down."
            } else {
                "The task will be killed according to its kill policy. Its framework is notified, and may launch it again."
            };
            (task.name.to_string(), Ok(vec![sentence.to_owned()]))
        }
        Action::Drain | Action::Deactivate | Action::Reactivate | Action::MarkGone => {
            let agent = agents::row(scene, &id.into(), &[])?;
            (agent.hostname.clone(), of_agent(&scene.registry, action, &agent))
        }
    };
    Ok(Preview {
        action,
        subject: Named {
            id: id.to_owned(),
            name,
        }
        .label()
        .to_owned(),
        refusal: consequences.as_ref().err().cloned(),
        consequences: consequences.unwrap_or_default(),
        page: action::page(query)?,
    })
}

fn of_agent(registry: &Registry, action: Action, agent: &AgentRow) -> Consequences {
    let (agent_id, tasks) = (agent.id.as_str().into(), count(agent.task_count as u64, "task"));
    let not_offered = "The agent will not be offered until you reactivate it.".to_owned();
    Ok(match action {
        Action::Drain => {
            let drain = DrainAgent { agent_id, max_grace_period: None, mark_gone: false };
            registry.check_drain_agent(&drain).map_err(|rejection| rejection.to_string())?;
            vec![format!("{tasks} will be killed. A drain cannot be canceled."), not_offered]
        }
        Action::Reactivate => {
            registry.check_reactivate_agent(&ReactivateAgent { agent_id }).map_err(|rejection| rejection.to_string())?;
            vec!["The agent's free resources will be offered again.".to_owned()]
        }
        Action::MarkGone => vec![
            "Frameworks will be notified that all tasks on this agent are gone. If the agent still runs, it is shut \
             down.".to_owned(),
            "It cannot register under this id again; its reservations and volumes are forgotten. This cannot be undone.".to_owned(),
        ],
        _ => vec![not_offered, format!("{tasks} will keep running.")],
    })
}

fn of_weight(scene: &Scene, role: &str) -> Consequences {
    let weight = action::weight(&scene.query, role)?;
    let command = validate::update_weights(&[weight], &scene.web.context.validation)?;
    scene
        .registry
        .check_update_weights(&command)
        .map_err(|rejection| rejection.to_string())?;
    let is_used = scene
        .registry
        .frameworks()
        .any(|framework| framework.roles().contains(&role));
    let rescinded = if is_used { scene.census.offers } else { 0 };
    Ok(vec![
        format!("{} will be rescinded.", count(rescinded as u64, "open offer")),
        "No task will be killed.".to_owned(),
    ])
}

fn of_quota(scene: &Scene, role: &str, force: bool) -> Consequences {
    let command = validate::update_quota(
        &[action::quota(&scene.query, role)?],
        force,
        &scene.web.context.validation,
    )?;
    scene
        .registry
        .check_update_quota(&command)
        .map_err(|rejection| rejection.to_string())?;
    let consumed = scene.registry.consumed_quotas([role]).remove(role).unwrap_or_default();
    let own = scene
        .census
        .offered
        .iter()
        .filter(|((_, to), _)| top_level_role(to) == role);
    let offered = own.map(|(_, sums)| sums).sum();
    Ok(command
        .quotas
        .iter()
        .flat_map(|quota| taken_back(quota, &consumed, &offered))
        .collect())
}

fn taken_back(quota: &Quota, consumed: &Amounts, offered: &Sums) -> Vec<String> {
    let beyond = |name: &str, bound: i64| thousandths_to_f64(consumed.get(name).copied().unwrap_or(0) - bound);
    let amount = |name: &str, value| format!("{} {name}", text::amount(name, value));
    let mut sentences = Vec::new();
    for (name, limit) in &quota.limits {
        let over = beyond(name, *limit);
        if over > 0.0 {
            sentences.push(format!(
                "The role is {} over this limit, and gets no more until it is below it.",
                amount(name, over)
            ));
        }
        let rescinded = offered.get(name) + over.min(0.0);
        if rescinded > 0.0 {
            sentences.push(format!(
                "The role's open offers exceed the limit by {}; offers will be rescinded until they fit.",
                amount(name, rescinded)
            ));
        }
    }
    for (name, guarantee) in &quota.guarantees {
        let lacking = -beyond(name, *guarantee);
        if lacking > 0.0 {
            sentences.push(format!(
                "{} will be held back from other roles; their open offers are rescinded if too little is free.",
                amount(name, lacking)
            ));
        }
    }
    if quota.is_empty() {
        sentences.push("The role will have neither a guarantee nor a limit.".to_owned());
    } else if sentences.is_empty() {
        sentences.push("No offer will be rescinded.".to_owned());
    }
    sentences.push("No task will be killed.".to_owned());
    sentences
}

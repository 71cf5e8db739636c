//! Agents that report that they cannot start tasks, as on a full disk. They are not offered until they recover.
//!
//! Our agents put the reason into every pong, whose body is otherwise empty, and send a [`CONDITION`] when it changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use libprocess::Message;
use master_core::ids::AgentId;
use user_text::printable;

use crate::actor::Context;
use crate::leadership::handlers::OfferHandler;

/// Its body is a [`Condition`].
pub(crate) const CONDITION: &str = "mesoraft.AgentCondition";

const REASON_CHARS_MAX: usize = 200;
/// A name server can fail a whole fleet at once, and each change copies the map.
const WARNINGS_MAX: usize = 101;
const NAMES_MAX: usize = 10;

pub(crate) type Reasons = BTreeMap<AgentId, Arc<str>>;

/// Empty if all is well.
#[derive(prost::Message)]
struct Condition {
    /// Why the agent cannot start tasks.
    #[prost(string, tag = "1")]
    reason: String,
    /// Any other fault of its host.
    #[prost(string, tag = "2")]
    warning: String,
    /// The first warning about its settings.
    #[prost(string, tag = "3")]
    setting: String,
    /// Why it cannot limit the memory of tasks.
    #[prost(string, tag = "4")]
    unlimited_memory: String,
    /// Why it cannot keep the tasks of frameworks apart.
    #[prost(string, tag = "5")]
    unisolated: String,
}

impl OfferHandler<'_> {
    pub(crate) fn agent_condition(&mut self, message: &Message) {
        let agent_id = message.from.as_ref().and_then(|from| self.agents.at(from));
        let Some(agent_id) = agent_id.filter(|id| self.agents.is_connected(id)).cloned() else {
            return;
        };
        let Condition {
            reason,
            warning,
            setting,
            unlimited_memory,
            unisolated,
        } = prost::Message::decode(message.body.clone()).unwrap_or_default();
        let [reason, warning, setting, unlimited_memory, unisolated] =
            [reason, warning, setting, unlimited_memory, unisolated]
                .map(|it| (!it.is_empty()).then(|| printable(&it, REASON_CHARS_MAX)));
        let service = &self.context.service;
        for (warnings, warning) in [
            (&service.agent_warnings, warning),
            (&service.agent_settings, setting),
            (&service.unlimited_agents, unlimited_memory),
            (&service.unisolated_agents, unisolated),
        ] {
            if warning.is_none() || warnings.load().len() < WARNINGS_MAX {
                set(warnings, &agent_id, warning.as_deref());
            }
        }
        if !set(&self.context.impaired_agents, &agent_id, reason.as_deref()) {
            return;
        }
        self.offer_if_used(&agent_id);
        if let Some(reason) = reason {
            tracing::warn!(%agent_id, reason, "withholding the offers of an agent that cannot start tasks");
            self.rescind_offers_of_agent(&agent_id);
        } else {
            tracing::info!(%agent_id, "an agent can start tasks again");
        }
    }

    pub(super) fn is_impaired(&self, agent_id: &AgentId) -> bool {
        self.context.impaired_agents.load().contains_key(agent_id)
    }

    pub(super) fn forget_condition(&self, agent_id: &AgentId) {
        set(&self.context.impaired_agents, agent_id, None);
        set(&self.context.service.agent_warnings, agent_id, None);
        set(&self.context.service.agent_settings, agent_id, None);
        set(&self.context.service.unlimited_agents, agent_id, None);
        set(&self.context.service.unisolated_agents, agent_id, None);
    }
}

/// Returns whether that is a change.
fn set(shared: &ArcSwap<Reasons>, agent_id: &AgentId, reason: Option<&str>) -> bool {
    let current = shared.load();
    if current.get(agent_id).map(|known| &**known) == reason {
        return false;
    }
    let mut reasons = Reasons::clone(&current);
    match reason {
        Some(reason) => reasons.insert(agent_id.clone(), reason.into()),
        None => reasons.remove(agent_id),
    };
    shared.store(Arc::new(reasons));
    true
}

/// The name and reason of the first agent, and the number of the others.
fn first(context: &Context, reasons: &Reasons) -> Option<(String, Arc<str>, usize)> {
    let (agent_id, reason) = reasons.iter().next()?;
    let host = printable(
        context.published.load().registry.agent(agent_id)?.hostname(),
        REASON_CHARS_MAX,
    );
    Some((format!("agent {host} ({agent_id})"), reason.clone(), reasons.len() - 1))
}

/// For `mesoraft status`.
pub(crate) fn warning(context: &Context) -> Option<String> {
    let (agent, reason, others) = first(context, &context.impaired_agents.load())?;
    let text = format!("{agent} cannot start tasks and is not offered: {reason}");
    Some(match others {
        0 => text,
        _ => format!("{text}; {others} more cannot either, see `mesoraft explain`"),
    })
}

pub(crate) fn host_warning(context: &Context) -> Option<String> {
    summary(context, &context.service.agent_warnings.load())
}

pub(crate) fn settings_warning(context: &Context) -> Option<String> {
    summary(context, &context.service.agent_settings.load())
}

/// One for each reason.
pub(crate) fn memory_warnings(context: &Context) -> Vec<String> {
    let (reasons, published) = (context.service.unlimited_agents.load(), context.published.load());
    let mut hosts = BTreeMap::<&str, Vec<String>>::new();
    for (agent_id, reason) in reasons.iter() {
        if let Some(agent) = published.registry.agent(agent_id) {
            let host = printable(agent.hostname(), REASON_CHARS_MAX);
            hosts.entry(reason).or_default().push(host);
        }
    }
    let warning = |(reason, mut hosts): (&str, Vec<String>)| {
        hosts.sort();
        let others = match hosts.len().saturating_sub(NAMES_MAX) {
            0 => String::new(),
            count => format!(" and at least {count} more"),
        };
        hosts.truncate(NAMES_MAX);
        format!(
            "the agent cannot limit memory on {}{others}: {reason}",
            hosts.join(", ")
        )
    };
    hosts.into_iter().take(NAMES_MAX).map(warning).collect()
}

fn summary(context: &Context, warnings: &Reasons) -> Option<String> {
    Some(match first(context, warnings)? {
        (agent, warning, 0) => format!("on {agent}, {warning}"),
        (agent, warning, others) => format!("on {agent}, {warning}; other agents with warnings: at least {others}"),
    })
}

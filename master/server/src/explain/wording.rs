//! Findings in words. Only the rows of one page are ever put into words.

use std::collections::BTreeMap;
use std::sync::Arc;

use authorization::Rights;
use master_core::Registry;
use master_core::allocator::{Demand, Explained, Finding, Shortage};
use master_core::registry::{Agent, AgentRecord, Machine};
use master_core::resources::{thousandths_to_f64, top_level_role};
use pages::view::{Named, Verdict};

use super::Reason;
use super::question::Wanted;
use crate::security::visible::Visible;

/// One line of an explanation.
pub(super) enum Row<'a> {
    /// What the allocator found.
    Asked(&'a Agent, Explained),
    Lacks(&'a AgentRecord, Wanted<'a>),
    /// With the reason that it has reported.
    Impaired(&'a AgentRecord, Arc<str>),
    /// Not in `--whitelist`.
    Unlisted(&'a AgentRecord),
    Unreachable(&'a AgentRecord),
    Down(&'a Machine),
}

impl Row<'_> {
    pub(super) fn reason(&self, registry: &Registry) -> Reason {
        match self {
            Row::Lacks(..) => Reason::Attributes,
            Row::Impaired(..) => Reason::Impaired,
            Row::Unlisted(_) => Reason::Whitelist,
            Row::Unreachable(_) => Reason::Unreachable,
            Row::Down(_) => Reason::Maintenance,
            Row::Asked(agent, (finding, _)) => match finding {
                Finding::Offered => Reason::Offered,
                Finding::Fits => Reason::Fits,
                Finding::Filtered(_) => Reason::Filtered,
                Finding::QuotaGuarantee(_) => Reason::QuotaGuarantee,
                Finding::QuotaLimit(_) => Reason::QuotaLimit,
                Finding::BelowMinimum => Reason::BelowMinimum,
                Finding::OfferedToOther => Reason::OfferedToOther,
                Finding::Constraints => Reason::Constraints,
                Finding::FrameworkLacks(_) | Finding::AgentLacks(_) => Reason::Capability,
                Finding::Suppressed => Reason::Suppressed,
                Finding::FrameworkInactive => Reason::FrameworkInactive,
                Finding::NotSubscribed => Reason::Role,
                Finding::InUse(_) => Reason::InUse,
                Finding::Reserved(..) => Reason::Reserved,
                Finding::TooSmall(_) => Reason::TooSmall,
                Finding::AgentInactive if registry.drain(&agent.id).is_some() => Reason::Draining,
                Finding::AgentInactive if registry.deactivation(&agent.id).is_some() => Reason::Deactivated,
                Finding::AgentInactive => Reason::Disconnected,
            },
        }
    }

    pub(super) fn verdict(&self, registry: &Registry, demand: &Demand, rights: &Rights) -> Verdict {
        let reason = self.reason(registry);
        let about = |agent_id: &str, hostname: &str, detail: &str| Verdict {
            subject: Named {
                id: agent_id.to_owned(),
                name: hostname.to_owned(),
            },
            reason: reason.name().to_owned(),
            text: detail.to_owned(),
            framework: None,
            until: None,
        };
        let of = |agent: &AgentRecord, detail: &str| about(agent.id.as_str(), agent.hostname(), detail);
        match self {
            Row::Lacks(agent, Wanted { name, value }) => of(agent, &format!("It lacks the attribute {name}:{value}.")),
            Row::Impaired(agent, reason) => of(agent, &format!("It cannot start tasks: {reason}.")),
            Row::Unlisted(agent) => of(agent, "Its host name is not in the masters' --whitelist."),
            Row::Unreachable(agent) => of(agent, "It has stopped responding and is marked unreachable."),
            Row::Down(machine) => {
                let name = machine.hostname.as_deref().or(machine.ip.as_deref());
                about("", name.unwrap_or_default(), "The machine is down for maintenance.")
            }
            Row::Asked(agent, (finding, framework_id)) => {
                let mut verdict = of(agent, &detail(finding, reason, demand, rights));
                let framework = framework_id.as_ref().and_then(|id| registry.framework(id));
                verdict.framework = framework.filter(|it| rights.sees_framework(it)).map(|it| Named {
                    id: it.id.to_string(),
                    name: it.info.name.clone(),
                });
                if let Finding::Filtered(until) = finding {
                    verdict.until = Some(*until);
                }
                if let Finding::InUse(short) = finding {
                    verdict
                        .text
                        .extend(largest_holder(registry, agent, &short.name, demand, rights));
                }
                if reason <= Reason::Filtered && registry.machine_of(agent).is_some() {
                    verdict.text += " Its offers announce maintenance, which frameworks may avoid.";
                }
                verdict
            }
        }
    }
}

/// A sentence about the other framework whose tasks have the most of a resource on this agent.
fn largest_holder(registry: &Registry, agent: &Agent, name: &str, demand: &Demand, rights: &Rights) -> Option<String> {
    let mut held = BTreeMap::<_, i64>::new();
    for task in registry.tasks_of_agent(&agent.id).filter(|it| !it.is_terminal()) {
        *held.entry(&task.framework_id).or_default() += task.resources.quantity(name);
    }
    held.retain(|id, amount| *amount > 0 && demand.framework.as_ref() != Some(*id));
    let (id, amount) = held.into_iter().max_by_key(|(_, amount)| *amount)?;
    let framework = registry.framework(id).filter(|it| rights.sees_framework(it))?;
    Some(format!(
        " The framework {} holds {name}:{}.",
        framework.info.name,
        thousandths_to_f64(amount)
    ))
}

fn detail(finding: &Finding, reason: Reason, demand: &Demand, rights: &Rights) -> String {
    let role = &demand.role;
    let amount = |Shortage { name, left }: &Shortage| format!("{name}:{}", thousandths_to_f64(*left));
    match finding {
        Finding::Offered => "It is offered, and the framework has not responded yet.".into(),
        Finding::Fits => "It is free and can be offered next.".into(),
        Finding::Filtered(_) => "The framework has declined it, and its filter is still active.".into(),
        Finding::QuotaGuarantee(short) => format!("Quota guarantees of other roles leave only {}.", amount(short)),
        Finding::QuotaLimit(short) => format!(
            "The quota limit of role {} leaves only {}, counting open offers.",
            top_level_role(role),
            amount(short)
        ),
        Finding::BelowMinimum => "Its free resources are less than min_allocatable_resources.".into(),
        Finding::OfferedToOther => "It is in an open offer to another framework or role.".into(),
        Finding::Constraints => "The offer constraints of the framework exclude this agent.".into(),
        Finding::FrameworkLacks(capability) => format!("The framework lacks the capability {capability}."),
        Finding::AgentLacks(capability) => format!("The agent lacks the capability {capability}."),
        Finding::Suppressed => format!("The framework has suppressed offers for role {role}."),
        Finding::FrameworkInactive => "The framework is disconnected or deactivated.".into(),
        Finding::NotSubscribed if demand.framework.is_some() => {
            format!("It has room, but the framework does not subscribe to role {role}.")
        }
        Finding::NotSubscribed => format!("It has room, but no framework subscribes to role {role}."),
        Finding::InUse(short) => format!("Running tasks leave only {}.", amount(short)),
        Finding::Reserved(short, owner) if rights.sees_role(owner) => {
            format!("A reservation for role {owner} leaves only {}.", amount(short))
        }
        Finding::Reserved(short, _) => format!("A reservation for another role leaves only {}.", amount(short)),
        Finding::TooSmall(short) => format!("It has only {} in total.", amount(short)),
        Finding::AgentInactive => match reason {
            Reason::Draining => "It is draining or drained, until an operator reactivates it.".into(),
            Reason::Deactivated => "An operator has deactivated it.".into(),
            _ => "It is not connected to the leading master.".into(),
        },
    }
}

/// The answer in short.
pub(super) fn summary(counts: &[(Reason, usize)], total: usize) -> String {
    let agents = if total == 1 { "agent" } else { "agents" };
    let Some((reason, count)) = counts.iter().min() else {
        return "The cluster has no agents.".to_owned();
    };
    match reason {
        Reason::Offered => format!("It is offered on {count} of {total} {agents}; the framework has not responded."),
        Reason::Fits => format!("It fits on {count} of {total} {agents}."),
        _ => format!(
            "It cannot be offered. Closest: {} ({count} of {total} {agents}).",
            reason.label()
        ),
    }
}

/// The same where Kubernetes takes the offers. A pending pod has no task, so the master cannot tell whether it fits.
pub(super) fn summary_for_pods(counts: &[(Reason, usize)], total: usize, is_only_framework: bool) -> String {
    let agents = if total == 1 { "agent" } else { "agents" };
    let offers = match counts.iter().min().filter(|_| is_only_framework) {
        Some((Reason::Fits, count)) => format!("Mesos can make an offer on {count} of {total} {agents}."),
        Some((Reason::Suppressed, count)) => {
            format!("There is room on {count} of {total} {agents}, but Kubernetes is not asking for offers.")
        }
        _ => summary(counts, total),
    };
    offers
        + " Whether a pod fits is up to kube-scheduler; for a pending pod, run: kubectl describe pod -n NAMESPACE POD"
}

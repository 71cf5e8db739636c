//! Replacing the masters, while agents and frameworks stay what they are.

use std::collections::BTreeSet;

use master_core::validate;
use master_server::InitialState;
use pages::text::count;
use proto::internal::RegisterSlaveMessage;
use proto::v1::master::Response;

use super::report::{Findings, Level, Part};
use super::settings::{Host, Settings};
use super::{agent_name, listed_agents};
use crate::commands::import::{framework_name, local_region};
use crate::flags::Daemon;

/// A framework's failover timeout has to outlast the migration.
const FAILOVER_SECONDS_MIN: f64 = 3600.0;

const ADDED: [(&str, &str); 5] = [
    ("node_id", "N"),
    ("initial_cluster", "1=m1:5150,2=m2:5150,3=m3:5150"),
    ("initial_state", "state.json"),
    ("work_dir", "NEW_DIRECTORY"),
    ("zk_port", "2181"),
];

pub(super) fn assess(state: &Response, hosts: &[Host]) -> Part {
    let mut findings = Findings::default();
    let settings = Settings::of(Daemon::Master, hosts, &ADDED, &mut findings);
    match InitialState::of(state) {
        Ok(_) => findings.works("reservations, volumes, quotas, weights and maintenance are imported"),
        Err(why) => findings.add(
            Level::Blocks,
            "",
            format!("the state cannot be imported: {why}"),
            "correct this on the old masters",
        ),
    }
    findings.add(
        Level::Differs,
        "",
        "completed tasks and frameworks are not imported, nor are agents that were marked gone",
        "keep the machines of gone agents off",
    );
    if let Some(region) = local_region(state) {
        findings.works(format!("region '{region}' stays local"));
    }
    check_agents(state, &mut findings);
    check_frameworks(state, &mut findings);
    findings.into_part(settings)
}

fn check_agents(state: &Response, findings: &mut Findings) {
    let agents = listed_agents(state);
    findings.works(format!(
        "{} can reregister with the same id",
        count(agents.len() as u64, "agent")
    ));
    for agent in agents {
        let name = agent_name(agent);
        let registration = RegisterSlaveMessage {
            slave: agent.agent_info.clone(),
            version: Some(agent.version.clone()),
            ..RegisterSlaveMessage::default()
        };
        if let Err(why) = validate::register_agent(&registration) {
            findings.add(
                Level::Blocks,
                &name,
                format!("an agent would be rejected: {why}"),
                "upgrade or correct it",
            );
        }
        if agent.drain_info.is_some() {
            let text = "a draining or drained agent stays deactivated, but its drain ends";
            findings.add(
                Level::Differs,
                &name,
                text,
                "let the drain finish first, or repeat it afterwards",
            );
        } else if !agent.active && !agent.deactivated() {
            let remedy = "bring it back; otherwise it is marked unreachable after --agent_reregister_timeout";
            findings.add(Level::Differs, &name, "an agent is disconnected", remedy);
        }
        if !agent.resource_providers.is_empty() {
            findings.add(
                Level::Works,
                &name,
                "resource providers and their disks stay in use",
                "",
            );
        }
    }
    for missing in state.get_agents.iter().flat_map(|answer| &answer.recovered_agents) {
        findings.add(
            Level::Blocks,
            &missing.hostname,
            "an agent has not reregistered since the last failover, so its tasks and reservations are not known",
            "wait for it, or import with --leave_out_missing if it will never return",
        );
    }
}

fn check_frameworks(state: &Response, findings: &mut Findings) {
    let tasks = state.get_tasks.as_ref().map_or(&[][..], |answer| &answer.tasks);
    let busy = BTreeSet::from_iter(tasks.iter().map(|task| &task.framework_id.value));
    let mut at_risk = BTreeSet::new();
    for framework in state.get_frameworks.iter().flat_map(|answer| &answer.frameworks) {
        let (info, name) = (&framework.framework_info, framework_name(&framework.framework_info));
        let id = info.id.as_ref().map(|id| &id.value).filter(|id| busy.contains(id));
        let mut endangers = |text, remedy| {
            findings.add(
                if id.is_some() { Level::Blocks } else { Level::Differs },
                &name,
                text,
                remedy,
            );
            at_risk.extend(id);
        };
        if !info.checkpoint() {
            endangers(
                "a framework does not checkpoint, so its tasks are lost when their agents restart",
                "stop its tasks for the migration, or register it again with checkpoint=true",
            );
        }
        if info.failover_timeout() < FAILOVER_SECONDS_MIN {
            endangers(
                "a framework's failover_timeout is below one hour; when it expires, its tasks are killed",
                "subscribe it with a timeout that outlasts the migration",
            );
        }
    }
    let safe = tasks.iter().filter(|task| !at_risk.contains(&task.framework_id.value));
    findings.works(format!("{} can keep running", count(safe.count() as u64, "task")));
    for task in state.get_tasks.iter().flat_map(|answer| &answer.unreachable_tasks) {
        findings.add(
            Level::Differs,
            &task.task_id.value,
            "an unreachable task is unknown to the new masters until its agent returns",
            "mark its agent gone if it will not return",
        );
    }
}

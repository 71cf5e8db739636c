//! A framework like `mesoraft run`, on agents that no operator touches. Its services must survive the faults of the masters,
//! and its short tasks must start while some voter could do a leader's job.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use anyhow::Result;
use chaos::fault::FaultKind;
use chaos::lifecycle::{Fleet, Script};
use chaos::workload::OPERATED_HOSTS;
use client::{CallOutcome, Notice, Scheduler, SchedulerConfig};
use proto::ext::resource::scalar;
use proto::v1::framework_info::{Capability, capability};
use proto::v1::{CommandInfo, Filters, FrameworkInfo, Offer, TaskId, TaskInfo, TaskState};
use seams::Seams;
use tokio::time::sleep;

use super::{LAUNCHES_CONTINUE, TASKS_SURVIVE};
use crate::cluster::{HTTP_PORT, RAFT_PORT, master_list, millis};
use crate::lifecycle::{AGENT_PORT, AgentMachine};
use crate::network::HostId;
use crate::plan::RealAgents;
use crate::run::Run;
use crate::time::{SECOND, now_micros};

const FAILOVER_SECONDS: f64 = 60.0;
/// Between two launches on one agent.
const REFUSE_SECONDS: f64 = 4.0;
/// Under unchanged faults: the longest bound of a single partial failure that is considered, and a launch.
const LAUNCH_WITHIN: u64 = 22 * SECOND;
/// A master that has missed the agents itself is no successor for this long.
const HOLD_OFF: u64 = 30 * SECOND;
/// After the faults, agents may back off for a minute.
const RECOVERY_MAX: u64 = 120 * SECOND;

#[derive(Default)]
struct Seen {
    last_start: u64,
    ended: Option<String>,
}

#[derive(Clone, Default)]
pub(super) struct Canary(Rc<RefCell<Seen>>);

impl Canary {
    /// Returns why the framework has ended.
    async fn run(&self, config: SchedulerConfig, seams: Seams) -> Result<String> {
        let (scheduler, mut notices) = Scheduler::start(config, seams)?;
        let (mut hosts, mut launched) = (BTreeSet::new(), 0_u64);
        loop {
            let event = match notices.next().await {
                Some(Notice::Event(event)) => event,
                Some(Notice::Subscribed { .. } | Notice::Disconnected { .. }) => continue,
                ended => return Ok(format!("{ended:?}")),
            };
            for offer in event.offers.into_iter().flat_map(|it| it.offers) {
                launched += 1;
                let script = if hosts.insert(offer.hostname.clone()) {
                    Script::Forever
                } else {
                    Script::Exit {
                        code: 0,
                        after: millis(100),
                    }
                };
                tokio::spawn(launch(scheduler.clone(), offer, format!("canary-{launched}"), script));
            }
            if let Some(status) = event.update.map(|it| it.status) {
                if status.state() == TaskState::TaskFinished {
                    self.0.borrow_mut().last_start = now_micros();
                }
                let scheduler = scheduler.clone();
                // The agent repeats an update whose acknowledgement is lost.
                tokio::spawn(async move { drop(scheduler.acknowledge(&status).await) });
            }
        }
    }
}

async fn launch(scheduler: Scheduler, offer: Offer, id: String, script: Script) {
    let task = TaskInfo {
        name: id.clone(),
        task_id: TaskId { value: id },
        agent_id: offer.agent_id,
        resources: vec![scalar("cpus", 0.01), scalar("mem", 8.0)],
        command: Some(CommandInfo {
            value: Some(script.to_shell()),
            ..CommandInfo::default()
        }),
        ..TaskInfo::default()
    };
    let tasks = Vec::from_iter(offer.hostname.starts_with(OPERATED_HOSTS).then_some(task));
    let filters = Some(Filters {
        refuse_seconds: Some(REFUSE_SECONDS),
    });
    let mut outcome = scheduler.launch(vec![offer.id.clone()], tasks, filters).await;
    while matches!(outcome, CallOutcome::Unknown { .. } | CallOutcome::NotSent { .. }) {
        sleep(millis(1_000)).await;
        outcome = scheduler.decline(vec![offer.id.clone()], filters).await;
    }
}

fn has_service(agent: &AgentMachine) -> bool {
    agent
        .simulated
        .processes()
        .iter()
        .any(|it| matches!(Script::parse(&it.value), Some(Script::Forever)))
}

impl Run {
    /// Runs until each agent has its service.
    pub(crate) fn start_canary(&mut self) -> Result<()> {
        if !matches!(self.plan.real_agents, RealAgents::Canary(_)) || !self.oracle.violations.is_empty() {
            return Ok(());
        }
        for agent in 0..self.agents.machines.len() {
            let fleet = self.agents.fleet.clone();
            // As a service manager does. An agent that fails is a violation of its own.
            self.observe(async move {
                loop {
                    drop(fleet.start_agent(agent).await);
                    sleep(millis(2_000)).await;
                }
            })?;
        }
        let info = FrameworkInfo {
            user: "root".to_owned(),
            name: "canary".to_owned(),
            failover_timeout: Some(FAILOVER_SECONDS),
            checkpoint: Some(true),
            capabilities: vec![Capability {
                r#type: Some(capability::Type::PartitionAware.into()),
            }],
            ..FrameworkInfo::default()
        };
        let (config, seams) = (
            SchedulerConfig::new(master_list(self.plan.configured_masters())?, info),
            self.seams(self.hosts.clients, "canary"),
        );
        let canary = Canary::default();
        let seen = canary.clone();
        self.scheduler.spawn(self.hosts.clients, async move {
            let reason = seen.run(config, seams).await.unwrap_or_else(|error| error.to_string());
            seen.0.borrow_mut().ended = Some(reason);
        })?;
        let has_started = self.run_until(RECOVERY_MAX, |run| run.agents.machines.iter().all(has_service))?;
        self.verdict(
            LAUNCHES_CONTINUE,
            (!has_started).then(|| "the services do not start".to_owned()),
        );
        self.checks.canary = Some(canary);
        Ok(())
    }

    fn could_lead(&self, host: HostId) -> bool {
        let (machine, net) = (&self.machines[host], &self.net);
        let is_linked = |other, port| net.is_clear(host, other, port) && net.is_clear(other, host, port);
        machine.status.voters.contains_key(&machine.node())
            && self
                .members()
                .into_iter()
                .all(|other| is_linked(other, RAFT_PORT) && is_linked(other, HTTP_PORT))
            && self
                .hosts
                .agents
                .clone()
                .all(|agent| net.is_clear(host, agent, AGENT_PORT))
            && self
                .hosts
                .users()
                .into_iter()
                .all(|user| net.is_clear(user, host, HTTP_PORT))
    }

    pub(super) fn check_launches(&mut self) {
        let Some((canary, deadline)) = self.checks.canary.as_ref().zip(now_micros().checked_sub(LAUNCH_WITHIN)) else {
            return;
        };
        let is_filter = |kind| matches!(kind, FaultKind::OneWay | FaultKind::OnePort | FaultKind::LargePackets);
        // The framework may not have learned of a master that has just joined.
        let known = Vec::from_iter(
            self.plan
                .configured_masters()
                .filter(|host| self.machines[*host].is_member),
        );
        let is_blocked = |host: &HostId| !self.net.is_clear(self.hosts.clients, *host, HTTP_PORT);
        let applies = self.faults.changed_at < deadline
            && self.faults.partial_ended_at.is_none_or(|at| at + HOLD_OFF < deadline)
            && (known.is_empty() || !known.iter().all(is_blocked))
            && !self.faults.active.is_empty()
            && self.faults.active.iter().all(|fault| is_filter(fault.kind))
            && self.members().into_iter().all(|host| self.is_settled(host));
        if applies && let Some(host) = self.members().into_iter().find(|host| self.could_lead(*host)) {
            let is_late = canary.0.borrow().last_start < deadline;
            let what = || {
                format!(
                    "no task starts, although node {} could lead: {}",
                    self.machines[host].node(),
                    self.describe_members()
                )
            };
            self.verdict(LAUNCHES_CONTINUE, is_late.then(what));
        }
    }

    pub(super) fn check_canary_tasks(&mut self, has_recovered: bool) -> Result<()> {
        let Some(Canary(seen)) = self.checks.canary.clone() else {
            return Ok(());
        };
        let began = now_micros();
        let has_news = |_: &Run| seen.borrow().last_start > began || seen.borrow().ended.is_some();
        if has_recovered
            && !self.oracle.excuses.suspends(LAUNCHES_CONTINUE, None)
            && !self.run_until(RECOVERY_MAX, has_news)?
        {
            self.verdict(LAUNCHES_CONTINUE, Some("no task starts after the faults".to_owned()));
        }
        let killed = self.agents.machines.iter().find(|agent| !has_service(agent));
        let killed = killed.map(|agent| format!("the service on {} was killed", self.net.name(agent.host)));
        let ended = seen.borrow().ended.clone();
        let removed = ended.map(|reason| format!("the framework has ended: {reason}"));
        self.verdict_if(self.recorder.progress().faults > 0, TASKS_SURVIVE, killed.or(removed));
        Ok(())
    }
}

//! Operators who take agents out of use and back, and machines down and up.
//!
//! `agent-use/<agent>` is a register with one writer: the empty text while the agent is in use, else why it is not. An agent
//! that is not listed (it is away, was removed, or its machine is down) says nothing. `maintenance` is the time for which the
//! one machine in the schedule was announced. Only agents whose host names begin with `options.hosts` are touched. While one
//! is out of use no task may be launched on it, which a rule of its own looks after.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::{Encoding, Operator, OperatorError};
use proto::v1::maintenance::{Schedule, Window};
use proto::v1::master::call::Type;
use proto::v1::master::response::get_agents::Agent;
use proto::v1::{AgentId, MachineId, TimeInfo, Unavailability};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::reads::{ask, draw_master};
use super::scribe::{Scribe, done, of_failed_write, unknown};
use super::{HarnessError, Options, Summary, Workload, World, check, join, mean_pause};
use crate::history::{Operation, Outcome};
use crate::random::Random;

/// Longest time of one call.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// Pause before something is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// For how long an agent or a machine is out of use.
const AWAY_MAX: Duration = Duration::from_secs(5);
/// Longest time to bring something back: what is drained ends first.
const RETURN_LIMIT: Duration = Duration::from_secs(60);
/// How a master refuses to let an agent be used again that is not empty yet.
const STILL_DRAINING: &str = "DRAINING";
/// A value of an agent's register, and the beginning of others.
pub(crate) const DEACTIVATED: &str = "deactivated";
pub(crate) const DRAINED: &str = "drained";
/// The register of the schedule.
const MAINTENANCE: &str = "maintenance";

/// What is done to an agent, with how likely it is; the last three end it for good, and need hosts that start new agents.
const TURNS: [(Turn, usize); 5] = [
    (Turn::Deactivate, 35),
    (Turn::Drain, 30),
    (Turn::Maintenance, 20),
    (Turn::Gone, 7),
    (Turn::DrainForGood, 8),
];
/// Those that every agent bears.
const HARMLESS: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Turn {
    Deactivate,
    Drain,
    Maintenance,
    Gone,
    DrainForGood,
}

/// Runs one writer, and `options.clients` readers; `options.rate` is that of the readers.
pub(super) async fn run(world: World, options: Options, scribe: Scribe) -> Result<Summary, HarnessError> {
    let workload = Workload::Upkeep;
    check(workload, &options)?;
    let agents: Arc<Mutex<Vec<String>>> = Arc::default();
    let client = |name: String| Client {
        draw: Random::named(world.seed, &name),
        operator: Operator::new(&world.masters, Encoding::Protobuf, world.seams.clone()).with_limit(CALL_LIMIT),
        name,
        world: world.clone(),
        options: options.clone(),
        scribe: scribe.clone(),
        agents: Arc::clone(&agents),
        values: 0,
    };
    let mut clients = JoinSet::new();
    clients.spawn(client(format!("{}-operator", options.name)).write_all());
    for number in 0..options.clients {
        clients.spawn(client(format!("{}-{number}", options.name)).read_all());
    }
    join(workload, clients).await?;
    Ok(scribe.summary(workload.name()))
}

/// What is to be used again.
enum Away {
    Agent(AgentId),
    Machine(MachineId),
}

struct Client {
    name: String,
    draw: Random,
    world: World,
    options: Options,
    scribe: Scribe,
    operator: Operator,
    /// Ids of the agents that were touched and can be read.
    agents: Arc<Mutex<Vec<String>>>,
    /// Counts values, none of which is written twice.
    values: u32,
}

fn object(agent: &str) -> String {
    format!("agent-use/{agent}")
}

/// Why an agent is not used; the empty text if it is.
fn use_of(agent: &Agent) -> String {
    match agent.drain_info {
        Some(drain) => {
            let grace = drain.config.max_grace_period.unwrap_or_default();
            drained(Duration::from_nanos(u64::try_from(grace.nanoseconds).unwrap_or(0)))
        }
        None if agent.deactivated() => DEACTIVATED.to_owned(),
        None => String::new(),
    }
}

fn drained(grace: Duration) -> String {
    format!("{DRAINED} within {} s", grace.as_secs())
}

impl Client {
    fn agents(&self) -> MutexGuard<'_, Vec<String>> {
        self.agents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn stopped_within(&self, pause: Duration) -> bool {
        tokio::select! {
            biased;
            () = self.world.stop.cancelled() => true,
            () = sleep(pause) => false,
        }
    }

    async fn write_all(mut self) -> Result<(), HarnessError> {
        let count = match self.options.ends_agents {
            true => TURNS.len(),
            false => HARMLESS,
        };
        let weights: Vec<usize> = TURNS.iter().take(count).map(|(_, weight)| *weight).collect();
        loop {
            let pause = self.draw.duration(Duration::ZERO, self.world.paced(AWAY_MAX));
            if self.stopped_within(pause).await {
                return Ok(());
            }
            if let Some(agent) = self.draw_agent().await {
                let turn = TURNS[self.draw.weighted(&weights)].0;
                self.scribe.count(&format!("{turn:?}").to_lowercase());
                self.take(&agent, turn).await;
            }
        }
    }

    /// An agent that is listed as used, with its host name.
    async fn draw_agent(&mut self) -> Option<(AgentId, String)> {
        let answer = ask(&self.operator, "", Type::GetAgents).await.ok()?;
        let listed = answer.get_agents?.agents.into_iter();
        let is_ours = |agent: &Agent| {
            agent.agent_info.hostname.starts_with(&self.options.hosts) && agent.active && use_of(agent).is_empty()
        };
        let named = |agent: Agent| Some((agent.agent_info.id?, agent.agent_info.hostname));
        let mut agents: Vec<_> = listed.filter(is_ours).filter_map(named).collect();
        agents.sort_by(|one, other| one.0.value.cmp(&other.0.value));
        self.draw.pick(&agents).cloned()
    }

    async fn take(&mut self, (agent, host): &(AgentId, String), turn: Turn) {
        let object = object(&agent.value);
        if !self.agents().contains(&agent.value) {
            self.agents().push(agent.value.clone());
        }
        self.values += 1;
        let grace = Duration::from_secs(self.values.into());
        let id = || agent.clone();
        let outcome = match turn {
            Turn::Deactivate => {
                let call = self.operator.deactivate_agent(id());
                self.write(&object, DEACTIVATED, call).await
            }
            Turn::Drain | Turn::DrainForGood => {
                let for_good = matches!(turn, Turn::DrainForGood);
                let call = self.operator.drain_agent(id(), Some(grace), for_good);
                self.write(&object, &drained(grace), call).await
            }
            Turn::Gone => {
                let call = self.operator.mark_agent_gone(id());
                self.write(&object, "gone", call).await
            }
            Turn::Maintenance => return self.maintain(&object, host, grace).await,
        };
        if !matches!(turn, Turn::Deactivate | Turn::Drain) || matches!(outcome, Outcome::Refused { .. }) {
            return;
        }
        self.stay_away().await;
        if !self.bring_back(&object, &Away::Agent(id())).await {
            // Nobody knows how it stands, nor will: what is done to it from now on says nothing.
            self.agents().retain(|known| *known != agent.value);
        }
    }

    /// The machine of an agent is announced, taken down, and up again.
    async fn maintain(&mut self, object: &str, host: &str, time: Duration) {
        let machine = || MachineId {
            hostname: Some(host.to_owned()),
            ip: None,
        };
        let nanoseconds = i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        let window = Window {
            machine_ids: vec![machine()],
            unavailability: Unavailability {
                start: TimeInfo { nanoseconds },
                duration: None,
            },
        };
        let schedule = Schedule { windows: vec![window] };
        let call = self.operator.update_maintenance_schedule(schedule);
        let announced = self.write(MAINTENANCE, &time.as_secs().to_string(), call).await;
        if !matches!(announced, Outcome::Ok { .. }) {
            return;
        }
        let call = self.operator.start_maintenance(vec![machine()]);
        let down = self.write(object, "its machine is down", call).await;
        if matches!(down, Outcome::Refused { .. }) {
            return;
        }
        self.stay_away().await;
        if !self.bring_back(object, &Away::Machine(machine())).await {
            self.scribe.count("machine-left-down");
        }
    }

    async fn stay_away(&mut self) {
        let away = self.draw.duration(Duration::ZERO, self.world.paced(AWAY_MAX));
        self.stopped_within(away).await;
    }

    /// Tries until it is done, or refused for another reason than that something still ends; also after the stop, so that
    /// nothing stays out of use. False when nobody knows.
    async fn bring_back(&self, object: &str, away: &Away) -> bool {
        let deadline = Instant::now() + self.world.paced(RETURN_LIMIT).min(self.options.closing);
        loop {
            match self.try_to_bring_back(object, away).await {
                Outcome::Ok { .. } => return true,
                Outcome::Refused { text } if !text.contains(STILL_DRAINING) && !text.starts_with("not sent") => {
                    return true;
                }
                Outcome::Refused { .. } | Outcome::Unknown { .. } => {}
            }
            if Instant::now() > deadline {
                self.scribe.count("left-out-of-use");
                return false;
            }
            sleep(self.world.paced(RETRY_PAUSE)).await;
        }
    }

    async fn try_to_bring_back(&self, object: &str, away: &Away) -> Outcome {
        match away {
            Away::Agent(agent) => {
                let call = self.operator.reactivate_agent(agent.clone());
                self.write(object, "", call).await
            }
            Away::Machine(machine) => {
                // One call, two registers: the machine leaves the schedule, and its agent may come back.
                let write = Operation::Write {
                    object: MAINTENANCE.to_owned(),
                    value: String::new(),
                };
                let open = self.scribe.begin(&format!("{}/schedule", self.name), write);
                let call = self.operator.stop_maintenance(vec![machine.clone()]);
                let outcome = self.write(object, "", call).await;
                self.scribe.end(open, outcome.clone());
                outcome
            }
        }
    }

    async fn write(&self, object: &str, value: &str, call: impl Future<Output = Result<(), OperatorError>>) -> Outcome {
        let operation = Operation::Write {
            object: object.to_owned(),
            value: value.to_owned(),
        };
        let open = self.scribe.begin(&self.name, operation);
        let outcome = match call.await {
            Ok(()) => done(),
            Err(error) => of_failed_write(&error),
        };
        self.scribe.end(open, outcome.clone());
        outcome
    }

    async fn read_all(mut self) -> Result<(), HarnessError> {
        let mean = mean_pause(&self.options, self.options.clients);
        loop {
            let pause = self.draw.duration(Duration::ZERO, mean * 2);
            if self.stopped_within(pause).await {
                return Ok(());
            }
            let at = draw_master(&self.world.masters, &mut self.draw);
            let agents = self.agents().clone();
            match self.draw.pick(&agents).filter(|_| !self.values.is_multiple_of(3)) {
                Some(agent) => self.read(object(agent), at, Some(agent)).await,
                None => self.read(MAINTENANCE.to_owned(), at, None).await,
            }
            self.values += 1;
        }
    }

    /// How an agent is used, or for when a machine is announced.
    async fn read(&self, object: String, at: String, agent: Option<&str>) {
        let operation = Operation::Read { object, at: at.clone() };
        let open = self.scribe.begin(&self.name, operation);
        let value = match agent {
            Some(agent) => self.read_use(&at, agent).await,
            None => self.read_schedule(&at).await,
        };
        // One that was given up meanwhile says nothing.
        let is_known = agent.is_none_or(|agent| self.agents().iter().any(|known| known == agent));
        let outcome = match value {
            Ok(value) if is_known => Outcome::Ok { value },
            Ok(_) => unknown("nobody knows what was done to the agent"),
            Err(reason) => unknown(reason),
        };
        self.scribe.end(open, outcome);
    }

    async fn read_use(&self, at: &str, agent: &str) -> Result<String, String> {
        let answer = ask(&self.operator, at, Type::GetAgents).await?;
        let agents = answer.get_agents.ok_or("an answer without agents")?.agents;
        let is_it = |listed: &&Agent| listed.agent_info.id.as_ref().is_some_and(|id| id.value == agent);
        Ok(use_of(agents.iter().find(is_it).ok_or("the agent is not listed")?))
    }

    async fn read_schedule(&self, at: &str) -> Result<String, String> {
        let answer = ask(&self.operator, at, Type::GetMaintenanceSchedule).await?;
        let answer = answer.get_maintenance_schedule.ok_or("an answer without a schedule")?;
        let window = answer.schedule.windows.first();
        let start = window.map(|window| window.unavailability.start.nanoseconds);
        Ok(start.map_or(String::new(), |start| (start / 1_000_000_000).to_string()))
    }
}

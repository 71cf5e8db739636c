//! The checks after the faults, in stages. Each stage looks at the cluster until it finds no problem, and the problems
//! that remain at its bound are violations.

mod compare;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

use client::{Notice, Scheduler, SchedulerConfig};
use proto::v1::{Filters, FrameworkInfo, Offer};
use tokio::time::{Instant, timeout_at};

use self::views::MachineView;
pub(super) use self::views::{MasterView, agent_id_of, amount, volume_id};
use super::Context;
use super::fleet::FleetError;
use super::framework::{Stage, has_passed};
use super::ledger::{MASTERS, Problem, VolumeState};
use super::operator::Operator;
use super::report::Check;
use crate::random::Random;

/// The result of one look; the error lists the problems.
type Look<T = ()> = Result<T, Vec<Problem>>;

fn verdict(problems: Vec<Problem>) -> Look {
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

pub(super) async fn run(context: &Context, operator: &Operator) {
    let checks = Checks { context, operator };
    if checks.stages().await.is_some() {
        context.step(MASTERS, "all stages have passed");
    }
    checks.count_starts().await;
}

struct Checks<'a> {
    context: &'a Context,
    operator: &'a Operator,
}

impl Checks<'_> {
    async fn stages(&self) -> Option<()> {
        let (context, operator) = (self.context, self.operator);
        let machines = context.machines.len();
        self.stage("agents are in service", || self.in_service()).await?;

        operator.enter(Stage::Probing).await;
        self.examined(Check::Launches, machines * operator.frameworks.len());
        self.stage("new tasks run", || self.probes(false)).await?;

        let tasks = context.ledger().tasks.len();
        self.examined(Check::Agreement, tasks);
        self.stage("views agree", || self.settled()).await?;

        self.examined(Check::Resources, machines + self.written_volumes().len());
        self.stage("volumes have their data", || self.volumes()).await?;

        let volumes: Vec<String> = self.written_volumes().into_keys().collect();
        for volume in context.ledger().volumes.values_mut() {
            volume.state = VolumeState::Discarded;
        }
        let mut draw = Random::named(context.settings.seed, "lifecycle-checks");
        for framework in &operator.frameworks {
            let kills = draw.percent(50);
            let stage = Stage::Clearing { kills };
            framework.order(super::framework::Order::Enter(stage)).await;
        }
        self.stage("kills and releases complete", || self.released(&volumes))
            .await?;

        operator.enter(Stage::Closing).await;
        self.examined(Check::NothingLeft, machines + tasks);
        self.stage("nothing is left after the teardown", || self.empty())
            .await?;
        self.all_offered().await
    }

    fn examined(&self, check: Check, count: usize) {
        *self.context.ledger().report.examined.entry(check).or_default() += count as u64;
    }

    async fn stage<T, F: Future<Output = Look<T>>>(&self, name: &str, look: impl Fn() -> F) -> Option<T> {
        tracing::info!(name, "lifecycle stage");
        let deadline = Instant::now() + self.context.settings.bound;
        let mut pauses = self.context.pauses();
        let mut problems = vec![cluster_problem(format!("no response while checking that {name}"))];
        while Instant::now() < deadline {
            match timeout_at(deadline, look()).await {
                Ok(Ok(value)) => return Some(value),
                Ok(Err(found)) => problems = found,
                Err(_) => break,
            }
            // A violation or a failure has decided the run.
            let is_decided = {
                let report = &self.context.ledger().report;
                !report.violations.is_empty() || !report.failures.is_empty()
            };
            if is_decided {
                return None;
            }
            pauses.wait().await;
        }
        let mut ledger = self.context.ledger();
        problems.into_iter().for_each(|problem| ledger.violated(problem));
        None
    }

    /// Passes an observation on, or records why there is none.
    fn observed<T>(&self, machine: usize, result: Result<T, FleetError>) -> Look<T> {
        result.map_err(|error| {
            let mut ledger = self.context.ledger();
            if matches!(error, FleetError::Harness(_) | FleetError::Unsupported) {
                ledger
                    .report
                    .failures
                    .push(format!("cannot observe a machine: {error}"));
            }
            let start = ledger.machines[machine].start_error.as_deref().unwrap_or("none");
            let what = format!("the agent does not respond: {error}; its error at startup: {start}");
            vec![ledger.machine_problem(Check::Launches, machine, &what)]
        })
    }

    /// Reads all views, provided that every agent is registered and active.
    async fn in_service(&self) -> Look<(MasterView, Vec<MachineView>)> {
        let master = MasterView::read(self.context).await;
        let master = master.map_err(|error| vec![cluster_problem(format!("cannot read the state: {error}"))])?;
        self.operator.review_frameworks(&master.frameworks).await;
        let (mut machines, mut problems) = (Vec::new(), Vec::new());
        for machine in 0..self.context.machines.len() {
            let view = self.observed(machine, MachineView::read(self.context, machine).await);
            let id = view.as_ref().ok().map(|view| view.agent_id.as_str());
            self.operator.review_machine(machine, id, &master).await;
            let view = match view {
                Ok(view) => view,
                Err(found) => {
                    problems.extend(found);
                    continue;
                }
            };
            let state = match master.agent(&view.agent_id) {
                None => Some("not registered"),
                Some(agent) if agent.drain_info.is_some() => Some("draining or drained"),
                Some(agent) if agent.deactivated() => Some("deactivated"),
                Some(agent) if !agent.active => Some("disconnected"),
                Some(_) => None,
            };
            if let Some(state) = state {
                let what = format!("agent '{}' should be in service, but is {state}", view.agent_id);
                problems.push(self.context.ledger().machine_problem(Check::Launches, machine, &what));
            }
            machines.push(view);
        }
        verdict(problems).map(|()| (master, machines))
    }

    /// The volumes that must have their data, with their frameworks and machines.
    fn written_volumes(&self) -> BTreeMap<String, (String, usize)> {
        let ledger = self.context.ledger();
        let written = ledger.volumes.iter().filter(|(_, it)| it.state == VolumeState::Written);
        let entries = written.map(|(id, it)| (id.clone(), (it.framework.clone(), it.machine)));
        entries.collect()
    }

    /// Whether a new task has finished for each framework and machine, or on each volume.
    async fn probes(&self, on_volumes: bool) -> Look {
        self.in_service().await?;
        let mut wanted = Vec::new();
        if on_volumes {
            let volumes = self.written_volumes().into_iter();
            wanted.extend(volumes.map(|(id, (name, machine))| (Check::Resources, name, machine, Some(id))));
        } else {
            for name in self.operator.frameworks.iter().map(|it| &it.profile.name) {
                wanted.extend((0..self.context.machines.len()).map(|it| (Check::Launches, name.clone(), it, None)));
            }
        }
        let ledger = self.context.ledger();
        let problem = |(check, name, machine, volume): (Check, String, usize, Option<String>)| {
            Some(match has_passed(&ledger, &name, machine, volume.as_deref()).err()? {
                Some(id) => ledger.task_problem(check, &id, "it was launched after the faults and did not finish"),
                None => {
                    let wanted = volume.map_or_else(|| "its resources".to_owned(), |id| format!("volume {id}"));
                    let what = format!("framework {name} gets no offer of {wanted}");
                    let mut problem = ledger.machine_problem(check, machine, &what);
                    problem.targets.push(name);
                    problem
                }
            })
        };
        verdict(wanted.into_iter().filter_map(problem).collect())
    }

    async fn settled(&self) -> Look<MasterView> {
        let (master, machines) = self.in_service().await?;
        verdict(compare::compare(&self.context.ledger(), &master, &machines)).map(|()| master)
    }

    async fn volumes(&self) -> Look {
        let mut problems = Vec::new();
        for (id, (role, machine)) in self.written_volumes() {
            let content = self.observed(machine, self.context.fleet.read_volume(machine, &role, &id).await)?;
            if content.as_ref() != Some(&id) {
                let what = format!("volume {id} has lost its data: it holds {content:?}");
                problems.push(self.context.ledger().machine_problem(Check::Resources, machine, &what));
            }
        }
        verdict(problems)?;
        self.probes(true).await
    }

    /// Whether kills have completed, the reservations are released, and the data of `destroyed` is gone.
    async fn released(&self, destroyed: &[String]) -> Look {
        let master = self.settled().await?;
        let mut found = Vec::new();
        for agent in &master.agents.agents {
            let Some(machine) = self.context.machine_named(&agent.agent_info.hostname) else {
                continue;
            };
            for resource in agent.total_resources.iter().filter(|it| !it.reservations.is_empty()) {
                let (role, volume) = (resource.reservations[0].role(), volume_id(resource));
                let what = format!("a reservation for {role} (volume {volume:?}) cannot be released");
                found.push((Check::Resources, machine, what));
            }
        }
        for id in destroyed {
            let volume = self.context.ledger().volumes[id].clone();
            let read = self.context.fleet.read_volume(volume.machine, &volume.framework, id);
            if self.observed(volume.machine, read.await)?.is_some() {
                let what = format!("the data of volume {id} remains after DESTROY");
                found.push((Check::NothingLeft, volume.machine, what));
            }
        }
        let ledger = self.context.ledger();
        let problem = |(check, machine, what): (Check, usize, String)| ledger.machine_problem(check, machine, &what);
        verdict(found.into_iter().map(problem).collect())
    }

    async fn empty(&self) -> Look {
        for (number, framework) in self.operator.frameworks.iter().enumerate() {
            let exists = self
                .context
                .ledger()
                .framework_ids
                .contains_key(&framework.profile.name);
            if exists {
                self.operator.let_tear_down(number).await;
            }
        }
        self.settled().await?;
        let mut problems = Vec::new();
        for machine in 0..self.context.machines.len() {
            for what in self.observed(machine, self.context.fleet.leftovers(machine).await)? {
                let what = format!("left behind: {what}");
                problems.push(
                    self.context
                        .ledger()
                        .machine_problem(Check::NothingLeft, machine, &what),
                );
            }
        }
        verdict(problems)
    }

    /// Subscribes a new framework that holds its offers until they add up to the whole of every machine.
    async fn all_offered(&self) -> Option<()> {
        let context = self.context;
        let (master, machines) = self.stage("agents are in service", || self.in_service()).await?;
        let info = FrameworkInfo {
            user: context.settings.user.clone(),
            name: "lifecycle-auditor".to_owned(),
            ..FrameworkInfo::default()
        };
        let config = SchedulerConfig::new(context.masters.clone(), info);
        let mut held: Vec<Offer> = Vec::new();
        let missing = |held: &[Offer]| {
            let mut problems = Vec::new();
            for (machine, view) in machines.iter().enumerate() {
                let offers = held.iter().filter(|it| it.agent_id.value == view.agent_id);
                let total = master.agent(&view.agent_id).into_iter();
                for name in ["cpus", "mem", "disk"] {
                    let offered = amount(offers.clone().flat_map(|it| &it.resources), name);
                    let total = amount(total.clone().flat_map(|it| &it.total_resources), name);
                    if offered != total {
                        let what = format!("it is idle, but {offered} of its {total} {name} are offered");
                        problems.push(context.ledger().machine_problem(Check::Resources, machine, &what));
                    }
                }
            }
            problems
        };
        let collect = async {
            // Without a failover timeout, the framework is removed if its connection breaks.
            while let Ok((scheduler, mut notices)) = Scheduler::start(config.clone(), context.seams.clone()) {
                while let Some(notice) = notices.next().await {
                    self.hold_offers(&scheduler, notice, &mut held).await;
                    if missing(&held).is_empty() {
                        return;
                    }
                }
                context.pauses().wait().await;
            }
        };
        // A timeout shows in what is missing.
        timeout_at(Instant::now() + context.settings.bound, collect).await.ok();
        let problems = missing(&held);
        let has_passed = problems.is_empty();
        problems.into_iter().for_each(|it| context.ledger().violated(it));
        has_passed.then_some(())
    }

    async fn hold_offers(&self, scheduler: &Scheduler, notice: Notice, held: &mut Vec<Offer>) {
        let Notice::Event(event) = notice else {
            return held.clear();
        };
        if let Some(rescind) = event.rescind {
            held.retain(|offer| offer.id != rescind.offer_id);
        }
        let offers = event.offers.unwrap_or_default().offers.into_iter();
        let (ours, others): (Vec<_>, Vec<_>) =
            offers.partition(|it| self.context.machine_named(&it.hostname).is_some());
        held.extend(ours);
        if !others.is_empty() {
            let filters = Filters {
                refuse_seconds: Some(self.context.settings.bound.as_secs_f64()),
            };
            let ids = others.into_iter().map(|offer| offer.id).collect();
            // At worst, they are held until this framework ends.
            drop(scheduler.decline(ids, Some(filters)).await);
        }
    }

    async fn count_starts(&self) {
        let mut starts = Vec::new();
        for machine in 0..self.context.machines.len() {
            // A failure is recorded.
            let found = self.observed(machine, self.context.fleet.starts(machine).await);
            starts.extend(found.unwrap_or_default());
        }
        let mut ledger = self.context.ledger();
        for (id, task) in &ledger.tasks {
            starts.extend(task.starts.iter().map(|_| id.clone()));
        }
        let mut seen = BTreeSet::new();
        for id in &starts {
            if !seen.insert(id) && ledger.tasks.contains_key(id) {
                let problem = ledger.task_problem(Check::RunsOnce, id, "it was started twice");
                ledger.violated(problem);
            }
        }
        ledger.report.examined.insert(Check::RunsOnce, seen.len() as u64);
    }
}

fn cluster_problem(what: String) -> Problem {
    Problem {
        check: Check::Launches,
        what,
        targets: Vec::new(),
    }
}

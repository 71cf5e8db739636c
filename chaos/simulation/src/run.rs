//! One run of one seed: the simulated world, its phases, and what is known at the end.

mod machines;
mod phases;
mod sampling;

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use chaos::conditions::Conditions;
use chaos::fault::FaultKind;
use chaos::history::{FORMAT, History, Record, Recorder};
use seams::Seams;
use serde::{Deserialize, Serialize};

pub(crate) use self::phases::RECOVERY_MAX;
use crate::checks::Checks;
use crate::cluster::{self, Machine, http_address};
use crate::coverage::Counters;
use crate::faults::{Backups, Faults};
use crate::guarantees::EXCUSED;
use crate::lifecycle::{AgentMachine, Agents};
use crate::load::Load;
use crate::mechanisms::Meetings;
use crate::network::{HostId, Net, address_of, seams};
use crate::oracle::{Oracle, Violation};
use crate::plan::{Fault, Hosts, PACE, Plan};
use crate::random;
use crate::scheduler::Scheduler;
use crate::time::{MILLISECOND, now_micros};
use crate::trace::Trace;

/// Between two steps, replicas are sampled and faults begin or end.
pub(crate) const STEP: u64 = 5 * MILLISECOND;
/// How often the checks run that need no such precision.
const CHECK_INTERVAL: u64 = 100 * MILLISECOND;
/// How long a process other than a master may sleep; see [`Scheduler::start`].
pub(crate) const CLIENT_SLEEP_MAX: u64 = 16 * MILLISECOND;
/// Beginning of the names of the counters of what checkers left undecided.
const UNDECIDED: &str = "undecided/";

/// What is asked of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Request {
    /// From which everything follows.
    pub(crate) seed: u64,
    /// Masters, if the seed is not to decide.
    pub(crate) masters: Option<usize>,
    /// Faults to draw from; all if empty.
    pub(crate) kinds: Vec<FaultKind>,
    /// Numbers of the only faults to inject.
    pub(crate) only: Option<Vec<u64>>,
    /// The only checks whose violations count; all if empty.
    pub(crate) checks: Vec<String>,
    /// Where the history is written.
    pub(crate) history: Option<PathBuf>,
    /// Where the trace is written.
    pub(crate) trace: Option<PathBuf>,
}

/// What became of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Its seed.
    pub(crate) seed: u64,
    /// Broken rules; none if all held.
    pub(crate) violations: Vec<Violation>,
    /// The faults that were planned.
    pub(crate) faults: Vec<Fault>,
    /// How often things were reached.
    pub(crate) coverage: BTreeMap<String, u64>,
    /// Hash of the trace.
    pub(crate) trace: String,
    /// Events in the trace.
    pub(crate) events: u64,
    /// Hash of the history.
    pub(crate) history: String,
    /// Simulated time, milliseconds.
    pub(crate) simulated: u64,
}

impl Report {
    /// Whether a checker gave up on the history: that is no pass.
    pub(crate) fn is_undecided(&self) -> bool {
        let undecided = |(name, count): (&String, &u64)| name.starts_with(UNDECIDED) && *count > 0;
        self.coverage.iter().any(undecided)
    }

    /// The excuses that were used, each with the checks that it has suspended.
    pub(crate) fn excuses(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut excuses = BTreeMap::<_, Vec<_>>::new();
        for (excuse, check) in self
            .coverage
            .keys()
            .filter_map(|it| it.strip_prefix(EXCUSED)?.split_once('/'))
        {
            excuses.entry(excuse).or_default().push(check);
        }
        excuses
    }
}

/// A run under way.
pub(crate) struct Run {
    pub(crate) plan: Plan,
    pub(crate) hosts: Hosts,
    /// By host.
    pub(crate) machines: Vec<Machine>,
    pub(crate) scheduler: Scheduler,
    pub(crate) net: Net,
    pub(crate) observer_seams: Seams,
    pub(crate) load: Load,
    pub(crate) agents: Agents,
    pub(crate) backups: Backups,
    pub(crate) faults: Faults,
    /// Masters that are still to be restarted, one at a time.
    pub(crate) rolling_restart: VecDeque<HostId>,
    pub(crate) recorder: Recorder,
    pub(crate) trace: Trace,
    pub(crate) counters: Counters,
    pub(crate) meetings: Meetings,
    pub(crate) oracle: Oracle,
    pub(crate) checks: Checks,
}

impl Run {
    fn new(plan: Plan, oracle: Oracle, recorder: Recorder, trace: Trace) -> Result<Run> {
        let (hosts, counters) = (plan.hosts(), Counters::default());
        let random = |purpose: &str| random::stream(plan.seed, purpose);
        let net = Net::new(
            hosts.names(),
            plan.latency_max,
            random("network"),
            counters.clone(),
            trace.clone(),
        );
        if plan.has_tickets {
            net.use_tickets();
        }
        let host_seams = |host, purpose: &str| seams(&net, host, &Arc::default(), random(purpose));
        let mut scheduler = Scheduler::new(net.clone(), random("scheduler"));
        scheduler.start(hosts.observer, CLIENT_SLEEP_MAX)?;
        if !plan.workloads.is_empty() || !hosts.agents.is_empty() {
            scheduler.start(hosts.clients, CLIENT_SLEEP_MAX)?;
        }
        if !plan.workloads.is_empty() {
            scheduler.start(hosts.hollow, CLIENT_SLEEP_MAX)?;
        }
        let mut agents = Vec::new();
        for host in hosts.agents.clone() {
            let (name, masters) = (net.name(host), plan.configured_masters().map(http_address).collect());
            let (mut machine, processes) =
                AgentMachine::new(host, name.clone(), address_of(host), masters, host_seams(host, &name));
            if plan.has_tickets {
                machine.credential = Some(credentials::Credential::read(&crate::cluster::secret("credentials"))?);
            }
            let purpose = format!("processes/{name}");
            let running =
                machine
                    .clone()
                    .run_processes(processes, host_seams(hosts.observer, &purpose), random(&purpose));
            scheduler.spawn(hosts.observer, running)?;
            agents.push(machine);
        }
        let (masters, observer_seams) = (hosts.master_list()?, host_seams(hosts.observer, "observer"));
        let backups = Backups::new(masters.clone(), observer_seams.clone());
        Ok(Run {
            machines: cluster::machines(&plan, &net)?,
            load: Load::new(&masters, host_seams, &recorder, &plan, &counters),
            agents: Agents::new(agents, backups.clone()),
            checks: Checks::new(&plan, &observer_seams),
            faults: Faults::new(&plan),
            rolling_restart: VecDeque::new(),
            meetings: Meetings::default(),
            oracle,
            plan,
            hosts,
            scheduler,
            net,
            observer_seams,
            backups,
            recorder,
            trace,
            counters,
        })
    }

    pub(crate) fn seams(&self, host: HostId, purpose: &str) -> Seams {
        seams(
            &self.net,
            host,
            &Arc::default(),
            random::stream(self.plan.seed, purpose),
        )
    }

    /// Runs a job on the host that has no faults.
    pub(crate) fn observe(&self, job: impl Future<Output = ()> + 'static) -> Result<()> {
        self.scheduler.spawn(self.hosts.observer, job)
    }

    /// One step of the simulation, with everything that watches it.
    pub(crate) fn step(&mut self) -> Result<()> {
        self.scheduler.run_until(now_micros() + STEP);
        for host in self.hosts.machines.clone() {
            self.sample(host);
            self.supervise(host)?;
        }
        self.follow_clusters();
        self.advance_faults()?;
        self.operate()?;
        if now_micros().is_multiple_of(CHECK_INTERVAL) {
            self.net.time_out_connections();
            self.continue_rolling_restart();
            self.continue_replacement()?;
            self.check()?;
        }
        Ok(())
    }

    /// Runs until `is_done`, a violation or the timeout. Returns whether it is done.
    pub(crate) fn run_until(&mut self, timeout: u64, is_done: impl Fn(&Run) -> bool) -> Result<bool> {
        let deadline = now_micros() + timeout;
        while self.oracle.violations.is_empty() && now_micros() < deadline {
            if is_done(self) {
                return Ok(true);
            }
            self.step()?;
        }
        Ok(false)
    }
}

/// Runs a seed. Must be the first thing its thread does with random numbers, so that nothing of another run is left.
///
/// # Errors
/// The harness failed: the run says nothing about the product.
pub(crate) fn run(request: &Request) -> Result<(Report, History)> {
    let kinds = crate::plan::kinds_or_all(&request.kinds);
    let mut plan = Plan::of(request.seed, request.masters, &kinds);
    if let Some(only) = &request.only {
        plan.keep_only(only);
    }
    let trace = Trace::new(request.trace.as_deref()).context("cannot write the trace")?;
    let recorder = Recorder::new(now_micros);
    let recorder = match &request.history {
        None => recorder,
        Some(path) => {
            let file = std::fs::File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
            recorder.with_file(std::io::BufWriter::new(file))
        }
    };
    tracing::info!("{plan:?}");
    trace.text(0, "faults", &format_args!("{:?}", plan.faults));
    recorder.record(Record::Run(chaos::history::Run {
        format: FORMAT,
        harness: "simulation".to_owned(),
        seed: request.seed,
        network: String::new(),
        masters: plan.topology.voters,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        // The liveness check applies only with conditions, and its probe runs with the workloads.
        machine: if plan.workloads.is_empty() {
            String::new()
        } else {
            baseline(&plan).append_to("")
        },
        started_at: 0,
        workloads: plan
            .workloads
            .iter()
            .map(|workload| workload.name())
            .chain(plan.zk_workloads.iter().map(|workload| workload.name()))
            .map(str::to_owned)
            .collect(),
        faults: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
        pace: PACE,
    }));
    let mut run = Run::new(plan, Oracle::new(request.checks.clone()), recorder, trace)?;
    run.phases()?;
    run.report()
}

/// The conditions without any fault. A message waits for the next turn of its receiver.
fn baseline(plan: &Plan) -> Conditions {
    let one_way = Duration::from_micros(plan.latency_max + plan.master_sleep_max());
    Conditions::slow(2 * one_way, Duration::from_micros(plan.sync_max)).fixed_timers(plan.timers.is_some())
}

//! The operator: draws operations from a shuffled deck and runs them concurrently.
//!
//! Each operation follows the manual and ends with its target back in service. Operations overlap unless they need the
//! same lane, so an agent can be drained while it is down and its disk is full.

mod agents;
mod cluster;
mod identity;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::Context;
use super::fleet::FleetError;
use super::framework::{Handle, Order, Stage};
use super::ledger::{MASTERS, Problem};
use super::report::Check;
use crate::random::Random;

/// A routine operation.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    strum::Display,
    strum::EnumString,
    strum::IntoStaticStr,
    strum::VariantArray,
)]
#[strum(serialize_all = "kebab-case", parse_err_ty = String, parse_err_fn = unknown)]
pub enum Operation {
    /// Stops an agent with SIGTERM and starts it again.
    Stop,
    /// Kills an agent and starts it again.
    Kill,
    /// Reboots a machine.
    Reboot,
    /// Keeps an agent down or frozen until it is unreachable.
    Absence,
    /// Pauses an agent briefly.
    Freeze,
    /// Sends SIGUSR1 to an agent and starts it again.
    #[strum(serialize = "sigusr1")]
    Usr1,
    /// Drains an agent and reactivates it.
    Drain,
    /// Deactivates an agent and reactivates it.
    Deactivate,
    /// Takes a machine down for maintenance and up again.
    Maintenance,
    /// Marks an agent gone and reinstalls its machine.
    Reinstall,
    /// Restarts an agent with one more CPU.
    AddResources,
    /// Fills an agent's disk for a while.
    FullDisk,
    /// Upgrades an agent from the previous release.
    Upgrade,
    /// Replaces a scheduler at once.
    Failover,
    /// Keeps a scheduler down for longer than its failover timeout.
    Expiry,
    /// Tears a framework down, and subscribes a new one.
    Teardown,
    /// Changes a framework's roles.
    ChangeRoles,
    /// Restarts the masters one at a time.
    RollingRestart,
    /// Replaces a master.
    ReplaceMember,
    /// Saves a backup, and later restores the masters from it.
    Restore,
    /// Restarts an agent on a smaller or larger disk, whose size it detects.
    Resize,
    /// Replaces a machine by a clone of another one, whose agent restarts meanwhile.
    Clone,
}

fn unknown(name: &str) -> String {
    crate::unknown_name("operation", name, Operation::ALL)
}

impl Operation {
    /// All operations.
    pub const ALL: &[Operation] = <Operation as strum::VariantArray>::VARIANTS;

    /// The name in flags and counts.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Something that only one operation at a time can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    /// The process of a machine's agent.
    Process(usize),
    /// The state of a machine in the masters.
    Service(usize),
    Disk(usize),
    Framework(usize),
    Masters,
}

type Outcome = Result<(), FleetError>;

pub(super) struct Operator {
    context: Arc<Context>,
    pub(super) frameworks: Vec<Handle>,
    lanes: BTreeMap<Lane, Arc<Mutex<()>>>,
    /// The maintenance schedule is replaced as a whole.
    schedule: Mutex<()>,
}

/// The operations in flight, with their names and targets.
#[derive(Default)]
struct InFlight {
    tasks: JoinSet<usize>,
    names: BTreeMap<usize, (Operation, String)>,
    started: usize,
    kinds_started: BTreeSet<Operation>,
}

impl Operator {
    pub(super) fn new(context: Arc<Context>, frameworks: Vec<Handle>) -> Operator {
        let machines =
            (0..context.machines.len()).flat_map(|it| [Lane::Process(it), Lane::Service(it), Lane::Disk(it)]);
        let lanes = machines.chain((0..frameworks.len()).map(Lane::Framework));
        Operator {
            lanes: lanes.chain([Lane::Masters]).map(|it| (it, Arc::default())).collect(),
            context,
            frameworks,
            schedule: Mutex::default(),
        }
    }

    pub(super) async fn enter(&self, stage: Stage) {
        for framework in &self.frameworks {
            framework.order(Order::Enter(stage)).await;
        }
    }

    /// Operates until the faults end, and returns whether all operations then completed within the bound.
    pub(super) async fn operate(self: &Arc<Self>, faults_end: &CancellationToken) -> bool {
        let settings = &self.context.settings;
        let mut draw = Random::named(settings.seed, "lifecycle-operator");
        let mut in_flight = InFlight::default();
        let mut deck = Vec::new();
        let mut pause = settings.warm_up;
        loop {
            tokio::select! {
                biased;
                () = faults_end.cancelled() => break,
                () = sleep(pause) => {}
            }
            pause = draw.duration(Duration::ZERO, settings.operation_pause * 2);
            // An operation without a free target stays in the deck, but must not keep the others from being repeated.
            if !self.start_one(&mut deck, &mut draw, &mut in_flight) {
                deck.clone_from(&settings.operations);
                self.start_one(&mut deck, &mut draw, &mut in_flight);
            }
        }
        let deadline = Instant::now() + settings.bound;
        while settings.completes_all && Instant::now() < deadline {
            let mut missing = self.never_completed();
            if missing.is_empty() {
                break;
            }
            self.start_one(&mut missing, &mut draw, &mut in_flight);
            sleep(settings.operation_pause).await;
        }
        self.context.step(MASTERS, "the faults have ended");
        self.enter(Stage::Idle).await;
        // The previous release has the defects that this one fixes, so it is not held to the checks.
        for machine in 0..self.context.machines.len() {
            self.spawn(Operation::Upgrade, machine, None, draw.clone(), &mut in_flight);
        }
        self.complete(in_flight).await
    }

    /// None once the run has a violation.
    fn never_completed(&self) -> Vec<Operation> {
        let report = &self.context.ledger().report;
        let has = |outcome: &str, it: &Operation| report.counts.contains_key(&format!("{outcome}/{}", it.name()));
        let mut missing = self.context.settings.operations.clone();
        missing.retain(|it| report.violations.is_empty() && !has("done", it) && !has("unsupported", it));
        missing
    }

    async fn complete(&self, mut in_flight: InFlight) -> bool {
        let settings = &self.context.settings;
        let deadline = Instant::now() + settings.absence.1 + settings.bound;
        while let Ok(Some(ended)) = timeout_at(deadline, in_flight.tasks.join_next()).await {
            match ended {
                Ok(number) => drop(in_flight.names.remove(&number)),
                Err(error) => {
                    self.context.ledger().report.failures.push(error.to_string());
                    return false;
                }
            }
        }
        for (operation, target) in in_flight.names.values() {
            self.context.ledger().violated(Problem {
                check: Check::NothingLeft,
                what: format!("the operation '{}' on {target} does not complete", operation.name()),
                targets: vec![target.clone()],
            });
        }
        in_flight.names.is_empty()
    }

    /// Starts a random operation of the deck that has a free target, if there is one.
    fn start_one(self: &Arc<Self>, deck: &mut Vec<Operation>, draw: &mut Random, in_flight: &mut InFlight) -> bool {
        let first = draw.below(deck.len());
        let mut order: Vec<usize> = (first..deck.len()).chain(0..first).collect();
        // Every kind has its first turn as early as possible.
        order.sort_by_key(|index| in_flight.kinds_started.contains(&deck[*index]));
        for index in order {
            let operation = deck[index];
            let mut targets = self.targets(operation);
            while !targets.is_empty() {
                let target = targets.swap_remove(draw.below(targets.len()));
                let lock = |lane| Arc::clone(&self.lanes[&lane]).try_lock_owned().ok();
                if let Some(guards) = lanes(operation, target).into_iter().map(lock).collect() {
                    deck.swap_remove(index);
                    let draw = Random::named(draw.next_u64(), operation.name());
                    self.spawn(operation, target, Some(guards), draw, in_flight);
                    return true;
                }
            }
        }
        false
    }

    /// The numbers of the machines or frameworks to which an operation applies.
    fn targets(&self, operation: Operation) -> Vec<usize> {
        if self.context.fleet.postpones(operation) {
            return Vec::new();
        }
        let ledger = self.context.ledger();
        let short = Some(self.context.settings.failover_timeout);
        let (count, applies): (usize, &dyn Fn(usize) -> bool) = match (operation, lanes(operation, 0)[0]) {
            (Operation::Upgrade, _) => (ledger.machines.len(), &|it| ledger.machines[it].runs_previous_release),
            (Operation::Resize, _) => (ledger.machines.len(), &|it| !ledger.machines[it].runs_previous_release),
            (Operation::Clone, _) => (ledger.machines.len(), &|it| {
                identity::original_for(&ledger, it).is_some()
            }),
            (Operation::Expiry, _) => (self.frameworks.len(), &|it| {
                self.frameworks[it].profile.failover_timeout <= short
            }),
            (Operation::ChangeRoles, _) => (self.frameworks.len(), &|it| self.frameworks[it].profile.has_role),
            (_, Lane::Framework(_)) => (self.frameworks.len(), &|_| true),
            (_, Lane::Masters) => (1, &|_| true),
            _ => (ledger.machines.len(), &|_| true),
        };
        (0..count).filter(|it| applies(*it)).collect()
    }

    /// Without `guards`, the operation waits for its lanes, and is left out if it no longer applies then.
    fn spawn(
        self: &Arc<Self>,
        operation: Operation,
        target: usize,
        guards: Option<Vec<OwnedMutexGuard<()>>>,
        mut draw: Random,
        in_flight: &mut InFlight,
    ) {
        let lanes = lanes(operation, target);
        let name = match lanes[0] {
            Lane::Framework(_) => self.frameworks[target].profile.name.clone(),
            Lane::Masters => MASTERS.to_owned(),
            _ => self.context.machines[target].hostname.clone(),
        };
        let number = in_flight.started;
        in_flight.started += 1;
        in_flight.kinds_started.insert(operation);
        in_flight.names.insert(number, (operation, name.clone()));
        let this = Arc::clone(self);
        in_flight.tasks.spawn(async move {
            let _guards = match guards {
                Some(guards) => guards,
                None => vec![Arc::clone(&this.lanes[&lanes[0]]).lock_owned().await],
            };
            if this.targets(operation).contains(&target) {
                this.context.step(&name, format!("begin {}", operation.name()));
                let outcome = this.perform(operation, target, &mut draw).await;
                this.record(operation, &name, outcome);
            }
            number
        });
    }

    async fn perform(&self, operation: Operation, target: usize, draw: &mut Random) -> Outcome {
        match lanes(operation, target)[0] {
            Lane::Process(_) => self.on_agent(operation, target, draw).await,
            Lane::Disk(_) => self.fill_disk(target, draw).await,
            Lane::Service(_) if operation == Operation::Maintenance => self.maintain(target, draw).await,
            Lane::Service(_) => self.take_out_of_service(operation, target, draw).await,
            Lane::Framework(_) => self.on_framework(operation, target, draw).await,
            Lane::Masters => self.on_masters(operation, draw).await,
        }
    }

    fn record(&self, operation: Operation, target: &str, outcome: Outcome) {
        let name = operation.name();
        let mut ledger = self.context.ledger();
        match &outcome {
            Ok(()) => ledger.step(target, format!("end {name}")),
            Err(error) => ledger.step(target, format!("end {name}: {error}")),
        }
        match outcome {
            Ok(()) => ledger.count(format!("done/{name}")),
            Err(FleetError::Unsupported) => ledger.count(format!("unsupported/{name}")),
            Err(FleetError::Refused(_)) => ledger.count(format!("skipped/{name}")),
            Err(FleetError::Harness(error)) => ledger.report.failures.push(format!("{name} on {target}: {error}")),
            Err(FleetError::Defect(error)) => ledger.violated(Problem {
                check: Check::NothingLeft,
                what: format!("the operation '{name}' on {target} failed: {error}"),
                targets: vec![target.to_owned()],
            }),
        }
    }

    /// Waits for a random time, which is often very short.
    async fn hold(&self, draw: &mut Random) {
        let longest = self.context.settings.hold / if draw.percent(30) { 20 } else { 1 };
        sleep(draw.duration(Duration::ZERO, longest)).await;
    }
}

/// The lanes that an operation needs. The first determines the kind of its target.
fn lanes(operation: Operation, target: usize) -> Vec<Lane> {
    use Operation as O;
    match operation {
        O::Stop | O::Kill | O::Reboot | O::Absence | O::Freeze | O::Usr1 | O::AddResources | O::Upgrade => {
            vec![Lane::Process(target)]
        }
        O::Reinstall => vec![Lane::Process(target), Lane::Service(target), Lane::Disk(target)],
        O::Resize => vec![Lane::Process(target), Lane::Disk(target)],
        // A restore would make the masters forget that the original has continued.
        O::Clone => [lanes(O::Reinstall, target), vec![Lane::Masters]].concat(),
        O::Drain | O::Deactivate | O::Maintenance => vec![Lane::Service(target)],
        O::FullDisk => vec![Lane::Disk(target)],
        O::Failover | O::Expiry | O::Teardown | O::ChangeRoles => vec![Lane::Framework(target)],
        O::RollingRestart | O::ReplaceMember | O::Restore => vec![Lane::Masters],
    }
}

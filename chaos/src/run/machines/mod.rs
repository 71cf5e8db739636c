//! The lifecycle operator on real processes: the run's real agents as its [`Fleet`].

mod containers;
mod host;
mod machine;
mod masters;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::containers::Containers;
use self::machine::RealMachine;
use super::arena::Arena;
use super::config::{Config, UsageError};
use super::network::{Host, NetworkKind};
use crate::check::live::{EXAMINED, remark};
use crate::history::{Coverage, Record, Remark, RemarkKind};
use crate::lifecycle::{
    self, Check, Fleet, FleetError, FleetResult, Machine, MachineAction, MasterAction, Operation, Process, Report,
    STARTS_VARIABLE, Settings,
};
use crate::workload::Workload;

/// The operator of a run.
#[derive(Clone, Debug)]
pub struct Lifecycle {
    /// The operations to draw from; empty for all that are available.
    pub operations: Vec<Operation>,
    /// Time within which each stage of the checks must pass.
    pub bound: Duration,
    /// An image for a part of the tasks. The run must be in the mount namespace of containerd.
    pub image: Option<String>,
}

impl Lifecycle {
    /// An operator with these operations, or all, and this bound.
    pub fn new(operations: Vec<Operation>, bound: Duration) -> Lifecycle {
        Lifecycle {
            operations,
            bound,
            image: None,
        }
    }

    /// The operations that are left out of a run, each with the reason.
    ///
    /// # Errors
    /// The configuration does not allow an operator, or an operation that was requested by name.
    pub fn left_out(&self, config: &Config) -> Result<Vec<(Operation, String)>, UsageError> {
        let fail = |text: &str| Err(UsageError(text.to_owned()));
        if config.cluster.is_some() {
            return fail("--lifecycle cannot be used with --cluster");
        }
        if self.image.is_some() && config.network != NetworkKind::Proxies {
            return fail("--image cannot be used with --network=namespaces");
        }
        if config.real_agents == 0 {
            return fail("--lifecycle needs at least one real agent");
        }
        if config.workloads.contains(&Workload::Upkeep) {
            return fail(
                "--lifecycle cannot be used with the workload 'upkeep': both replace the maintenance schedule",
            );
        }
        if self.image.is_some() {
            if !nix::unistd::geteuid().is_root() {
                return fail("--image needs root");
            }
            Containers::inspect().map_err(|error| UsageError(format!("--image: {error:#}")))?;
        }
        let mut left_out = Vec::new();
        for operation in self.requested() {
            match unavailable(*operation, config) {
                Some(reason) if self.operations.is_empty() => left_out.push((*operation, reason.to_owned())),
                Some(reason) => return fail(&format!("--operations={}: {reason}", operation.name())),
                None => {}
            }
        }
        Ok(left_out)
    }

    fn requested(&self) -> &[Operation] {
        if self.operations.is_empty() {
            Operation::ALL
        } else {
            &self.operations
        }
    }

    /// The pace suits the masters of a run, which mark an agent unreachable after five seconds.
    fn settings(&self, config: &Config) -> Settings {
        let requested = self.requested().iter().copied();
        let seconds = Duration::from_secs;
        Settings {
            operations: requested.filter(|it| unavailable(*it, config).is_none()).collect(),
            completes_all: true,
            warm_up: seconds(5),
            operation_pause: seconds(2),
            launch_pause: seconds(2),
            hold: seconds(4),
            absence: (seconds(7), seconds(12)),
            failover_timeout: seconds(6),
            poll: Duration::from_millis(250),
            bound: self.bound,
            image: self.image.clone(),
            has_relays: config.master_flags.iter().any(|flag| flag == "--follower_mode=relay"),
            ..Settings::new(config.seed)
        }
    }
}

fn unavailable(operation: Operation, config: &Config) -> Option<&'static str> {
    match operation {
        Operation::Upgrade if config.other_program.is_none() => Some("needs --other_binary"),
        Operation::Upgrade | Operation::Clone if config.real_agents < 2 => Some("needs two real agents"),
        Operation::FullDisk | Operation::Resize if !host::can_mount() => Some("needs root that may mount"),
        _ => None,
    }
}

/// The machines and masters of a run.
pub(super) struct RealFleet {
    arena: Arc<Arena>,
    settings: Settings,
    machines: Vec<RealMachine>,
    /// A restore loses acknowledged writes, so it waits until the history is complete.
    may_restore: AtomicBool,
}

/// The operator and its frameworks at work.
pub(super) struct Operating {
    faults_end: CancellationToken,
    task: JoinSet<Report>,
}

impl Operating {
    /// Ends the operations and runs the checks.
    pub(super) async fn check(mut self) -> Result<Report> {
        self.faults_end.cancel();
        let ended = self.task.join_next().await.context("the operator was not started")?;
        ended.context("the operator failed")
    }
}

impl RealFleet {
    pub(super) fn new(arena: Arc<Arena>, lifecycle: &Lifecycle) -> Result<RealFleet> {
        let settings = lifecycle.settings(&arena.config);
        let has_small_disk = [Operation::FullDisk, Operation::Resize]
            .iter()
            .any(|it| settings.operations.contains(it));
        let containers = settings.image.as_ref().map(|_| Containers::inspect().map(Arc::new));
        let containers = containers.transpose()?;
        let machine = |place| RealMachine::new(place, Arc::clone(&arena), has_small_disk, containers.clone());
        Ok(RealFleet {
            machines: (0..arena.cluster.operated.len()).map(machine).collect::<Result<_>>()?,
            arena,
            settings,
            may_restore: AtomicBool::new(false),
        })
    }

    pub(super) fn start(self: &Arc<Self>) -> Result<Operating> {
        let arena = &self.arena;
        let (seams, ip) = super::endpoints::of(arena, Host::Clients)?;
        let faults_end = CancellationToken::new();
        let mut task = JoinSet::new();
        let (fleet, masters) = (Arc::clone(self), arena.masters.clone());
        let settings = Settings {
            ip,
            ..self.settings.clone()
        };
        task.spawn(lifecycle::run(fleet, masters, seams, settings, faults_end.clone()));
        Ok(Operating { faults_end, task })
    }

    /// Allows restores from now on, and returns whether the run has any.
    pub(super) fn allow_restores(&self) -> bool {
        self.may_restore.store(true, Ordering::Relaxed);
        self.settings.operations.contains(&Operation::Restore)
    }

    /// Removes the machines' processes, cgroups and mounts.
    pub(super) async fn end(&self) -> Result<()> {
        let mut result = Ok(());
        for machine in &self.machines {
            result = result.and(machine.end().await);
        }
        result
    }

    /// The exits of agents that nothing explains.
    pub(super) fn deaths(&self) -> Vec<String> {
        self.machines.iter().flat_map(RealMachine::deaths).collect()
    }

    /// Writes the results to the history and the steps to `operator.log`. Returns what makes the run inconclusive.
    pub(super) fn record(&self, report: &Report) -> Result<Vec<String>> {
        let recorder = &self.arena.recorder;
        let steps: Vec<String> = report.steps.iter().map(|step| format!("{step}\n")).collect();
        let log = self.arena.config.directory.join("operator.log");
        fs::write(&log, steps.concat()).with_context(|| format!("cannot write {}", log.display()))?;
        let counts = report.counts.iter();
        let mut counts: BTreeMap<_, _> = counts.map(|(name, n)| (format!("lifecycle/{name}"), *n)).collect();
        for check in Check::ALL {
            let examined = report.examined.get(check).copied().unwrap_or(0);
            counts.insert(format!("{EXAMINED}{}", check.name()), examined);
        }
        for (name, count) in counts {
            recorder.record(Record::Coverage(Coverage { name, count }));
        }
        for violation in &report.violations {
            recorder.record(Record::Remark(Remark {
                kind: RemarkKind::Defect,
                text: remark(violation.check.name(), &report.explain(violation)),
            }));
        }
        let names = self.settings.operations.iter().map(|it| it.name());
        let missing = names.filter(|name| !report.counts.contains_key(&format!("done/{name}")));
        let missing = missing.map(|name| format!("run too short: operation '{name}' never completed"));
        let failures = report.failures.iter().map(|it| format!("the harness failed: {it}"));
        Ok(failures.chain(missing).collect())
    }
}

fn harness(error: anyhow::Error) -> FleetError {
    FleetError::Harness(format!("{error:#}"))
}

impl Fleet for RealFleet {
    fn machines(&self) -> Vec<Machine> {
        self.machines.iter().map(RealMachine::describe).collect()
    }

    fn executor_command(&self) -> String {
        let program = self.arena.config.harness.display().to_string();
        format!("exec '{}' chaos executor", program.replace('\'', r"'\''"))
    }

    fn environment(&self, machine: usize) -> Vec<(String, String)> {
        let starts = self.machines[machine].host.starts.display().to_string();
        vec![(STARTS_VARIABLE.to_owned(), starts)]
    }

    fn postpones(&self, operation: Operation) -> bool {
        operation == Operation::Restore && !self.may_restore.load(Ordering::Relaxed)
    }

    fn start_agent(&self, machine: usize) -> FleetResult<'_, ()> {
        Box::pin(self.machines[machine].start())
    }

    fn agent_runs(&self, machine: usize) -> BoxFuture<'_, bool> {
        Box::pin(self.machines[machine].runs())
    }

    fn set_disk(&self, machine: usize, megabytes: u32) -> FleetResult<'_, ()> {
        Box::pin(async move { self.machines[machine].set_disk(megabytes) })
    }

    fn boot_image(&self, machine: usize, original: usize) -> FleetResult<'_, ()> {
        let original = self.machines[original].host.clone();
        let copy = move |host: &host::Host| match host.boot_image_of(&original) {
            // A fault has taken its inodes. The operation's deadline bounds the retries.
            Err(error)
                if error
                    .downcast_ref::<io::Error>()
                    .is_some_and(|it| it.kind() == io::ErrorKind::StorageFull) =>
            {
                Ok(false)
            }
            copied => copied.map(|()| true),
        };
        Box::pin(async move {
            while !self.machines[machine].on_host(copy.clone()).await? {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        })
    }

    fn on_machine(&self, machine: usize, action: MachineAction) -> FleetResult<'_, ()> {
        Box::pin(self.machines[machine].act(action))
    }

    fn on_masters(&self, action: MasterAction) -> FleetResult<'_, ()> {
        Box::pin(self.act_on_masters(action))
    }

    fn processes(&self, machine: usize) -> FleetResult<'_, Vec<Process>> {
        Box::pin(self.machines[machine].on_host(|host| host.workloads()))
    }

    fn starts(&self, machine: usize) -> FleetResult<'_, Vec<String>> {
        Box::pin(self.machines[machine].on_host(|host| host.started_tasks()))
    }

    fn read_volume<'a>(&'a self, machine: usize, role: &'a str, id: &'a str) -> FleetResult<'a, Option<String>> {
        let (role, id) = (role.to_owned(), id.to_owned());
        Box::pin(self.machines[machine].on_host(move |host| host.read_volume(&role, &id)))
    }

    fn leftovers(&self, machine: usize) -> FleetResult<'_, Vec<String>> {
        Box::pin(self.machines[machine].on_host(|host| host.leftovers()))
    }
}

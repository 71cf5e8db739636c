//! Lifecycle seeds: real agents on simulated machines, under the operator and the checks of [`chaos::lifecycle`].
//!
//! The operator runs on a simulated host, and only the run itself can start and crash hosts, so [`fleet`] queues what
//! [`actions`] carries out between two steps.

mod actions;
mod fleet;
mod machine;
mod plan;

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Result, bail};
use chaos::lifecycle::Report;
use client::MasterList;
use seams::Seams;
use tokio_util::sync::CancellationToken;

use self::actions::Job;
use self::fleet::SimulatedFleet;
pub(crate) use self::machine::AgentMachine;
pub(crate) use self::plan::{FIRST_SEED, LifecyclePlan, fault_kinds};
use crate::run::Run;

/// The beginning of the names of this module's counters.
pub(crate) const COUNTERS: &str = "lifecycle/";

/// The part of a run that only lifecycle seeds have.
pub(crate) struct Lifecycle {
    pub(crate) machines: Vec<AgentMachine>,
    pub(crate) fleet: Arc<SimulatedFleet>,
    /// Actions that have begun or wait for their turn.
    jobs: Vec<Job>,
    faults_end: CancellationToken,
    report: Arc<Mutex<Option<Report>>>,
    clients_ip: Ipv4Addr,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Lifecycle {
    pub(crate) fn new(machines: Vec<AgentMachine>, masters: MasterList, seams: Seams, clients_ip: Ipv4Addr) -> Self {
        Lifecycle {
            fleet: Arc::new(SimulatedFleet::new(machines.clone(), masters, seams)),
            machines,
            jobs: Vec::new(),
            faults_end: CancellationToken::new(),
            report: Arc::default(),
            clients_ip,
        }
    }
}

impl Run<'_> {
    /// Starts the operator, which starts the agents and the frameworks.
    pub(crate) fn start_operator(&self) -> Result<()> {
        let (Some(lifecycle), Some(plan)) = (&self.lifecycle, &self.plan.lifecycle) else {
            bail!("seed {} is no lifecycle seed", self.plan.seed);
        };
        let mut settings = plan.settings.clone();
        settings.ip = lifecycle.clients_ip;
        let running = chaos::lifecycle::run(
            lifecycle.fleet.clone(),
            self.cluster.master_list()?,
            self.operator_seams.clone(),
            settings,
            lifecycle.faults_end.clone(),
        );
        let report = lifecycle.report.clone();
        self.jobs.give(async move {
            let done = running.await;
            *lock(&report) = Some(done);
        })
    }

    /// Tells the operator that the faults have ended, and runs until the checks have a verdict. They bound themselves.
    pub(crate) fn await_checks(&mut self) -> Result<()> {
        let Some(Lifecycle { faults_end, report, .. }) = &self.lifecycle else {
            bail!("seed {} is no lifecycle seed", self.plan.seed);
        };
        faults_end.cancel();
        let shared = report.clone();
        let report = loop {
            if !self.oracle.violations.is_empty() {
                return Ok(());
            }
            if let Some(report) = lock(&shared).take() {
                break report;
            }
            self.step()?;
        };
        for step in &report.steps {
            self.trace.text(self.now(), "operator", &format_args!("{step}"));
        }
        if let Some(failure) = report.failures.first() {
            bail!("the operator failed: {failure}");
        }
        for (name, count) in &report.counts {
            self.counters.add(&format!("{COUNTERS}{name}"), *count);
        }
        for (check, _) in report.examined.iter().filter(|(_, examined)| **examined > 0) {
            self.counters.add(&format!("check/{}", check.name()), 1);
        }
        for violation in &report.violations {
            self.oracle.violated(violation.check.name(), report.explain(violation));
        }
        Ok(())
    }
}

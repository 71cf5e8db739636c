//! Real agents on simulated machines, and the operator and the checks of [`chaos::lifecycle`].
//!
//! The operator runs on a simulated host, and only the run itself can start and crash hosts, so [`fleet`] queues what
//! [`actions`] carries out between two steps.

mod actions;
mod fleet;
mod machine;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Result, bail};
use chaos::lifecycle::Report;

use tokio_util::sync::CancellationToken;

use self::actions::Job;
use self::fleet::SimulatedFleet;
pub(crate) use self::machine::{AGENT_PORT, AgentMachine};
use crate::faults::Backups;
use crate::network::address_of;
use crate::run::Run;
use crate::time::now_micros;

/// The beginning of the names of this module's counters.
pub(crate) const COUNTERS: &str = "lifecycle/";

/// The real agents of a run, if any.
pub(crate) struct Agents {
    pub(crate) machines: Vec<AgentMachine>,
    pub(crate) fleet: Arc<SimulatedFleet>,
    /// Actions that have begun or wait for their turn.
    jobs: Vec<Job>,
    pub(crate) faults_end: CancellationToken,
    report: Arc<Mutex<Option<Report>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Agents {
    pub(crate) fn new(machines: Vec<AgentMachine>, backups: Backups) -> Self {
        Agents {
            fleet: Arc::new(SimulatedFleet::new(machines.clone(), backups)),
            machines,
            jobs: Vec::new(),
            faults_end: CancellationToken::new(),
            report: Arc::default(),
        }
    }
}

impl Run {
    /// Starts the operator, which starts the agents and the frameworks.
    pub(crate) fn start_operator(&self) -> Result<()> {
        let Some(mut settings) = self.plan.operations().cloned() else {
            return Ok(());
        };
        settings.ip = address_of(self.hosts.clients);
        let Agents {
            fleet,
            faults_end,
            report,
            ..
        } = &self.agents;
        let (seams, report) = (self.seams(self.hosts.clients, "operator"), report.clone());
        let running = chaos::lifecycle::run(
            fleet.clone(),
            self.hosts.master_list()?,
            seams,
            settings,
            faults_end.clone(),
        );
        self.scheduler.spawn(self.hosts.clients, async move {
            let done = running.await;
            *lock(&report) = Some(done);
        })
    }

    /// Runs until the operator's checks have a verdict. They bound themselves.
    pub(crate) fn await_checks(&mut self) -> Result<()> {
        let report = loop {
            if !self.oracle.violations.is_empty() {
                return Ok(());
            }
            if let Some(report) = lock(&self.agents.report).take() {
                break report;
            }
            self.step()?;
        };
        for step in &report.steps {
            self.trace.text(now_micros(), "operator", &format_args!("{step}"));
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

//! What uses the cluster during a run: hollow agents, and the workloads of `chaos::workload`.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Result, bail};
use chaos::history::Recorder;
use chaos::hollow::Fleet;
use chaos::workload::{Options, Running, Workload, World, ZkOptions, ZkWorkload, fleet};
use client::{MasterList, Notice, Scheduler, SchedulerConfig};
use proto::v1::FrameworkInfo;
use seams::Seams;

use crate::cluster::{ZK_SESSION_TIMEOUT, millis};
use crate::coverage::Counters;
use crate::imported;
use crate::jobs::Jobs;
use crate::plan::{PACE, Plan};

/// Time the workloads get to finish what is open, after they were stopped. What is stuck then has been repeated often enough
/// for the checkers to say so.
const CLOSING_MILLIS: u64 = 6_000;
/// Beginning of the host names of the agents.
const AGENTS: &str = "agent";

/// What becomes of the workloads.
#[derive(Debug, Default)]
struct State {
    running: usize,
    failed: Option<String>,
    fleet: Option<Arc<Fleet>>,
}

/// The load of a run.
pub(crate) struct Load {
    world: World,
    agents_world: World,
    jobs: Jobs,
    pub(crate) agents_jobs: Jobs,
    agents_ip: Ipv4Addr,
    agents: usize,
    scale: f64,
    workloads: Vec<Workload>,
    zk_workloads: Vec<ZkWorkload>,
    zk_options: ZkOptions,
    imports: bool,
    checkpoint: bool,
    counters: Counters,
    state: Arc<Mutex<State>>,
}

/// Where the load runs.
pub(crate) struct Places {
    /// Seams of the host of the clients.
    pub(crate) clients: Seams,
    /// What does the clients' work.
    pub(crate) client_jobs: Jobs,
    /// Seams of the host of the agents.
    pub(crate) agents: Seams,
    /// What does the agents' work.
    pub(crate) agents_jobs: Jobs,
    /// Address of the host of the agents.
    pub(crate) agents_ip: Ipv4Addr,
    /// The ZooKeeper address of each machine.
    pub(crate) zk_servers: Vec<String>,
}

/// One write: a framework that was not there before subscribes. Returns when it is acknowledged.
pub(crate) async fn write(masters: MasterList, seams: Seams) {
    let framework = FrameworkInfo {
        user: "root".to_owned(),
        name: "probe".to_owned(),
        ..FrameworkInfo::default()
    };
    let config = SchedulerConfig::new(masters, framework);
    let Ok((_scheduler, mut notices)) = Scheduler::start(config, seams) else {
        return;
    };
    while let Some(notice) = notices.next().await {
        if matches!(notice, Notice::Subscribed { .. }) {
            return;
        }
    }
}

impl Load {
    pub(crate) fn new(
        masters: &MasterList,
        places: Places,
        recorder: &Recorder,
        plan: &Plan,
        counters: &Counters,
    ) -> Load {
        let world = |seams: Seams| World {
            pace: PACE,
            ..World::new(masters.clone(), seams, recorder.clone(), plan.seed)
        };
        let mut zk_options = ZkOptions::new(places.zk_servers);
        // On the slow links and disks of a long run, a short session could not even connect.
        if !plan.is_long() {
            zk_options.session_timeout = ZK_SESSION_TIMEOUT;
            zk_options.pause = zk_options.pause.div_f64(f64::from(PACE) * plan.load);
        }
        Load {
            zk_options,
            zk_workloads: plan.zk_workloads.clone(),
            world: world(places.clients),
            agents_world: world(places.agents),
            jobs: places.client_jobs,
            agents_jobs: places.agents_jobs,
            agents_ip: places.agents_ip,
            agents: plan.agents,
            scale: plan.load,
            workloads: plan.workloads.clone(),
            imports: plan.imports,
            checkpoint: plan.checkpoint,
            counters: counters.clone(),
            state: Arc::default(),
        }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins.
    pub(crate) fn start(&self) -> Result<()> {
        let options = Options {
            name: AGENTS.to_owned(),
            ip: self.agents_ip,
            ..Workload::Agents.options()
        };
        let config = fleet(&self.agents_world, &options, self.agents);
        let (seams, state) = (self.agents_world.seams.clone(), self.state.clone());
        self.agents_jobs.give(async move {
            let started = Fleet::start(config, seams).await;
            let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
            match started {
                Ok(fleet) => state.fleet = Some(Arc::new(fleet)),
                Err(error) => state.failed = Some(format!("the agents cannot start: {error}")),
            }
        })?;
        let World {
            masters,
            seams,
            recorder,
            ..
        } = self.world.clone();
        self.jobs.give(chaos::probe::run(masters, seams, recorder))?;
        if self.imports {
            self.jobs.give(imported::watch(self.world.clone()))?;
        }
        for workload in self.workloads.iter().copied() {
            let usual = workload.options();
            let (clients, objects) = match workload {
                // Many clients on few registers: while some wait for a master that stands still, others write.
                Workload::Registers => (6, 2),
                _ => (usual.clients, usual.objects),
            };
            let options = Options {
                clients,
                objects,
                rate: usual.rate * self.scale,
                closing: millis(CLOSING_MILLIS),
                hosts: AGENTS.to_owned(),
                ends_agents: true,
                executors: true,
                checkpoint: self.checkpoint,
                ..usual
            };
            self.spawn(workload.run(self.world.clone(), options))?;
        }
        for workload in &self.zk_workloads {
            self.spawn(workload.run(self.world.clone(), self.zk_options.clone()))?;
        }
        Ok(())
    }

    fn spawn(&self, running: Running) -> Result<()> {
        self.state().running += 1;
        let (state, counters) = (self.state.clone(), self.counters.clone());
        self.jobs.give(async move {
            let ended = running.await;
            let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
            state.running -= 1;
            match ended {
                Ok(summary) => {
                    for (name, count) in &summary.counts {
                        counters.add(&format!("workload/{}/{name}", summary.workload), *count);
                    }
                }
                Err(error) => state.failed = Some(error.to_string()),
            }
        })
    }

    /// A scheduler dies, and another takes its framework over.
    pub(crate) fn kill_framework(&self, number: u64) {
        self.world.framework_kills.kill(number);
    }

    /// An agent dies, or takes leave and a new one comes in its place; `true` if there are agents.
    pub(crate) fn kill_agent(&self, number: u64) -> Result<bool> {
        if number.is_multiple_of(5) {
            return self.with_agent(number, |fleet, agent| async move { fleet.replace(agent).await });
        }
        self.with_agent(number, |fleet, agent| async move { fleet.kill(agent).await })
    }

    /// It comes back: with its tasks, or, after a reboot, without.
    pub(crate) fn restart_agent(&self, number: u64) -> Result<bool> {
        if number.is_multiple_of(3) {
            self.with_agent(number, |fleet, agent| async move { fleet.reboot(agent).await })
        } else {
            self.with_agent(number, |fleet, agent| async move { fleet.restart(agent).await })
        }
    }

    fn with_agent<F>(&self, number: u64, work: impl FnOnce(Arc<Fleet>, usize) -> F) -> Result<bool>
    where
        F: Future<Output = std::io::Result<()>> + 'static,
    {
        let Some(fleet) = self.state().fleet.clone() else {
            return Ok(false);
        };
        let agent = usize::try_from(number % self.agents.max(1) as u64)?;
        let (state, working) = (self.state.clone(), work(fleet, agent));
        self.agents_jobs.give(async move {
            if let Err(error) = working.await {
                let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
                state.failed = Some(format!("an agent cannot be killed or restarted: {error}"));
            }
        })?;
        Ok(true)
    }

    /// No more is begun.
    pub(crate) fn stop(&self) {
        self.world.stop.cancel();
    }

    /// Whether all has come to its end. Errors: a workload failed, so the run says nothing.
    pub(crate) fn is_over(&self) -> Result<bool> {
        let state = self.state();
        if let Some(failed) = &state.failed {
            bail!("{failed}");
        }
        Ok(state.running == 0)
    }
}

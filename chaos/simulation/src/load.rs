//! What uses the cluster during a run: hollow agents, and the workloads of `chaos::workload`.

use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Result, bail};
use chaos::history::Recorder;
use chaos::hollow::Fleet;
use chaos::workload::{Options, Running, Workload, World, ZkOptions, fleet};
use client::{LeaderFinder, MasterList};
use seams::Seams;
use tokio::sync::oneshot;

use crate::cluster::{HTTP_PORT, ZK_PORT, ZK_SESSION_TIMEOUT, millis};
use crate::coverage::Counters;
use crate::imported;
use crate::network::{HostId, address_of};
use crate::plan::{Hosts, PACE, Plan};
use crate::scheduler::Scheduler;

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
    hosts: Hosts,
    agents: usize,
    scale: f64,
    workloads: Vec<Workload>,
    zk_workloads: Vec<Workload>,
    zk_options: ZkOptions,
    imports: bool,
    checkpoint: bool,
    counters: Counters,
    state: Arc<Mutex<State>>,
}

impl Load {
    pub(crate) fn new(
        masters: &MasterList,
        seams: impl Fn(HostId, &str) -> Seams,
        recorder: &Recorder,
        plan: &Plan,
        counters: &Counters,
    ) -> Load {
        let world = |seams: Seams| World {
            pace: PACE,
            ..World::new(masters.clone(), seams, recorder.clone(), plan.seed)
        };
        let hosts = plan.hosts();
        let servers = hosts
            .machines
            .clone()
            .map(|host| format!("{}:{ZK_PORT}", address_of(host)));
        let mut zk_options = ZkOptions::new(servers.collect());
        // On the slow links and disks of a long run, a short session could not even connect.
        if !plan.is_long() {
            zk_options.session_timeout = ZK_SESSION_TIMEOUT;
            zk_options.pause = zk_options.pause.div_f64(f64::from(PACE) * plan.load);
        }
        Load {
            zk_options,
            zk_workloads: plan.zk_workloads.clone(),
            world: world(seams(hosts.clients, "clients")),
            agents_world: world(seams(hosts.hollow, "agents")),
            hosts,
            agents: plan.hollow_agents,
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

    /// Whether the workloads and the hollow agents know the voters, and this host is none of them.
    pub(crate) fn ignores(&self, host: HostId) -> bool {
        (self.world.masters).is_stranger(SocketAddrV4::new(address_of(host), HTTP_PORT))
    }

    /// Completes when a client like those of the workloads has found a leader.
    pub(crate) fn find_leader(&self, scheduler: &Scheduler) -> Result<oneshot::Receiver<String>> {
        let finder = LeaderFinder::new(&self.world.masters, self.world.seams.clone());
        let (found, leader) = oneshot::channel();
        scheduler.spawn(
            self.hosts.clients,
            async move { drop(found.send(finder.find(None).await)) },
        )?;
        Ok(leader)
    }

    /// Begins.
    pub(crate) fn start(&self, scheduler: &Scheduler) -> Result<()> {
        if self.workloads.is_empty() {
            return Ok(());
        }
        let options = Options {
            name: AGENTS.to_owned(),
            ip: address_of(self.hosts.hollow),
            ..Workload::Agents.options()
        };
        let config = fleet(&self.agents_world, &options, self.agents);
        let (seams, state) = (self.agents_world.seams.clone(), self.state.clone());
        scheduler.spawn(self.hosts.hollow, async move {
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
        scheduler.spawn(self.hosts.clients, chaos::probe::run(masters, seams, recorder))?;
        if self.imports {
            scheduler.spawn(self.hosts.clients, imported::watch(self.world.clone()))?;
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
            self.spawn(scheduler, workload.run(self.world.clone(), options))?;
        }
        for workload in &self.zk_workloads {
            let mut options = workload.options();
            options.zookeeper = self.zk_options.clone();
            self.spawn(scheduler, workload.run(self.world.clone(), options))?;
        }
        Ok(())
    }

    fn spawn(&self, scheduler: &Scheduler, running: Running) -> Result<()> {
        self.state().running += 1;
        let (state, counters) = (self.state.clone(), self.counters.clone());
        scheduler.spawn(self.hosts.clients, async move {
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
    pub(crate) fn kill_agent(&self, scheduler: &Scheduler, number: u64) -> Result<bool> {
        if number.is_multiple_of(5) {
            return self.with_agent(
                scheduler,
                number,
                |fleet, agent| async move { fleet.replace(agent).await },
            );
        }
        self.with_agent(scheduler, number, |fleet, agent| async move { fleet.kill(agent).await })
    }

    /// It comes back: with its tasks, or, after a reboot, without.
    pub(crate) fn restart_agent(&self, scheduler: &Scheduler, number: u64) -> Result<bool> {
        if number.is_multiple_of(3) {
            self.with_agent(
                scheduler,
                number,
                |fleet, agent| async move { fleet.reboot(agent).await },
            )
        } else {
            self.with_agent(
                scheduler,
                number,
                |fleet, agent| async move { fleet.restart(agent).await },
            )
        }
    }

    fn with_agent<F>(
        &self,
        scheduler: &Scheduler,
        number: u64,
        work: impl FnOnce(Arc<Fleet>, usize) -> F,
    ) -> Result<bool>
    where
        F: Future<Output = std::io::Result<()>> + 'static,
    {
        let Some(fleet) = self.state().fleet.clone() else {
            return Ok(false);
        };
        let agent = usize::try_from(number % self.agents.max(1) as u64)?;
        let (state, working) = (self.state.clone(), work(fleet, agent));
        scheduler.spawn(self.hosts.hollow, async move {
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

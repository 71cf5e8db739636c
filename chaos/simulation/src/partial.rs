//! [Partial failures](chaos::partial): beside other faults, or alone in a trial, where their bounds apply.

use anyhow::Result;
use chaos::fault::FaultKind;
use chaos::lifecycle::Fleet;
use chaos::partial::{self, Fault, Node, Settings, Site};
use futures_util::future::{BoxFuture, try_join_all};
use tokio::sync::{mpsc, oneshot};

use crate::cluster::master_list;
use crate::network::HostId;
use crate::plan::Topology;
use crate::random::{self, Random};
use crate::run::Run;

/// The faults of a trial, with their weights.
const KINDS: [(FaultKind, usize); 8] = [
    (FaultKind::OneWay, 5),
    (FaultKind::OnePort, 6),
    (FaultKind::Forgotten, 2),
    (FaultKind::LargePackets, 4),
    (FaultKind::FirstNameServer, 1),
    (FaultKind::AllNameServers, 1),
    (FaultKind::Descriptors, 2),
    (FaultKind::Inodes, 1),
];
/// The number of a trial's fault, which no other has.
const TRIAL: u64 = u64::MAX;

/// The trial of a seed, if it has one. Its checks assume at least three masters, all of which vote.
pub(crate) fn trial(seed: u64, topology: &Topology, agents: usize) -> Option<Settings> {
    let mut random = random::stream(seed, "partial");
    let weighted = Vec::from_iter(KINDS.iter().flat_map(|(kind, weight)| vec![*kind; *weight]));
    let count = if random.percent(10) { 2 } else { 1 };
    let kinds = (0..count).map(|_| *random.one_of(&weighted)).collect();
    let applies = topology.voters >= 3 && topology.members() == topology.voters && random.percent(60);
    applies.then(|| Settings::new(seed, topology.voters, agents, kinds))
}

/// Only the run itself can change the world.
struct SimulatedSite(mpsc::Sender<Request>);

enum Request {
    Set(Fault, bool),
    Restart(usize),
    IsHealthy(oneshot::Sender<bool>),
}

impl Site for SimulatedSite {
    fn set(&self, fault: Fault, is_active: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { Ok(self.0.send(Request::Set(fault, is_active)).await?) })
    }

    fn restart(&self, master: usize) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { Ok(self.0.send(Request::Restart(master)).await?) })
    }

    fn is_healthy(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let (reply, verdict) = oneshot::channel();
            self.0.send(Request::IsHealthy(reply)).await?;
            Ok(verdict.await?)
        })
    }
}

impl Run {
    pub(crate) fn draw_partial(&self, kind: FaultKind, random: &mut Random) -> Fault {
        let masters = self.members().last().map_or(0, |last| last + 1).max(2);
        let settings = Settings::new(random.next_u64(), masters, self.hosts.agents.len().max(1), Vec::new());
        Fault::overlapping(kind, self.leader().unwrap_or(0), &settings)
    }

    /// Begins or ends a partial failure, and returns its victims.
    pub(crate) fn set_partial(&mut self, number: u64, fault: Fault, is_active: bool) -> Vec<HostId> {
        let nodes = self.hosts.nodes();
        let victims = self
            .net
            .hosts()
            .filter(|host| nodes[*host].is_some_and(|node| fault.hits(node)))
            .collect();
        // The simulated disks have no inodes, and fail in the same way when they are full.
        for node in nodes
            .iter()
            .flatten()
            .filter(|node| fault.kind() == FaultKind::Inodes && fault.hits(**node))
        {
            match *node {
                Node::Master(host) => self.machines[host].store.set_full(is_active),
                Node::Agent(number) if let Some(agent) = self.agents.machines.get(number) => {
                    agent.simulated.set_disk_full(is_active)
                }
                _ => {}
            }
        }
        match is_active {
            true => self.net.add_partial(number, fault, nodes),
            false => self.net.remove_partial(number),
        }
        victims
    }

    /// Runs the seed's trial until its checks have a verdict. They bound themselves.
    pub(crate) fn run_trial(&mut self) -> Result<()> {
        let Some(settings) = self.plan.trial().cloned() else {
            return Ok(());
        };
        let ((requests, mut requested), (done, mut outcome)) = (mpsc::channel(1), oneshot::channel());
        let (fleet, masters, seams) = (
            self.agents.fleet.clone(),
            master_list(self.members())?,
            self.seams(self.hosts.clients, "trial"),
        );
        let running = async move {
            try_join_all((0..settings.agents).map(|agent| fleet.start_agent(agent))).await?;
            partial::run(&SimulatedSite(requests), masters, seams, &settings).await
        };
        self.scheduler
            .spawn(self.hosts.clients, async move { drop(done.send(running.await)) })?;
        while self.oracle.violations.is_empty() {
            match requested.try_recv() {
                Ok(Request::Set(fault, is_active)) => drop(self.set_partial(TRIAL, fault, is_active)),
                Ok(Request::Restart(master)) => {
                    self.kill(master);
                    self.start(master)?;
                }
                Ok(Request::IsHealthy(reply)) => {
                    let status = self.status()?;
                    self.observe(async move { reply.send(status.await.exit_code() == 0).unwrap_or(()) })?;
                }
                Err(_) => {}
            }
            if let Ok(report) = outcome.try_recv() {
                self.record_trial(report?);
                break;
            }
            self.machines.iter_mut().for_each(|machine| machine.well_since = None);
            self.step()?;
        }
        Ok(())
    }

    fn record_trial(&mut self, report: partial::Report) {
        for (fault, _) in report.faults {
            self.counters.add(&format!("fault/{}", fault.kind().name()), 1);
        }
        for check in report.examined.keys() {
            self.counters.add(&format!("check/{check}"), 1);
        }
        for (check, what) in report.violations {
            self.oracle.violated(check, what);
        }
    }
}

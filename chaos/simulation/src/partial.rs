//! Partial seeds: the faults and checks of [`chaos::partial`], on the machines of a lifecycle seed.

use std::sync::Arc;

use anyhow::{Context, Result};
use chaos::lifecycle::Fleet;
use chaos::partial::{self, Fault, Kind, Node, Settings, Site};
use client::{Encoding, Operator};
use futures_util::future::{BoxFuture, join_all, try_join_all};
use master_server::health::{Member, assess};
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};

use crate::cluster::{Cluster, millis};
use crate::lifecycle::AgentMachine;
use crate::network::{Net, seams};
use crate::random::Random;
use crate::run::Run;

/// Seeds from this one on are partial seeds.
pub(crate) const FIRST_SEED: u64 = 1_000_000_000;
/// The beginning of the names of this module's counters.
pub(crate) const COUNTERS: &str = "partial/";

/// The faults, with their weights. The log is written by a thread, which a simulation does not have.
pub(crate) const KINDS: [(Kind, usize); 8] = [
    (Kind::OneWay, 5),
    (Kind::OnePort, 6),
    (Kind::Forgotten, 2),
    (Kind::LargePackets, 4),
    (Kind::FirstNameServer, 1),
    (Kind::AllNameServers, 1),
    (Kind::Descriptors, 2),
    (Kind::Inodes, 1),
];
/// Seeds of a hundred with a second fault after the first.
const TWO_FAULTS_PERCENT: u64 = 10;

pub(crate) fn settings(seed: u64, masters: usize, agents: usize) -> Settings {
    let mut random = Random::of(seed, "partial");
    let weighted = Vec::from_iter(KINDS.iter().flat_map(|(kind, weight)| vec![*kind; *weight]));
    let count = if random.percent(TWO_FAULTS_PERCENT) { 2 } else { 1 };
    Settings::new(
        seed,
        masters,
        agents,
        (0..count).map(|_| *random.one_of(&weighted)).collect(),
    )
}

struct SimulatedSite {
    net: Net,
    /// By host.
    nodes: Vec<Option<Node>>,
    cluster: Cluster,
    agents: Vec<AgentMachine>,
    /// Only the run itself can restart a host, and ask from one without faults.
    requests: mpsc::Sender<Request>,
}

enum Request {
    Restart(usize),
    IsHealthy(oneshot::Sender<bool>),
}

impl Site for SimulatedSite {
    fn set(&self, fault: Fault, is_active: bool) -> BoxFuture<'_, Result<()>> {
        self.net.set_partial(is_active.then_some(fault), &self.nodes);
        // The simulated disks have no inodes, and fail in the same way when they are full.
        let is_full = |node| is_active && fault.kind() == Kind::Inodes && fault.hits(node);
        for (number, machine) in self.cluster.machines.iter().enumerate() {
            machine.lock().store.set_full(is_full(Node::Master(number)));
        }
        for (number, machine) in self.agents.iter().enumerate() {
            machine.simulated.set_disk_full(is_full(Node::Agent(number)));
        }
        Box::pin(std::future::ready(Ok(())))
    }

    fn restart(&self, master: usize) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { Ok(self.requests.send(Request::Restart(master)).await?) })
    }

    fn is_healthy(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let (reply, verdict) = oneshot::channel();
            self.requests.send(Request::IsHealthy(reply)).await?;
            Ok(verdict.await?)
        })
    }
}

/// Whether `mesoraft status` would say so with the address of any one master.
async fn is_healthy(operator: Operator, masters: Vec<String>) -> bool {
    #[derive(Deserialize)]
    struct Status {
        leader: Option<u64>,
        members: Vec<Member>,
    }
    let responses = join_all(
        masters
            .iter()
            .map(|it| operator.get_from(it, "/raft/status?members=true")),
    )
    .await;
    let mut statuses = responses
        .iter()
        .flatten()
        .flat_map(|it| serde_json::from_slice::<Status>(it));
    statuses.any(|it| assess(it.leader, &it.members).is_healthy)
}

impl Run<'_> {
    /// Runs until the checks have a verdict. They bound themselves.
    pub(crate) fn partial_failures(&mut self, settings: Settings) -> Result<()> {
        let lifecycle = self.lifecycle.as_ref().context("a partial seed has real agents")?;
        let (requests, mut requested) = mpsc::channel(1);
        let mut nodes = Vec::from_iter((0..settings.masters).map(Node::Master).map(Some));
        nodes.extend([None, Some(Node::Framework)]);
        nodes.extend((0..settings.agents).map(Node::Agent).map(Some));
        let site = SimulatedSite {
            net: self.net.clone(),
            nodes,
            cluster: self.cluster.clone(),
            agents: lifecycle.machines.clone(),
            requests,
        };
        let (masters, random) = (self.cluster.master_list()?, Random::of(settings.seed, "observer"));
        let observer = seams(&self.net, self.agents_host, &Arc::default(), random);
        let observer = Operator::new(&masters, Encoding::Json, observer).with_limit(millis(3_000));
        let (fleet, seams, (done, mut outcome)) =
            (lifecycle.fleet.clone(), self.operator_seams.clone(), oneshot::channel());
        let running = async move {
            try_join_all((0..settings.agents).map(|agent| fleet.start_agent(agent))).await?;
            partial::run(&site, masters, seams, &settings).await
        };
        self.jobs.give(async move { drop(done.send(running.await)) })?;
        while self.oracle.violations.is_empty() {
            match requested.try_recv() {
                Ok(Request::Restart(master)) => self.kill(master).and_then(|()| self.start(master))?,
                Ok(Request::IsHealthy(reply)) => {
                    let verdict = is_healthy(observer.clone(), self.cluster.addresses());
                    self.load
                        .agents_jobs
                        .give(async move { reply.send(verdict.await).unwrap_or(()) })?;
                }
                Err(_) => {}
            }
            if let Ok(report) = outcome.try_recv() {
                self.record_partial(report?);
                break;
            }
            self.step()?;
        }
        Ok(())
    }

    fn record_partial(&mut self, report: partial::Report) {
        for (fault, _) in report.faults {
            self.counters.add(&format!("{COUNTERS}{}", fault.kind().name()), 1);
        }
        for check in report.examined.keys() {
            self.counters.add(&format!("check/{check}"), 1);
        }
        for (check, what) in report.violations {
            self.oracle.violated(check, what);
        }
    }
}

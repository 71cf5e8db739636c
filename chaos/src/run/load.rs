//! What the cluster is busy with while faults come and go: hollow agents and workloads, each on a network of its own.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use client::MasterList;
use master_core::resources::Resources;
use seams::{Network, Seams};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::config::Config;
use super::dice::Dice;
use super::network::{Host, HostNetwork, NetworkKind, Switchboard, WiredNetwork, wires};
use crate::history::Recorder;
use crate::hollow::{Fleet, FleetConfig};
use crate::workload::{FrameworkKills, HarnessError, Options, Summary, Workload, World};

/// What each hollow agent offers.
const RESOURCES: &str = "cpus:8;mem:8192;disk:10000;ports:[31000-32000]";
/// How long a task of a hollow agent runs: so short that many end in every run, so long that many outlive a failover.
const TASK_DURATION: Duration = Duration::from_secs(3);

/// Everything that uses the cluster. Dropped, it dies at once.
pub(crate) struct Load {
    _fleet: Option<Fleet>,
    workloads: JoinSet<Result<Summary, HarnessError>>,
    probe: JoinSet<()>,
    stop: CancellationToken,
}

/// The network of a host that lives in this process, and the address at which it is there.
fn seams(config: &Config, switchboard: &Arc<Switchboard>, host: Host) -> (Seams, Ipv4Addr) {
    // Somebody else's cluster with TLS: its network is not ours to hurt.
    let given = config.cluster.as_ref().map(MasterList::seams);
    if let Some(seams) = given.filter(|seams| seams.network.unencrypted().is_some()) {
        return (seams, Ipv4Addr::LOCALHOST);
    }
    let (network, ip): (Arc<dyn Network>, _) = match config.network {
        NetworkKind::Proxies => {
            let network = HostNetwork::new(Arc::clone(switchboard), host);
            (Arc::new(network), Ipv4Addr::LOCALHOST)
        }
        NetworkKind::NameSpaces => {
            let ip = wires::address(host);
            (Arc::new(WiredNetwork(ip)), ip)
        }
    };
    let seams = Seams {
        network,
        ..Seams::real()
    };
    (seams, ip)
}

impl Load {
    /// Starts hollow agents and every workload.
    pub(crate) async fn start(
        config: &Config,
        masters: &MasterList,
        switchboard: &Arc<Switchboard>,
        recorder: &Recorder,
        framework_kills: &FrameworkKills,
    ) -> Result<Load> {
        let fleet = match config.hollow_agents {
            0 => None,
            agents => {
                let resources = Resources::parse_flag(RESOURCES, "*")?.to_proto();
                let (seams, ip) = seams(config, switchboard, Host::Hollow);
                let config = FleetConfig {
                    ip,
                    ports: test_ports::free_port,
                    task_duration: Some(TASK_DURATION),
                    rises_again: true,
                    mixes_kinds: true,
                    observer: Some(recorder.clone()),
                    ..FleetConfig::new(masters.clone(), agents, resources)
                };
                let fleet = Fleet::start(config, seams).await;
                Some(fleet.context("cannot start hollow agents")?)
            }
        };
        let stop = CancellationToken::new();
        let (clients, ip) = seams(config, switchboard, Host::Clients);
        let mut dice = Dice::new(config.seed);
        let mut workloads = JoinSet::new();
        for workload in config.chosen_workloads() {
            let world = World {
                stop: stop.clone(),
                framework_kills: framework_kills.clone(),
                ..World::new(masters.clone(), clients.clone(), recorder.clone(), dice.next())
            };
            let options = Options {
                ip,
                ports: test_ports::free_port,
                ends_agents: true,
                executors: true,
                ..workload.options()
            };
            workloads.spawn(workload.run(world, options));
        }
        let mut probe = JoinSet::new();
        if config.cluster.is_none() {
            probe.spawn(crate::probe::run(masters.clone(), clients, recorder.clone()));
        }
        Ok(Load {
            _fleet: fleet,
            workloads,
            probe,
            stop,
        })
    }

    /// Lets every workload finish what it has open.
    ///
    /// # Errors
    /// One of them could not do its work.
    pub(crate) async fn end(mut self) -> Result<()> {
        self.stop.cancel();
        self.probe.shutdown().await;
        while let Some(ended) = self.workloads.join_next().await {
            let summary = ended.context("a workload failed")??;
            tracing::info!(workload = summary.workload, counts = ?summary.counts, "workload ended");
        }
        Ok(())
    }

    /// Waits until a workload ends before it was told to, which it never does in order.
    pub(crate) async fn failed(&mut self) -> anyhow::Error {
        match self.workloads.join_next().await {
            Some(Ok(Ok(summary))) => anyhow::anyhow!("workload '{}' ended unexpectedly", summary.workload),
            Some(Ok(Err(error))) => error.into(),
            Some(Err(error)) => error.into(),
            None => std::future::pending().await,
        }
    }
}

impl Config {
    /// What uses the cluster.
    pub(crate) fn chosen_workloads(&self) -> Vec<Workload> {
        chosen(&self.workloads, self.cluster.is_some())
    }
}

/// Those named, or all; a cluster that `is_given` has agents taken out of use only if that is asked for.
fn chosen(named: &[Workload], is_given: bool) -> Vec<Workload> {
    if !named.is_empty() {
        return named.to_vec();
    }
    let all = Workload::ALL.iter().copied();
    all.filter(|workload| !is_given || *workload != Workload::Upkeep)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_of_a_given_cluster_are_taken_out_of_use_only_if_that_is_asked_for() {
        assert_eq!(chosen(&[], false), Workload::ALL);
        let given = chosen(&[], true);
        assert!(given.len() + 1 == Workload::ALL.len() && !given.contains(&Workload::Upkeep));
        assert_eq!(chosen(&[Workload::Upkeep], true), [Workload::Upkeep]);
    }
}

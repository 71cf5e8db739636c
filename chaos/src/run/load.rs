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

use super::arena::Arena;
use super::config::Config;
use super::dice::Dice;
use super::network::{Host, HostNetwork, NetworkKind, Switchboard, WiredNetwork, wires};
use super::store;
use crate::hollow::{Fleet, FleetConfig};
use crate::workload::{HarnessError, Options, Summary, Workload, WorkloadKind, World, ZkOptions};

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
pub(super) fn seams(config: &Config, switchboard: &Arc<Switchboard>, host: Host) -> (Seams, Ipv4Addr) {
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

async fn zk_servers(arena: &Arena) -> Result<Vec<String>> {
    if let Some(masters) = &arena.config.cluster {
        return store::discover(masters).await;
    }
    let addresses = arena.cluster.masters.iter().filter_map(|master| master.address.zk);
    Ok(addresses.map(|address| address.to_string()).collect())
}

impl Load {
    /// Starts hollow agents and every workload.
    pub(crate) async fn start(arena: &Arena, kinds: &[WorkloadKind]) -> Result<Load> {
        let Arena {
            config,
            masters,
            switchboard,
            recorder,
            framework_kills,
            ..
        } = arena;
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
        for kind in kinds {
            let world = World {
                stop: stop.clone(),
                framework_kills: framework_kills.clone(),
                ..World::new(masters.clone(), clients.clone(), recorder.clone(), dice.next())
            };
            workloads.spawn(match kind {
                WorkloadKind::Mesos(workload) => {
                    let options = Options {
                        ip,
                        ports: test_ports::free_port,
                        ends_agents: true,
                        executors: true,
                        ..workload.options()
                    };
                    workload.run(world, options)
                }
                WorkloadKind::ZooKeeper(workload) => {
                    let seams = world.seams.unencrypted();
                    workload.run(World { seams, ..world }, ZkOptions::new(zk_servers(arena).await?))
                }
            });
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
    /// The workloads of a run: those in `named` and in the configuration, or the default ones if there are none.
    pub(crate) fn chosen_workloads(&self, named: &[WorkloadKind]) -> Vec<WorkloadKind> {
        let configured = self.workloads.iter().copied().map(WorkloadKind::Mesos);
        let named = Vec::from_iter(configured.chain(named.iter().copied()));
        let has_own_port = self.master_flags.iter().any(|flag| flag.starts_with("--zk_port"));
        let mut kinds = chosen(&named, self.cluster.is_some());
        if named.is_empty() && (self.cluster.is_some() || has_own_port || !store::is_supported(self)) {
            kinds.retain(|kind| !kind.needs_store());
        }
        kinds
    }
}

/// Those named, or all; a cluster that `is_given` has agents taken out of use only if that is asked for.
fn chosen(named: &[WorkloadKind], is_given: bool) -> Vec<WorkloadKind> {
    let is_chosen = |kind: &WorkloadKind| match named {
        [] => !is_given || *kind != WorkloadKind::Mesos(Workload::Upkeep),
        _ => named.contains(kind),
    };
    WorkloadKind::all().filter(is_chosen).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_of_a_given_cluster_are_taken_out_of_use_only_if_that_is_asked_for() {
        let (all, upkeep) = (
            Vec::from_iter(WorkloadKind::all()),
            WorkloadKind::Mesos(Workload::Upkeep),
        );
        assert_eq!(chosen(&[], false), all);
        let given = chosen(&[], true);
        assert!(given.len() + 1 == all.len() && !given.contains(&upkeep));
        assert_eq!(chosen(&[upkeep], true), [upkeep]);
    }
}

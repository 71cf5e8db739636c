//! What the cluster is busy with while faults come and go: hollow agents and workloads, each on a network of its own.

use std::time::Duration;

use anyhow::{Context, Result};
use master_common::resources::Resources;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::achievements::Achievements;
use super::arena::Arena;
use super::config::Config;
use super::network::Host;
use super::{endpoints, store};
use crate::hollow::{Fleet, FleetConfig};
use crate::random::Random;
use crate::workload::{HarnessError, Options, Scribe, Summary, Workload, World, agents};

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

/// The ZooKeeper addresses, and whether they use TLS.
async fn zk_servers(arena: &Arena) -> Result<(Vec<String>, bool)> {
    if let Some(masters) = &arena.config.cluster {
        return store::discover(masters).await;
    }
    let addresses = arena
        .cluster
        .masters
        .iter()
        .filter_map(|master| master.address.zk_tls.or(master.address.zk));
    Ok((
        addresses.map(|address| address.to_string()).collect(),
        arena.cluster.security.is_some(),
    ))
}

impl Load {
    /// Starts hollow agents and every workload.
    pub(super) async fn start(arena: &Arena, kinds: &[Workload]) -> Result<(Load, Achievements)> {
        let Arena {
            config,
            masters,
            admission,
            recorder,
            framework_kills,
            ..
        } = arena;
        let (hollow, ip) = endpoints::of(arena, Host::Hollow)?;
        let has_agents = config.hollow_agents > 0 || kinds.contains(&Workload::Agents);
        let mut achievements = Achievements::new(has_agents.then(|| (admission.clone(), ip)));
        let fleet = match config.hollow_agents {
            0 => None,
            agents => {
                let resources = Resources::parse_flag(RESOURCES, "*")?.to_proto();
                let config = FleetConfig {
                    ip,
                    ports: local_cluster::ports::free_port,
                    task_duration: Some(TASK_DURATION),
                    rises_again: true,
                    mixes_kinds: true,
                    observer: Some(recorder.clone()),
                    ..FleetConfig::new(masters.clone(), agents, resources)
                };
                let fleet = Fleet::start_as(config, hollow.clone(), admission.clone()).await;
                Some(fleet.context("cannot start hollow agents")?)
            }
        };
        let stop = CancellationToken::new();
        let (clients, ip) = endpoints::of(arena, Host::Clients)?;
        let mut dice = Random::new(config.seed);
        let mut workloads = JoinSet::new();
        for kind in kinds {
            let mut world = World {
                stop: stop.clone(),
                framework_kills: framework_kills.clone(),
                ..World::new(masters.clone(), clients.clone(), recorder.clone(), dice.next_u64())
            };
            let scribe = Scribe::new(recorder.clone());
            achievements.watch(*kind, scribe.clone());
            let mut options = Options {
                ip,
                ports: local_cluster::ports::free_port,
                ends_agents: true,
                executors: true,
                ..kind.options()
            };
            if kind.needs_store() {
                let has_tls;
                (options.zookeeper.servers, has_tls) = zk_servers(arena).await?;
                world.seams = if has_tls { world.seams } else { clients.unencrypted() };
            }
            workloads.spawn(match kind {
                Workload::Agents => {
                    // The clients of an existing cluster may have a certificate that cannot serve.
                    world.seams = if config.cluster.is_some() { &hollow } else { &clients }.clone();
                    Box::pin(agents::run_as(world, options, scribe, admission.clone()))
                }
                _ => kind.run_with(world, options, scribe),
            });
        }
        let mut probe = JoinSet::new();
        if config.cluster.is_none() {
            probe.spawn(crate::probe::run(masters.clone(), clients, recorder.clone()));
        }
        let load = Load {
            _fleet: fleet,
            workloads,
            probe,
            stop,
        };
        Ok((load, achievements))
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
    /// The workloads of a run: those that it names, or the default ones.
    pub(crate) fn chosen_workloads(&self) -> Vec<Workload> {
        if self.partial.is_some() {
            // These take no offers from the framework of the partial failures.
            return vec![Workload::Registers, Workload::ZkRegisters];
        }
        let named = &self.workloads;
        let has_own_port = self.master_flags.iter().any(|flag| flag.starts_with("--zk_port"));
        let mut kinds = chosen(named, self.cluster.is_some());
        if self.lifecycle.is_some() || (named.is_empty() && self.hollow_agents == 0) {
            kinds.retain(|kind| *kind != Workload::Upkeep);
        }
        if named.is_empty() && (self.cluster.is_some() || has_own_port) {
            kinds.retain(|kind| !kind.needs_store());
        }
        kinds
    }
}

/// Those named, or all; a cluster that `is_given` has agents taken out of use only if that is asked for.
fn chosen(named: &[Workload], is_given: bool) -> Vec<Workload> {
    let is_chosen = |kind: &Workload| match named {
        [] => !is_given || *kind != Workload::Upkeep,
        _ => named.contains(kind),
    };
    Workload::ALL.iter().copied().filter(is_chosen).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_of_a_given_cluster_are_taken_out_of_use_only_if_that_is_asked_for() {
        let (all, upkeep) = (Vec::from_iter(Workload::ALL.iter().copied()), Workload::Upkeep);
        assert_eq!(chosen(&[], false), all);
        let given = chosen(&[], true);
        assert!(given.len() + 1 == all.len() && !given.contains(&upkeep));
        assert_eq!(chosen(&[upkeep], true), [upkeep]);
    }
}

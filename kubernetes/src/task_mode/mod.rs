//! `--nodes=tasks`: the agent runs each pod as a task group, and this process serves the kubelet API for all agents.

mod conditions;
pub(crate) mod copies;
pub(crate) mod framework;
pub(crate) mod kubelet_api;
mod nodes;
mod placement;
pub(crate) mod pod;

use std::sync::Arc;

use client::{Scheduler, SchedulerConfig};
use k8s_openapi::api::core::v1::Pod;
use kube::api::Api;
use kube::runtime::{WatchStreamExt, watcher};
use seams::Seams;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::copies::Copies;
use self::framework::Parts;
use self::kubelet_api::{Kubelet, Running, Usage};
use crate::agents::Agents;
use crate::cluster::Cluster;
use crate::identity::Identity;
use crate::metrics::Metrics;
use crate::{Config, RunError, framework_info};

/// Is the framework whose pods are task groups. Dropping the future ends that.
pub(crate) async fn lead(
    config: Config,
    identity: Identity,
    seams: Seams,
    cluster: Cluster,
    copies: Copies,
    metrics: Metrics,
) -> Result<(), RunError> {
    let mut beside = JoinSet::new();
    let (agents_sender, agents) = watch::channel(Arc::new(Agents::default()));
    let keeper = nodes::Nodes {
        cluster: cluster.clone(),
        config: config.clone(),
        seams: seams.clone(),
        stored: copies.nodes.clone(),
        agents: agents_sender,
    };
    beside.spawn(keeper.run());
    let (framework_id_sender, framework_id) = watch::channel(identity.framework_id());
    let running = Running::default();
    let kubelet = Kubelet {
        cluster: cluster.clone(),
        agents: agents.clone(),
        framework_id,
        running: running.clone(),
        usage: Usage::default(),
        masters: config.masters.clone(),
        seams: seams.clone(),
    };
    beside.spawn(kubelet.open(&config).await?);
    beside.spawn(kubelet_api::be_found(
        cluster.clone(),
        copies.services.clone(),
        config.clone(),
    ));
    let pods: Api<Pod> = Api::all(cluster.client());
    let pods = Box::pin(watcher(pods, crate::copies::watch_config()).default_backoff());
    let scheduler_config = config.clone();
    let start = |framework_id| {
        let framework = framework_info(&scheduler_config, framework_id);
        let config = SchedulerConfig::new(scheduler_config.masters.clone(), framework);
        Ok(Scheduler::start(config, seams)?)
    };
    let parts = Parts {
        config,
        cluster,
        copies,
        metrics,
        agents,
        framework_id: framework_id_sender,
        running,
    };
    framework::run(parts, identity, pods, start).await
}

//! The framework for nodes that are stock kubelets: kube-scheduler chooses, and Mesos is asked at every placement.
//!
//! ```text
//! kube-scheduler ─ extender.rs ─┐                        ┌─► launch, decline, orders to executors (master)
//! pods, Nodes ──── watches ─────┼─► state/ ─► effects.rs ┤
//! offers, tasks ── master ──────┘                        └─► Binding, eviction, Node (API server)
//! ```
//!
//! Must never bind a pod before its task runs, or release the task of a pod that may still run.

mod batch;
mod config;
mod effects;
mod extender;
mod manager;
pub(crate) mod pod;
mod queue;
mod resources;
mod state;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use client::{Notice, Scheduler, SchedulerConfig};
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::runtime::reflector::Store;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use proto::v1::Label;
use proto::v1::framework_info::{Capability, capability};
use seams::Recurring;
use seams::Seams;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use self::batch::Batch;
pub use self::config::{KubeletsConfig, MemoryAccounting};
use self::effects::{Effects, node_facts};
pub(crate) use self::extender::Extender;
use self::pod::Facts;
use self::state::{Budget, Input, State};
use crate::agents::Agents;
use crate::cluster::Cluster;
use crate::copies::watched;
use crate::identity::Identity;
use crate::metrics::Metrics;
use crate::names::ROLE;
use crate::{Config, RunError, framework_info, listing};

/// How often the state looks at what waits for its time.
const TICK: Duration = Duration::from_millis(50);
/// How often it is shown Nodes and namespaces.
const CLUSTER_INTERVAL: Duration = Duration::from_millis(250);
const CLUSTER_INTERVAL_PER_NODE: Duration = Duration::from_micros(500);
const INPUTS_MAX: usize = 1024;
/// Asks a mesoraft master to offer the resources of lost and exchanged tasks to this framework first.
const REOFFER: &str = "mesoraft/reoffer";

/// What a process has whether it leads or not.
pub(crate) struct Kubelets {
    options: KubeletsConfig,
    extender: Arc<Extender>,
    cluster: Cluster,
    budgets: Store<PodDisruptionBudget>,
    nodes: Store<Node>,
    namespaces: Store<Namespace>,
}

impl Kubelets {
    /// Begins to watch; the copies are complete when this returns.
    pub(crate) async fn watch(
        options: KubeletsConfig,
        extender: Arc<Extender>,
        cluster: Cluster,
        beside: &mut JoinSet<()>,
    ) -> Result<Self, RunError> {
        let nodes = watched(&cluster, crate::copies::watch_config(), beside);
        let namespaces = watched(&cluster, crate::copies::watch_config(), beside);
        tokio::try_join!(nodes.wait_until_ready(), namespaces.wait_until_ready()).map_err(|_| RunError::Watch)?;
        Ok(Kubelets {
            options,
            // Not awaited: the ClusterRole of 0.2.0 does not allow it, and budgets only rank victims.
            budgets: watched(&cluster, crate::copies::watch_config(), beside),
            extender,
            cluster,
            nodes,
            namespaces,
        })
    }

    /// Is the framework, until the master ends it. Dropping the future ends all that it does.
    pub(crate) async fn lead(
        &self,
        config: &Config,
        mut identity: Identity,
        seams: Seams,
        metrics: &Metrics,
    ) -> Result<(), RunError> {
        let (sender, mut receiver) = mpsc::channel(INPUTS_MAX);
        let mut beside = JoinSet::new();
        beside.spawn(follow_pods(
            self.cluster.clone(),
            self.options.container_megabytes,
            sender.clone(),
        ));
        beside.spawn(follow_agents(
            config.clone(),
            seams.clone(),
            self.nodes.clone(),
            sender.clone(),
        ));
        if self.options.is_managed {
            beside.spawn(manager::follow(
                self.cluster.clone(),
                self.options.programs_url.clone(),
                sender.clone(),
            ));
        }
        self.extender.lead(sender);
        let mut state = State::new(
            self.options.clone(),
            config.roles.clone(),
            seams.random_u64(),
            Instant::now(),
        );
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The master is not heard before all pods are known: their tasks would be released.
        let (mut knows_pods, mut knows_agents) = (false, false);
        let mut framework = framework_info(config, identity.framework_id());
        framework.capabilities.push(Capability {
            r#type: Some(capability::Type::GpuResources.into()),
        });
        framework.labels.get_or_insert_default().labels.push(Label {
            key: REOFFER.to_owned(),
            value: None,
        });
        let subscription = SchedulerConfig::new(config.masters.clone(), framework);
        let (scheduler, mut notices) = Scheduler::start(subscription, seams)?;
        let effects = Effects::new(
            &self.options,
            self.nodes.clone(),
            config.roles.clone(),
            self.cluster.clone(),
            scheduler,
            metrics.clone(),
        );
        let (mut under_way, mut number, mut shown_at) = (JoinSet::new(), 0, None::<Instant>);
        let mut batch = Batch::default();
        let progress = seams::stalls::event_loop("the framework's event loop");
        loop {
            progress.renew();
            let mut inputs = Vec::new();
            tokio::select! {
                _ = receiver.recv_many(&mut inputs, INPUTS_MAX) => {}
                notice = notices.next(), if knows_pods && knows_agents => inputs.push(heard(notice, &mut identity, metrics).await?),
                Some(done) = under_way.join_next() => match done.expect("actions neither panic nor are cancelled") {
                    Some(input) => inputs.push(input),
                    None => continue,
                },
                _ = beside.join_next() => return Err(RunError::Watch),
                _ = ticks.tick() => {}
            }
            while knows_pods
                && knows_agents
                && inputs.len() < INPUTS_MAX
                && let Some(notice) = notices.try_next()
            {
                inputs.push(heard(Some(notice), &mut identity, metrics).await?);
            }
            knows_pods |= inputs.iter().any(|input| matches!(input, Input::Pods(_)));
            knows_agents |= inputs.iter().any(|input| matches!(input, Input::Agents(_)));
            // A pod may follow its namespace within a moment, and must not get the default role for that.
            let is_outdated =
                |input: &Input| matches!(input, Input::Filter(filter) if !state.knows_namespace(&filter.pod));
            let pause = CLUSTER_INTERVAL + CLUSTER_INTERVAL_PER_NODE * self.nodes.len() as u32;
            if shown_at.is_none_or(|at| at.elapsed() >= pause) || inputs.iter().any(is_outdated) {
                shown_at = Some(Instant::now());
                inputs.splice(..0, [self.cluster_facts(), self.budgets()]);
                state
                    .counts()
                    .into_iter()
                    .for_each(|(name, count)| metrics.set_pods(name, count));
            }
            let now = Instant::now();
            for action in batch.push(state.step(inputs, now, SystemTime::now()), now) {
                number += 1;
                under_way.spawn(Arc::clone(&effects).perform(number, action));
            }
        }
    }

    fn budgets(&self) -> Input {
        let budget = |it: Arc<PodDisruptionBudget>| {
            Some(Budget {
                name: it.name_any(),
                namespace: it.namespace()?,
                selector: it.spec.as_ref()?.selector.clone()?.try_into().ok()?,
                allowed: it
                    .status
                    .as_ref()
                    .and_then(|status| status.disruptions_allowed)
                    .unwrap_or(0),
            })
        };
        Input::Budgets(self.budgets.state().into_iter().filter_map(budget).collect())
    }

    fn cluster_facts(&self) -> Input {
        let nodes = self
            .nodes
            .state()
            .into_iter()
            .map(|node| (node.name_any(), node_facts(&node)));
        let roles = self
            .namespaces
            .state()
            .into_iter()
            .map(|it| (it.name_any(), it.annotations().get(ROLE).cloned()));
        Input::Cluster(nodes.collect(), roles.collect())
    }
}

async fn heard(notice: Option<Notice>, identity: &mut Identity, metrics: &Metrics) -> Result<Input, RunError> {
    match notice.ok_or_else(|| identity.ended("the subscription ended".to_owned()))? {
        Notice::Subscribed {
            framework_id, master, ..
        } => {
            identity.keep(&framework_id).await?;
            tracing::info!(%framework_id, master, "subscribed");
            metrics.subscribed.set(1);
            metrics.subscriptions.inc();
            Ok(Input::Subscribed)
        }
        Notice::Disconnected { master, reason } => {
            tracing::info!(master, reason, "disconnected from the master; pods keep running");
            metrics.subscribed.set(0);
            Ok(Input::Disconnected)
        }
        Notice::Event(event) => {
            metrics
                .offers
                .inc_by(event.offers.as_ref().map_or(0, |it| it.offers.len() as u64));
            metrics.updates.inc_by(u64::from(event.update.is_some()));
            Ok(Input::Mesos(event))
        }
        Notice::Ended { reason } => Err(identity.ended(reason)),
    }
}

/// Begins with each leadership, so that it has every pod that a former leader has launched a task for.
async fn follow_pods(cluster: Cluster, container_megabytes: u64, inputs: mpsc::Sender<Input>) {
    let mut events = watcher(Api::<Pod>::all(cluster.client()), crate::copies::watch_config())
        .default_backoff()
        .boxed();
    let facts = |pod: Pod| Facts::of(&pod, container_megabytes);
    let (mut listed, mut trouble) = (BTreeMap::new(), Recurring::default());
    while let Some(event) = events.next().await {
        let mut input = None;
        match event {
            Ok(watcher::Event::Init) => listed.clear(),
            Ok(watcher::Event::InitApply(pod)) => drop(listed.insert(pod.uid().unwrap_or_default(), facts(pod))),
            Ok(watcher::Event::InitDone) => input = Some(Input::Pods(std::mem::take(&mut listed))),
            Ok(watcher::Event::Apply(pod)) => input = Some(Input::Pod(Box::new(facts(pod)))),
            Ok(watcher::Event::Delete(pod)) => input = pod.uid().map(Input::PodGone),
            Err(error) if trouble.is_due(Instant::now()) => tracing::warn!(%error, "cannot watch pods; retrying"),
            Err(error) => tracing::debug!(%error, "restarting the pod watch"),
        }
        if let Some(input) = input
            && inputs.send(input).await.is_err()
        {
            return;
        }
    }
}

async fn follow_agents(config: Config, seams: Seams, stored: Store<Node>, inputs: mpsc::Sender<Input>) {
    let operator = listing::operator(&config, seams);
    let (mut given_up, mut trouble) = (BTreeSet::new(), Recurring::default());
    let mut agents = Arc::<Agents>::default();
    loop {
        match listing::list_agents(&operator).await {
            Ok(listed) => {
                agents = Arc::new(listed.with_recovered(&agents));
                if inputs.send(Input::Agents(Arc::clone(&agents))).await.is_err() {
                    return;
                }
                listing::give_up_dead(&stored, &agents, &operator, &mut given_up).await;
            }
            Err(error) if trouble.is_due(Instant::now()) => tracing::warn!(%error, "cannot list the agents; retrying"),
            Err(error) => tracing::debug!(%error, "cannot refresh the agent list"),
        }
        sleep(config.agents_interval).await;
    }
}

//! Replicas with the product's timers and automatic repair, each restarted as its process would be. For a paused clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use replicated_log::{Admin, MemoryStore, NodeId, Repair, ReplicaConfig, ReplicatedLog, Status};
use seams::Peek;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::gated::Gated;
use super::{PATIENCE, Recorder, command, configs, free_address, trace};

#[derive(Clone, Default)]
pub(crate) struct Run {
    pub(crate) repair: Repair,
    pub(crate) machine: Recorder,
    pub(crate) log: Option<ReplicatedLog<Recorder>>,
    /// Why it has ended for good.
    pub(crate) failure: Option<String>,
}

pub(crate) struct Supervised {
    pub(crate) network: Gated,
    pub(crate) configs: BTreeMap<NodeId, ReplicaConfig>,
    running: BTreeMap<NodeId, (JoinHandle<()>, Arc<Mutex<Run>>)>,
}

impl Supervised {
    /// Node 1 leads, and the command `before` is applied everywhere.
    pub(crate) async fn new(voters: u64, configure: impl Fn(&mut ReplicaConfig)) -> Supervised {
        trace();
        let (network, running) = Default::default();
        let configs = (1..).zip(configs(voters, None)).collect();
        let mut cluster = Supervised {
            network,
            configs,
            running,
        };
        for config in cluster.configs.values_mut() {
            config.timers = Default::default();
            configure(config);
        }
        (1..=voters).for_each(|node_id| cluster.start(node_id));
        cluster.write("before").await;
        cluster.all_have(&["before"]).await;
        cluster
    }

    /// With the settings of node 1.
    pub(crate) async fn join(&mut self, node_id: NodeId, configure: impl Fn(&mut ReplicaConfig)) {
        self.begin_join(node_id, configure);
        let votes = !self.configs[&node_id].is_learner && !self.configs[&node_id].is_spare;
        let has_joined = |it: Status| if votes { it.voters } else { it.learners }.contains_key(&node_id);
        self.until("it has joined", || has_joined(self.status(node_id))).await;
    }

    pub(crate) fn begin_join(&mut self, node_id: NodeId, configure: impl Fn(&mut ReplicaConfig)) {
        let mut config = self.configs[&1].clone();
        (config.node_id, config.listen, config.memory_store) = (node_id, free_address(), Some(MemoryStore::new()));
        config.advertise = config.listen.to_string();
        config.join = std::mem::take(&mut config.initial_members).into_values().collect();
        configure(&mut config);
        self.configs.insert(node_id, config);
        self.start(node_id);
    }

    pub(crate) fn start(&mut self, node_id: NodeId) {
        let (mut config, seams) = (self.configs[&node_id].clone(), self.network.seams(node_id));
        let shared = Arc::new(Mutex::new(Run::default()));
        let current = Arc::clone(&shared);
        let supervisor = async move {
            loop {
                let run = Run::default();
                (*current.lock().unwrap(), config.repair) = (run.clone(), Some(run.repair.clone()));
                let failure = match ReplicatedLog::open(config.clone(), seams.clone(), run.machine).await {
                    Ok(log) => {
                        current.lock().unwrap().log = Some(log.clone());
                        let fatal = log
                            .status()
                            .wait_for(|it| it.fatal.is_some())
                            .await
                            .unwrap()
                            .fatal
                            .clone();
                        log.shutdown(false).await;
                        fatal
                    }
                    Err(error) => Some(error.to_string()),
                };
                if !run.repair.needs_restart() {
                    return current.lock().unwrap().failure = failure;
                }
            }
        };
        self.running.insert(node_id, (tokio::spawn(supervisor), shared));
    }

    pub(crate) async fn kill(&mut self, nodes: &[NodeId]) {
        for node_id in nodes {
            let (log, (supervisor, _)) = (self.run(*node_id).log, self.running.remove(node_id).unwrap());
            supervisor.abort();
            assert!(!supervisor.await.is_err_and(|error| error.is_panic()));
            if let Some(log) = log {
                log.shutdown(false).await;
            }
        }
    }

    pub(crate) fn run(&self, node_id: NodeId) -> Run {
        self.running[&node_id].1.lock().unwrap().clone()
    }

    pub(crate) fn status(&self, node_id: NodeId) -> Status {
        self.run(node_id)
            .log
            .map(|log| log.status().peek().clone())
            .unwrap_or_default()
    }

    pub(crate) fn disk(&self, node_id: NodeId) -> MemoryStore {
        self.configs[&node_id].memory_store.clone().unwrap()
    }

    pub(crate) fn image(&self, node_id: NodeId) -> MemoryStore {
        let image = MemoryStore::new();
        image.copy_from(&self.disk(node_id));
        image
    }

    pub(crate) fn was_repaired(&self, node_id: NodeId) -> bool {
        self.disk(node_id)
            .files()
            .iter()
            .any(|path| path.starts_with("damaged"))
    }

    pub(crate) fn admin(&self) -> Admin {
        Admin::new(
            self.configs.values().map(|it| it.advertise.clone()).collect(),
            self.network.seams(99),
        )
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.running.keys().copied().find(|id| self.status(*id).is_leader())
    }

    pub(crate) async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let waiting = async {
            while !condition() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let state = |id: &NodeId| (self.status(*id), self.run(*id).repair.progress(), self.run(*id).failure);
        let is_met = timeout(PATIENCE, waiting).await.is_ok();
        assert!(
            is_met,
            "timed out until {what}: {:?}",
            Vec::from_iter(self.running.keys().map(state))
        );
    }

    /// Waits until a repair reports all these texts.
    pub(crate) async fn reports(&self, node_id: NodeId, texts: &[&str]) {
        let has_all = |progress: String| texts.iter().all(|text| progress.contains(text));
        self.until(texts[0], || self.run(node_id).repair.progress().is_some_and(has_all))
            .await;
    }

    pub(crate) async fn write(&self, text: &str) {
        for _ in 0..100 {
            self.until("there is a leader", || self.leader().is_some()).await;
            match self
                .run(self.leader().unwrap())
                .log
                .unwrap()
                .propose(command(text))
                .await
            {
                Ok(_) => return,
                Err(error) => assert!(error.is_certainly_not_proposed(), "{error}"),
            }
            sleep(Duration::from_millis(100)).await;
        }
        panic!("no leader accepts {text}");
    }

    pub(crate) async fn all_have(&self, commands: &[&str]) {
        let has = |id: &NodeId| self.status(*id).running && self.run(*id).machine.commands() == commands;
        self.until(&format!("all have {commands:?}"), || self.running.keys().all(has))
            .await;
    }
}

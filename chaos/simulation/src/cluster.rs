//! The simulated machines with their masters: starting, killing and watching them.
//!
//! Must never decide when; that is for the faults.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use client::MasterList;
use master_server::{DetectionConfig, Master, MasterConfig, RelaySettings, StoreSettings};
use replicated_log::MemoryStore;
use seams::Seams;
use tokio::sync::Notify;

use crate::imported;
use crate::network::{Net, WallClock, seams};
use crate::plan::Plan;
use crate::random::Random;

/// HTTP APIs and libprocess messages.
pub(crate) const HTTP_PORT: u16 = 5050;
/// Peers and administration.
pub(crate) const RAFT_PORT: u16 = 5150;
/// ZooKeeper clients.
pub(crate) const ZK_PORT: u16 = 2181;
/// Short enough for sessions to expire within a short run.
pub(crate) const ZK_SESSION_TIMEOUT: Duration = millis(1_500);

/// How a master ended that nobody killed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// It did not start.
    Refused(String),
    /// It declared itself broken.
    Failed(String),
    /// It was stopped in order.
    Stopped,
}

/// What is known of one machine from outside.
#[derive(Debug)]
pub(crate) struct Machine {
    /// Name in turmoil.
    pub(crate) name: String,
    /// Its address.
    pub(crate) address: Ipv4Addr,
    /// Node id of its master.
    pub(crate) node: u64,
    /// Its disk.
    pub(crate) store: MemoryStore,
    /// Its wall clock.
    pub(crate) clock: Arc<WallClock>,
    /// Counts starts of its master.
    pub(crate) start: u64,
    /// Counts wipes of its disk.
    pub(crate) disk: u64,
    /// Whether a master is to run here.
    pub(crate) up: bool,
    /// Whether its master is, or is to be, a member of the cluster.
    pub(crate) is_member: bool,
    /// Why its disk may be to blame if its master fails; empty for no reason.
    pub(crate) disk_fault: String,
    /// How its master ended, if it did by itself.
    pub(crate) ended: Option<Ended>,
    /// The master while it runs.
    pub(crate) master: Option<Arc<Master>>,
    stop: Arc<Notify>,
    pub(crate) config: MasterConfig,
    is_relay: bool,
    has_store: bool,
    /// Whether the other members know it by name.
    is_named: bool,
    seams: Seams,
}

/// A machine, shared with the software that runs on it.
#[derive(Clone, Debug)]
pub(crate) struct Shared(Arc<Mutex<Machine>>);

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Machine> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All machines that may run a master, by number in the network.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) machines: Vec<Shared>,
}

/// A number of milliseconds.
pub(crate) const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn config(plan: &Plan) -> MasterConfig {
    let mut config = MasterConfig::default();
    config.cluster = "simulated".to_owned();
    config.port = HTTP_PORT;
    config.raft_port = RAFT_PORT;
    config.updates_ahead = plan.updates_ahead;
    config.snapshot_every = plan.snapshot_every;
    config.entries_kept = plan.entries_kept;
    if let Some(timers) = plan.timers {
        config.raft_heartbeat = millis(timers.heartbeat);
        config.raft_election_min = millis(timers.election_min);
        config.raft_election_max = millis(timers.election_max);
    }
    if let Some(lifecycle) = &plan.lifecycle {
        return lifecycle.timeouts(config);
    }

    config.agent_ping_timeout = millis(300);
    config.max_agent_ping_timeouts = 3;
    config.agent_reregister_timeout = millis(2_500);
    config.allocation_interval = millis(150);
    config.heartbeat_interval = millis(1_000);
    config.follower_wait = millis(500);
    config.propose_timeout = plan.timers.map_or(config.propose_timeout, |_| millis(1_500));
    config
}

impl Cluster {
    /// Machines at the first addresses of the network; the first `plan.masters` are members.
    pub(crate) fn new(plan: &Plan, addresses: &[IpAddr], names: &[String], net: &Net) -> Result<Cluster> {
        let has_store = !plan.zk_workloads.is_empty();
        let detection =
            Some(DetectionConfig::at(ZK_PORT, "/mesos".parse()?)).filter(|_| has_store || plan.partial.is_some());
        let mut machines = Vec::new();
        for (host, (address, name)) in addresses.iter().zip(names).enumerate() {
            let IpAddr::V4(address) = *address else {
                bail!("{name} has the address {address}: expected IPv4")
            };
            let node = host as u64 + 1;
            let store = MemoryStore::with_seed(Random::of(plan.seed, &format!("disk/{name}")).next());
            store.set_latency(Duration::ZERO..=Duration::from_micros(plan.sync_max));
            let clock = Arc::new(WallClock::default());
            let random = Random::of(plan.seed, &format!("host/{name}"));
            machines.push(Shared(Arc::new(Mutex::new(Machine {
                name: name.clone(),
                address,
                node,
                store: store.clone(),
                seams: seams(net, host, &clock, random),
                clock,
                start: 0,
                disk: 0,
                up: false,
                is_member: false,
                disk_fault: String::new(),
                ended: None,
                master: None,
                stop: Arc::new(Notify::new()),
                has_store,
                is_named: plan.partial.is_some(),
                is_relay: plan.lifecycle.as_ref().is_some_and(|it| it.settings.has_relays),
                config: {
                    let mut config = config(plan);
                    config.node_id = node;
                    config.ip = address;
                    config.memory_store = Some(store);
                    config.detection = detection.clone();
                    config
                },
            }))));
        }
        let cluster = Cluster { machines };
        let members: BTreeMap<u64, String> = cluster.machines[..plan.masters]
            .iter()
            .map(|machine| machine.lock().raft_address())
            .collect();
        let initial_state = plan.imports.then(imported::state).transpose()?;
        for machine in &cluster.machines[..plan.masters] {
            let config = &mut machine.lock().config;
            config.initial_cluster = members.clone();
            config.initial_state.clone_from(&initial_state);
        }
        Ok(cluster)
    }

    /// All machines, as clients are told of them.
    pub(crate) fn master_list(&self) -> Result<MasterList> {
        Ok(self.addresses().join(",").parse()?)
    }

    /// The HTTP address of each machine.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.machines
            .iter()
            .map(|machine| machine.lock().http_address())
            .collect()
    }

    /// What runs on a machine: its master, if one is to run. Never ends by itself; the simulator ends it.
    pub(crate) async fn software(shared: Shared) -> turmoil::Result {
        let begun = {
            let machine = shared.lock();
            let begin = || (machine.config.clone(), machine.seams.clone(), machine.stop.clone());
            machine.up.then(begin)
        };
        let Some((mut config, seams, stop)) = begun else {
            return std::future::pending().await;
        };
        let mut settings = StoreSettings::default();
        settings.session_timeout_min = ZK_SESSION_TIMEOUT;

        config.store = shared.lock().has_store.then_some(settings);
        config.relay = shared.lock().is_relay.then(RelaySettings::default);
        let ended = match Master::open(config, seams).await {
            Err(error) => Ended::Refused(format!("{:#}", anyhow::Error::new(error))),
            Ok(master) => {
                let master = Arc::new(master);
                shared.lock().master = Some(master.clone());
                let failed = tokio::select! {
                    biased;
                    reason = master.failed() => Some(reason),
                    () = stop.notified() => None,
                };
                match failed {
                    Some(reason) => Ended::Failed(reason),
                    None => {
                        shared.lock().master = None;
                        alone(master).await.shutdown(true).await;
                        Ended::Stopped
                    }
                }
            }
        };
        shared.lock().ended = Some(ended);
        std::future::pending().await
    }
}

/// Waits until nobody else looks at a master.
async fn alone(mut master: Arc<Master>) -> Master {
    loop {
        match Arc::try_unwrap(master) {
            Ok(master) => return master,
            Err(shared) => master = shared,
        }
        tokio::time::sleep(millis(1)).await;
    }
}

impl Machine {
    /// Whether it starts as one that joins.
    pub(crate) fn is_joining(&self) -> bool {
        !self.config.join.is_empty()
    }

    /// Node id and Raft address.
    pub(crate) fn raft_address(&self) -> (u64, String) {
        let host = if self.is_named {
            self.name.clone()
        } else {
            self.address.to_string()
        };
        (self.node, format!("{host}:{RAFT_PORT}"))
    }

    /// HTTP address.
    pub(crate) fn http_address(&self) -> String {
        format!("{}:{HTTP_PORT}", self.address)
    }

    /// Before its master is started.
    pub(crate) fn prepare(&mut self) {
        self.up = true;
        self.start += 1;
        self.ended = None;
        self.master = None;
        self.stop = Arc::new(Notify::new());
    }

    /// After its master was killed.
    pub(crate) fn down(&mut self) {
        self.up = false;
        self.ended = None;
        self.master = None;
    }

    /// Asks its master to stop.
    pub(crate) fn ask_to_stop(&self) {
        self.stop.notify_one();
    }

    /// The next start is that of a new member with this id, which joins through any of `members` (Raft addresses).
    pub(crate) fn become_new_member(&mut self, node: u64, members: Vec<String>) {
        self.node = node;
        self.disk += 1;
        self.disk_fault.clear();
        self.store.wipe();
        self.config.node_id = node;
        self.config.initial_cluster = BTreeMap::new();
        self.config.initial_state = None;
        self.config.join = members;
    }
}

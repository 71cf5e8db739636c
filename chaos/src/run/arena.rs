//! Everything a fault may lay hands on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use client::{Encoding, MasterList, Operator};
use futures_util::future::join_all;
use serde::Deserialize;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::Cluster;
use super::cluster::master::Master;
use super::config::Config;
use super::disks::Disk;
use super::network::wires::Wires;
use super::network::{Host, Switchboard};
use super::partial::Hosts;
use crate::history::Recorder;
use crate::hollow::Admission;
use crate::random::Random;
use crate::workload::FrameworkKills;

/// Limit of one look at one master, which is on this machine.
const LOOK_LIMIT: Duration = Duration::from_millis(500);
/// Pause between two looks while something is awaited.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// What a replica says about itself at `/raft/status`; what is not needed here is left out.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RaftStatus {
    pub(crate) node_id: u64,
    pub(crate) term: u64,
    pub(crate) role: String,
    pub(crate) leader: Option<u64>,
    pub(crate) last_log: Option<u64>,
    pub(crate) committed: Option<Position>,
    pub(crate) applied: Option<Position>,
    pub(crate) snapshot: Option<Position>,
    pub(crate) purged: Option<Position>,
    pub(crate) voters: BTreeMap<u64, String>,
    pub(crate) learners: BTreeMap<u64, String>,
    pub(crate) state_hash: StateHash,
}

/// A position in the log.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(crate) struct Position {
    pub(crate) index: u64,
}

/// The hash of what is applied.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct StateHash {
    pub(crate) applied_index: u64,
    pub(crate) hash: String,
}

/// The cluster, its network, the history and ways to look.
pub(crate) struct Arena {
    pub(crate) config: Arc<Config>,
    pub(crate) cluster: Cluster,
    pub(crate) switchboard: Arc<Switchboard>,
    /// The network, where it is the system's own.
    pub(crate) wires: Option<Arc<Wires>>,
    /// The disk of each place.
    pub(crate) disks: Vec<Disk>,
    /// Only in a run with partial failures.
    pub(crate) hosts: Option<Arc<Hosts>>,
    /// Shared by the partial failures in force, so that their end can be awaited.
    pub(crate) partial_failures: Arc<RwLock<()>>,
    pub(crate) recorder: Recorder,
    pub(crate) framework_kills: FrameworkKills,
    /// Where clients find the masters.
    pub(crate) masters: MasterList,
    /// Shared by all hollow agents.
    pub(crate) admission: Admission,
    /// Shared by the faults of masters and links, and taken exclusively by what needs a cluster without them.
    pub(crate) calm: Arc<RwLock<()>>,
    /// Numbers the operator's procedures on masters, which the history lists among the faults.
    pub(crate) next_procedure: AtomicU64,
    /// How many were picked to be killed.
    victims: AtomicU64,
    /// Asks masters themselves, past their proxies.
    direct: Operator,
}

impl Arena {
    pub(crate) fn new(
        config: Arc<Config>,
        cluster: Cluster,
        switchboard: Arc<Switchboard>,
        wires: Option<Arc<Wires>>,
        disks: Vec<Disk>,
        recorder: Recorder,
    ) -> anyhow::Result<Self> {
        let mut masters: MasterList = match &config.cluster {
            Some(given) => given.clone(),
            None => cluster.master_list().parse()?,
        };
        let mut agent_credential = config
            .cluster_for_agents
            .as_ref()
            .unwrap_or(&masters)
            .credential()
            .cloned();
        if let Some(security) = &cluster.security {
            let network = security.secure(masters.seams())?.network;
            masters = masters
                .with_network(network)
                .with_credential(Some(security.client_credential()));
            agent_credential = Some(security.agent_credential());
        }
        Ok(Arena {
            direct: Operator::new(&masters, Encoding::Json, masters.seams()).with_limit(LOOK_LIMIT),
            admission: Admission::new(agent_credential.as_ref()),
            masters,
            config,
            cluster,
            switchboard,
            wires,
            disks,
            hosts: None,
            partial_failures: Arc::default(),
            recorder,
            framework_kills: FrameworkKills::default(),
            calm: Arc::default(),
            next_procedure: AtomicU64::new(u64::from(u32::MAX)),
            victims: AtomicU64::new(0),
        })
    }

    /// Resets every connection for which `matches`, given who opened it and to whom; returns how many there were.
    pub(crate) async fn reset(&self, matches: impl Fn(Host, Host) -> bool) -> anyhow::Result<usize> {
        match &self.wires {
            Some(wires) => wires.reset(matches).await,
            None => Ok(self.switchboard.reset(matches)),
        }
    }

    /// Makes the rules of the switchboard hold for as long as this is awaited; returns only what went wrong.
    pub(crate) async fn enforce(&self) -> anyhow::Error {
        match &self.wires {
            Some(wires) => match wires.enforce(&self.switchboard).await {
                Err(error) => error,
            },
            // Proxies look at them for every byte.
            None => std::future::pending().await,
        }
    }

    /// What a master answers past its proxy; `None` when it does not.
    pub(crate) async fn get(&self, master: &Master, path: &str) -> Option<bytes::Bytes> {
        self.get_from(&master.address.inner_http().to_string(), path).await
    }

    /// What is answered at an address, `host:port`; `None` when nothing is.
    pub(crate) async fn get_from(&self, address: &str, path: &str) -> Option<bytes::Bytes> {
        timeout(LOOK_LIMIT, self.direct.get_from(address, path))
            .await
            .ok()?
            .ok()
    }

    /// What a master says about itself.
    pub(crate) async fn status(&self, master: &Master) -> Option<RaftStatus> {
        serde_json::from_slice(&self.get(master, "/raft/status").await?).ok()
    }

    /// What every member that answers says about itself.
    pub(crate) async fn statuses(&self) -> Vec<(&Master, RaftStatus)> {
        let asked = self.cluster.members().map(|master| async move {
            let status = self.status(master).await?;
            Some((master, status))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The master that leads in the highest term, if any does.
    pub(crate) async fn leader(&self) -> Option<&Master> {
        self.leadership().await.map(|(master, _)| master)
    }

    /// The same, with what it says.
    pub(crate) async fn leadership(&self) -> Option<(&Master, RaftStatus)> {
        let statuses = self.statuses().await;
        let leaders = statuses.into_iter().filter(|(_, status)| status.role == "leader");
        leaders.max_by_key(|(_, status)| status.term)
    }

    /// How many members should be voters.
    pub(crate) fn voter_count(&self) -> usize {
        self.cluster.members().count().saturating_sub(self.config.spares)
    }

    /// The members that are not spares. The autopilot decides which those are, so none are known without a leader.
    pub(crate) async fn voters(&self) -> Vec<&Master> {
        let mut members = Vec::from_iter(self.cluster.members());
        if self.config.spares > 0 {
            let voters = self.leadership().await.map(|(_, it)| it.voters).unwrap_or_default();
            members.retain(|member| voters.contains_key(&member.node_id()));
        }
        members
    }

    /// A running member to kill: two times of three the leader, if there is one.
    pub(crate) async fn pick_victim(&self, dice: &mut Random) -> Option<(&Master, bool)> {
        let aims_at_leader = self.victims.fetch_add(1, Ordering::Relaxed) % 3 != 2;
        self.pick(aims_at_leader, dice).await
    }

    /// A running member: half of the times the leader, if there is one. The flag says whether it leads.
    pub(crate) async fn pick_master(&self, dice: &mut Random) -> Option<(&Master, bool)> {
        let aims_at_leader = dice.coin();
        self.pick(aims_at_leader, dice).await
    }

    async fn pick(&self, aims_at_leader: bool, dice: &mut Random) -> Option<(&Master, bool)> {
        let leader = self.leader().await;
        if let (true, Some(leader)) = (aims_at_leader, leader) {
            return Some((leader, true));
        }
        let mut running = Vec::new();
        for master in self.cluster.members() {
            let leads = leader.is_some_and(|leader| leader.place == master.place);
            if !leads && master.is_running().await {
                running.push(master.place);
            }
        }
        let place = dice.pick(&running).cloned()?;
        self.cluster.masters.get(place).map(|master| (master, false))
    }

    /// The masters of a cluster that is given, `host:port`.
    pub(crate) fn given(&self) -> Vec<String> {
        let given = self.config.cluster.as_ref();
        given.map(|cluster| cluster.addresses().to_vec()).unwrap_or_default()
    }

    /// The leader of a cluster that is given, by what its masters say.
    pub(crate) async fn given_leader(&self) -> Option<String> {
        for master in self.given() {
            if let Some(leader) = self.direct.finder().ask(&master).await {
                return Some(leader);
            }
        }
        None
    }

    /// Waits for at most `limit` until `is_so` of what all members that answer say; whether it became so.
    pub(crate) async fn await_statuses(
        &self,
        limit: Duration,
        mut is_so: impl FnMut(&[(&Master, RaftStatus)]) -> bool,
    ) -> bool {
        let deadline = Instant::now() + limit;
        loop {
            if is_so(&self.statuses().await) {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Waits until the member at this place follows or leads; whether it came to that.
    pub(crate) async fn await_back(&self, place: usize, limit: Duration) -> bool {
        self.await_statuses(limit, |statuses| {
            let of_place = statuses.iter().find(|(master, _)| master.place == place);
            of_place.is_some_and(|(_, status)| status.leader.is_some())
        })
        .await
    }
}

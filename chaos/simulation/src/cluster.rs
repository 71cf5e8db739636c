//! The simulated machines that may run a master, and their flags.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use client::MasterList;
use master_server::{DetectionConfig, Master, MasterConfig, Protection, RelaySettings, SecretsKeys, StoreSettings};
use proto::v1::DomainInfo;
use proto::v1::domain_info::FaultDomain;
use replicated_log::{MemoryStore, Repair, Status};
use seams::Seams;
use tokio::sync::{Notify, watch};

use crate::checks::{Harm, Reached, Rollback, Severity};
use crate::faults::Image;
use crate::imported;
use crate::network::{HostId, Net, WallClock, address_of, seams};
use crate::plan::{Plan, RealAgents};
use crate::random;

/// HTTP APIs and libprocess messages.
pub(crate) const HTTP_PORT: u16 = 5050;
/// Peers and administration.
pub(crate) const RAFT_PORT: u16 = 5150;
/// ZooKeeper clients.
pub(crate) const ZK_PORT: u16 = 2181;
/// Short enough for sessions to expire within a short run.
pub(crate) const ZK_SESSION_TIMEOUT: Duration = millis(1_500);
/// In place of ten minutes.
const REPLACE_VOTER_AFTER: Duration = millis(5_000);

/// A number of milliseconds.
pub(crate) const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(crate) fn http_address(host: HostId) -> String {
    format!("{}:{HTTP_PORT}", address_of(host))
}

pub(crate) fn master_list(hosts: impl IntoIterator<Item = HostId>) -> Result<MasterList> {
    Ok(Vec::from_iter(hosts.into_iter().map(http_address)).join(",").parse()?)
}

/// How a master ended that was not killed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// It did not start.
    Refused(String),
    /// It declared itself broken.
    Failed(String),
    /// It was stopped in order.
    Stopped,
}

/// One run of `mesoraft master`.
#[derive(Default)]
pub(crate) struct Process {
    pub(crate) started_at: u64,
    /// From the end of its start until it stops.
    pub(crate) master: RefCell<Option<(Rc<Master>, watch::Receiver<Status>)>>,
    pub(crate) repair: Repair,
    /// Set whenever a repair may have advanced, and taken by the sampler.
    pub(crate) is_repairing: Cell<bool>,
    pub(crate) has_flipped_bit: Cell<bool>,
    pub(crate) has_led: Cell<bool>,
    pub(crate) was_sampled: Cell<bool>,
    pub(crate) is_stopping: Cell<bool>,
    pub(crate) stop: Notify,
    pub(crate) ended: Cell<Option<Ended>>,
}

impl Process {
    pub(crate) async fn run(self: Rc<Self>, mut config: MasterConfig, seams: Seams) {
        config.repair = Some(self.repair.clone());
        let mut opening = Master::open(config, seams);
        let opening = poll_fn(|context| {
            let poll = opening.as_mut().poll(context);
            self.is_repairing.update(|was| was || self.repair.progress().is_some());
            poll
        });
        let ended = tokio::select! {
            biased;
            opened = opening => match opened {
                Ok(master) => self.serve(Rc::new(master)).await,
                Err(error) => Ended::Refused(format!("{:#}", anyhow::Error::new(error))),
            },
            () = self.stop.notified() => Ended::Stopped,
        };
        self.ended.set(Some(ended));
    }

    async fn serve(&self, mut master: Rc<Master>) -> Ended {
        let mut status = master.status();
        status.mark_changed();
        self.master.replace(Some((master.clone(), status)));
        tokio::select! {
            biased;
            reason = master.failed() => return Ended::Failed(reason),
            () = self.stop.notified() => self.master.take(),
        };
        // A request for a snapshot may still hold it.
        loop {
            match Rc::try_unwrap(master) {
                Ok(master) => break master.shutdown(true).await,
                Err(shared) => master = shared,
            }
            tokio::time::sleep(millis(5)).await;
        }
        Ended::Stopped
    }
}

pub(crate) struct Machine {
    pub(crate) raft_address: String,
    pub(crate) store: MemoryStore,
    pub(crate) clock: Arc<WallClock>,
    pub(crate) seams: Seams,
    pub(crate) config: MasterConfig,
    /// What it had before its present role, oldest first.
    pub(crate) former_configs: Vec<MasterConfig>,
    /// What it starts with by mistake.
    pub(crate) outdated_config: Option<MasterConfig>,
    /// Whether the operator counts it as a member.
    pub(crate) is_member: bool,
    /// Whether its service stays enabled although it is no member.
    pub(crate) is_forgotten: bool,
    pub(crate) process: Option<Rc<Process>>,
    /// When the service manager starts it again.
    pub(crate) restart_at: Option<u64>,
    pub(crate) starts: u64,
    /// Counts the times that its data may have gone back.
    pub(crate) disks: u64,
    /// Counts the repairs that have superseded all earlier images.
    pub(crate) incarnation: u64,
    /// The last one that was seen, perhaps of an earlier process.
    pub(crate) status: Status,
    /// The counts of the events that the sampler follows, in this process.
    pub(crate) events: [u64; 5],
    pub(crate) last_exit: String,
    /// What it has not yet recovered from.
    pub(crate) harm: Option<Harm>,
    /// Whether it has not run since it lost power.
    pub(crate) may_be_torn: bool,
    /// When its log last got further, and the number of its disk's operations then.
    pub(crate) written_at: u64,
    pub(crate) operations: u64,
    /// The number of its disk's operations after which an injected error is spent.
    pub(crate) disk_fails_until: Option<u64>,
    pub(crate) reached: Reached,
    pub(crate) rollback: Option<Rollback>,
    /// The earliest time to which its files have ever gone back.
    pub(crate) went_back_to: u64,
    /// When its last process ended.
    pub(crate) stopped_at: u64,
    /// When the operator has started or promoted it as a further voter.
    pub(crate) wants_vote_since: Option<u64>,
    /// The writes of the ledger whose commit its disk has recorded. Only faults and the operator remove any.
    pub(crate) kept: BTreeSet<u64>,
    pub(crate) images: Vec<Image>,
    pub(crate) unmounted: Option<Image>,
    /// Since when it has been running without any fault.
    pub(crate) well_since: Option<u64>,
}

impl Machine {
    pub(crate) fn node(&self) -> u64 {
        self.config.node_id
    }

    /// While it serves.
    pub(crate) fn master(&self) -> Option<Rc<Master>> {
        let master = self.process.as_ref()?.master.borrow();
        Some(master.as_ref().filter(|_| self.status.running)?.0.clone())
    }

    pub(crate) fn leads(&self) -> bool {
        self.status.is_leader() && self.master().is_some()
    }

    pub(crate) fn severity(&self) -> Option<Severity> {
        self.harm.as_ref().map(|harm| harm.severity)
    }

    /// Empties it for a new role.
    pub(crate) fn reinstall(&mut self) {
        self.former_configs.push(self.config.clone());
        self.store.wipe();
        self.disks += 1;
        (self.kept, self.images, self.unmounted, self.harm) = Default::default();
        (self.status, self.outdated_config, self.reached, self.rollback) = Default::default();
        self.wants_vote_since = None;
        (self.config.initial_cluster, self.config.initial_state, self.config.join) = Default::default();
    }
}

/// A file that masters and agents read if they [use tickets](Plan::has_tickets).
pub(crate) fn secret(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "secrets", name].iter().collect()
}

/// With them, masters also encrypt their backups.
pub(crate) fn secrets_keys() -> Result<SecretsKeys, String> {
    SecretsKeys::read(&secret("key"))
}

/// The flags that all masters share.
fn shared_config(plan: &Plan) -> Result<MasterConfig> {
    let mut config = MasterConfig {
        cluster: "simulated".to_owned(),
        updates_ahead: plan.updates_ahead,
        ..MasterConfig::default()
    };
    (config.snapshot_every, config.entries_kept) = (plan.snapshot_every, plan.entries_kept);
    config.replace_voter_after = REPLACE_VOTER_AFTER;
    config.supported_version -= u32::from(plan.topology.is_outdated);
    config.relay = plan.topology.has_relays.then(RelaySettings::default);
    if !plan.zk_workloads.is_empty() {
        config.store.insert(StoreSettings::default()).session_timeout_min = ZK_SESSION_TIMEOUT;
    }
    if config.store.is_some() || matches!(plan.real_agents, RealAgents::Canary(_)) {
        config.detection = Some(DetectionConfig::at(ZK_PORT, "/mesos".parse()?));
    }
    if plan.has_tickets {
        config.credentials = Some(secret("credentials"));
        config.secrets_keys = secrets_keys().map_err(anyhow::Error::msg)?;
        // Masters issue tickets only if they believe that their network is encrypted.
        config.encryption.api = Protection::Required;
    }
    if let Some(timers) = plan.timers {
        [
            config.raft_heartbeat,
            config.raft_election_min,
            config.raft_election_max,
        ] = timers;
    }
    let timeouts = match plan.real_agents {
        RealAgents::Operated(_) => [1_000, 5_000, 300],
        RealAgents::None if !plan.workloads.is_empty() => {
            (config.heartbeat_interval, config.follower_wait) = (millis(1_000), millis(500));
            config.propose_timeout = plan.timers.map_or(config.propose_timeout, |_| millis(1_500));
            [300, 2_500, 150]
        }
        _ => return Ok(config),
    };
    [
        config.agent_ping_timeout,
        config.agent_reregister_timeout,
        config.allocation_interval,
    ] = timeouts.map(millis);
    config.max_agent_ping_timeouts = 3;
    Ok(config)
}

fn domain(zone: usize) -> DomainInfo {
    let mut domain = FaultDomain::default();
    (domain.region.name, domain.zone.name) = ("region".to_owned(), format!("zone-{zone}"));
    DomainInfo {
        fault_domain: Some(domain),
    }
}

/// All machines, none of them running.
pub(crate) fn machines(plan: &Plan, net: &Net) -> Result<Vec<Machine>> {
    let (topology, shared) = (&plan.topology, shared_config(plan)?);
    let initial_state = plan.imports.then(imported::state).transpose()?;
    let raft_address = |host| match topology.has_names {
        true => format!("{}:{RAFT_PORT}", net.name(host)),
        false => format!("{}:{RAFT_PORT}", address_of(host)),
    };
    let machine = |host: HostId| {
        let store = MemoryStore::with_seed(random::stream(plan.seed, &format!("disk/{host}")).next_u64());
        store.set_latency(Duration::ZERO..=Duration::from_micros(plan.sync_max));
        let (mut config, clock) = (shared.clone(), Arc::default());
        (config.node_id, config.ip, config.memory_store) = (host as u64 + 1, address_of(host), Some(store.clone()));
        config.raft_advertise = Some(raft_address(host));
        config.domain = topology.zone(host).map(domain);
        config.hold_cluster_version = topology.holder == Some(host);
        if host >= topology.founders {
            config.join = (0..topology.voters)
                .filter(|other| *other != host)
                .map(raft_address)
                .collect();
            config.spare = (topology.voters..topology.voters + topology.spares).contains(&host);
            config.is_learner = host >= topology.voters + topology.spares;
        } else {
            config.initial_state.clone_from(&initial_state);
            config.initial_cluster = (1..).zip((0..topology.founders).map(raft_address)).collect();
        }
        Machine {
            raft_address: raft_address(host),
            seams: seams(net, host, &clock, random::stream(plan.seed, &format!("host/{host}"))),
            store,
            clock,
            config,
            former_configs: Vec::new(),
            outdated_config: None,
            is_member: host < topology.members(),
            is_forgotten: false,
            process: None,
            restart_at: None,
            starts: 0,
            disks: 0,
            incarnation: 0,
            status: Status::default(),
            events: Default::default(),
            last_exit: String::new(),
            harm: None,
            may_be_torn: false,
            written_at: 0,
            operations: 0,
            disk_fails_until: None,
            reached: Reached::default(),
            rollback: None,
            went_back_to: u64::MAX,
            stopped_at: 0,
            wants_vote_since: None,
            kept: BTreeSet::new(),
            images: Vec::new(),
            unmounted: None,
            well_since: None,
        }
    };
    Ok(plan.hosts().machines.map(machine).collect())
}

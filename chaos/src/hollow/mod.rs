//! Hollow agents: they speak the agent protocol and hold tasks that do nothing.
//!
//! A [`Fleet`] is cut into shards, each with one port of its own and up to [`FleetConfig::agents_per_port`] agents, told
//! apart by their actor ids `slave(1)`, `slave(2)` …; a shard is one loop over a mailbox. What one agent does is in
//! `agent.rs`, without I/O; `shard.rs` does the sending. `control.rs` kills, restarts and pauses them, `observe.rs` writes
//! down what they see.
//!
//! A launched task is STARTING, then RUNNING, and FINISHED after a set time or on demand; updates are sent one at a time
//! per task, repeated until acknowledged. A launch that arrives twice is one task, unless the agent is to be as unmodified ones are
//! ([`FleetConfig::mixes_kinds`]). Agents follow the leading master and
//! reregister with all they hold.

mod admission;
mod agent;
pub(crate) mod authenticatee;
mod control;
mod counts;
mod life;
mod observe;
mod operations;
mod shard;
#[cfg(test)]
mod tests;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::{Encoding, LeaderFinder, MasterList, Operator};
use libprocess::Upid;
use proto::v1::Resource;
use seams::{Seams, TlsStatistics};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tracing::info;

pub(crate) use self::admission::Admission;
pub use self::agent::{ExecutorAction, HollowExecutor};
use self::control::{Common, Host};
pub use self::counts::{Counts, Snapshot};
use self::shard::Mail;
use crate::history::Recorder;

/// The reason in a history for the end of an agent that was told to stop.
pub(crate) const SHUT_DOWN: &str = "the master shut it down";

/// Messages that wait for one shard; a sender then waits, which slows its connection.
const MAILBOX_MAX: usize = 10_000;
/// Ends of links that wait for one shard.
const EXITED_MAX: usize = 64;
/// Suspicions that wait to be looked into; one of each shard about the same leader is worth no more than the first.
const SUSPICIONS_MAX: usize = 64;
/// Pause after a leader did not say who it is.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Longest time to ask a leader for its pid.
const GET_MASTER_LIMIT: Duration = Duration::from_secs(2);

/// What a fleet is.
#[derive(Clone, Debug)]
pub struct FleetConfig {
    /// Members of the cluster. The agents authenticate with its credential, if it has one.
    pub masters: MasterList,
    /// Address the fleet listens at and tells the master.
    pub ip: Ipv4Addr,
    /// Chooses the port of a host; 0, as by default, is any free one. While a host is dead, somebody's outgoing connection may take
    /// such a port: hosts that come back need reserved ones.
    pub ports: fn() -> u16,
    /// Number of agents.
    pub agents: usize,
    /// Agents that share a port, an outbound connection and a loop; at least 1. More ports spread the load, and keep
    /// what waits for one connection small when everybody reregisters.
    pub agents_per_port: usize,
    /// Resources of each agent.
    pub resources: Vec<Resource>,
    /// Beginning of the host names, which are `<prefix>-<number>`.
    pub hostname_prefix: String,
    /// Time from RUNNING to FINISHED; `None`: tasks run until they are told otherwise.
    pub task_duration: Option<Duration>,
    /// Whether tasks send TASK_STARTING before TASK_RUNNING, as command tasks do.
    pub starting_updates: bool,
    /// Registrations are spread over this time, as real agents spread theirs (1 s). Zero: all at once.
    pub registration_spread: Duration,
    /// Address the ports are bound to, where that is not `ip`.
    pub listen_ip: Option<Ipv4Addr>,
    /// Whether a task lives as its command says (`sleep 2`, `exit 1`, `sleep 2; exit 1`) instead of `task_duration`.
    pub heeds_commands: bool,
    /// Whether an agent that the master shuts down is started again, under a new id and without tasks.
    pub rises_again: bool,
    /// Whether the agents offer revocable resources too, of another amount each time they register.
    pub oversubscribes: bool,
    /// Whether every second agent takes a launch for another task each time it comes, as unmodified agents of Mesos do, and says so.
    pub mixes_kinds: bool,
    /// Whether all do.
    pub are_unmodified: bool,
    /// How many times faster than real agents these register again and repeat their updates; at least 1.
    pub pace: u32,
    /// Takes what the agents see and report; nothing is written down without it. The agents' names are their host names.
    pub observer: Option<Recorder>,
    /// Simulates each custom executor that a framework launches.
    pub new_executor: Option<fn() -> Box<dyn HollowExecutor>>,
    /// Gives each host its own address, and the credential and the listening network of its own list.
    pub identities: Vec<(Ipv4Addr, MasterList)>,
}

impl FleetConfig {
    fn hostname(&self, number: usize) -> String {
        format!("{}-{}", self.hostname_prefix, number + 1)
    }

    /// `agents` agents at 127.0.0.1 with these resources each, the rest by default.
    pub fn new(masters: MasterList, agents: usize, resources: Vec<Resource>) -> Self {
        FleetConfig {
            masters,
            ip: Ipv4Addr::LOCALHOST,
            ports: any_port,
            agents,
            agents_per_port: 1000,
            resources,
            hostname_prefix: "hollow".to_owned(),
            task_duration: None,
            starting_updates: true,
            registration_spread: Duration::ZERO,
            listen_ip: None,
            heeds_commands: false,
            rises_again: false,
            oversubscribes: false,
            mixes_kinds: false,
            are_unmodified: false,
            pace: 1,
            observer: None,
            new_executor: None,
            identities: Vec::new(),
        }
    }
}

/// Leaves the choice to the system.
pub fn any_port() -> u16 {
    0
}

/// The master the fleet follows.
#[derive(Clone, Debug)]
struct Leader {
    pid: Upid,
    /// As it was found, `host:port`.
    address: String,
    accepts_digests: bool,
}

/// A running fleet. Dropping it closes every connection at once, as if all hosts had died.
#[derive(Debug)]
pub struct Fleet {
    common: Common,
    hosts: Vec<Mutex<Host>>,
    follower: JoinHandle<()>,
    sends_digests: Arc<AtomicBool>,
}

impl Fleet {
    /// Starts to listen and to register.
    ///
    /// # Errors
    /// Those of binding a port.
    pub async fn start(config: FleetConfig, seams: Seams) -> io::Result<Fleet> {
        let admission = Admission::new(config.masters.credential());
        Self::start_as(config, seams, admission).await
    }

    /// Like [`Fleet::start`], with the credential of `admission`.
    pub(crate) async fn start_as(config: FleetConfig, seams: Seams, admission: Admission) -> io::Result<Fleet> {
        let (suspicion, suspicions) = mpsc::channel(SUSPICIONS_MAX);
        let (leader_sender, leader) = watch::channel(None);
        let common = Common {
            config,
            admission,
            seams: seams.clone(),
            counts: Arc::default(),
            suspicion: suspicion.clone(),
            leader,
        };
        let mut hosts = Vec::new();
        let mut first = 0;
        while first < common.config.agents {
            let count = common.config.agents_per_port.max(1).min(common.config.agents - first);
            let mut host = Host::new(
                first..first + count,
                (common.config.ports)(),
                common.config.identities.get(hosts.len()).cloned(),
            );
            host.start(&common).await?;
            hosts.push(Mutex::new(host));
            first += count;
        }
        let finder = LeaderFinder::new(&common.config.masters, seams.clone()).for_links(hosts.len());
        let sends_digests = Arc::new(AtomicBool::new(true));
        let follower = seams::spawn(follow_leader(
            finder,
            seams,
            suspicion,
            suspicions,
            leader_sender,
            sends_digests.clone(),
        ));
        Ok(Fleet {
            common,
            hosts,
            follower,
            sends_digests,
        })
    }

    /// Whether the next leaders get digests, as by default, or all tasks, as from the agents of Apache Mesos.
    pub fn send_digests(&self, enabled: bool) {
        self.sends_digests.store(enabled, Ordering::Relaxed);
    }

    /// What happens, counted over the whole fleet.
    pub fn counts(&self) -> &Arc<Counts> {
        &self.common.counts
    }

    /// Handshakes and spare connections of the whole fleet; `None` without TLS.
    pub fn tls_statistics(&self) -> Option<TlsStatistics> {
        self.common.seams.network.tls_statistics()
    }

    /// Lets every running task finish; returns when all agents were told.
    pub async fn finish_all_tasks(&self) {
        for host in &self.hosts {
            host.lock().await.mail(Mail::FinishAll).await;
        }
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.follower.abort();
        for host in &mut self.hosts {
            host.get_mut().abort();
        }
    }
}

/// Publishes the pid of the leading master; anew also when the same master leads again, or was suspected in vain. It never goes back to
/// an earlier leadership: what agents read of ZooKeeper, or of the detection port, does not either.
async fn follow_leader(
    finder: LeaderFinder,
    seams: Seams,
    suspicion: mpsc::Sender<String>,
    mut suspicions: mpsc::Receiver<String>,
    leader: watch::Sender<Option<Leader>>,
    sends_digests: Arc<AtomicBool>,
) {
    let mut changes = finder.leaderships();
    loop {
        let address = changes.next(&mut suspicions).await;
        match pid_of(&address, changes.term(), &finder, &seams).await {
            Some(pid) => {
                info!(%pid, "following the leading master");
                // What other shards have said of the same loss would make all agents register once more.
                while suspicions.try_recv().is_ok() {}
                let accepts_digests = sends_digests.load(Ordering::Relaxed) && finder.accepts_digests(&address);
                leader.send_replace(Some(Leader {
                    pid,
                    address,
                    accepts_digests,
                }));
            }
            None => {
                sleep(RETRY_PAUSE).await;
                if suspicion.try_send(address).is_err() {
                    info!("leader detection is already pending");
                }
            }
        }
    }
}

/// The pid that agents follow: our masters have a name of their own in each term, `master(TERM)`, others are `master`.
async fn pid_of(address: &str, term: Option<u64>, finder: &LeaderFinder, seams: &Seams) -> Option<Upid> {
    let actor = term.map_or_else(|| "master".to_owned(), |term| format!("master({term})"));
    if let Some(address) = finder.pid_address(address) {
        return Some(Upid::new(actor, address));
    }
    let masters: MasterList = address.parse().ok()?;
    let operator = Operator::new(&masters, Encoding::Protobuf, seams.clone()).with_limit(GET_MASTER_LIMIT);
    let address = Upid::parse(&operator.get_master().await.ok()?.pid?)?.address;
    Some(Upid::new(actor, address))
}

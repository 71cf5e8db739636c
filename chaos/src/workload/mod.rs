//! Workloads: clients that use a cluster through its public APIs and write down everything they do and see.
//!
//! Each runs unchanged in the simulator and against real processes: network, clock and randomness come from the
//! [`World`], choices from its seed. A workload runs until it is stopped, then finishes what it has open within
//! [`Options::closing`]. What the cluster refuses or leaves unknown is in the history and never an error; a
//! [`HarnessError`] means that the run says nothing about the cluster.
//!
//! Names in a history: a framework, agent or subscriber sees under its own name, such as `tasks-0`; each of its calls that
//! can be under way beside others is made by a lane of it, such as `tasks-0/lane-1`.
//!
//! Must never judge what it sees, and never retry a call under the id of the first.

pub(crate) mod agents;
mod events;
mod frameworks;
mod reads;
mod registers;
mod reservations;
mod roles_on_agents;
mod scribe;
pub(crate) mod sights;
mod tasks;
#[cfg(test)]
mod tests;
pub(crate) mod upkeep;
mod volumes;
mod zookeeper;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::time::Duration;

use client::{MasterList, SchedulerConfigError};
use seams::Seams;
use strum::{Display, EnumMessage, EnumString, IntoStaticStr, VariantArray};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use self::agents::fleet;
pub(crate) use self::registers::write_weight;
pub(crate) use self::scribe::{Scribe, done, of_failed_write};
pub(crate) use self::sights::hex;
pub use self::zookeeper::ZkOptions;

use crate::history::Recorder;
use crate::hollow::any_port;

/// Beginning of the host names of the agents that the lifecycle operator reinstalls. Workloads leave them alone, since
/// their checkers do not know what the operator does.
pub const OPERATED_HOSTS: &str = "operated-";
/// The filter with which their offers are declined.
const FOREIGN_OFFER: proto::v1::Filters = proto::v1::Filters {
    refuse_seconds: Some(3600.0),
};

/// Without progress for so long others have ended: longer than an election, and than they pause between two tries.
const QUIET: Duration = Duration::from_secs(3);

/// Where a workload runs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct World {
    /// Members of the cluster.
    pub masters: MasterList,
    /// Network, clock and randomness of the host the workload runs on.
    pub seams: Seams,
    /// Takes what happens.
    pub recorder: Recorder,
    /// From which every choice follows.
    pub seed: u64,
    /// Cancelled when the workload is to end.
    pub stop: CancellationToken,
    /// Where fault injectors kill frameworks.
    pub framework_kills: FrameworkKills,
    /// How many times faster than real clients these wait and repeat; at least 1. In a simulation of a few seconds nobody
    /// can wait as long as on a real network.
    pub pace: u32,
}

impl World {
    /// A pause of real clients, as long as it is here.
    fn paced(&self, real: Duration) -> Duration {
        real / self.pace.max(1)
    }

    /// A world that nobody has stopped yet and no frameworks are killed in.
    pub fn new(masters: MasterList, seams: Seams, recorder: Recorder, seed: u64) -> Self {
        World {
            masters,
            seams,
            recorder,
            seed,
            stop: CancellationToken::new(),
            framework_kills: FrameworkKills::default(),
            pace: 1,
        }
    }
}

/// Kills schedulers: one of each workload that listens dies at once, and another takes its framework over.
#[derive(Clone, Debug)]
pub struct FrameworkKills(watch::Sender<u64>);

impl Default for FrameworkKills {
    fn default() -> Self {
        FrameworkKills(watch::Sender::new(0))
    }
}

impl FrameworkKills {
    /// The scheduler of framework `number`, modulo how many there are, dies.
    pub fn kill(&self, number: u64) {
        self.0.send_replace(number);
    }

    /// Kills from now on.
    fn listen(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }
}

/// How much of a workload runs. What a workload does not have it ignores.
#[derive(Clone, Debug)]
pub struct Options {
    /// Beginning of the names of all its clients; unique among the workloads of a run.
    pub name: String,
    /// Frameworks, agents, subscribers, or readers and writers.
    pub clients: usize,
    /// Operations per second, all clients together; acknowledgements and what agents do come on top.
    pub rate: f64,
    /// Objects: registers, or tasks alive at once per framework.
    pub objects: usize,
    /// Longest time to finish what is open after the stop.
    pub closing: Duration,
    /// Whether frameworks are torn down at the end.
    pub teardown: bool,
    /// Address that agents tell the masters, and listen at.
    pub ip: Ipv4Addr,
    /// Address that agents listen at, where that is another one.
    pub listen_ip: Option<Ipv4Addr>,
    /// Chooses the port of an agent; see `FleetConfig::ports`.
    pub ports: fn() -> u16,
    /// Beginning of the host names of hollow agents, the only ones that are taken out of use or get tasks with executors.
    pub hosts: String,
    /// Whether agents may be ended for good, and their machines taken down: somebody has to start new ones.
    pub ends_agents: bool,
    /// Whether some tasks of hollow agents have executors of their own, of which these only pretend that they run.
    pub executors: bool,
    /// Whether tasks survive that their agent is away.
    pub checkpoint: bool,
    /// For the workloads of the ZooKeeper store.
    pub zookeeper: ZkOptions,
}

/// What a workload has done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Which.
    pub workload: &'static str,
    /// How often: `launch/ok`, `launch/refused`, `launch/unknown`, `updated`, …
    pub counts: BTreeMap<String, u64>,
}

impl Summary {
    /// How often something happened.
    pub fn count(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or_default()
    }
}

/// Why a run says nothing about the cluster.
#[derive(Debug, thiserror::Error)]
pub enum HarnessError {
    /// The options make no sense.
    #[error("workload '{workload}': {problem}")]
    Options {
        /// Which workload.
        workload: &'static str,
        /// What is wrong.
        problem: String,
    },
    /// The scheduler client refuses its configuration.
    #[error("the scheduler client cannot start")]
    Scheduler(#[from] SchedulerConfigError),
    /// Agents cannot listen.
    #[error("agents cannot start")]
    Agents(#[source] io::Error),
    /// A client of the workload panicked.
    #[error("a client of workload '{workload}' failed: {problem}")]
    Broken {
        /// Which workload.
        workload: &'static str,
        /// What it said.
        problem: String,
    },
}

/// A workload under way.
pub type Running = Pin<Box<dyn Future<Output = Result<Summary, HarnessError>> + Send>>;

/// A kind of workload. `mesoraft chaos workloads` prints the comments.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, EnumMessage, EnumString, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "kebab-case", parse_err_ty = String, parse_err_fn = unknown)]
pub enum Workload {
    /// frameworks launch, acknowledge, kill, reconcile and read tasks, also with stale offers
    Tasks,
    /// frameworks register, fail over, compete for their id, update their info and are torn down
    Frameworks,
    /// hollow agents are paused, killed and restarted, with their tasks or as new agents
    Agents,
    /// operator event subscribers reconnect and resume, or start from scratch
    Events,
    /// quotas and weights are written and read, at the leader and at followers
    Registers,
    /// operators reserve, unreserve and read the disk resources of agents
    Reservations,
    /// frameworks reserve offered disk, and create, resize and destroy volumes
    Volumes,
    /// operators deactivate, drain and reactivate agents, and take machines down and up
    Upkeep,
    /// ZooKeeper sessions write, compare-and-set, sync, read and pipeline, and move between masters
    ZkRegisters,
    /// ZooKeeper sessions queue for a lock and update a node under it; some stall while they hold it
    ZkLocks,
    /// ZooKeeper sessions join a group, then only read, and close, stall or vanish; another lists it
    ZkEphemerals,
    /// ZooKeeper sessions set data, child and persistent watches on changing nodes, and restore them
    ZkWatches,
}

fn unknown(name: &str) -> String {
    crate::unknown_name("workload", name, Workload::ALL)
}

impl Workload {
    /// All of them.
    pub const ALL: &[Workload] = Workload::VARIANTS;

    /// As it is typed and recorded.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// One line for people.
    pub fn what(self) -> &'static str {
        self.get_documentation().unwrap_or_default()
    }

    /// Whether it uses the ZooKeeper store, and not the Mesos APIs.
    pub fn needs_store(self) -> bool {
        self >= Workload::ZkRegisters
    }

    /// Runs until `world.stop` is cancelled and what is open then is finished.
    ///
    /// Errors: see [`HarnessError`].
    /// Cancel safety: when dropped, its clients die at once; calls under way are unknown.
    pub fn run(self, world: World, options: Options) -> Running {
        let scribe = Scribe::new(world.recorder.clone());
        self.run_with(world, options, scribe)
    }

    /// The same with a scribe that the caller can watch.
    pub(crate) fn run_with(self, world: World, options: Options, scribe: Scribe) -> Running {
        match self {
            Workload::Tasks => Box::pin(tasks::run(world, options, scribe)),
            Workload::Frameworks => Box::pin(frameworks::run(world, options, scribe)),
            Workload::Agents => Box::pin(agents::run(world, options, scribe)),
            Workload::Events => Box::pin(events::run(world, options, scribe)),
            Workload::Registers => Box::pin(registers::run(world, options, scribe)),
            Workload::Reservations => Box::pin(reservations::run(world, options, scribe)),
            Workload::Volumes => Box::pin(volumes::run(world, options, scribe)),
            Workload::Upkeep => Box::pin(upkeep::run(world, options, scribe)),
            _ => Box::pin(zookeeper::run(self, world, options.zookeeper, scribe)),
        }
    }

    /// Some clients at a rate that a simulation and a small machine bear.
    pub fn options(self) -> Options {
        let (clients, rate, objects) = match self {
            Workload::Tasks => (2, 20.0, 20),
            Workload::Frameworks => (2, 10.0, 1),
            Workload::Agents => (4, 0.5, 1),
            Workload::Events => (3, 1.0, 1),
            Workload::Registers => (4, 20.0, 4),
            Workload::Reservations => (3, 10.0, 1),
            Workload::Volumes => (2, 5.0, 1),
            Workload::Upkeep => (2, 5.0, 1),
            // Those of the store go by their own options.
            _ => (1, 1.0, 1),
        };
        Options {
            name: self.name().to_owned(),
            clients,
            rate,
            objects,
            closing: Duration::from_secs(15),
            teardown: false,
            ip: Ipv4Addr::LOCALHOST,
            listen_ip: None,
            ports: any_port,
            hosts: "hollow".to_owned(),
            ends_agents: false,
            executors: false,
            checkpoint: true,
            zookeeper: ZkOptions::new(Vec::new()),
        }
    }
}

/// The principal that an authenticated client has to name in its frameworks, reservations and volumes.
pub(crate) fn principal(masters: &MasterList) -> Option<String> {
    masters.credential().map(|credential| credential.principal.clone())
}

/// Checks what every workload needs of its options.
fn check(workload: Workload, options: &Options) -> Result<(), HarnessError> {
    let problem = if options.clients == 0 {
        "clients is 0: expected at least 1"
    } else if !(options.rate.is_finite() && options.rate > 0.0) {
        "rate is not above 0 operations per second"
    } else if options.objects == 0 {
        "objects is 0: expected at least 1"
    } else {
        return Ok(());
    };
    Err(HarnessError::Options {
        workload: workload.name(),
        problem: problem.to_owned(),
    })
}

/// Mean time between two operations of each of `lanes` that share a rate.
fn mean_pause(options: &Options, lanes: usize) -> Duration {
    // Counts are far below 2^53, up to which a double is exact.
    let seconds = lanes as f64 / options.rate;
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::from_secs(3600))
}

/// Waits until what others do has come to an end: `progress` stays the same for a while, or `limit` is over.
async fn quiet(world: &World, limit: Duration, progress: impl Fn() -> u64) {
    let deadline = Instant::now() + limit;
    let pause = world.paced(QUIET);
    let mut before = (progress(), Instant::now());
    while before.1.elapsed() < pause && Instant::now() < deadline {
        sleep(pause / 10).await;
        let now = progress();
        if now != before.0 {
            before = (now, Instant::now());
        }
    }
}

/// Waits for all; the first failure ends the others.
async fn join(workload: Workload, mut clients: JoinSet<Result<(), HarnessError>>) -> Result<(), HarnessError> {
    while let Some(ended) = clients.join_next().await {
        ended.map_err(|error| HarnessError::Broken {
            workload: workload.name(),
            problem: error.to_string(),
        })??;
    }
    Ok(())
}

//! Workloads for the ZooKeeper store. Each run of one has its own directory below `/mesoraft-chaos`.

mod client;
mod ephemerals;
mod locks;
mod registers;
mod watches;

use std::time::Duration;

use tokio::task::JoinSet;

use self::client::{Client, Interrupted};
use super::scribe::Scribe;
use super::{HarnessError, Running, World};

/// Sessions of each workload.
const CLIENTS: usize = 4;

/// A workload for the ZooKeeper store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ZkWorkload {
    /// Writes and reads of single nodes.
    Registers,
    /// The lock recipe.
    Locks,
    /// Group membership.
    Ephemerals,
    /// One-shot and persistent watches.
    Watches,
}

/// The servers and pace of a [`ZkWorkload`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ZkOptions {
    /// `host:port` of each master's ZooKeeper port.
    pub servers: Vec<String>,
    /// The timeout that sessions request.
    pub session_timeout: Duration,
    /// A client's mean pause between operations.
    pub pause: Duration,
}

impl ZkOptions {
    /// Options that suit real processes on a small machine.
    pub fn new(servers: Vec<String>) -> ZkOptions {
        ZkOptions {
            servers,
            session_timeout: Duration::from_secs(6),
            pause: Duration::from_millis(300),
        }
    }
}

impl ZkWorkload {
    /// All of them.
    pub const ALL: &'static [ZkWorkload] = &[Self::Registers, Self::Locks, Self::Ephemerals, Self::Watches];

    /// The name in flags and histories.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Registers => "zk-registers",
            Self::Locks => "zk-locks",
            Self::Ephemerals => "zk-ephemerals",
            Self::Watches => "zk-watches",
        }
    }

    pub(super) const fn what(self) -> &'static str {
        match self {
            Self::Registers => {
                "ZooKeeper sessions write, compare-and-set, sync, read and pipeline, and move between masters"
            }
            Self::Locks => {
                "ZooKeeper sessions queue for a lock and update a node under it; some stall while they hold it"
            }
            Self::Ephemerals => {
                "ZooKeeper sessions join a group, then only read, and close, stall or vanish; another lists it"
            }
            Self::Watches => {
                "ZooKeeper sessions set data, child and persistent watches on changing nodes, and restore them"
            }
        }
    }

    fn nodes(self) -> &'static [&'static str] {
        match self {
            Self::Registers => &registers::NODES,
            Self::Locks => &locks::NODES,
            Self::Ephemerals => &ephemerals::NODES,
            Self::Watches => &watches::NODES,
        }
    }

    /// Runs until `world.stop` is cancelled and the operations in flight have ended.
    pub fn run(self, world: World, options: ZkOptions) -> Running {
        let scribe = Scribe::new(world.recorder.clone());
        self.run_with(world, options, scribe)
    }

    /// The same with a scribe that the caller can watch.
    pub(crate) fn run_with(self, world: World, options: ZkOptions, scribe: Scribe) -> Running {
        Box::pin(async move {
            let workload = self.name();
            if options.servers.is_empty() {
                let problem = "no ZooKeeper servers".to_owned();
                return Err(HarnessError::Options { workload, problem });
            }
            // Not from the seed: an existing cluster may have the nodes of an earlier run.
            let directory = format!("/mesoraft-chaos/{:x}", world.seams.random_u64());
            let mut clients = JoinSet::new();
            for number in 0..CLIENTS {
                let client = Client::new(format!("{workload}-{number}"), &directory, &world, &options, &scribe);
                clients.spawn(self.run_client(client, number));
            }
            while let Some(ended) = clients.join_next().await {
                ended.map_err(|error| HarnessError::Broken {
                    workload,
                    problem: error.to_string(),
                })?;
            }
            Ok(scribe.summary(workload))
        })
    }

    async fn run_client(self, mut client: Client, number: usize) {
        while client.create_nodes(self.nodes()).await.is_err() {
            if client.is_stopped() {
                return;
            }
        }
        // The first step can take as long as a session.
        client.scribe.succeeded();
        if (self, number) == (Self::Ephemerals, 0) {
            return ephemerals::observe(&mut client).await;
        }
        while !client.is_stopped() {
            match self.step(&mut client, number).await {
                Ok(()) => client.scribe.succeeded(),
                Err(Interrupted) => client.scribe.count("interrupted"),
            }
        }
    }

    async fn step(self, client: &mut Client, number: usize) -> Result<(), Interrupted> {
        client.pause().await?;
        match self {
            Self::Registers => registers::step(client).await,
            Self::Locks => locks::step(client).await,
            Self::Ephemerals => ephemerals::live(client).await,
            Self::Watches if number == 0 => watches::change(client).await,
            Self::Watches => watches::watch(client).await,
        }
    }
}

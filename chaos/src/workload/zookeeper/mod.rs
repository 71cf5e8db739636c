//! Workloads for the ZooKeeper store. Each run of one has its own directory below `/mesoraft-chaos`.

mod client;
mod ephemerals;
mod locks;
mod registers;
mod watches;

use std::time::Duration;

use futures_util::FutureExt;
use tokio::task::JoinSet;

use self::client::{Client, Interrupted};
use super::scribe::Scribe;
use super::{HarnessError, Summary, Workload, World};

/// Sessions of each workload.
const CLIENTS: usize = 4;

/// The servers and pace of a workload.
#[derive(Clone, Debug)]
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

pub(super) async fn run(
    kind: Workload,
    world: World,
    options: ZkOptions,
    scribe: Scribe,
) -> Result<Summary, HarnessError> {
    let workload = kind.name();
    if options.servers.is_empty() {
        let problem = "no ZooKeeper servers".to_owned();
        return Err(HarnessError::Options { workload, problem });
    }
    // Not from the seed: an existing cluster may have the nodes of an earlier run.
    let directory = format!("/mesoraft-chaos/{:x}", world.seams.random_u64());
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = Client::new(format!("{workload}-{number}"), &directory, &world, &options, &scribe);
        clients.spawn(run_client(kind, client, number).map(Ok));
    }
    super::join(kind, clients).await?;
    Ok(scribe.summary(workload))
}

async fn run_client(kind: Workload, mut client: Client, number: usize) {
    let nodes: &[&str] = match kind {
        Workload::ZkRegisters => &registers::NODES,
        Workload::ZkLocks => &locks::NODES,
        Workload::ZkEphemerals => &ephemerals::NODES,
        _ => &watches::NODES,
    };
    while client.create_nodes(nodes).await.is_err() {
        if client.is_stopped() {
            return;
        }
    }
    // The first step can take as long as a session.
    client.scribe.succeeded();
    if (kind, number) == (Workload::ZkEphemerals, 0) {
        return ephemerals::observe(&mut client).await;
    }
    while !client.is_stopped() {
        match step(kind, &mut client, number).await {
            Ok(()) => client.scribe.succeeded(),
            Err(Interrupted) => client.scribe.count("interrupted"),
        }
    }
}

async fn step(kind: Workload, client: &mut Client, number: usize) -> Result<(), Interrupted> {
    client.pause().await?;
    match kind {
        Workload::ZkRegisters => registers::step(client).await,
        Workload::ZkLocks => locks::step(client).await,
        Workload::ZkEphemerals => ephemerals::live(client).await,
        _ if number == 0 => watches::change(client).await,
        _ => watches::watch(client).await,
    }
}

//! The verdict of `mesoraft status`. It is a library so that the simulation checks the code that operators run.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod began_with;
mod findings;
mod members;
pub mod ports;
mod quorum;
mod replica;
mod report;
mod split;
mod upgrade;

use std::time::Duration;

use client::{Encoding, MasterList, Operator};
use futures_util::future::join_all;
use master_server::health::Member;
use seams::Seams;
use tokio::time::timeout;

use self::quorum::{Quorum, leader};
use self::replica::Replica;
pub use self::report::Report;
use self::report::{Fleet, Unseen};

/// Limit of one question to one replica; one that needs longer counts as absent. TCP, TLS and the request take four round
/// trips of up to 300 ms, and a lost packet adds a second.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long a directory may name nobody: an election or two.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit of the questions to the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// Exit code when it cannot be found out how the cluster stands: a wrong flag, a credential that cannot be read or is refused.
pub const UNKNOWN: u8 = 3;

/// Asks every replica, then the leader.
pub async fn look(masters: &MasterList, seams: &Seams) -> Report {
    let operator = Operator::new(masters, Encoding::Protobuf, seams.clone()).with_limit(REPLICA_TIMEOUT);
    let mut addresses = seams::address::expand(&*seams.network, masters.addresses()).await;
    if addresses.is_empty() {
        // They are named in a directory, and there only the leader.
        addresses.extend(timeout(DIRECTORY_TIMEOUT, operator.finder().find(None)).await.ok());
    }
    let mut replicas = ask(&operator, seams, addresses).await;
    let mut named = None;
    if !replicas.iter().any(Replica::leads) {
        named = named_leader(&operator, &replicas).await;
        if let Some(leader) = named
            .clone()
            .filter(|named| replicas.iter().all(|replica| replica.address != *named))
        {
            replicas.extend(ask(&operator, seams, vec![leader]).await);
        }
    }
    let strangers = split::separate(&mut replicas);
    let fleet = match leader(&replicas) {
        Some(leader) if leader.awaits_restore => Err(Unseen::Failed("the leader serves nothing yet".to_owned())),
        Some(leader) if Quorum::of(Some(leader), &replicas).is_there() => {
            let pinned = (!strangers.is_empty()).then_some(leader.address.as_str());
            let fleet = Fleet::ask(&operator.clone().with_limit(LEADER_TIMEOUT), pinned).await;
            if let Err(Unseen::Failed(_)) = fleet {
                // The leader may have lost its majority just before, and not have known it yet.
                let addresses = replicas.iter().map(|replica| replica.address.clone()).collect();
                replicas = ask(&operator, seams, addresses).await;
            }
            fleet
        }
        // It could not answer, and would take its time to say so.
        Some(_) => Err(Unseen::Failed("the leader has lost its majority".to_owned())),
        None => Err(Unseen::Failed("no leader is known".to_owned())),
    };
    let relayed = relayed(&operator.with_limit(LEADER_TIMEOUT), &replicas).await;
    Report::new([replicas, strangers].concat(), fleet, named, relayed)
}

/// The health of the members as one master collects it, if some were not named or did not respond.
async fn relayed(operator: &Operator, replicas: &[Replica]) -> Result<Vec<Member>, String> {
    let able = replicas.iter().filter(|replica| replica.health.is_some());
    let Some(relay) = able.max_by_key(|replica| (replica.term, replica.leads())) else {
        return Ok(Vec::new());
    };
    let has_responded = |node_id: &u64| replicas.iter().any(|replica| replica.node_id == *node_id);
    if relay.voters.keys().chain(relay.learners.keys()).all(has_responded) {
        return Ok(Vec::new());
    }
    relay.relay(operator).await.map_err(|error| error.to_string())
}

async fn ask(operator: &Operator, seams: &Seams, addresses: Vec<String>) -> Vec<Replica> {
    join_all(
        addresses
            .into_iter()
            .map(|address| Replica::ask(operator, seams, address)),
    )
    .await
}

/// The leader that the replicas name, to whoever asks.
async fn named_leader(operator: &Operator, replicas: &[Replica]) -> Option<String> {
    let there = replicas.iter().filter(|replica| !replica.is_absent());
    let questions = there.map(|replica| operator.finder().ask(&replica.address));
    join_all(questions).await.into_iter().flatten().next()
}

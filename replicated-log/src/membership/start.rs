//! How a replica comes to know its cluster.
//!
//! This module collects the facts and carries out the `decision`: it may `bootstrap` a cluster, begin `joining` one, or end the
//! run for a repair. The decision is repeated until another member confirms the cluster, because callers may come late.

pub(crate) mod bootstrap;
pub(crate) mod decision;
mod joining;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use planted::Bug;
use seams::{Peek, Seams};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::decision::{Decision, Obstacle, Responses, Situation, Stored, join_error};
pub(crate) use self::joining::LAG_MAX;
use super::restore::Origin;
use super::versions::Versions;
use crate::config::ReplicaConfig;
use crate::error::StartError;
use crate::integrity::quarantine::{Quarantine, QuarantineSwitch};
use crate::raft::Raft;
use crate::raft::view::CoreView;
use crate::status::Status;
use crate::transport::Transport;
use crate::transport::callers::Callers;

use crate::status::notices::{Matter, Notices};
use crate::storage::log_store::{ClusterId, ClusterRecord, LogStore};

/// Time for a response.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for one that needs syncs or a quorum.
const DECIDE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two rounds of requests.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// The same once this replica has a cluster.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(2);
/// Members are rarely started at the same moment, so a missing one is reported only after this.
const REPORT_DELAY: Duration = Duration::from_secs(5);
/// How long the cluster to join may be unavailable.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a replica that is a quorum by itself listens for callers. Members retry every 100 ms.
const LISTEN_TIME: Duration = Duration::from_millis(300);
/// The same before a bootstrap, which can afford to wait for a TLS handshake from another continent.
const BOOTSTRAP_LISTEN_TIME: Duration = Duration::from_secs(2);

/// The facts that a start decides by, and the means to carry the decision out. Dropped when the start is complete.
pub(crate) struct Start {
    pub(crate) config: Arc<ReplicaConfig>,
    pub(crate) seams: Seams,
    /// For messages.
    pub(crate) directory: String,
    pub(crate) store: LogStore,
    pub(crate) transport: Transport,
    pub(crate) callers: Callers,
    pub(crate) raft: Raft,
    pub(crate) core: CoreView,
    pub(crate) origin: Origin,
    pub(crate) versions: Versions,
    pub(crate) quarantine: QuarantineSwitch,
    pub(crate) notices: Notices,
    pub(crate) status: watch::Receiver<Status>,
}

/// What is decided before the start returns. [`run`] does the rest.
pub(crate) async fn begin(start: &Start) -> Result<(), StartError> {
    let Start { config, store, .. } = start;
    let is_empty = store.cluster().is_none();
    let is_alone = match is_empty {
        true => config.join.is_empty() && config.initial_members.len() == 1,
        false => is_only_voter(start),
    };
    let mut listens_until = Instant::now();
    if is_alone && config.repair.is_some() {
        let is_local = config
            .advertise
            .parse()
            .is_ok_and(|it: SocketAddr| it.ip().is_loopback());
        let limit = if is_empty && !is_local {
            BOOTSTRAP_LISTEN_TIME
        } else {
            LISTEN_TIME
        };
        listens_until += limit;
        if timeout(limit, start.callers.any()).await.is_err() && !is_empty && config.join.is_empty() {
            return Ok(());
        }
    } else if !is_empty {
        // It can do nothing without the others, so it need not wait for their responses.
        return Ok(());
    }
    let deadline = Instant::now() + JOIN_TIMEOUT;
    loop {
        let is_early = Instant::now() < listens_until;
        let decision = decide(start).await?;
        // The first caller may be outdated too, or have exited, so the others get all of their time.
        if is_early && matches!(decision, Decision::Resume { .. } | Decision::Bootstrap(_)) {
            sleep_until(listens_until).await;
            continue;
        }
        let obstacles = carry_out(start, decision).await?;
        if config.join.is_empty() || store.cluster().is_some() {
            return Ok(());
        }
        let reason = describe(&obstacles);
        if Instant::now() >= deadline {
            return Err(join_error(config, format!("{reason}, tried for {JOIN_TIMEOUT:?}")));
        }
        tracing::info!(node_id = config.node_id, reason, "the cluster cannot be joined yet");
        sleep(ROUND_PAUSE).await;
    }
}

/// Completes the start in the background, and fails the replica if it must not continue.
pub(crate) async fn run(start: Start) {
    if let Err(error) = complete(&start).await {
        tracing::error!(node_id = start.config.node_id, %error, "the start failed");
        start.store.fail(error.to_string());
    }
}

async fn complete(start: &Start) -> Result<(), StartError> {
    let cluster = await_cluster(start).await?;
    let entering = async {
        if cluster.founder && start.store.is_pristine() {
            bootstrap::found(start, cluster.id).await?;
        } else if cluster.joining {
            joining::run(start).await;
        } else {
            bootstrap::await_first_entry(start).await;
        }
        Ok(())
    };
    futures_util::future::try_join(entering, confirm(start)).await.map(drop)
}

async fn await_cluster(start: &Start) -> Result<ClusterRecord, StartError> {
    let (node_id, notices, began) = (start.config.node_id, &start.notices, Instant::now());
    if start.store.cluster().is_none() {
        tracing::info!(node_id, "waiting for cluster bootstrap");
    }
    loop {
        if let Some(cluster) = start.store.cluster() {
            notices.settle(Matter::Founding);
            return Ok(cluster);
        }
        sleep(ROUND_PAUSE).await;
        let obstacles = carry_out(start, decide(start).await?).await?;
        let is_due = |first: &Obstacle| matches!(first, Obstacle::Conflict(_)) || began.elapsed() >= REPORT_DELAY;
        if obstacles.first().is_some_and(is_due) {
            let text = format!(
                "the cluster is not bootstrapped: {}. Bootstrap requires all {} members",
                describe(&obstacles),
                start.config.initial_members.len()
            );
            notices.say(node_id, Matter::Founding, text);
        }
    }
}

async fn confirm(start: &Start) -> Result<(), StartError> {
    while start.config.repair.is_some() {
        if addresses(start).await.is_empty() {
            start.callers.any().await;
        }
        match decide(start).await? {
            Decision::Resume { is_confirmed: true } if !is_only_voter(start) => break,
            decision => drop(carry_out(start, decision).await?),
        }
        sleep(CONFIRM_INTERVAL).await;
    }
    Ok(())
}

/// By the core's membership, of which the status may not know yet.
fn is_only_voter(start: &Start) -> bool {
    start
        .core
        .membership()
        .membership()
        .voter_ids()
        .eq([start.config.node_id])
}

async fn addresses(start: &Start) -> BTreeSet<String> {
    let contacts = start.config.join_endpoints(&start.seams).await;
    let (config, status) = (&start.config, start.status.peek());
    let configured = config
        .initial_members
        .iter()
        .map(|(id, address)| (*id, address.as_str()));
    let others = configured
        .chain(status.members())
        .filter(|(id, _)| *id != config.node_id);
    let others = others.map(|(_, address)| address.to_owned());
    others
        .chain(contacts)
        .chain(start.callers.recent().into_iter().map(|it| it.0))
        .collect()
}

async fn decide(start: &Start) -> Result<Decision, StartError> {
    let requests = addresses(start).await.into_iter().map(|address| async move {
        let response = start.transport.identify(&address, ASK_TIMEOUT).await;
        (address, response.map_err(|error| error.reason))
    });
    let (responses, store) = (Responses::from_iter(join_all(requests).await), &start.store);
    if Bug::WipedVotes.is_injected()
        && store.cluster().is_none()
        && start.config.join.is_empty()
        && let Some(id) = crate::planted_bugs::named_cluster(responses.values().flatten())
    {
        save_cluster(start, ClusterRecord::adopted(id)).await?;
    }
    // Read after the responses. No member votes before this one has stored the cluster id, so a cluster that was bootstrapped
    // meanwhile is not mistaken for one that knew this member before.
    let is_pristine = store.is_pristine();
    let stored = match store.cluster() {
        Some(cluster) => Stored::Member {
            cluster_id: cluster.id.to_string(),
            is_restore: start.origin.is_restore(),
            last: store.last_log_id(),
            alone_since: start.core.membership().log_id().filter(|_| is_only_voter(start)),
        },
        None if is_pristine => Stored::Empty,
        None => Stored::Damaged("there is a log but the cluster id is missing".into()),
    };
    let situation = Situation {
        config: &start.config,
        directory: start.directory.clone(),
        stored,
        responses,
    };
    Ok(situation.decide())
}

/// Returns what the start waits for.
async fn carry_out(start: &Start, decision: Decision) -> Result<BTreeSet<Obstacle>, StartError> {
    match decision {
        Decision::Resume { .. } => {}
        Decision::Bootstrap(id) => {
            let id = id.unwrap_or_else(|| ClusterId(start.seams.random_uuid()));
            save_cluster(start, ClusterRecord::founded(id)).await?;
        }
        Decision::Join(peer, address) => match joining::ask_to_be_admitted(start, &address).await {
            // The witness was outdated, or this is a replaced voter. Only the leader's reply is confirmed by a quorum.
            Ok(reply) if reply.is_voter => {
                let (node_id, cluster_id) = (start.config.node_id, reply.cluster_id);
                return Err(quarantine(
                    start,
                    StartError::LostDirectory {
                        node_id,
                        peer,
                        cluster_id,
                    },
                )
                .await);
            }
            Ok(reply) => save_cluster(start, joining::admitted(&start.config, &reply)?).await?,
            Err(error) if error.is_refusal => return Err(join_error(&start.config, error.to_string())),
            Err(error) => return Ok([Obstacle::Unavailable(error.to_string())].into()),
        },
        Decision::Repair(error) => return Err(quarantine(start, error).await),
        Decision::Wait(obstacles) => return Ok(obstacles),
        Decision::Reject(error) => return Err(error),
    }
    Ok(BTreeSet::new())
}

/// Makes the next start repair the directory.
async fn quarantine(start: &Start, error: StartError) -> StartError {
    if start.config.repair.is_some() {
        start.quarantine.trip(match &error {
            StartError::Damaged { reason, .. } => Quarantine::Wrong(reason.clone()),
            _ => Quarantine::Empty("its data directory is empty".into()),
        });
        // The replica fails once the marker is written. An error means that it has stopped.
        drop(start.status.clone().wait_for(|status| status.fatal.is_some()).await);
    }
    error
}

async fn save_cluster(start: &Start, cluster: ClusterRecord) -> Result<(), StartError> {
    start
        .store
        .save_cluster(cluster)
        .await
        .map_err(|source| StartError::Storage {
            directory: start.directory.clone(),
            source,
        })
}

fn describe(obstacles: &BTreeSet<Obstacle>) -> String {
    let texts = obstacles
        .iter()
        .map(|(Obstacle::Conflict(text) | Obstacle::Unavailable(text))| text.as_str());
    Vec::from_iter(texts).join("; ")
}

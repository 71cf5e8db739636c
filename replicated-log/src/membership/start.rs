//! How a replica comes to know its cluster.
//!
//! This module collects the facts and carries out the `decision`: it may `bootstrap` a cluster, begin `joining` one, or end the
//! run for a repair. The decision is repeated until another member confirms the cluster, because `callers` may come late.

mod bootstrap;
pub(crate) mod callers;
pub(crate) mod decision;
mod joining;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use planted::{Bug, is_planted};
use seams::Peek;
use tokio::time::{Instant, sleep, timeout};

use self::decision::{Decision, Obstacle, Responses, Situation, Stored, join_error};
pub(crate) use self::joining::LAG_MAX;
use crate::error::StartError;
use crate::integrity::quarantine::Quarantine;
use crate::network::server::Context;
use crate::status::notices::Matter;
use crate::storage::log_store::{ClusterId, ClusterRecord};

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

/// What is decided before the start returns. [`run`] does the rest.
pub(crate) async fn begin(context: &Context) -> Result<(), StartError> {
    let Context { config, store, .. } = context;
    let is_empty = store.cluster().is_none();
    let is_alone = match is_empty {
        true => config.join.is_empty() && config.initial_members.len() == 1,
        false => is_only_voter(context),
    };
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
        if timeout(limit, context.peers.callers().any()).await.is_err() && !is_empty && config.join.is_empty() {
            return Ok(());
        }
    } else if !is_empty {
        // It can do nothing without the others, so it need not wait for their responses.
        return Ok(());
    }
    let deadline = Instant::now() + JOIN_TIMEOUT;
    loop {
        let obstacles = carry_out(context, decide(context).await?).await?;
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
pub(crate) async fn run(context: Context) {
    if let Err(error) = complete(&context).await {
        tracing::error!(node_id = context.config.node_id, %error, "the start failed");
        context.store.fail(error.to_string());
    }
}

async fn complete(context: &Context) -> Result<(), StartError> {
    let cluster = await_cluster(context).await?;
    let entering = async {
        if cluster.founder && context.store.is_pristine() {
            bootstrap::found(context, cluster.id).await?;
        } else if cluster.joining {
            joining::run(context).await;
        } else {
            bootstrap::await_first_entry(context).await;
        }
        Ok(())
    };
    futures_util::future::try_join(entering, confirm(context))
        .await
        .map(drop)
}

async fn await_cluster(context: &Context) -> Result<ClusterRecord, StartError> {
    let (node_id, notices, began) = (context.config.node_id, context.peers.notices(), Instant::now());
    if context.store.cluster().is_none() {
        tracing::info!(node_id, "waiting for cluster bootstrap");
    }
    loop {
        if let Some(cluster) = context.store.cluster() {
            notices.settle(Matter::Founding);
            return Ok(cluster);
        }
        sleep(ROUND_PAUSE).await;
        let obstacles = carry_out(context, decide(context).await?).await?;
        let is_due = |first: &Obstacle| matches!(first, Obstacle::Conflict(_)) || began.elapsed() >= REPORT_DELAY;
        if obstacles.first().is_some_and(is_due) {
            let text = format!(
                "the cluster is not bootstrapped: {}. Bootstrap requires all {} members",
                describe(&obstacles),
                context.config.initial_members.len()
            );
            notices.say(node_id, Matter::Founding, text);
        }
    }
}

async fn confirm(context: &Context) -> Result<(), StartError> {
    while context.config.repair.is_some() {
        if addresses(context).await.is_empty() {
            context.peers.callers().any().await;
        }
        match decide(context).await? {
            Decision::Resume { is_confirmed: true } if !is_only_voter(context) => break,
            decision => drop(carry_out(context, decision).await?),
        }
        sleep(CONFIRM_INTERVAL).await;
    }
    Ok(())
}

/// By the core's membership, of which the status may not know yet.
fn is_only_voter(context: &Context) -> bool {
    context
        .peers
        .membership()
        .membership()
        .voter_ids()
        .eq([context.config.node_id])
}

async fn addresses(context: &Context) -> BTreeSet<String> {
    let contacts = context.config.join_endpoints(context.peers.seams()).await;
    let (config, status) = (&context.config, context.status.peek());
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
        .chain(context.peers.callers().recent().into_iter().map(|it| it.0))
        .collect()
}

async fn decide(context: &Context) -> Result<Decision, StartError> {
    let requests = addresses(context).await.into_iter().map(|address| async move {
        let response = context.peers.identify(&address, ASK_TIMEOUT).await;
        (address, response.map_err(|error| error.reason))
    });
    let (responses, store) = (Responses::from_iter(join_all(requests).await), &context.store);
    if is_planted(Bug::WipedVotes)
        && store.cluster().is_none()
        && context.config.join.is_empty()
        && let Some(id) = crate::planted_bugs::named_cluster(&responses)
    {
        save_cluster(context, ClusterRecord::adopted(id)).await?;
    }
    // Read after the responses. No member votes before this one has stored the cluster id, so a cluster that was bootstrapped
    // meanwhile is not mistaken for one that knew this member before.
    let is_pristine = store.is_pristine();
    let stored = match store.cluster() {
        Some(cluster) => Stored::Member {
            cluster_id: cluster.id.to_string(),
            is_restore: context.peers.guard().origin().is_restore(),
            last: store.last_log_id(),
            alone_since: context.peers.membership().log_id().filter(|_| is_only_voter(context)),
        },
        None if is_pristine => Stored::Empty,
        None => Stored::Damaged("there is a log but the cluster id is missing".into()),
    };
    let situation = Situation {
        config: &context.config,
        directory: context.peers.guard().data().to_string(),
        stored,
        responses,
    };
    Ok(situation.decide())
}

/// Returns what the start waits for.
async fn carry_out(context: &Context, decision: Decision) -> Result<BTreeSet<Obstacle>, StartError> {
    match decision {
        Decision::Resume { .. } => {}
        Decision::Bootstrap(id) => {
            let id = id.unwrap_or_else(|| ClusterId(context.peers.seams().random_uuid()));
            save_cluster(context, ClusterRecord::founded(id)).await?;
        }
        Decision::Join(peer, address) => match context.peers.ask_to_be_admitted(&address, DECIDE_TIMEOUT).await {
            // The witness was outdated, or this is a replaced voter. Only the leader's reply is confirmed by a quorum.
            Ok(reply) if reply.is_voter => {
                let (node_id, cluster_id) = (context.config.node_id, reply.cluster_id);
                return Err(quarantine(
                    context,
                    StartError::LostDirectory {
                        node_id,
                        peer,
                        cluster_id,
                    },
                )
                .await);
            }
            Ok(reply) => save_cluster(context, joining::admitted(&context.config, &reply)?).await?,
            Err(error) if error.is_refusal => return Err(join_error(&context.config, error.to_string())),
            Err(error) => return Ok([Obstacle::Unavailable(error.to_string())].into()),
        },
        Decision::Repair(error) => return Err(quarantine(context, error).await),
        Decision::Wait(obstacles) => return Ok(obstacles),
        Decision::Reject(error) => return Err(error),
    }
    Ok(BTreeSet::new())
}

/// Makes the next start repair the directory.
async fn quarantine(context: &Context, error: StartError) -> StartError {
    if context.config.repair.is_some() {
        context.peers.guard().quarantine(match &error {
            StartError::Damaged { reason, .. } => Quarantine::Wrong(reason.clone()),
            _ => Quarantine::Empty("its data directory is empty".into()),
        });
        // The replica fails once the marker is written. An error means that it has stopped.
        drop(context.status.clone().wait_for(|status| status.fatal.is_some()).await);
    }
    error
}

async fn save_cluster(context: &Context, cluster: ClusterRecord) -> Result<(), StartError> {
    context
        .store
        .save_cluster(cluster)
        .await
        .map_err(|source| StartError::Storage {
            directory: context.peers.guard().data().to_string(),
            source,
        })
}

fn describe(obstacles: &BTreeSet<Obstacle>) -> String {
    let texts = obstacles
        .iter()
        .map(|(Obstacle::Conflict(text) | Obstacle::Unavailable(text))| text.as_str());
    Vec::from_iter(texts).join("; ")
}

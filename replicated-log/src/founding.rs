//! How a replica comes to know its cluster, and how a cluster comes to be exactly once.
//!
//! A replica with data belongs to the cluster its data names and asks nobody. One without asks first:
//!
//! 1. Every member of `initial_members` asks all the others who they are. A member that finds a cluster at work which
//!    counts it among its voters has lost its data: it needs a `repair`, because whatever it promised is forgotten. The
//!    others may have been replaced since, by members at addresses that this one does not know; but these call it, and
//!    are asked then.
//! 2. The member with the lowest id founds. It needs an answer from *all* others, each saying that it is new; a
//!    majority would not do, since a founder whose disk was replaced must not overlook the cluster it belongs to.
//! 3. The founder mints the cluster's id, stores it, and makes every other member store it. Until a replica has stored
//!    the id, it takes part in no vote.
//! 4. Only when all have stored it does the founder write the first entry and campaign. So whoever is without an id
//!    while a peer has voted or stored entries has lost its data; there is no third case.
//!
//! The cluster exists once that entry is on a majority. A founder that dies in the milliseconds before must come back,
//! since only it knows the members for certain; nothing can have been acknowledged yet. The others say that they wait.
//!
//! Each step may be repeated after a crash of anybody: the founder remembers that it founds, an id already stored by
//! others is taken over, storing the same id again changes nothing.

mod joining;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use planted::{Bug, is_planted};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use self::joining::LAG_MAX;
use crate::NodeId;
use crate::counters::{Cause, Event};
use crate::error::StartError;
use crate::integrity::quarantine::Quarantine;
use crate::log_store::{ClusterId, ClusterRecord};
use crate::network::proto::IdentifyReply;
use crate::network::server::Context;
use crate::notices::Matter;
use crate::type_config::Node;

/// For how long one question may take.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for one whose answer needs syncs or a quorum.
const DECIDE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two rounds of questions.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// Time between two lines in the log about a founder that has not begun.
const FIRST_ENTRY_PATIENCE: Duration = Duration::from_secs(5);
/// Rounds before the log and the status say who is missing.
const ROUNDS_OF_PATIENCE: u32 = 50;
/// Rounds between two lines in the log about members that have not stored the cluster's id.
const ROUNDS_PER_LINE: u32 = 50;

/// Finds out which cluster this replica belongs to; goes on in the background where that takes others.
pub(crate) async fn settle(
    context: &Context,
    running: &TaskTracker,
    stop: &CancellationToken,
) -> Result<(), StartError> {
    let founding = Founding {
        context: context.clone(),
    };
    match context.store.cluster() {
        Some(cluster) if cluster.founder && context.store.is_pristine() => {
            founding.in_background(running, stop);
        }
        Some(cluster) if cluster.joining => joining::in_background(context, running, stop),
        Some(_) => {}
        None if !context.store.is_pristine() => {
            return Err(StartError::Damaged {
                directory: directory(context),
                reason: "there is a log but the cluster id is missing".into(),
                node_id: context.config.node_id,
            });
        }
        None if !context.config.join.is_empty() => {
            joining::adopt_cluster(context).await?;
            joining::in_background(context, running, stop);
        }
        None => {
            let answers = founding.ask_all().await;
            if is_planted(Bug::WipedVotes)
                && let Some(saved) = crate::planted_bugs::adopt_cluster(&context.store, &answers).await
            {
                return saved.map_err(|error| storage_error(context, error));
            }
            founding.judge(&answers)?;
            founding.in_background(running, stop);
        }
    }
    Ok(())
}

/// Lets the next start recover a member whose directory is lost.
pub(crate) async fn prepare_recovery(context: &Context, error: &StartError) {
    let config = &context.config;
    let StartError::LostDirectory { peer, .. } = error else {
        return;
    };
    // An operator who restores a backup does not want the data of a former cluster that still runs.
    if let Some(address) = config
        .initial_members
        .get(peer)
        .filter(|_| !config.founding_terms.is_empty())
    {
        let reply = context.peers.identify(address, ASK_TIMEOUT).await;
        if !reply.is_ok_and(|reply| reply.founding_terms == config.founding_terms) {
            return;
        }
    }
    Quarantine::Empty("its data directory is empty".into())
        .store(context)
        .await;
}

fn directory(context: &Context) -> String {
    context.peers.guard().data().to_string()
}

fn storage_error(context: &Context, source: std::io::Error) -> StartError {
    StartError::Storage {
        directory: directory(context),
        source,
    }
}

struct Founding {
    context: Context,
}

/// What one member says: a new replica, perhaps with a cluster id already.
struct NewMember {
    cluster_id: Option<ClusterId>,
}

/// Who was asked, if it is known, and the answer, or why there is none.
pub(crate) type Answer = (Option<NodeId>, Result<IdentifyReply, String>);

/// The members by id, and what keeps the cluster from being founded with one.
type Candidates = BTreeMap<NodeId, Result<NewMember, Obstacle>>;

/// Why the cluster is not founded with a member, to follow its name. What takes an operator comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Differs(String),
    Silent(String),
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Obstacle::Differs(text) | Obstacle::Silent(text)) = self;
        formatter.write_str(text)
    }
}

/// For people.
fn terms(terms: &str) -> &str {
    if terms.is_empty() { "nothing" } else { terms }
}

impl Founding {
    fn in_background(self, running: &TaskTracker, stop: &CancellationToken) {
        running.spawn(stop.clone().run_until_cancelled_owned(async move {
            if let Err(error) = self.run().await {
                tracing::error!(node_id = self.context.config.node_id, %error, "cluster bootstrap failed");
                prepare_recovery(&self.context, &error).await;
                self.context.store.fail(error.to_string());
            }
        }));
    }

    fn others(&self) -> impl Iterator<Item = (NodeId, &String)> {
        let config = &self.context.config;
        config
            .initial_members
            .iter()
            .map(|(id, address)| (*id, address))
            .filter(|(id, _)| *id != config.node_id)
    }

    fn is_founder(&self) -> bool {
        self.context.config.initial_members.keys().next() == Some(&self.context.config.node_id)
    }

    async fn run(&self) -> Result<(), StartError> {
        let mut round = 0;
        if self.context.store.cluster().is_none() && self.others().next().is_some() {
            tracing::info!(node_id = self.context.config.node_id, "waiting for cluster bootstrap");
        }
        while self.context.store.cluster().is_none() {
            let answers = self.ask_all().await;
            let candidates = self.judge(&answers)?;
            if self.context.store.cluster().is_some() {
                break;
            }
            let is_complete = candidates.values().all(Result::is_ok);
            if self.is_founder() && is_complete {
                let id = self.agree_on_id(&candidates)?;
                let saved = self.context.store.save_cluster(ClusterRecord::founded(id)).await;
                saved.map_err(|error| storage_error(&self.context, error))?;
                break;
            }
            let differs = |candidate: &Result<NewMember, Obstacle>| matches!(candidate, Err(Obstacle::Differs(_)));
            // Members are rarely started at the same moment, but one that differs does so for long.
            if !is_complete && (round >= ROUNDS_OF_PATIENCE || candidates.values().any(differs)) {
                self.tell_missing(&candidates);
            }
            round += 1;
            tokio::time::sleep(ROUND_PAUSE).await;
        }
        self.context.peers.notices().settle(Matter::Founding);
        match self.context.store.cluster() {
            Some(cluster) if cluster.founder => self.found(cluster.id).await,
            _ => {
                self.await_first_entry().await;
                Ok(())
            }
        }
    }

    fn tell_missing(&self, candidates: &Candidates) {
        let obstacles = candidates
            .iter()
            .filter_map(|(id, candidate)| Some((candidate.as_ref().err()?, id)));
        let obstacles: BTreeSet<(&Obstacle, &NodeId)> = obstacles.collect();
        let obstacles: Vec<String> = obstacles
            .iter()
            .map(|(obstacle, id)| format!("member {id} {obstacle}"))
            .collect();
        let text = format!(
            "the cluster is not bootstrapped: {}. Bootstrap requires all {} members",
            obstacles.join("; "),
            self.context.config.initial_members.len()
        );
        let node_id = self.context.config.node_id;
        self.context.peers.notices().say(node_id, Matter::Founding, text);
    }

    /// Says who is missing for as long as the founder's first entry has not come.
    async fn await_first_entry(&self) {
        let mut status = self.context.status.clone();
        let node_id = self.context.config.node_id;
        let founder = self.context.config.initial_members.keys().next();
        loop {
            let arrived = status.wait_for(|status| !status.voters.is_empty());
            // An error means that the replica has stopped.
            if tokio::time::timeout(FIRST_ENTRY_PATIENCE, arrived).await.is_ok() {
                return;
            }
            tracing::warn!(
                node_id,
                ?founder,
                "waiting for the first log entry: the bootstrapping member must run until the others have it"
            );
        }
    }

    /// Asks all other members, by id, and whoever has called this replica as if it were a member already.
    async fn ask_all(&self) -> Vec<Answer> {
        let caller = self.context.peers.caller();
        let members = self.others().map(|(id, address)| (Some(id), address));
        let asked = members.chain(caller.iter().map(|address| (None, address)));
        let questions = asked.map(|(peer, address)| async move {
            let answer = self.context.peers.identify(address, ASK_TIMEOUT).await;
            (peer, answer.map_err(|error| format!("does not respond at {error}")))
        });
        join_all(questions).await
    }

    /// Which of the others are new members as this one is. Fails when anybody knows that this replica is not new.
    fn judge(&self, answers: &[Answer]) -> Result<Candidates, StartError> {
        let config = &self.context.config;
        let mut candidates = Candidates::new();
        // The founder may have reached this replica while it asked. Nobody votes before this replica has stored the id,
        // so looking now, after the answers, tells a cluster that waited for us from one that knew us before.
        if self.context.store.cluster().is_some() {
            return Ok(candidates);
        }
        for (peer, answer) in answers {
            // Whoever it is: the founders may have been replaced since.
            if let Ok(reply) = answer
                && reply.cluster_name == config.cluster_name
                && !reply.pristine
                && let Some(cluster_id) = &reply.cluster_id
            {
                return Err(self.not_new(reply.node_id, cluster_id, reply));
            }
            if let Some(peer) = peer {
                let candidate = match answer {
                    Ok(reply) => self.judge_member(*peer, reply).map_err(Obstacle::Differs),
                    Err(silence) => Err(Obstacle::Silent(silence.clone())),
                };
                candidates.insert(*peer, candidate);
            }
        }
        Ok(candidates)
    }

    /// Whether the cluster can be founded with this member, as far as it is concerned.
    fn judge_member(&self, peer: NodeId, reply: &IdentifyReply) -> Result<NewMember, String> {
        let config = &self.context.config;
        if reply.cluster_name != config.cluster_name || reply.node_id != peer {
            return Err(format!(
                "is not at its address: found node {} of cluster '{}' there; this member's cluster is '{}'",
                reply.node_id, reply.cluster_name, config.cluster_name
            ));
        }
        if !reply.pristine {
            return Err("has a log but no cluster".to_owned());
        }
        if reply.initial_members != config.initial_members {
            return Err(format!(
                "is configured with initial members {:?}, this one with {:?}",
                reply.initial_members, config.initial_members
            ));
        }
        if reply.founding_terms != config.founding_terms {
            return Err(format!(
                "is configured to bootstrap from {}, this one from {}",
                terms(&reply.founding_terms),
                terms(&config.founding_terms)
            ));
        }
        Ok(NewMember {
            cluster_id: reply.cluster_id.as_ref().and_then(|id| id.parse().ok()),
        })
    }

    fn not_new(&self, peer: NodeId, cluster_id: &str, reply: &IdentifyReply) -> StartError {
        let node_id = self.context.config.node_id;
        let cluster_id = cluster_id.to_owned();
        // A peer that has voted but holds no membership yet is in the first election, before which all had the id.
        if reply.voters.is_empty() || reply.voters.contains_key(&node_id) || reply.learners.contains_key(&node_id) {
            StartError::LostDirectory {
                node_id,
                peer,
                cluster_id,
            }
        } else {
            StartError::NotAMember { node_id, cluster_id }
        }
    }

    /// The id of an interrupted founding, or a new one.
    fn agree_on_id(&self, candidates: &Candidates) -> Result<ClusterId, StartError> {
        let mut stored = candidates
            .iter()
            .filter_map(|(peer, member)| Some((peer, member.as_ref().ok()?.cluster_id?)));
        let Some((first_peer, id)) = stored.next() else {
            return Ok(ClusterId(self.context.peers.seams().random_uuid()));
        };
        match stored.find(|(_, other)| *other != id) {
            None => Ok(id),
            Some((peer, other)) => Err(StartError::Core(format!(
                "new members {first_peer} and {peer} belong to different clusters {id} and {other}: empty the \
                 directory of the wrong one"
            ))),
        }
    }

    /// Makes all others remember the id, then starts the log.
    async fn found(&self, id: ClusterId) -> Result<(), StartError> {
        let node_id = self.context.config.node_id;
        let mut waiting: BTreeMap<NodeId, String> = self.others().map(|(id, address)| (id, address.clone())).collect();
        let mut round = 0;
        while !waiting.is_empty() {
            let attempts = waiting.iter().map(|(peer, address)| async move {
                match self.context.peers.adopt(address, *peer, id, DECIDE_TIMEOUT).await {
                    Ok(()) => Some(*peer),
                    Err(error) if round % ROUNDS_PER_LINE == 0 => {
                        tracing::info!(node_id, peer, %error, "a member has not stored the new cluster's id yet");
                        None
                    }
                    Err(_) => None,
                }
            });
            for peer in join_all(attempts).await.into_iter().flatten() {
                waiting.remove(&peer);
            }
            round += 1;
            if !waiting.is_empty() {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        }
        let members: BTreeMap<NodeId, Node> = self
            .context
            .config
            .initial_members
            .iter()
            .map(|(id, address)| (*id, Node::new(address)))
            .collect();
        let counters = self.context.store.counters();
        counters.expect_campaign(0, Some(Cause::Founding));
        match self.context.raft.initialize(members).await {
            Ok(()) => {
                counters.count(Event::ClustersFounded);
                tracing::info!(node_id, cluster_id = %id, "bootstrapped the cluster");
            }
            // Done by an earlier run.
            Err(openraft::errors::RaftError::APIError(openraft::errors::InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(StartError::Core(error.to_string())),
        }
        Ok(())
    }
}

//! How members find each other at new addresses.
//!
//! The membership says who votes; it also says where everybody was when it was last written. A member may have moved since, or all of
//! them. So whoever misses somebody asks at every address it has heard of who is there: those of the membership, those of its own
//! configuration, and what others say. An answer counts if it names this cluster and a member of it, and from then on that member is
//! reached there (`transport::address_book`), for votes and entries as for everything else.
//!
//! A member whose own address is not the one in the membership goes on telling the others until it is. The leader asks at the new
//! address, and writes it down in the membership as an entry.
//!
//! A directory must not be used by two processes, so a member is never taken up at a second address while another process answers for
//! it at the first, nor with a log that ends before what it had confirmed.

mod sightings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use seams::{Peek, Seams};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::sightings::{Finding, Sighting};
use super::changes;
use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::raft::Raft;
use crate::status::Status;
use crate::status::notices::{Matter, Notices};
use crate::storage::log_store::LogStore;
use crate::transport::{Transport, parse_log_id};
use crate::types::ticks::Ticks;

/// For how long one question may take.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two looks whether somebody is missing, and before the second round of questions.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Pause between two rounds when they have not helped for a while.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// For how long nobody may lead before the operator is told: some elections on a slow machine.
const LEADERLESS_PATIENCE: Duration = Duration::from_secs(5);

/// Looks for missing members.
pub(crate) struct Search {
    config: Arc<ReplicaConfig>,
    seams: Seams,
    raft: Raft,
    store: LogStore,
    transport: Transport,
    notices: Notices,
    leaderless_since: Option<Instant>,
}

impl Search {
    pub(crate) fn new(
        config: Arc<ReplicaConfig>,
        seams: Seams,
        raft: Raft,
        store: LogStore,
        transport: Transport,
        notices: Notices,
    ) -> Self {
        Search {
            config,
            seams,
            raft,
            store,
            transport,
            notices,
            leaderless_since: None,
        }
    }

    /// Runs for as long as this replica does.
    pub(crate) async fn run(mut self, status: watch::Receiver<Status>, ticks: Ticks) {
        let mut pause = PAUSE_MIN;
        loop {
            ticks.tick(PAUSE_MIN).await;
            if pause > PAUSE_MIN {
                // Either a member says that it has moved, or it is time to ask again.
                drop(timeout(pause - PAUSE_MIN, self.transport.book().news()).await);
            }
            let status = status.peek().clone();
            if self.is_due(&status) {
                self.round(&status).await;
                pause = (pause * 2).min(PAUSE_MAX);
            } else {
                pause = PAUSE_MIN;
            }
        }
    }

    /// Whether somebody is missing, or this replica is not where the others look for it.
    fn is_due(&mut self, status: &Status) -> bool {
        let config = &self.config;
        let notices = &self.notices;
        if status.leader.is_some() {
            self.leaderless_since = None;
            notices.settle(Matter::Leaderless);
        }
        // Before the first entry `start` is at work, and a newcomer asks to be added at its address.
        let Some(listed) = status.address_of(config.node_id) else {
            if status.removed.contains(&config.node_id) {
                self.tell_removed(status);
            }
            return false;
        };
        if status.leader.is_some() {
            notices.settle(Matter::Removed);
        }
        if listed == config.advertise && status.leader.is_some() {
            notices.settle(Matter::Address);
            notices.settle(Matter::NotFollowing);
        }
        let leads_without = || status.is_leader() && !(status.silent.is_empty() && self.moved(status).is_empty());
        status.leader.is_none() || listed != config.advertise || leads_without()
    }

    /// Members that say that they have moved.
    fn moved(&self, status: &Status) -> BTreeMap<NodeId, String> {
        let mut hearsay = self.transport.book().hearsay();
        hearsay.retain(|member, address| status.address_of(*member).is_some_and(|listed| listed != address));
        hearsay
    }

    async fn round(&mut self, status: &Status) {
        let (sightings, failures) = self.ask_everywhere(status).await;
        self.tell(status, &sightings, &failures);
        let node_id = self.config.node_id;
        let book = self.transport.book();
        let mut moved = BTreeMap::new();
        for (member, listed) in status.members() {
            // What a learner had is filled again.
            let votes = status.voters.contains_key(&member);
            let confirmed = status.matched.get(&member).copied().flatten().filter(|_| votes);
            let finding = Finding::of(member, listed, &sightings, confirmed);
            let obstacle = match &finding {
                Finding::Obstacle(text) => Some(text.clone()),
                _ => None,
            };
            if let Some(text) = obstacle.as_ref().filter(|_| status.is_leader()) {
                tracing::debug!(node_id, member, text, "a member's new address was not accepted");
            }
            book.set_obstacle(member, obstacle);
            match finding {
                Finding::Moved(address) => {
                    if member != node_id {
                        book.found(member, listed, &address);
                    }
                    moved.insert(member, address);
                }
                Finding::Reached(address) if member != node_id => book.found(member, listed, &address),
                Finding::Missing | Finding::Obstacle(_) | Finding::Reached(_) => {}
            }
        }
        if status.is_leader() && !moved.is_empty() {
            match changes::set_addresses(&self.raft, &moved).await {
                Ok(()) => tracing::info!(node_id, members = ?moved, "member addresses changed"),
                Err(error) => tracing::info!(node_id, %error, "new member addresses are not persisted yet"),
            }
        }
    }

    /// Asks at all known addresses who is there, and at those that are heard of by that.
    async fn ask_everywhere(&self, status: &Status) -> (Vec<Sighting>, BTreeMap<String, String>) {
        let config = &self.config;
        let cluster_id = self.store.cluster().map(|cluster| cluster.id.to_string());
        let mut known: BTreeSet<String> = status.members().map(|(_, address)| address.to_owned()).collect();
        known.extend(config.initial_members.values().cloned());
        known.extend(config.join_endpoints(&self.seams).await);
        known.extend(self.moved(status).into_values());
        known.insert(config.advertise.clone());
        let (mut sightings, mut failures) = (Vec::new(), BTreeMap::new());
        let mut asked = BTreeSet::new();
        while asked != known {
            let new: Vec<String> = known.difference(&asked).cloned().collect();
            let questions = new.iter().map(|address| self.transport.identify(address, ASK_TIMEOUT));
            for (address, answer) in new.iter().zip(join_all(questions).await) {
                match answer {
                    Ok(reply) if reply.cluster_id == cluster_id => {
                        // One that is asked because of what another one says is believed no further.
                        if asked.is_empty() {
                            known.extend(reply.voters.values().chain(&reply.address).cloned());
                        }
                        let address = address.clone();
                        sightings.push(Sighting { address, reply });
                    }
                    Ok(reply) => {
                        let text = format!("found node {} of another cluster", reply.node_id);
                        failures.insert(address.clone(), text);
                    }
                    Err(error) => {
                        failures.insert(address.clone(), error.reason);
                    }
                }
            }
            asked.extend(new);
        }
        (sightings, failures)
    }

    /// Tells the operator what keeps this replica from taking part, if it is more than an election.
    fn tell(&mut self, status: &Status, sightings: &[Sighting], failures: &BTreeMap<String, String>) {
        let leaderless = self.leaderless_for(status);
        let config = &self.config;
        let (node_id, notices) = (config.node_id, &self.notices);
        let last = self.store.last_log_id();
        let leader = sightings.iter().map(|sighting| &sighting.reply).find(|reply| {
            let theirs = reply.last_log_id.map(parse_log_id);
            reply.leader == Some(reply.node_id) && theirs >= last
        });
        let Some(leader) = leader else {
            self.tell_leaderless(status, sightings, failures);
            return;
        };
        if !leader.voters.contains_key(&node_id) && !leader.learners.contains_key(&node_id) {
            self.tell_removed(status);
            return;
        }
        if leader.node_id == node_id {
            return;
        }
        let advertise = &config.advertise;
        let listed = status.address_of(node_id).unwrap_or_default();
        let reason = match (&leader.address, &leader.obstacle) {
            (_, Some(obstacle)) => obstacle.clone(),
            (None, None) if listed != advertise => format!(
                "node {} is the leader and its release does not support address changes: upgrade it, or transfer \
                 leadership to a member of this release",
                leader.node_id
            ),
            // The leader is about to look.
            _ if leaderless < LEADERLESS_PATIENCE => return,
            _ if listed == advertise => {
                let advice = format!("check this replica's disk, and that the leader can reach {advertise}");
                let text = format!("not following the leader, node {}: {advice}", leader.node_id);
                notices.settle(Matter::Address);
                return notices.say(node_id, Matter::NotFollowing, text);
            }
            _ => format!("node {} is the leader and cannot reach the new address", leader.node_id),
        };
        let text = format!("this replica advertises {advertise}, but other members expect it at {listed}: {reason}");
        notices.settle(Matter::NotFollowing);
        notices.say(node_id, Matter::Address, text);
    }

    /// For how long no leader has been heard of.
    fn leaderless_for(&mut self, status: &Status) -> Duration {
        match status.leader {
            Some(_) => Duration::ZERO,
            None => self.leaderless_since.get_or_insert_with(Instant::now).elapsed(),
        }
    }

    fn tell_leaderless(&mut self, status: &Status, sightings: &[Sighting], failures: &BTreeMap<String, String>) {
        if self.leaderless_for(status) < LEADERLESS_PATIENCE {
            return;
        }
        let node_id = self.config.node_id;
        let is_there = |voter| voter == node_id || sightings.iter().any(|sighting| sighting.reply.node_id == voter);
        let missing = status.voters.iter().filter(|(voter, _)| !is_there(**voter));
        let missing: Vec<String> = missing
            .map(|(voter, address)| {
                let reason = failures
                    .get(address)
                    .map_or("another member has that address", String::as_str);
                format!("node {voter} at {address} ({reason})")
            })
            .collect();
        let (voters, quorum) = (status.voters.len(), status.voters.len() / 2 + 1);
        let text = if missing.is_empty() {
            format!("no leader, although all {voters} voters respond")
        } else {
            let missing = missing.join(", ");
            format!("no leader: {quorum} of {voters} voters are needed, and these are unreachable: {missing}")
        };
        self.notices.say(node_id, Matter::Leaderless, text);
    }

    fn tell_removed(&self, status: &Status) {
        let node_id = self.config.node_id;
        let cluster = status.cluster_id.as_deref().unwrap_or_default();
        let text =
            format!("node {node_id} was removed from cluster {cluster}: stop this process, it is no longer a member");
        let notices = &self.notices;
        notices.settle(Matter::Leaderless);
        notices.say(node_id, Matter::Removed, text);
    }
}

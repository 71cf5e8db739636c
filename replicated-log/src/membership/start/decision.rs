//! What a replica does at its start. No I/O. `docs/internals/repair.md` has the table.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::error::StartError;
use crate::membership::restore;
use crate::storage::log_store::ClusterId;
use crate::transport::parse_log_id;
use crate::transport::proto::IdentifyReply;
use crate::types::type_config::LogId;

/// What the data directory holds.
#[derive(Clone, Debug)]
pub(crate) enum Stored {
    Empty,
    /// Unreadable or quarantined, with the reason.
    Damaged(String),
    Member {
        cluster_id: String,
        is_restore: bool,
        last: Option<LogId>,
        /// The entry of its membership, if it is the only voter there.
        alone_since: Option<LogId>,
    },
}

/// The response from each address that the flags, the directory or a caller name, or why there is none.
pub(crate) type Responses = BTreeMap<String, Result<IdentifyReply, String>>;

/// Everything that the decision depends on.
pub(crate) struct Situation<'a> {
    pub(crate) config: &'a ReplicaConfig,
    /// For messages.
    pub(crate) directory: String,
    pub(crate) stored: Stored,
    pub(crate) responses: Responses,
}

#[derive(Debug)]
pub(crate) enum Decision {
    Resume {
        /// Another member has the same cluster id.
        is_confirmed: bool,
    },
    /// Also a restore, if there are founding terms. The id is that of an interrupted bootstrap.
    Bootstrap(Option<ClusterId>),
    /// Asks this leader for admission.
    Join(NodeId, String),
    /// With the error that ends this run.
    Repair(StartError),
    /// For the bootstrapping member, if there are no obstacles.
    Wait(BTreeSet<Obstacle>),
    Reject(StartError),
}

/// Why a start waits. What needs an operator comes first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    Conflict(String),
    Unavailable(String),
}

/// Whether it leads with a quorum.
fn leads(reply: &IdentifyReply) -> bool {
    reply.leader == Some(reply.node_id) && reply.report.as_ref().is_some_and(|report| report.leads)
}

fn last_entry(reply: &IdentifyReply) -> Option<LogId> {
    reply.last_log_id.map(parse_log_id)
}

impl Situation<'_> {
    pub(crate) fn decide(&self) -> Decision {
        match &self.stored {
            Stored::Damaged(reason) => self.repair(self.damaged(reason.clone())),
            Stored::Member {
                cluster_id,
                is_restore,
                last,
                alone_since,
            } => self.with_data(cluster_id, *is_restore, *last, *alone_since),
            Stored::Empty => self.without_data(),
        }
    }

    fn repair(&self, error: StartError) -> Decision {
        match self.config.repair {
            Some(_) => Decision::Repair(error),
            None => Decision::Reject(error),
        }
    }

    fn damaged(&self, reason: String) -> StartError {
        StartError::Damaged {
            directory: self.directory.clone(),
            reason,
            node_id: self.config.node_id,
        }
    }

    /// Present and former members of the existing clusters of this name.
    fn witnesses(&self) -> impl Iterator<Item = &IdentifyReply> + Clone {
        let replies = self.responses.values().flatten();
        replies.filter(|it| it.cluster_name == self.config.cluster_name && !it.pristine && it.cluster_id.is_some())
    }

    /// Whether this replica restores a backup, which is meant to replace the witness's cluster.
    fn replaces(&self, witness: &IdentifyReply) -> bool {
        let terms = &self.config.founding_terms;
        let began_alike = |it: &IdentifyReply| it.cluster_id == witness.cluster_id && it.founding_terms == *terms;
        !terms.is_empty() && !self.witnesses().any(began_alike)
    }

    fn with_data(
        &self,
        cluster_id: &str,
        is_restore: bool,
        last: Option<LogId>,
        alone_since: Option<LogId>,
    ) -> Decision {
        let node_id = self.config.node_id;
        let mut others = self.witnesses().filter(|it| it.node_id != node_id);
        let mut peers = others.clone().filter(|it| it.cluster_id.as_deref() == Some(cluster_id));
        let is_confirmed = peers.clone().next().is_some();
        let has_grown = |it: &&IdentifyReply| match it.voters.keys().filter(|voter| **voter != node_id).count() {
            0 => false,
            // The first promotion may have reached that member, and not this one's disk.
            1 => last_entry(it) > last,
            // An only voter may have elected itself since, so its last entry may be of a later term than the cluster's.
            _ => last_entry(it) > alone_since,
        };
        if let Some(peer) = peers.find(has_grown).filter(|_| alone_since.is_some()) {
            return self.repair(self.damaged(format!(
                "its data directory is an older copy: it is the only voter there, but node {} knows of others",
                peer.node_id
            )));
        }
        let lists_this =
            |it: &IdentifyReply| it.voters.get(&node_id).or(it.learners.get(&node_id)) == Some(&self.config.advertise);
        // The cluster that a restore has replaced lists its addresses too, and lacks its writes.
        match others.find(|it| !is_confirmed && !is_restore && leads(it) && lists_this(it) && !self.replaces(it)) {
            Some(leader) => Decision::Reject(StartError::ForeignDirectory {
                directory: self.directory.clone(),
                what: "cluster id",
                found: cluster_id.to_owned(),
                configured: leader.cluster_id().to_owned(),
            }),
            None => Decision::Resume { is_confirmed },
        }
    }

    fn without_data(&self) -> Decision {
        let (node_id, joins) = (self.config.node_id, !self.config.join.is_empty());
        let replies = || self.witnesses().map(|it| (it.cluster_id(), it.restore.as_ref()));
        let current = self
            .witnesses()
            .filter(|it| !restore::is_replaced(self.config, &it.cluster_id(), replies()));
        // A former member has an outdated membership, and no leader.
        let Some(witness) = current
            .clone()
            .max_by_key(|it| (leads(it), it.leader.is_some(), last_entry(it)))
        else {
            return if joins {
                self.nothing_to_join()
            } else {
                self.bootstrap()
            };
        };
        let cluster_id = witness.cluster_id().to_owned();
        if let Some(rival) = current
            .filter(|it| it.cluster_id != witness.cluster_id)
            .find(|it| leads(it))
        {
            return two_clusters(witness, rival);
        }
        // A peer that has voted but has no membership is in the first election, before which all had the cluster id.
        let is_listed = witness.voters.contains_key(&node_id)
            || (!joins && (witness.voters.is_empty() || witness.learners.contains_key(&node_id)));
        let lost = StartError::LostDirectory {
            node_id,
            peer: witness.node_id,
            cluster_id: cluster_id.clone(),
        };
        // A caller may only be looking for the former owner of this address.
        let contacts = self
            .responses
            .iter()
            .filter(|(address, _)| self.config.is_join_endpoint(address));
        let is_wanted = contacts
            .clone()
            .any(|(_, response)| matches!(response, Ok(it) if it.cluster_id == witness.cluster_id));
        // A cluster that lists this node at this address is its own, however outdated the flags are.
        let is_learner = witness.learners.get(&node_id) == Some(&self.config.advertise)
            && !planted::Bug::LearnerNeedsJoin.is_injected();
        let mut restores =
            contacts.filter_map(|(_, response)| response.as_ref().ok().filter(|it| it.restore.is_some()));
        if let Some(restore) = restores.find(|it| it.cluster_id != witness.cluster_id && !is_listed && !is_learner) {
            return two_clusters(witness, restore);
        }
        match witness.leader.and_then(|leader| witness.voters.get_key_value(&leader)) {
            _ if is_listed && !joins && self.replaces(witness) => Decision::Reject(lost),
            _ if is_listed => self.repair(lost),
            _ if !joins => Decision::Reject(StartError::NotAMember { node_id, cluster_id }),
            Some((leader, address)) if is_wanted || is_learner => Decision::Join(*leader, address.clone()),
            // A repair waits for a leader however long that takes. But only a join ends with a promotion.
            None if is_learner && (self.config.is_spare || self.config.is_learner) => self.repair(lost),
            _ => self.nothing_to_join(),
        }
    }

    fn nothing_to_join(&self) -> Decision {
        let (config, mut obstacles) = (self.config, BTreeSet::new());
        for (address, response) in self
            .responses
            .iter()
            .filter(|(address, _)| config.is_join_endpoint(address))
        {
            obstacles.insert(Obstacle::Unavailable(match response {
                Ok(reply) if reply.cluster_name != config.cluster_name => {
                    let reason = format!("it is cluster '{}', not '{}'", reply.cluster_name, config.cluster_name);
                    return Decision::Reject(join_error(config, reason));
                }
                Ok(_) => format!("{address} reports no leader"),
                Err(reason) => format!("{address}: {reason}"),
            }));
        }
        Decision::Wait(obstacles)
    }

    /// Needs every initial member and every caller: any that is silent may belong to an existing cluster.
    fn bootstrap(&self) -> Decision {
        let (members, mut obstacles, mut ids) = (&self.config.initial_members, BTreeSet::new(), BTreeMap::new());
        for (member, address) in members.iter().filter(|(id, _)| **id != self.config.node_id) {
            match self.responses.get(address) {
                Some(Ok(reply)) => {
                    let difference = self.difference(*member, reply);
                    obstacles.extend(difference.map(|text| Obstacle::Conflict(format!("member {member} {text}"))));
                    ids.extend(reply.cluster_id.as_ref().map(|id| (id, member)));
                }
                silent => {
                    let reason = silent
                        .and_then(|it| it.as_ref().err())
                        .map_or("not asked", String::as_str);
                    let text = format!("member {member} does not respond at {address}: {reason}");
                    obstacles.insert(Obstacle::Unavailable(text));
                }
            }
        }
        for (address, response) in &self.responses {
            if let Err(reason) = response
                && members.values().all(|member| member != address)
            {
                let text =
                    format!("a member of an existing cluster calls from {address}, but does not respond: {reason}");
                obstacles.insert(Obstacle::Conflict(text));
            }
        }
        if !obstacles.is_empty() || members.keys().next() != Some(&self.config.node_id) {
            return Decision::Wait(obstacles);
        }
        match (ids.pop_first(), ids.pop_first()) {
            (Some((id, first)), Some((other, second))) => Decision::Reject(StartError::Core(format!(
                "new members {first} and {second} belong to different clusters {id} and {other}: empty the directory of \
                 the wrong one"
            ))),
            (stored, _) => Decision::Bootstrap(stored.and_then(|(id, _)| id.parse().ok())),
        }
    }

    /// Why a cluster cannot be bootstrapped with this member, to follow its name.
    fn difference(&self, member: NodeId, reply: &IdentifyReply) -> Option<String> {
        let config = self.config;
        if reply.cluster_name != config.cluster_name || reply.node_id != member {
            return Some(format!(
                "is not at its address: found node {} of cluster '{}' there; this member's cluster is '{}'",
                reply.node_id, reply.cluster_name, config.cluster_name
            ));
        }
        if !reply.pristine {
            return Some("has a log but no cluster".to_owned());
        }
        if reply.joins {
            return Some("is configured to join an existing cluster".to_owned());
        }
        if reply.initial_members != config.initial_members {
            return Some(format!(
                "is configured with initial members {:?}, this one with {:?}",
                reply.initial_members, config.initial_members
            ));
        }
        let [theirs, own] =
            [&reply.founding_terms, &config.founding_terms].map(|it| if it.is_empty() { "nothing" } else { it });
        (theirs != own).then(|| format!("is configured to bootstrap from {theirs}, this one from {own}"))
    }
}

fn two_clusters(one: &IdentifyReply, other: &IdentifyReply) -> Decision {
    let text = format!(
        "node {} and node {} belong to different clusters, {} and {}: run `mesoraft status` with the masters of both",
        one.node_id,
        other.node_id,
        one.cluster_id(),
        other.cluster_id()
    );
    Decision::Wait([Obstacle::Conflict(text)].into())
}

pub(super) fn join_error(config: &ReplicaConfig, reason: String) -> StartError {
    StartError::Join {
        addresses: config.join.join(", "),
        reason,
    }
}

//! Which version each member's program supports, and which one the log has reached.
//!
//! Members of one cluster run different programs while it is upgraded. What a version stands for is the state machine's matter:
//! here it is a number that only grows. Whoever leads asks every member again and again, and whoever owns the state machine may
//! then put the highest number that all of them support into the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use seams::Peek;
use tokio::sync::watch;

use super::settings;
use crate::NodeId;
use crate::config::{ReplicaConfig, Support};
use crate::controls::ControlStore;
use crate::error::MembershipError;
use crate::liveness::links::Links;
use crate::status::Status;
use crate::status::notices::{Matter, Notices};
use crate::storage::log_store::LogStore;
use crate::transport::Transport;
use crate::transport::proto::{self, Controls, IdentifyReply};
use crate::types::ticks::Ticks;

/// For how long a member may take to answer.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two rounds, unless the members change before: a member comes back with another program at any time.
const PAUSE: Duration = Duration::from_millis(500);
/// So many pauses while no member has restarted: only a reload can change its answer.
const STEADY_PAUSES: u32 = 4;

impl From<IdentifyReply> for Support {
    fn from(reply: IdentifyReply) -> Self {
        Support {
            version: reply.supported_version,
            program: reply.program,
            settings: reply.settings,
        }
    }
}

/// What the members have answered to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The term in which this replica has asked as the leader; 0 while it does not lead.
    pub term: u64,
    /// Every voter and learner; `None`: it does not answer.
    pub members: BTreeMap<NodeId, Option<Support>>,
}

impl Survey {
    /// What every member supports; `None` while one does not answer.
    pub fn supported_by_all(&self) -> Option<u32> {
        let versions = self.members.values().map(|support| Some(support.as_ref()?.version));
        versions.min().flatten()
    }

    /// The settings of those that say something of them.
    fn settings(&self) -> BTreeMap<NodeId, &str> {
        let members = self.members.iter();
        members
            .filter_map(|(node_id, support)| Some((*node_id, support.as_ref()?.settings.as_deref()?)))
            .collect()
    }
}

/// What this replica knows of versions. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Versions(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    node_id: NodeId,
    own: watch::Sender<Support>,
    own_description: watch::Sender<Option<String>>,
    /// Of the members in `survey` that have one.
    descriptions: watch::Sender<BTreeMap<NodeId, String>>,
    /// What the state machine has applied its way to.
    reached: watch::Receiver<u32>,
    survey: watch::Sender<Survey>,
}

impl Versions {
    pub(crate) fn new(config: &ReplicaConfig, reached: watch::Receiver<u32>) -> Self {
        Versions(Arc::new(Shared {
            node_id: config.node_id,
            own: watch::Sender::new(config.support.clone()),
            own_description: watch::Sender::new(config.description.clone()),
            descriptions: Default::default(),
            reached,
            survey: Default::default(),
        }))
    }

    pub(crate) fn own(&self) -> Support {
        self.0.own.peek().clone()
    }

    pub(crate) fn set_settings(&self, settings: String) {
        self.0.own.send_modify(|own| own.settings = Some(settings));
    }

    pub(crate) fn own_description(&self) -> Option<String> {
        self.0.own_description.peek().clone()
    }

    pub(crate) fn describe(&self, description: String) {
        self.0.own_description.send_replace(Some(description));
    }

    pub(crate) fn descriptions(&self) -> BTreeMap<NodeId, String> {
        self.0.descriptions.peek().clone()
    }

    pub(crate) fn survey(&self) -> watch::Receiver<Survey> {
        self.0.survey.subscribe()
    }

    /// What the members have answered in this term.
    pub(crate) fn support_in(&self, term: u64) -> BTreeMap<NodeId, proto::Support> {
        let survey = self.0.survey.peek();
        let answered = survey.members.iter().filter(|_| survey.term == term);
        let answered = answered.filter_map(|(node_id, support)| {
            let support = support.clone()?;
            Some((
                *node_id,
                proto::Support {
                    supported_version: support.version,
                    program: support.program,
                },
            ))
        });
        answered.collect()
    }

    /// Answers a message that exists since this version. For tests.
    pub(crate) fn answer_rehearsal(&self, since_version: u32) -> Result<proto::RehearseReply, tonic::Status> {
        if since_version > self.0.own.peek().version {
            return Err(tonic::Status::unimplemented(
                "this release does not support the request",
            ));
        }
        Ok(proto::RehearseReply {})
    }

    pub(crate) fn reached(&self) -> u32 {
        *self.0.reached.peek()
    }

    /// Refuses a replica that would stop at what is in the log already, or that lacks a setting of a member.
    pub(crate) fn admit(&self, node_id: NodeId, support: &Support) -> Result<(), MembershipError> {
        self.admit_program(node_id, support)?;
        let Some(settings) = &support.settings else {
            return Ok(());
        };
        let (own, survey) = (self.own(), self.0.survey.peek());
        let mut members = survey.settings();
        // Whoever has just won has heard of nobody else.
        members.extend(own.settings.as_deref().map(|own| (self.0.node_id, own)));
        match settings::lacks((node_id, settings), &members) {
            None => Ok(()),
            Some(lacks) => Err(MembershipError::Rejected {
                reason: format!("node {node_id} cannot join: {lacks}. Start it with the other members' settings"),
            }),
        }
    }

    fn admit_program(&self, node_id: NodeId, support: &Support) -> Result<(), MembershipError> {
        let reached = self.reached();
        if support.version >= reached {
            return Ok(());
        }
        let program = match support.program.as_str() {
            "" => "its binary".to_owned(),
            program => format!("its binary, {program},"),
        };
        Err(MembershipError::Rejected {
            reason: format!(
                "the cluster has version {reached}, and node {node_id} cannot join: {program} supports version {} at \
                 most; start it with the same release as the other members",
                support.version
            ),
        })
    }
}

/// Asks the members what they support.
pub(crate) struct Surveyor {
    pub(crate) versions: Versions,
    pub(crate) transport: Transport,
    pub(crate) store: LogStore,
    pub(crate) links: Arc<Links>,
    pub(crate) controls: ControlStore,
    pub(crate) notices: Notices,
    pub(crate) ticks: Ticks,
}

impl Surveyor {
    /// Forgets what the members have answered in a term that is over.
    fn forget_former(&self, now: &Status) {
        let survey = &self.versions.0.survey;
        let asked_in = survey.peek().term;
        if !now.is_leader() || now.term != asked_in {
            self.versions.0.descriptions.send_replace(BTreeMap::new());
            survey.send_replace(Survey::default());
            self.notices.settle(Matter::Settings);
        }
    }

    /// Tells the operator of members that differ, for as long as they do.
    fn compare_settings(&self) {
        let differences = settings::differ(&self.versions.0.survey.peek().settings());
        match differences {
            None => self.notices.settle(Matter::Settings),
            Some(differences) => {
                let text = format!("the members have different settings, and any of them may lead: {differences}");
                self.notices.say(self.transport.node_id(), Matter::Settings, text);
            }
        }
    }

    /// Runs on every replica; asks while it leads. Ends with the replica.
    pub(crate) async fn run(self, mut status: watch::Receiver<Status>) {
        loop {
            self.forget_former(&status.peek());
            let Ok(now) = status.wait_for(Status::is_leader).await.map(|status| status.clone()) else {
                return;
            };
            let members = now.voters.iter().chain(&now.learners);
            let answers = members.map(|(node_id, address)| self.ask(&now, *node_id, address));
            let mut survey = Survey {
                term: now.term,
                members: BTreeMap::new(),
            };
            let mut descriptions = BTreeMap::new();
            for (node_id, support, description) in join_all(answers).await {
                survey.members.insert(node_id, support);
                descriptions.extend(description.map(|description| (node_id, description)));
            }
            let is_complete = survey.supported_by_all().is_some();
            self.versions.0.descriptions.send_replace(descriptions);
            self.versions.0.survey.send_replace(survey);
            self.compare_settings();
            let is_other = |status: &Status| {
                (status.term, &status.voters, &status.learners) != (now.term, &now.voters, &now.learners)
            };
            for _ in 0..STEADY_PAUSES {
                let changed = tokio::time::timeout_at(self.ticks.next(PAUSE), status.wait_for(is_other));
                if changed.await.is_ok() || !is_complete || !self.links.all_follow(self.store.vote()) {
                    break;
                }
            }
        }
    }

    /// A member's support and description.
    async fn ask(&self, now: &Status, node_id: NodeId, address: &str) -> (NodeId, Option<Support>, Option<String>) {
        if node_id == now.node_id {
            return (node_id, Some(self.versions.own()), self.versions.own_description());
        }
        let mut reply = self.transport.identify_member(node_id, address, ASK_TIMEOUT).await.ok();
        // A survey must not allow a higher version before this leader knows every member's holds.
        let holds = reply.as_mut().map(|reply| std::mem::take(&mut reply.holds));
        self.controls
            .merge(holds.filter(|it| !it.is_empty()).map(|holds| Controls {
                holds,
                ..Controls::default()
            }));
        let description = reply.as_mut().and_then(|reply| reply.description.take());
        (node_id, reply.map(Support::from), description)
    }
}

/// Sends the other voters a message that exists since this version.
#[cfg(debug_assertions)]
pub(crate) async fn rehearse(transport: &Transport, now: &Status, since_version: u32) -> Result<(), String> {
    let others = now.voters.iter().filter(|(node_id, _)| **node_id != now.node_id);
    for (node_id, address) in others {
        let answer = crate::transport::bounded(address, ASK_TIMEOUT, async {
            let request = transport.sign(proto::RehearseRequest { since_version }, *node_id)?;
            transport
                .client(address, crate::transport::Lane::Control)?
                .rehearse(request)
                .await
        });
        answer.await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn support(version: u32) -> Option<Support> {
        Some(Support {
            version,
            ..Support::default()
        })
    }

    #[test]
    fn the_least_that_a_member_supports_counts_and_a_silent_one_holds_everything_back() {
        let of = |members: &[Option<Support>]| {
            let members = (1..).zip(members.iter().cloned()).collect();
            Survey { term: 1, members }.supported_by_all()
        };
        assert_eq!(of(&[support(2), support(1), support(3)]), Some(1));
        assert_eq!(of(&[support(2), None]), None);
        assert_eq!(of(&[]), None);
    }

    #[test]
    fn a_program_that_is_too_old_cannot_join_and_is_told_both_versions() {
        let config = ReplicaConfig::new(1, "c", std::net::SocketAddr::from(([127, 0, 0, 1], 1)));
        let (reached, watched) = watch::channel(0);
        let versions = Versions::new(&config, watched);
        versions.admit(4, &Support::default()).unwrap();
        reached.send_replace(2);
        versions.admit(4, &support(2).unwrap()).unwrap();
        let refused = versions.admit(4, &support(1).unwrap()).unwrap_err().to_string();
        assert!(
            refused.contains("has version 2") && refused.contains("supports version 1 at most"),
            "{refused}"
        );
    }

    #[test]
    fn a_replica_that_lacks_a_setting_of_a_member_cannot_join() {
        let with = |settings: &str| Support {
            settings: Some(settings.to_owned()),
            ..Support::default()
        };
        let mut config = ReplicaConfig::new(1, "c", std::net::SocketAddr::from(([127, 0, 0, 1], 1)));
        config.support = with("--a");
        let versions = Versions::new(&config, watch::channel(0).1);
        let refused = versions.admit(4, &with("")).unwrap_err().to_string();
        assert!(refused.contains("--a is set on node 1 and not on node 4"), "{refused}");
        versions.admit(4, &with("--a --b")).unwrap();
        versions.admit(4, &Support::default()).unwrap();

        let members = BTreeMap::from([(1, Some(with("--a"))), (2, Some(with("--a --b"))), (3, None)]);
        versions.0.survey.send_replace(Survey { term: 1, members });
        let refused = versions.admit(4, &with("--a")).unwrap_err().to_string();
        assert!(
            refused.contains("--b is set on node 2 and not on nodes 1, 4"),
            "{refused}"
        );
    }
}

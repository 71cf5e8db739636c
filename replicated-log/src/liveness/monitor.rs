//! The state of `liveness`: what this replica has measured of the leader, of the other members and of itself.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::contact::{Conditions, LeaderContact, election_time};
use super::endings::Endings;
use super::links::Links;
use super::report::Report;
use super::resignation::Resignation;
use super::standing::Standing;
use crate::NodeId;
use crate::config::Timers;
use crate::status::Status;
use crate::storage::log_store::LogStore;
use crate::types::ticks::Ticks;
use crate::types::type_config::Vote;

/// How often it is checked whether the disk has to be measured.
const DISK_INTERVAL: Duration = Duration::from_millis(250);

/// Cheap to clone. A subject that only needs to know who responds, and how fast, gets the [`Links`] instead.
#[derive(Clone)]
pub(crate) struct Monitor(Arc<Shared>);

struct Shared {
    node_id: NodeId,
    /// For the vote and the speed of the disk.
    store: LogStore,
    contact: LeaderContact,
    links: Arc<Links>,
    resignation: Resignation,
    standing: Standing,
    endings: Endings,
}

impl Monitor {
    pub(crate) fn new(node_id: NodeId, timers: Timers, store: LogStore) -> Monitor {
        Monitor(Arc::new(Shared {
            node_id,
            store,
            contact: LeaderContact::new(timers),
            links: Arc::new(Links::new(timers)),
            resignation: Resignation::default(),
            standing: Standing::default(),
            endings: Endings::default(),
        }))
    }

    pub(super) fn store(&self) -> &LogStore {
        &self.0.store
    }

    pub(crate) fn contact(&self) -> &LeaderContact {
        &self.0.contact
    }

    pub(crate) fn links(&self) -> &Arc<Links> {
        &self.0.links
    }

    pub(crate) fn standing(&self) -> &Standing {
        &self.0.standing
    }

    pub(crate) fn endings(&self) -> &Endings {
        &self.0.endings
    }

    pub(crate) fn ticks(&self) -> Ticks {
        self.0.contact.ticks()
    }

    /// See [`Links::step_time`].
    pub(crate) fn step_time(&self) -> Duration {
        self.0.links.step_time(self.0.store.disk_speed())
    }

    /// This replica has begun to hand over in `term`. openraft takes no write from then on, even if the successor never hears of it;
    /// so after the time that an election takes, the followers are left to elect one themselves.
    pub(crate) fn resign(&self, term: u64) {
        self.0
            .resignation
            .resign(term, Instant::now() + election_time(self.step_time()));
    }

    /// See `autopilot::speed`.
    pub(crate) fn set_handicap(&self, time: Duration) {
        self.0.resignation.set_handicap(time);
    }

    /// What the timeouts of this replica depend on now.
    pub(super) fn conditions(&self) -> Conditions {
        let (vote, voted_at) = self.store().vote_and_time();
        let round_trip = vote.map(|vote| self.links().round_trip(vote.leader_id.voted_for));
        // A new member gets the leader's entries before it can probe. That time is not silence.
        let first_reply_due = vote
            .filter(|vote| vote.committed)
            .and_then(|vote| self.links().first_reply_due(vote.leader_id.voted_for))
            .filter(|_| self.contact().silence().is_some());
        Conditions {
            node_id: self.0.node_id,
            vote,
            voted_at: first_reply_due.map_or(voted_at, |due| due.max(voted_at)),
            round_trip: round_trip.unwrap_or_default(),
            step_time: self.step_time(),
        }
    }

    /// What this replica says about itself.
    pub(crate) fn report(&self, status: &Status) -> Report {
        let conditions = self.conditions();
        let disk = self.store().disk_speed();
        let has_quorum = self.links().has_quorum(status);
        let leads = status.is_leader() && has_quorum && !self.0.resignation.has_resigned(status.term);
        let is_silent = self.contact().assess(conditions).allows_election();
        let is_voter = status.running && status.voters.contains_key(&status.node_id);
        // The status says that it follows, but the core may still lead and would ignore a nomination.
        let is_superseded = status.vote.committed
            && status.vote.node_id == status.node_id
            && self.links().knows_term_after(status.term);
        Report {
            vote: conditions.vote,
            leads,
            wants_election: !leads && is_silent,
            can_lead: is_voter && !status.is_leader() && !is_superseded && has_quorum && !disk.is_stalled(),
            is_unfit: self.standing().is_unfit(),
            disk,
            round_trips: self.links().round_trips(),
            handicap: self.0.resignation.handicap(),
        }
    }

    /// The leader with this vote has advanced the commit index, which proves more than a probe does.
    pub(crate) fn saw_commit(&self, vote: Vote) {
        if self.contact().is_confirmation_due() && !self.contact().is_dead() && self.links().claims_to_lead(vote) {
            let conditions = self.conditions();
            if conditions.vote == Some(vote) {
                self.contact().confirmed(conditions);
            }
        }
    }

    /// After a restart the status names the leader of the stored vote for a moment, without having heard from it.
    pub(crate) fn heard_leader(&self, status: &Status) -> Option<NodeId> {
        status
            .leader
            .filter(|_| status.is_leader() || self.contact().silence().is_some())
    }

    /// Measures the disk while nothing else is written to it.
    pub(crate) async fn measure_disk(self) {
        let store = self.store();
        loop {
            self.ticks().tick(DISK_INTERVAL).await;
            if store.needs_sample() {
                store.sample_disk().await;
            }
        }
    }
}

//! Offers are wanted only while a pod or an agent waits for them, and held only for the moment that kube-scheduler needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::v1::{Offer, OfferId, Resource, TaskInfo};
use tokio::time::Instant;

use super::{Action, RETRY, State};
use crate::pod::demand::Wish;
use crate::pool::Pool;

/// How long an offer is held. That doubles whenever kube-scheduler comes too late for a pod, until it is
/// above the longest back-off of kube-scheduler (10 s). With a distant master no new offer arrives while `filter` waits.
const HOLD: Duration = Duration::from_secs(3);
const HOLD_DOUBLINGS_MAX: u32 = 2;
/// For so long the rest of an accepted offer is expected back. Without that, a burst of pods would be refused between two offers.
const RETURN: Duration = Duration::from_secs(2);

/// An agent and a role.
pub(super) type Place = (String, String);

/// What is offered at one place.
pub(super) struct Room {
    /// Empty if `pool` is what a launch has left.
    pub(super) offers: Vec<Offer>,
    pub(super) pool: Pool,
    pub(super) since: Instant,
}

#[derive(Default)]
pub(super) struct Offers {
    pub(super) rooms: BTreeMap<Place, Room>,
    /// The roles that are not suppressed, if that is known.
    wanted: Option<BTreeSet<String>>,
    /// The master keeps back what was declined since the last revival.
    has_declined: bool,
    pub(super) revived_at: Option<Instant>,
    pub(super) received_at: Option<Instant>,
    /// May still be ours, after a call that failed.
    doubtful: Vec<OfferId>,
    has_failed: bool,
}

impl Room {
    fn count(&mut self) {
        let resources: Vec<Resource> = self.offers.iter().flat_map(|offer| offer.resources.clone()).collect();
        self.pool = Pool::new(&resources);
    }
}

impl Offers {
    pub(super) fn add(&mut self, offer: Offer, now: Instant) {
        let role = offer.allocation_info.as_ref().and_then(|info| info.role.clone());
        let place = (offer.agent_id.value.clone(), role.unwrap_or_else(|| "*".to_owned()));
        let room = self.rooms.entry(place).or_insert(Room {
            offers: Vec::new(),
            pool: Pool::default(),
            since: now,
        });
        if room.offers.is_empty() {
            room.since = now;
        }
        self.received_at = Some(now);
        room.offers.push(offer);
        room.count();
    }

    pub(super) fn rescind(&mut self, id: &OfferId) {
        for room in self
            .rooms
            .values_mut()
            .filter(|room| room.offers.iter().any(|offer| offer.id == *id))
        {
            room.offers.retain(|offer| offer.id != *id);
            room.count();
        }
    }

    pub(super) fn call_failed(&mut self, offers: Vec<OfferId>) {
        self.doubtful.extend(offers);
        self.has_failed = true;
    }

    /// Somebody new waits, whom declined offers may suit.
    pub(super) fn clear_filters(&mut self) {
        self.wanted.take_if(|_| self.has_declined);
    }

    /// Whether the offers at hand cover a wish.
    pub(super) fn suffice(&self, place: &Place, wish: &Wish) -> bool {
        *wish == Wish::default()
            || self
                .rooms
                .get(place)
                .is_some_and(|room| !room.offers.is_empty() && room.pool.lacks(wish).is_none())
    }

    /// Takes resources out of offers that are at hand. [`State::accept`] has to follow.
    pub(super) fn take(&mut self, place: &Place, wish: &Wish) -> Option<Vec<Resource>> {
        if !self.suffice(place, wish) {
            return None;
        }
        let room = self.rooms.get_mut(place)?;
        let ports: Vec<u16> = wish.ports.fixed.iter().copied().collect();
        Some([room.pool.take(&wish.amounts)?, room.pool.take_ports(&ports)?].concat())
    }
}

impl State {
    pub(super) fn accept(&mut self, place: &Place, mut tasks: Vec<TaskInfo>) {
        tasks.extend(self.spare_task(place));
        if let Some(room) = self.offers.rooms.get_mut(place) {
            room.since = self.now;
            let offers = room.offers.drain(..).map(|offer| offer.id).collect();
            self.actions.push(Action::Launch(offers, tasks));
        }
    }

    /// Gives back what suits nobody, and what was not used in time.
    pub(super) fn decline(&mut self) {
        let claimed: BTreeSet<Place> = self.claims().into_iter().map(|claim| claim.place).collect();
        let planned: BTreeSet<&Place> = self.preemptions.planned.values().map(|(_, place)| place).collect();
        let kinds = self.placements.kinds();
        let is_kept = |place: &Place, room: &Room| match room.offers.is_empty() {
            true => {
                self.now < room.since + RETURN
                    && self.offers.wanted.as_ref().is_none_or(|roles| roles.contains(&place.1))
            }
            false if self.exchanges.contains_key(place) || planned.contains(place) || self.is_handing_over(place) => {
                true
            }
            false if self.now < room.since + 2 * RETRY && self.offered_spare(place).is_some() => true,
            // Bounded by the time that stranded pods wait.
            false if claimed.contains(place) && self.report(&place.0).is_none() => true,
            false
                if self.now < room.since + HOLD
                    && (claimed.contains(place) || self.is_busy(&place.1) || self.lacks_executor(&place.0, room)) =>
            {
                true
            }
            false => {
                let awaiting = kinds
                    .iter()
                    .filter(|waiting| self.could_use(waiting, place, &room.pool));
                let misses = awaiting.map(|waiting| waiting.misses).max();
                misses.is_some_and(|misses| self.now < room.since + HOLD * (1 << misses.min(HOLD_DOUBLINGS_MAX)))
            }
        };
        let unused = self.offers.rooms.iter().filter(|(place, room)| !is_kept(place, room));
        let unused: Vec<Place> = unused.map(|(place, _)| place.clone()).collect();
        let rooms = unused.iter().filter_map(|place| self.offers.rooms.remove(place));
        let mut ids: Vec<OfferId> = rooms.flat_map(|room| room.offers).map(|offer| offer.id).collect();
        if self.offers.has_failed && self.pauses.allow("repeat calls", "", self.now + RETRY) {
            (self.offers.has_failed, self.offers.wanted) = (false, None);
            ids.append(&mut self.offers.doubtful);
        }
        if !ids.is_empty() {
            self.offers.has_declined = true;
            self.actions.push(Action::Decline(ids));
        }
    }

    /// After a reboot the offer may arrive before the updates that explain it.
    fn lacks_executor(&self, agent: &str, room: &Room) -> bool {
        let Some(node) = self.nodes.get(agent) else {
            return self.vacant.contains(agent);
        };
        let mut executors = room.offers.last().into_iter().flat_map(|offer| &offer.executor_ids);
        !executors.any(|id| id.value == node.id)
    }

    /// Tells the master in which roles somebody waits, when that changes.
    pub(super) fn want(&mut self) {
        let chosen = self.placements.binds.iter().map(|(bind, _)| &bind.pod.uid);
        let placed = self
            .uncovered
            .keys()
            .chain(self.oversized.keys())
            .chain(self.exchanges.values().map(|it| &it.uid))
            .chain(chosen)
            .filter_map(|uid| self.pods.get(uid));
        let waiting = self.placements.waiting.values().map(|waiting| &waiting.pod);
        let mut needed: BTreeSet<&str> = placed.chain(waiting).map(|pod| self.role_of(pod)).collect();
        let nodes = [&self.vacant, &self.capped, &self.short_of_spare];
        needed.extend(nodes.iter().any(|it| !it.is_empty()).then(|| self.default_role()));
        let roles: BTreeSet<String> = self
            .roles
            .iter()
            .filter(|role| needed.contains(role.as_str()) || self.is_busy(role))
            .cloned()
            .collect();
        if self.offers.wanted.as_ref() != Some(&roles) {
            (self.offers.has_declined, self.offers.revived_at) = (false, Some(self.now));
            self.offers.wanted = Some(roles.clone());
            self.actions.push(Action::Want(roles));
        }
    }
}

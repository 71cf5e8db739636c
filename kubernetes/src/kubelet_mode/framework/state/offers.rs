//! Offers are wanted only while a pod or an agent waits for them, and held only for the moment that kube-scheduler needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::v1::{Offer, OfferId, Resource, TaskInfo};
use tokio::time::Instant;

use super::{Action, RETRY, State, Task};
use crate::kubelet_mode::framework::pod::Facts;
use crate::kubelet_mode::framework::tasks::{Destination, Purpose, Size};
use crate::kubelet_mode::node::protocol::{Assignment, Share};
use crate::placement::pool::Pool;
use crate::pod::demand::{Demand, Wish};
use crate::pod::ports::Wanted;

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
    since: Instant,
}

#[derive(Default)]
pub(super) struct Offers {
    pub(super) rooms: BTreeMap<Place, Room>,
    /// The roles that are not suppressed, if that is known.
    wanted: Option<BTreeSet<String>>,
    /// The master keeps back what was declined since the last revival.
    has_declined: bool,
    pub(super) revived_at: Option<Instant>,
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

    /// Takes resources out of offers that are at hand. [`State::accept`] has to follow.
    pub(super) fn take(&mut self, place: &Place, wish: &Wish) -> Option<Vec<Resource>> {
        let room = self.rooms.get_mut(place)?;
        if room.offers.is_empty() || room.pool.lacks(wish).is_some() {
            return None;
        }
        let ports: Vec<u16> = wish.ports.fixed.iter().copied().collect();
        Some([room.pool.take(&wish.amounts)?, room.pool.take_ports(&ports)?].concat())
    }
}

impl State {
    /// What a whole pod takes at an agent. Ports that the agent never offers are left to kube-scheduler.
    pub(super) fn wish(&self, pod: &Facts, agent: &str) -> Wish {
        let ranges = || self.agents.get(agent).into_iter().flat_map(|agent| &agent.ports);
        let is_offered = |port: &u16| ranges().any(|(first, last)| (*first..=*last).contains(&u64::from(*port)));
        Wish {
            amounts: pod.demand,
            ports: Wanted {
                fixed: pod.host_ports.iter().copied().filter(is_offered).collect(),
                ..Wanted::default()
            },
        }
    }

    /// What the pod's tasks at an agent do not cover.
    pub(super) fn shortfall(&self, pod: &Facts, agent: &str) -> Option<Wish> {
        let counts = |task: &&Task| match pod.node {
            Some(_) => !task.is_over() && !task.is_released,
            None => task.is_usable(),
        };
        let tasks = self.tasks_of(&pod.id.uid).map(|(_, task)| task);
        let mut tasks = tasks.filter(|task| task.agent == agent).filter(counts).peekable();
        if tasks.peek().is_none() {
            return Some(self.wish(pod, agent));
        }
        let amounts = tasks
            .fold(Size::of(&pod.demand), |rest, task| rest.beyond(task.size))
            .demand();
        (amounts != Demand::default() && !pod.is_resize_pending).then(|| Wish {
            amounts,
            ..Wish::default()
        })
    }

    /// Pods that have a node, or were chosen one, and need a task there. Those that already run come first.
    pub(super) fn claims(&self) -> Vec<(String, Place, Wish)> {
        let bound = self
            .uncovered
            .keys()
            .filter_map(|uid| Some((uid, self.pods.get(uid)?.node.as_ref()?)));
        let chosen = self
            .placements
            .binds
            .iter()
            .map(|(bind, _)| (&bind.pod.uid, &bind.node));
        let mut seen = BTreeSet::new();
        let claim = |(uid, node): (&String, &String)| {
            let (pod, agent) = (self.pods.get(uid)?, self.agent_ids.get(node)?);
            let place = (agent.clone(), self.role_of(pod).to_owned());
            Some((uid.clone(), place, self.shortfall(pod, agent)?))
        };
        bound
            .chain(chosen)
            .filter(|(uid, _)| seen.insert(*uid))
            .filter_map(claim)
            .collect()
    }

    /// One ACCEPT for all claims of a place.
    pub(super) fn launch_pods(&mut self) {
        let mut launches: BTreeMap<Place, Vec<TaskInfo>> = BTreeMap::new();
        for (uid, place, wish) in self.claims() {
            if let Some(task) = self.pod_task(uid, &place, &wish) {
                launches.entry(place).or_default().push(task);
            }
        }
        for (place, tasks) in launches {
            self.accept(&place, tasks);
        }
    }

    fn pod_task(&mut self, uid: String, place: &Place, wish: &Wish) -> Option<TaskInfo> {
        let (agent, size) = (&place.0, Size::of(&wish.amounts));
        if self.is_leaving(agent) || self.pauses.has("launch", &uid) {
            return None;
        }
        let id = self.new_id(&Purpose::Pod { uid: uid.clone(), size });
        let (pod, node) = (self.pods.get(&uid)?, self.nodes.get(agent)?);
        let destination = Destination {
            agent,
            executor: &node.id,
            command: &node.report.as_ref().filter(|report| report.is_started)?.command,
            drain_timeout: self.config.drain_timeout,
        };
        let share = Share {
            pod: pod.static_uid.as_ref().unwrap_or(&uid).clone(),
            megabytes: size.megabytes,
            grace_seconds: pod.grace_seconds,
            priority: 0,
        };
        let name = format!("{}/{}", pod.id.namespace, pod.id.name);
        let task = destination.task(&id, name, self.offers.take(place, wish)?, &Assignment::Pod(share));
        self.tasks
            .entry(uid)
            .or_default()
            .insert(id, Task::new(agent, size, self.now));
        Some(task)
    }

    pub(super) fn accept(&mut self, place: &Place, tasks: Vec<TaskInfo>) {
        if let Some(room) = self.offers.rooms.get_mut(place) {
            room.since = self.now;
            let offers = room.offers.drain(..).map(|offer| offer.id).collect();
            self.actions.push(Action::Launch(offers, tasks));
        }
    }

    /// Gives back what suits nobody, and what was not used in time.
    pub(super) fn decline(&mut self) {
        let claimed: BTreeSet<Place> = self.claims().into_iter().map(|(_, place, _)| place).collect();
        let is_kept = |place: &Place, room: &Room| match room.offers.is_empty() {
            true => {
                self.now < room.since + RETURN
                    && self.offers.wanted.as_ref().is_none_or(|roles| roles.contains(&place.1))
            }
            false => {
                let misses = self.awaiting(place, &room.pool).map(|waiting| waiting.misses).max();
                let misses = misses.or(claimed.contains(place).then_some(0));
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

    /// Tells the master in which roles somebody waits, when that changes.
    pub(super) fn want(&mut self) {
        let chosen = self.placements.binds.iter().map(|(bind, _)| &bind.pod.uid);
        let placed = self.uncovered.keys().chain(chosen).filter_map(|uid| self.pods.get(uid));
        let waiting = self.placements.waiting.values().map(|waiting| &waiting.pod);
        let mut needed: BTreeSet<&str> = placed.chain(waiting).map(|pod| self.role_of(pod)).collect();
        needed.extend((!self.vacant.is_empty()).then(|| self.default_role()));
        let roles: BTreeSet<String> = self
            .roles
            .iter()
            .filter(|role| needed.contains(role.as_str()))
            .cloned()
            .collect();
        if self.offers.wanted.as_ref() != Some(&roles) {
            (self.offers.has_declined, self.offers.revived_at) = (false, Some(self.now));
            self.offers.wanted = Some(roles.clone());
            self.actions.push(Action::Want(roles));
        }
    }
}

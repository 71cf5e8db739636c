//! Keeps room for system pods on each node of a managed cluster, whatever other frameworks want.
//!
//! The room consists of [vacancies](super::vacancies) that do not expire. What an ACCEPT leaves can go to another
//! framework, so each one fills the room up: that of the node itself, and that of a pod which has taken part of it.

use proto::v1::TaskInfo;

use super::offers::Place;
use super::vacancies::Heir;
use super::{Action, RETRY, State};
use crate::kubelet_mode::framework::pod::Facts;
use crate::kubelet_mode::framework::tasks::Size;
use crate::kubelet_mode::node::protocol::Order;
use crate::pod::demand::Wish;

/// Holds the DaemonSets of a new node, or a replacement for each of the other add-ons.
pub(super) const SPARE: Size = Size {
    millicores: 150,
    megabytes: 280,
};
/// That of the class `system-cluster-critical`. No class of a user reaches it.
pub(super) const SYSTEM_PRIORITY: i32 = 2_000_000_000;
/// Begins the keys of these vacancies, in place of a pod's uid.
pub(super) const KEY_PREFIX: &str = "spare-";
/// Small offers add a task each.
const TASKS_MAX: usize = 8;

impl State {
    /// The sizes of the tasks that hold a node's room.
    pub(super) fn spare_tasks<'a>(&'a self, agent: &'a str) -> impl Iterator<Item = Size> {
        let here = self.vacancies.get(agent).into_iter().flatten();
        let keys = here.filter(|(_, it)| matches!(it.heir, Heir::System));
        keys.flat_map(move |(key, _)| self.live_tasks(key, agent))
            .map(|(_, it)| it.size)
    }

    /// What the room on a node lacks.
    fn spare_lack(&self, agent: &str) -> Size {
        let is_wanted = self.config.is_managed
            && self.nodes.get(agent).is_some_and(|node| !node.task.is_over())
            && self.will_return(agent);
        match is_wanted && self.spare_tasks(agent).count() < TASKS_MAX {
            true => self.spare_tasks(agent).fold(SPARE, Size::beyond),
            false => Size::default(),
        }
    }

    /// The part of that which the offers at hand have.
    pub(super) fn offered_spare(&self, place: &Place) -> Option<Size> {
        let room = self.offers.rooms.get(place);
        let pool = &room
            .filter(|it| !it.offers.is_empty() && place.1 == self.default_role())?
            .pool;
        let lack = self.spare_lack(&place.0);
        let size = Size {
            millicores: lack.millicores.min((pool.amount("cpus") * 1000.0) as u64),
            megabytes: lack.megabytes.min(pool.amount("mem") as u64),
        };
        (size != Size::default()).then_some(size)
    }

    /// What has to be offered for a wish. Other pods leave what the room lacks, or they would get the rest of a room that a
    /// system pod has divided. A pod that already runs, or has inherited the resources, comes first.
    pub(super) fn with_spare(&self, pod: &Facts, place: &Place, mut wish: Wish) -> Wish {
        let has_inherited = self.exchanges.get(place).is_some_and(|it| it.uid == pod.id.uid);
        if pod.priority < SYSTEM_PRIORITY && pod.node.is_none() && !has_inherited && place.1 == self.default_role() {
            let (lack, amounts) = (self.spare_lack(&place.0).demand(), &mut wish.amounts);
            for (amount, lack) in [(&mut amounts.cpus, lack.cpus), (&mut amounts.mem, lack.mem)] {
                if *amount > 0.0 {
                    *amount += lack;
                }
            }
        }
        wish
    }

    /// For [`State::accept`].
    pub(super) fn spare_task(&mut self, place: &Place) -> Option<TaskInfo> {
        let (key, size) = (format!("{KEY_PREFIX}{:x}", self.nonce), self.offered_spare(place)?);
        let wish = Wish {
            amounts: size.demand(),
            ..Wish::default()
        };
        let task = self.placeholder(&key, "room for system pods".to_owned(), place, &wish)?;
        self.keep_vacancy(&key, &place.0, size, Heir::System);
        Some(task)
    }

    pub(super) fn audit_spares(&mut self) {
        let lacks = |agent: &&String| self.report(agent).is_some() && self.spare_lack(agent) != Size::default();
        self.short_of_spare = self.nodes.keys().filter(lacks).cloned().collect();
    }

    /// Uses the offers that no pod has claimed.
    pub(super) fn launch_spares(&mut self) {
        let places = self
            .offers
            .rooms
            .keys()
            .filter(|it| self.short_of_spare.contains(&it.0));
        for place in Vec::from_iter(places.cloned()) {
            let is_awaited = self.exchanges.contains_key(&place)
                || self.is_handing_over(&place)
                || self.preemptions.planned.values().any(|(_, it)| *it == place);
            if !is_awaited
                && self.offered_spare(&place).is_some()
                && self.pauses.allow("spare", &place.0, self.now + RETRY)
            {
                self.accept(&place, Vec::new());
            }
        }
    }

    /// Ends tasks that are no longer needed. If the node's room lacks anything, their resources are offered here first.
    pub(super) fn release(&mut self, agent: &str, tasks: Vec<String>) {
        match self.nodes.get(agent).filter(|_| self.short_of_spare.contains(agent)) {
            Some(node) => self.actions.push(Action::Exchange {
                agent: agent.to_owned(),
                role: self.default_role().to_owned(),
                executor: node.id.clone(),
                order: Order::Release(tasks),
            }),
            None => self.tell(agent, Order::Release(tasks)),
        }
    }
}

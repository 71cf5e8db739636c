//! Placing pods on offers, and wanting offers only while a pod waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::CallOutcome;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::runtime::reflector::ObjectRef;
use proto::v1::{Filters, Offer, OfferId};
use seams::Peek;
use tokio::time::{Instant, sleep};

use super::launch::{Batch, Order};
use super::{Done, Framework};
use crate::names::{Attempt, ROLE};
use crate::pod::demand::of_pod;
use crate::pool::Pool;
use crate::task_mode::placement::{
    Elsewhere, Placed, Surroundings, choose, explain, is_better_elsewhere, is_settled, owner,
};
use crate::task_mode::pod::environment::Host;
use crate::task_mode::pod::{Intent, is_deleted, is_over, node};

/// For how long an offer is not made again that suited nobody, while somebody waits.
const REFUSE_SECONDS: f64 = 1.0;
/// How long offers are collected before pods are placed: masters make them agent by agent, and all pods would go to the first.
const COLLECT: Duration = Duration::from_millis(50);
/// For so long a pod waits for the offer of a node with fewer of its kind.
const SPREAD_PATIENCE: Duration = Duration::from_secs(1);
/// After this time without a place a pod says why; looked at so often.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// Whether the master is to make offers.
#[derive(Debug, Default)]
pub(super) struct Appetite {
    /// What the master was told last.
    is_hungry: Option<bool>,
    /// What it is to be told next.
    to_tell: Option<bool>,
    is_telling: bool,
    /// Not used yet.
    held: Vec<Offer>,
    is_collecting: bool,
    explained_at: Option<Instant>,
}

/// An offer while pods are placed on it.
struct Slot {
    offer: Offer,
    host: Host,
    role: String,
    pool: Pool,
    orders: Vec<Order>,
}

impl Framework {
    /// A pod waits: the master is asked for offers, also if it was asked before, for it may have filtered what suits this pod.
    pub(super) fn wants_offers(&mut self) {
        self.offers.to_tell = Some(true);
        self.tell_appetite();
    }

    /// A new subscription begins hungry.
    pub(super) fn forget_appetite(&mut self) {
        self.offers.is_hungry = Some(true);
        self.offers.is_telling = false;
        self.drop_offers();
    }

    /// All offers died with the subscription.
    pub(super) fn drop_offers(&mut self) {
        self.offers.held.clear();
    }

    pub(super) fn rescinded(&mut self, offer_id: &OfferId) {
        self.offers.held.retain(|offer| offer.id != *offer_id);
    }

    /// Collects offers for a moment, or until every agent has made one.
    pub(super) fn offered(&mut self, offers: Vec<Offer>) {
        self.metrics.offers.inc_by(offers.len() as u64);
        self.offers.held.extend(offers);
        let agents: BTreeSet<&String> = self.offers.held.iter().map(|offer| &offer.agent_id.value).collect();
        let active = self.agents.peek().iter().filter(|agent| agent.is_active).count();
        if agents.len() >= active {
            self.place_all();
        } else if !self.offers.is_collecting {
            self.offers.is_collecting = true;
            self.spawn(async {
                sleep(COLLECT).await;
                Done::Collected
            });
        }
    }

    fn tell_appetite(&mut self) {
        if self.offers.is_telling || !self.is_subscribed {
            return;
        }
        let Some(is_hungry) = self.offers.to_tell.take() else {
            return;
        };
        self.offers.is_telling = true;
        let scheduler = self.scheduler.clone();
        self.spawn(async move {
            let outcome = match is_hungry {
                true => scheduler.revive(Vec::new()).await,
                false => scheduler.suppress(Vec::new()).await,
            };
            Done::Appetite(is_hungry, outcome)
        });
    }

    pub(super) fn appetite_told(&mut self, is_hungry: bool, outcome: &CallOutcome) {
        self.offers.is_telling = false;
        if outcome.is_accepted() {
            self.offers.is_hungry = Some(is_hungry);
        } else if is_hungry {
            // A suppression that is lost only costs offers, which are declined.
            self.offers.to_tell.get_or_insert(true);
        }
        self.tell_appetite();
    }

    /// Places whoever waits, in the order of priority and age, and gives back the rest.
    pub(super) fn place_all(&mut self) {
        self.offers.is_collecting = false;
        let offers = std::mem::take(&mut self.offers.held);
        let agents = Arc::clone(&self.agents.peek());
        let (known, unknown): (Vec<Offer>, Vec<Offer>) = offers
            .into_iter()
            .partition(|offer| agents.get(&offer.agent_id.value).is_some());
        let mut slots: Vec<Slot> = known
            .into_iter()
            .map(|offer| {
                let agent = agents.get(&offer.agent_id.value);
                let role = offer.allocation_info.as_ref().and_then(|info| info.role.clone());
                Slot {
                    host: agent.map(|agent| agent.host.clone()).unwrap_or_default(),
                    role: role.unwrap_or_else(|| "*".to_owned()),
                    pool: Pool::new(&offer.resources),
                    orders: Vec::new(),
                    offer,
                }
            })
            .collect();
        let nodes = self.nodes_by_name();
        let elsewhere = Elsewhere {
            free: agents.free(),
            is_growing: agents
                .iter()
                .any(|agent| agent.is_active && !is_settled(nodes.get(&agent.host.node))),
        };
        let mut placed = self.placed();
        let mut is_held_back = false;
        for uid in self.waiting() {
            is_held_back |= self.place(&uid, &mut slots, &nodes, &elsewhere, &mut placed);
        }
        let is_anybody_waiting = self.entries.values().any(|entry| entry.waits_since.is_some());
        let mut unused: Vec<Offer> = unknown;
        for slot in slots {
            if slot.orders.is_empty() {
                unused.push(slot.offer);
                continue;
            }
            let batch = Batch {
                cluster: self.cluster.clone(),
                scheduler: self.scheduler.clone(),
                framework_id: self.framework_id.clone(),
                pool: Pool::new(&slot.offer.resources),
                offer_id: slot.offer.id,
                host: slot.host,
                orders: slot.orders,
            };
            self.spawn(async move { Done::Launched(batch.launch().await) });
        }
        self.decline(unused, is_anybody_waiting);
        if is_held_back {
            // What it waits for may have been filtered a moment ago.
            self.wants_offers();
        } else if !is_anybody_waiting && self.offers.is_hungry != Some(false) {
            self.offers.to_tell.get_or_insert(false);
            self.tell_appetite();
        }
    }

    fn decline(&self, offers: Vec<Offer>, is_anybody_waiting: bool) {
        if offers.is_empty() {
            return;
        }
        self.metrics.declined.inc_by(offers.len() as u64);
        let filters = is_anybody_waiting.then_some(Filters {
            refuse_seconds: Some(REFUSE_SECONDS),
        });
        let scheduler = self.scheduler.clone();
        seams::spawn(async move {
            let ids: Vec<OfferId> = offers.into_iter().map(|offer| offer.id).collect();
            let outcome = scheduler.decline(ids.clone(), filters).await;
            if !outcome.is_accepted() {
                tracing::debug!(%outcome, "cannot decline offers");
                scheduler.release_offers(ids);
            }
        });
    }

    /// Uids of the pods that wait for an offer.
    fn waiting(&self) -> Vec<String> {
        let waiting = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.waits_since.is_some() && !entry.is_busy);
        let mut waiting: Vec<_> = waiting
            .map(|(uid, entry)| {
                let priority = entry.pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
                let created = entry.pod.metadata.creation_timestamp.clone();
                (std::cmp::Reverse(priority), created, uid.clone())
            })
            .collect();
        waiting.sort();
        waiting.into_iter().map(|(.., uid)| uid).collect()
    }

    /// Places a pod if one of the offers suits it. True if it waits for a better one.
    fn place(
        &mut self,
        uid: &str,
        slots: &mut [Slot],
        nodes: &BTreeMap<String, Arc<Node>>,
        elsewhere: &Elsewhere,
        placed: &mut Vec<Placed>,
    ) -> bool {
        let Some(entry) = self.entries.get(uid) else {
            return false;
        };
        let pod = entry.pod.clone();
        let role = self.role_of(&pod);
        if !self.config.roles.contains(&role) {
            let message =
                format!("its namespace requests the Mesos role '{role}', which is not one of the framework's --roles");
            self.cannot_place(uid, "UnknownRole", &message);
            return false;
        }
        let wish = of_pod(&pod);
        let of_role = slots.iter().filter(|slot| slot.role == role);
        let chosen = match node(&pod) {
            // It was there before, and whatever was learnt of the node since does not drive it away.
            Some(bound) => of_role
                .filter(|slot| slot.host.node == bound && slot.pool.lacks(&wish).is_none())
                .map(|slot| slot.host.node.clone())
                .next(),
            None => {
                let offers = of_role.map(|slot| (slot.host.node.as_str(), &slot.pool));
                choose(&pod, &wish, offers, Surroundings { nodes, placed }).map(str::to_owned)
            }
        };
        let Some(chosen) = chosen else { return false };
        let is_better = || is_better_elsewhere(&pod, &wish, &chosen, elsewhere, Surroundings { nodes, placed });
        if node(&pod).is_none() && is_better() && self.holds_back(uid) {
            return true;
        }
        let suits =
            |slot: &&mut Slot| slot.role == role && slot.host.node == chosen && slot.pool.lacks(&wish).is_none();
        let Some(slot) = slots.iter_mut().find(suits) else {
            return false;
        };
        let Some(entry) = self.entries.get_mut(uid) else {
            return false;
        };
        let number = entry.intent.as_ref().map_or(0, |intent| intent.attempt.number) + 1;
        let Some(ports) = slot.pool.place(&wish, turn(uid, number)) else {
            return false;
        };
        placed.push(seen(&pod, chosen));
        let intent = Intent {
            attempt: Attempt {
                pod: uid.to_owned(),
                number,
            },
            agent_id: slot.offer.agent_id.value.clone(),
            ports,
        };
        let before = entry.intent.replace(intent.clone());
        entry.reports.clear();
        entry.waits_since = None;
        entry.is_busy = true;
        entry.launched_at = Some(Instant::now());
        entry.in_vain += 1;
        slot.orders.push(Order { pod, intent, before });
        false
    }

    /// Whether a pod that could run waits on for a better node. Its patience begins when it could run first: before that every
    /// offer was worth waiting for.
    fn holds_back(&mut self, uid: &str) -> bool {
        self.entries.get_mut(uid).is_some_and(|entry| {
            let since = *entry.held_back_since.get_or_insert_with(Instant::now);
            since.elapsed() < SPREAD_PATIENCE
        })
    }

    /// The Mesos role of the pod's namespace.
    fn role_of(&self, pod: &Pod) -> String {
        let name = pod.metadata.namespace.as_deref().unwrap_or_default();
        let namespace = self.copies.namespaces.get(&ObjectRef::new(name));
        let named = namespace.and_then(|namespace| namespace.metadata.annotations.as_ref()?.get(ROLE).cloned());
        named
            .or_else(|| self.config.roles.first().cloned())
            .unwrap_or_else(|| "*".to_owned())
    }

    fn nodes_by_name(&self) -> BTreeMap<String, Arc<Node>> {
        let nodes = self.copies.nodes.state().into_iter();
        nodes
            .filter_map(|node| Some((node.metadata.name.clone()?, node)))
            .collect()
    }

    /// Every pod that has a place.
    fn placed(&self) -> Vec<Placed> {
        let entries = self
            .entries
            .values()
            .filter(|entry| !entry.is_gone && !is_over(&entry.pod));
        entries
            .filter_map(|entry| {
                let bound = node(&entry.pod).map(str::to_owned);
                let name = bound.or_else(|| entry.intent.is_some().then(|| self.host_of(entry).node))?;
                Some(seen(&entry.pod, name))
            })
            .collect()
    }

    /// Tells pods that have waited for a while why.
    pub(super) fn explain_waiting(&mut self) {
        self.tell_appetite();
        if self.offers.explained_at.is_some_and(|at| at.elapsed() < EXPLAIN_AFTER) {
            return;
        }
        self.offers.explained_at = Some(Instant::now());
        let has_waited = |since: &Option<Instant>| since.is_some_and(|since| since.elapsed() >= EXPLAIN_AFTER);
        let waiting: Vec<String> = self
            .entries
            .iter()
            .filter(|(_, entry)| has_waited(&entry.waits_since) && !entry.is_busy && !is_deleted(&entry.pod))
            .map(|(uid, _)| uid.clone())
            .collect();
        if waiting.is_empty() {
            return;
        }
        let (nodes, placed) = (self.nodes_by_name(), self.placed());
        let agents = Arc::clone(&self.agents.peek());
        let free = agents.free();
        let around = Surroundings {
            nodes: &nodes,
            placed: &placed,
        };
        let reasons: Vec<(String, String)> = waiting
            .into_iter()
            .filter_map(|uid| {
                let pod = &self.entries.get(&uid)?.pod;
                let wish = of_pod(pod);
                let over_quota = agents.over_quota(&self.role_of(pod), &wish.amounts);
                let reason = match (self.is_subscribed, over_quota) {
                    (false, _) => "no Mesos master is reachable".to_owned(),
                    (true, Some(reason)) => reason,
                    (true, None) => explain(pod, &wish, &free, around),
                };
                Some((uid, reason))
            })
            .collect();
        for (uid, reason) in reasons {
            self.say_why_unplaced(&uid, "Unschedulable", &reason);
        }
    }
}

/// A number that differs between pods, and between the attempts of one.
fn turn(uid: &str, attempt: u32) -> u64 {
    let sum = |sum: u64, byte: u8| sum.wrapping_mul(31).wrapping_add(u64::from(byte));
    uid.bytes().fold(u64::from(attempt), sum)
}

fn seen(pod: &Pod, node: String) -> Placed {
    Placed {
        node,
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        labels: pod.metadata.labels.clone().unwrap_or_default(),
        owner: owner(pod),
    }
}

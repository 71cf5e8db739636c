//! Evicts pods of lower priority exactly when that lets a pod run.
//!
//! kube-scheduler proposes victims only on nodes that are full by its own count, and may not ask again for five minutes if
//! they are rejected. So it evicts only when its proposal suffices at once. In all other cases the framework does.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kube::core::{Selector, SelectorExt};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::offers::Place;
use super::placement::Waiting;
use super::vacancies::{Heir, Vacancy};
use super::{Action, NodeFacts, Removal, State};
use crate::kubelet_mode::framework::pod::Facts;
use crate::pod::demand::Wish;
use crate::pool::Pool;

/// How long offers are collected first: longer than declined ones stay away.
const COLLECT: Duration = Duration::from_secs(3);
/// How long free resources that would spare a victim are awaited. Another framework may hold them as offers forever.
const COLLECT_MAX: Duration = Duration::from_secs(10);

/// Uids of pods, by node.
pub(crate) type Victims = BTreeMap<String, Vec<String>>;

/// The verb `preempt`. The reply names the nodes whose victims kube-scheduler may evict.
pub(crate) struct Preempt {
    pub(crate) pod: Facts,
    pub(crate) victims: Victims,
    pub(crate) reply: oneshot::Sender<BTreeSet<String>>,
}

/// A PodDisruptionBudget.
pub(crate) struct Budget {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) selector: Selector,
    pub(crate) allowed: i32,
}

#[derive(Default)]
pub(super) struct Preemptions {
    pub(super) budgets: Vec<Budget>,
    /// With their time of arrival.
    questions: Vec<(Preempt, Instant)>,
    /// Since when each pod could preempt, by uid, and where. The offers there are held.
    pub(super) planned: BTreeMap<String, (Instant, Place)>,
}

/// Lower is better, by kube-scheduler's criteria in their order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    budget_violations: usize,
    highest_priority: Option<i32>,
    victims: usize,
    priorities: i64,
}

struct Plan {
    node: String,
    place: Place,
    victims: Vec<String>,
    /// What the pod needs beyond them.
    from_offers: Wish,
    cost: Cost,
}

#[derive(Clone, Copy)]
enum Supply {
    Offered,
    /// All that no task used when the agents were last listed.
    Free,
}

/// The pods of each node.
type Residents<'a> = BTreeMap<&'a str, Vec<&'a Facts>>;

impl State {
    pub(super) fn propose_victims(&mut self, question: Preempt) {
        self.await_room(&question.pod, question.victims.clone());
        self.preemptions.questions.push((question, self.now));
    }

    pub(super) fn answer_preemptions(&mut self) {
        for (question, since) in std::mem::take(&mut self.preemptions.questions) {
            if self.is_collecting(since) {
                self.preemptions.questions.push((question, since));
            } else {
                let nodes = self.approve(&question);
                // If kube-scheduler has stopped waiting, the victims stay and their vacancies expire.
                question.reply.send(nodes).ok();
            }
        }
    }

    fn approve(&mut self, Preempt { pod, victims, .. }: &Preempt) -> BTreeSet<String> {
        if self.preemptors().contains(&pod.id.uid) {
            return BTreeSet::new();
        }
        // On a node that has passed kube-scheduler's filters, an offer may yet come.
        let waiting = self
            .placements
            .waiting
            .get(&pod.id.uid)
            .filter(|waiting| waiting.nodes.is_empty());
        let plan = waiting.and_then(|waiting| self.best_plan(waiting, &self.residents(pod.priority), Supply::Offered));
        if let Some(plan) = plan.filter(|plan| victims.get(&plan.node).is_some_and(|it| it.len() == plan.victims.len()))
            && self.reserve(pod, &plan)
        {
            return [plan.node].into();
        }
        let foreign = victims
            .keys()
            .filter(|node| self.stored_nodes.get(*node) == Some(&NodeFacts::Foreign));
        let foreign: BTreeSet<String> = foreign.cloned().collect();
        if !foreign.is_empty() {
            self.placements.waiting.remove(&pod.id.uid);
        }
        foreign
    }

    pub(super) fn preempt(&mut self) {
        for (pod, plan) in self.due_plans() {
            if !self.reserve(&pod, &plan) {
                continue;
            }
            for victim in plan
                .victims
                .iter()
                .filter_map(|uid| self.pods.get(uid))
                .filter(|it| !it.is_deleted)
            {
                self.actions.push(Action::Remove {
                    pod: victim.id.clone(),
                    how: Removal::Preempt,
                    // By uid, as kube-scheduler does: the name belongs to another namespace.
                    why: format!("Preempted by pod {} on node {}", pod.id.uid, plan.node),
                });
            }
        }
    }

    /// At most one for each node, highest priority first.
    fn due_plans(&mut self) -> Vec<(Facts, Plan)> {
        let before = std::mem::take(&mut self.preemptions.planned);
        let preemptors = self.preemptors();
        let may_preempt = |waiting: &&Waiting| {
            let uid = &waiting.pod.id.uid;
            waiting.is_refused
                && waiting.pod.may_preempt
                && !preemptors.contains(uid)
                && self.pods.get(uid).is_some_and(Facts::is_pending)
        };
        let mut candidates: Vec<&Waiting> = self.placements.waiting.values().filter(may_preempt).collect();
        candidates.sort_by_key(|waiting| Reverse(waiting.pod.priority));
        let Some(first) = candidates.first() else {
            return Vec::new();
        };
        let mut residents = self.residents(first.pod.priority);
        let (mut planned, mut due, mut hopeless) = (BTreeMap::new(), Vec::new(), BTreeSet::new());
        for waiting in candidates {
            if residents.is_empty() || hopeless.contains(&waiting.shape) {
                continue;
            }
            let plan = self.best_plan(waiting, &residents, Supply::Offered);
            let Some(plan) = plan.filter(|plan| !plan.victims.is_empty()) else {
                hopeless.insert(waiting.shape);
                continue;
            };
            let since = before.get(&waiting.pod.id.uid).map_or(self.now, |(since, _)| *since);
            let could_be_cheaper = || {
                self.over_quota(&waiting.pod).is_none()
                    && self
                        .best_plan(waiting, &residents, Supply::Free)
                        .is_some_and(|ideal| ideal.cost < plan.cost)
            };
            let is_due = self.now >= since + COLLECT_MAX || (self.now >= since + COLLECT && !could_be_cheaper());
            residents.remove(plan.node.as_str());
            planned.insert(waiting.pod.id.uid.clone(), (since, plan.place.clone()));
            due.extend(is_due.then(|| (waiting.pod.clone(), plan)));
        }
        self.preemptions.planned = planned;
        due
    }

    /// The pods below a priority that can be victims.
    fn residents(&self, priority: i32) -> Residents<'_> {
        let mut residents = Residents::new();
        for pod in self
            .pods
            .values()
            .filter(|pod| pod.priority < priority && !pod.is_over && pod.static_uid.is_none())
        {
            if let Some(node) = &pod.node {
                residents.entry(node).or_default().push(pod);
            }
        }
        residents
    }

    fn best_plan(&self, waiting: &Waiting, residents: &Residents<'_>, supply: Supply) -> Option<Plan> {
        let feasible = waiting.nodes.iter().map(|node| (node, &[][..]));
        let proposed = waiting.victims.iter().map(|(node, victims)| (node, &victims[..]));
        let plans = feasible.chain(proposed).filter_map(|(node, required)| {
            let here = residents.get(node.as_str()).map_or(&[][..], Vec::as_slice);
            self.plan(&waiting.pod, node, required, here, supply)
        });
        plans.min_by_key(|plan| (plan.cost, plan.victims.len()))
    }

    /// Starts with all pods of lower priority as victims, and spares as many as possible. `required` are those of
    /// kube-scheduler, which may be in the way for other reasons than resources.
    fn plan(&self, pod: &Facts, node: &str, required: &[String], here: &[&Facts], supply: Supply) -> Option<Plan> {
        let agent = self.agents.get(self.agent_for(pod, node).ok()??)?;
        let place = (agent.id.clone(), self.role_of(pod).to_owned());
        let is_taken = |uid| {
            self.vacancies
                .get(&agent.id)
                .is_some_and(|taken| taken.contains_key(uid))
        };
        let mut victims: Vec<&Facts> = here
            .iter()
            .copied()
            .filter(|it| it.priority < pod.priority && !is_taken(&it.id.uid))
            .collect();
        if !required
            .iter()
            .all(|uid| victims.iter().any(|victim| victim.id.uid == *uid))
        {
            return None;
        }
        let wish = self.beyond_inheritance(pod, &agent.id, self.shortfall(pod, &agent.id).unwrap_or_default());
        let useful = victims
            .iter()
            .filter(|victim| self.may_take(pod, self.role_of(victim), &agent.id));
        let mut freed: BTreeMap<&String, Wish> = useful
            .map(|victim| (&victim.id.uid, self.held_by(victim, &agent.id)))
            .collect();
        let rest = |freed: &BTreeMap<_, Wish>| freed.values().fold(wish.clone(), Wish::beyond);
        let fits = |rest: Wish| match supply {
            Supply::Offered => self.offers.suffice(&place, &rest),
            Supply::Free => Pool::of(agent.free, &agent.free_ports).lacks(&rest).is_none(),
        };
        if !fits(rest(&freed)) {
            return None;
        }
        victims.sort_by_key(|victim| (Reverse(victim.priority), victim.started_at.unwrap_or(i64::MAX)));
        let protected = self.budget_violations(&victims);
        victims.sort_by_key(|victim| (victim.is_deleted, !protected.contains(&victim.id.uid)));
        victims.retain(|victim| {
            let own = freed.remove_entry(&victim.id.uid);
            let is_needed = required.contains(&victim.id.uid) || !fits(rest(&freed));
            freed.extend(own.filter(|_| is_needed));
            is_needed
        });
        let priorities = victims
            .iter()
            .filter(|victim| !victim.is_deleted)
            .map(|victim| victim.priority);
        Some(Plan {
            cost: Cost {
                budget_violations: self.budget_violations(&victims).len(),
                highest_priority: priorities.clone().max(),
                victims: priorities.clone().count(),
                priorities: priorities.map(i64::from).sum(),
            },
            node: node.to_owned(),
            victims: victims.iter().map(|victim| victim.id.uid.clone()).collect(),
            from_offers: rest(&freed),
            place,
        })
    }

    /// The uids of the victims that their budgets do not cover, if they are evicted from the last to the first.
    fn budget_violations<'a>(&self, victims: &[&'a Facts]) -> BTreeSet<&'a String> {
        let mut uids = BTreeSet::new();
        for budget in &self.preemptions.budgets {
            let is_selected = |pod: &&&Facts| {
                !pod.is_deleted && pod.id.namespace == budget.namespace && budget.selector.matches(&pod.labels)
            };
            let beyond = victims
                .iter()
                .rev()
                .filter(is_selected)
                .skip(budget.allowed.max(0) as usize);
            uids.extend(beyond.map(|pod| &pod.id.uid));
        }
        uids
    }

    /// Keeps all that the plan counts on for the pod. Victims can take minutes to stop, so the part from offers becomes a task.
    fn reserve(&mut self, pod: &Facts, plan: &Plan) -> bool {
        let ((agent, role), heir) = (&plan.place, || Heir::Preemptor(pod.id.uid.clone()));
        if self.exchanges.contains_key(&plan.place) {
            return false;
        }
        let vacancy = |holds: &Wish, role: &String, since| Vacancy {
            kept_until: None,
            holds: holds.clone(),
            role: role.clone(),
            heir: heir(),
            since,
        };
        let inherited = self
            .inheritance(pod, agent)
            .map(|(uid, it)| (uid.clone(), vacancy(&it.holds, &it.role, self.now)));
        let mut reserved: Vec<(String, Vacancy)> = inherited.collect();
        for victim in plan.victims.iter().filter_map(|uid| self.pods.get(uid)) {
            let mut vacancy = self.vacancy_of(victim, agent, heir());
            if !self.may_take(pod, &vacancy.role, agent) {
                vacancy.holds = Wish::default();
            }
            reserved.push((victim.id.uid.clone(), vacancy));
        }
        if plan.from_offers != Wish::default() {
            let (key, name) = (format!("room-{:x}", self.nonce), format!("room for {}", pod.id));
            let Some(task) = self.placeholder(&key, name, &plan.place, &plan.from_offers) else {
                return false;
            };
            self.accept(&plan.place, vec![task]);
            reserved.push((key, vacancy(&plan.from_offers, role, self.now)));
        }
        self.vacancies.entry(agent.clone()).or_default().extend(reserved);
        true
    }
}

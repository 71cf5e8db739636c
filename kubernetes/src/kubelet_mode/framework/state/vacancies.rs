//! Passes resources from one task to the next without losing them to another framework.
//!
//! The tasks of a pod that will have a successor keep running as a *vacancy*, which survives a master's failover. When the
//! successor is bound, an *exchange* ends them and has the master offer their resources back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::v1::TaskState;
use tokio::time::Instant;

use super::launches::Claim;
use super::offers::Place;
use super::spare::SYSTEM_PRIORITY;
use super::{Action, RETRY, State};
use crate::kubelet_mode::framework::pod::Facts;
use crate::kubelet_mode::framework::tasks::Size;
use crate::kubelet_mode::node::protocol::Order;
use crate::pod::demand::Wish;

/// How long a controller has to create the successor.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long kube-scheduler has to bind it: three of its longest backoffs.
const BINDING_TIMEOUT: Duration = Duration::from_secs(30);
/// Covers a kubelet that stops a force-deleted pod.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a shrinking pod waits for an offer that lets its new task start before the old one ends.
const SHRINK_DELAY: Duration = Duration::from_secs(3);

/// By agent, then by the uid under which the tasks are filed.
pub(super) type Vacancies = BTreeMap<String, BTreeMap<String, Vacancy>>;

#[derive(Clone)]
pub(super) struct Vacancy {
    pub(super) holds: Wish,
    pub(super) role: String,
    pub(super) heir: Heir,
    pub(super) since: Instant,
    /// A pending successor has until then, because its node is starting.
    pub(super) kept_until: Option<Instant>,
}

#[derive(Clone)]
pub(super) enum Heir {
    /// A pod of this workload, or any pod above this priority.
    Successor(String, i32),
    /// The pod with this uid.
    Preemptor(String),
    Anyone,
    /// A system pod, whenever it comes.
    System,
}

pub(super) struct Exchange {
    /// The pod that gets the resources.
    pub(super) uid: String,
    pub(super) tasks: Vec<String>,
    is_shrinking: bool,
    since: Instant,
}

impl State {
    /// What the pod's tasks would free.
    pub(super) fn held_by(&self, pod: &Facts, agent: &str) -> Wish {
        let Some(covered) = self.covered(pod, agent) else {
            return Wish::default();
        };
        let mut held = self.wish(pod, agent);
        (held.amounts.cpus, held.amounts.mem) = (covered.demand().cpus, covered.demand().mem);
        held
    }

    pub(super) fn vacancy_of(&self, pod: &Facts, agent: &str, heir: Heir) -> Vacancy {
        Vacancy {
            holds: self.held_by(pod, agent),
            role: self.role_of(pod).to_owned(),
            heir,
            since: self.now,
            kept_until: None,
        }
    }

    /// Files a vacancy for a task that no pod has had.
    pub(super) fn keep_vacancy(&mut self, key: &str, agent: &str, size: Size, heir: Heir) -> &mut Vacancy {
        let vacancy = Vacancy {
            holds: Wish {
                amounts: size.demand(),
                ..Wish::default()
            },
            role: self.default_role().to_owned(),
            heir,
            since: self.now,
            kept_until: None,
        };
        let here = self.vacancies.entry(agent.to_owned()).or_default();
        here.entry(key.to_owned()).or_insert(vacancy)
    }

    /// `former` is the last known state of a pod that has just changed or gone.
    pub(super) fn vacate_if_ended(&mut self, former: Facts) {
        if !former.is_over
            && self.live_pod(&former.id.uid).is_none()
            && let Some(workload) = &former.workload
            && let Some(agent) = former.node.as_ref().and_then(|node| self.agent_ids.get(node))
        {
            let vacancy = self.vacancy_of(&former, agent, Heir::Successor(workload.clone(), former.priority));
            self.vacancies
                .entry(agent.clone())
                .or_default()
                .entry(former.id.uid)
                .or_insert(vacancy);
        }
    }

    /// The vacancies that the pod can have now.
    pub(super) fn inheritance(&self, pod: &Facts, agent: &str) -> impl Iterator<Item = (&String, &Vacancy)> {
        self.vacancies
            .get(agent)
            .into_iter()
            .flatten()
            .filter(move |(uid, vacancy)| {
                let is_heir = match &vacancy.heir {
                    Heir::Successor(workload, priority) => {
                        (pod.workload.as_ref() == Some(workload) || pod.priority > *priority)
                            && self.may_take(pod, &vacancy.role, agent)
                    }
                    Heir::Preemptor(preemptor) => *preemptor == pod.id.uid,
                    Heir::Anyone => self.may_take(pod, &vacancy.role, agent),
                    Heir::System => pod.priority >= SYSTEM_PRIORITY && self.may_take(pod, &vacancy.role, agent),
                };
                is_heir
                    && self.live_pod(uid).is_none()
                    && self
                        .live_tasks(uid, agent)
                        .any(|(_, task)| task.state == TaskState::TaskRunning)
            })
    }

    /// The part of a wish that has to come from offers.
    pub(super) fn beyond_inheritance(&self, pod: &Facts, agent: &str, wish: Wish) -> Wish {
        self.inheritance(pod, agent)
            .fold(wish, |rest, (_, vacancy)| rest.beyond(&vacancy.holds))
    }

    /// Whether the master would offer to the pod's role what a task of `role` frees.
    pub(super) fn may_take(&self, pod: &Facts, role: &str, agent: &str) -> bool {
        role == self.role_of(pod) || (!self.agents.retains(role, agent) && self.over_quota(pod).is_none())
    }

    /// Starts an exchange if that meets a claim that offers alone do not.
    pub(super) fn exchange_for(&mut self, Claim { uid, place, wish }: Claim) {
        let Some(pod) = self.pods.get(&uid).filter(|_| !self.exchanges.contains_key(&place)) else {
            return;
        };
        let (agent, mut sources) = (&place.0, Vec::new());
        if let Some(since) = self.oversized.get(&uid) {
            // Between the two tasks a hard limit would squeeze the pods. A role above its quota would not get all back.
            let bursts = self.report(agent).is_some_and(|report| report.bursts == Some(true));
            if self.now < *since + SHRINK_DELAY || !bursts || self.agents.exceeds_quota(&place.1) {
                return;
            }
            sources.push(uid.clone());
        } else {
            let mut rest = wish;
            for (former, vacancy) in self.inheritance(pod, agent) {
                if !self.offers.suffice(&place, &rest) {
                    rest = rest.beyond(&vacancy.holds);
                    sources.push(former.clone());
                }
            }
            if sources.is_empty() || !self.offers.suffice(&place, &rest) {
                return;
            }
        }
        let mut tasks = Vec::new();
        for source in &sources {
            for (id, task) in self
                .tasks
                .get_mut(source)
                .into_iter()
                .flatten()
                .filter(|(_, task)| task.is_live_on(agent))
            {
                task.is_released = true;
                tasks.push(id.clone());
            }
        }
        let exchange = Exchange {
            is_shrinking: self.oversized.remove(&uid).is_some(),
            uid,
            tasks,
            since: self.now,
        };
        self.exchanges.insert(place.clone(), exchange);
        self.send_exchange(place);
    }

    fn send_exchange(&mut self, place: Place) {
        if let Some((exchange, node)) = self.exchanges.get(&place).zip(self.nodes.get(&place.0))
            && self
                .pauses
                .allow("exchange", &exchange.tasks.concat(), self.now + RETRY)
        {
            let order = if exchange.is_shrinking {
                Order::Shrink
            } else {
                Order::Release
            };
            let (agent, role) = place;
            self.actions.push(Action::Exchange {
                agent,
                role,
                executor: node.id.clone(),
                order: order(exchange.tasks.clone()),
            });
        }
    }

    /// Drops what nobody will come for; the audit of tasks then releases it.
    pub(super) fn audit_vacancies(&mut self) {
        let now = self.now;
        self.exchanges
            .retain(|_, exchange| now < exchange.since + EXCHANGE_TIMEOUT && self.pods.contains_key(&exchange.uid));
        for place in self.exchanges.keys().cloned().collect::<Vec<_>>() {
            self.send_exchange(place);
        }
        let mut vacancies = std::mem::take(&mut self.vacancies);
        let pending = self
            .pods
            .values()
            .filter(|pod| !vacancies.is_empty() && pod.is_pending());
        let pending: BTreeSet<&String> = pending.filter_map(|pod| pod.workload.as_ref()).collect();
        for (agent, here) in &mut vacancies {
            // A preemptor cannot come before its last victim has stopped.
            let stopping = here
                .keys()
                .filter_map(|uid| self.live_pod(uid))
                .any(|victim| victim.is_deleted && !victim.is_purged);
            here.retain(|key, vacancy| {
                let has_successor = match &vacancy.heir {
                    Heir::Successor(workload, _) => pending.contains(workload),
                    Heir::Anyone => !pending.is_empty(),
                    Heir::Preemptor(_) | Heir::System => false,
                };
                let timeout = match &vacancy.heir {
                    _ if has_successor => {
                        if self.is_renewed(agent) || (vacancy.kept_until > Some(now) && !self.is_ready(agent)) {
                            vacancy.since = now;
                        }
                        BINDING_TIMEOUT
                    }
                    Heir::Successor(..) | Heir::Anyone => CREATION_TIMEOUT,
                    Heir::System => return self.live_tasks(key, agent).next().is_some(),
                    Heir::Preemptor(uid)
                        if self.pods.get(uid).is_some_and(Facts::is_pending) && self.is_usable(agent) =>
                    {
                        if stopping {
                            vacancy.since = now;
                        }
                        BINDING_TIMEOUT
                    }
                    Heir::Preemptor(_) => Duration::ZERO,
                };
                now < vacancy.since + timeout
            });
        }
        vacancies.retain(|agent, here| !here.is_empty() && (!self.is_leaving(agent) || self.is_renewed(agent)));
        self.vacancies = vacancies;
    }

    /// The uids of the pods for which victims were chosen.
    pub(super) fn preemptors(&self) -> BTreeSet<&String> {
        let heirs = self
            .vacancies
            .values()
            .flat_map(BTreeMap::values)
            .map(|vacancy| &vacancy.heir);
        heirs
            .filter_map(|heir| match heir {
                Heir::Preemptor(uid) => Some(uid),
                Heir::Successor(..) | Heir::Anyone | Heir::System => None,
            })
            .collect()
    }
}

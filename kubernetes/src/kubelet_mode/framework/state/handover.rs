//! Carries the resources of a replaced node's pods over to the next node on its agent.
//!
//! All tasks end with their executor. The master offers their resources back, and the ACCEPT that launches the new
//! executor holds them as [vacancies](super::vacancies) again.

use std::time::Duration;

use proto::v1::TaskInfo;
use tokio::time::Instant;

use super::offers::Place;
use super::spare;
use super::vacancies::{Heir, Vacancy};
use super::{Action, RETRY, State};
use crate::agents::Agent;
use crate::kubelet_mode::framework::tasks::Size;
use crate::kubelet_mode::node::protocol::Order;
use crate::pod::demand::Wish;

/// Begins the keys of these vacancies, in place of a pod's uid.
const KEY_PREFIX: &str = "vacancy-";
/// How long the agent's offers are held for the old executor to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long pending pods keep their resources while the new node starts.
const START_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Handover {
    vacancies: Vec<Vacancy>,
    /// The old node's room for system pods.
    spare: Size,
    since: Instant,
    /// When the old executor was last known to run.
    ran_at: Instant,
}

impl State {
    /// Whether the agent's node is being replaced by another one.
    pub(super) fn is_renewed(&self, agent: &str) -> bool {
        self.replacement_of(agent).is_some()
            && self
                .agents
                .get(agent)
                .is_some_and(|it| it.is_active && self.is_chosen(it))
    }

    pub(super) fn stop_node(&mut self, agent: &Agent) {
        let id = &agent.id;
        let Some(node) = self.nodes.get(id).filter(|_| self.is_renewed(id)) else {
            return self.tell(id, Order::Stop);
        };
        // DaemonSets' pods run to the end.
        let remaining = self
            .pods
            .values()
            .filter(|pod| pod.node.as_ref() == Some(&agent.host.node) && !pod.is_over);
        let of_daemons = remaining
            .filter_map(|pod| Some(self.vacancy_of(pod, id, Heir::Successor(pod.workload.clone()?, pod.priority))));
        let of_evicted = self.vacancies.get(id).into_iter().flatten();
        let of_evicted = of_evicted
            .filter(|(key, it)| !matches!(it.heir, Heir::System) && self.live_tasks(key, id).next().is_some())
            .map(|(_, it)| it.clone());
        let vacancies = of_daemons
            .chain(of_evicted)
            .filter(|it| it.holds != Wish::default())
            .collect();
        self.actions.push(Action::Exchange {
            agent: id.clone(),
            role: self.default_role().to_owned(),
            executor: node.id.clone(),
            order: Order::Stop,
        });
        let spare = self.spare_tasks(id).fold(Size::default(), Size::plus);
        self.handovers.entry(id.clone()).or_insert(Handover {
            vacancies,
            spare,
            since: self.now,
            ran_at: self.now,
        });
    }

    pub(super) fn audit_handovers(&mut self) {
        self.handovers.retain(|agent, handover| {
            if self.nodes.contains_key(agent) {
                handover.ran_at = self.now;
            }
            // Forgotten only once the executor has ended, or it would begin again with the next order to stop.
            self.now < handover.ran_at + STOP_TIMEOUT
        });
    }

    /// Whether the offers at a place have to be held.
    pub(super) fn is_handing_over(&self, (agent, role): &Place) -> bool {
        role == self.default_role()
            && self
                .handovers
                .get(agent)
                .is_some_and(|it| self.now < it.since + STOP_TIMEOUT)
    }

    /// Whether more offers are expected for the `node` and its pods. Each task that ends causes one.
    pub(super) fn awaits_handover(&self, place: &Place, node: &Wish) -> bool {
        let (Some(handover), Some(room)) = (self.handovers.get(&place.0), self.offers.rooms.get(place)) else {
            return false;
        };
        let mut pool = room.pool.clone();
        let of_pods = handover.vacancies.iter().map(|it| it.holds.amounts);
        let mut demands = of_pods.chain([node.amounts, handover.spare.demand()]);
        self.now < handover.ran_at + RETRY && demands.any(|demand| pool.take(&demand).is_none())
    }

    /// Keeps such a vacancy of a former process, because a rollback restarts the framework while the new node fails. Also
    /// keeps its [room for system pods](spare).
    pub(super) fn inherit_vacancy(&mut self, key: &str, agent: &str, size: Size) {
        if self.tasks.contains_key(key) {
            return;
        }
        if key.starts_with(KEY_PREFIX) {
            self.keep_vacancy(key, agent, size, Heir::Anyone).kept_until = Some(self.now + START_TIMEOUT);
        } else if key.starts_with(spare::KEY_PREFIX) {
            self.keep_vacancy(key, agent, size, Heir::System);
        }
    }

    /// The tasks of the vacancies, for the new executor. [`State::accept`] has to follow.
    pub(super) fn finish_handover(&mut self, place: &Place) -> Vec<TaskInfo> {
        let mut tasks = Vec::new();
        for vacancy in self.handovers.remove(&place.0).into_iter().flat_map(|it| it.vacancies) {
            let key = format!("{KEY_PREFIX}{:x}", self.nonce);
            let Some(task) = self.placeholder(&key, "room for an evicted pod".to_owned(), place, &vacancy.holds) else {
                continue;
            };
            let vacancy = Vacancy {
                role: place.1.clone(),
                since: self.now,
                kept_until: Some(self.now + START_TIMEOUT),
                ..vacancy
            };
            self.vacancies.entry(place.0.clone()).or_default().insert(key, vacancy);
            tasks.push(task);
        }
        tasks
    }
}

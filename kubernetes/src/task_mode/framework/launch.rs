//! Launching pods on an offer: describe them, write down the intent, then ACCEPT.
//!
//! In this order a crash at any point leaves an intent on the pod, and the next process asks the master about exactly those
//! tasks. A new attempt begins only after a definite answer.

use client::{CallOutcome, Scheduler};
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use proto::v1::offer::{Operation, operation};
use proto::v1::{Filters, FrameworkId, OfferId, TaskState, TaskStatus};

use super::Framework;
use crate::cluster::{Cluster, WriteError};
use crate::pool::Pool;
use crate::task_mode::pod::environment::Host;
use crate::task_mode::pod::task_group::{Group, group, limit};
use crate::task_mode::pod::{Intent, containers, title};

/// A pod to be launched.
#[derive(Debug)]
pub(super) struct Order {
    pub(super) pod: Pod,
    pub(super) intent: Intent,
    /// The attempt before it.
    pub(super) before: Option<Intent>,
}

/// What became of an order.
#[derive(Debug)]
pub(super) enum Launched {
    /// The master has it: the tasks will report.
    Sent,
    /// The master may have it.
    Unsure,
    /// The intent is written, and the tasks will certainly not run.
    NotSent(String),
    /// The pod cannot be described: a sentence for its condition. Nothing was written.
    Impossible(Option<Intent>, String),
    /// The API server did not take the intent.
    NotWritten(Option<Intent>, WriteError),
}

/// Pods that are launched together on one offer.
pub(super) struct Batch {
    pub(super) cluster: Cluster,
    pub(super) scheduler: Scheduler,
    pub(super) framework_id: FrameworkId,
    pub(super) offer_id: OfferId,
    pub(super) pool: Pool,
    pub(super) host: Host,
    pub(super) orders: Vec<Order>,
}

impl Batch {
    /// Launches what can be launched. Results by uid, one for each order.
    pub(super) async fn launch(mut self) -> Vec<(String, Launched)> {
        let read = self.orders.iter().map(|order| self.cluster.sources(&order.pod));
        let sources = join_all(read).await;
        let mut results = Vec::new();
        let mut described: Vec<(Order, Group)> = Vec::new();
        for (order, sources) in self.orders.into_iter().zip(sources) {
            let uid = order.intent.attempt.pod.clone();
            let sources = match sources {
                Ok(sources) => sources,
                Err(error) => {
                    results.push((uid, Launched::NotWritten(order.before, error)));
                    continue;
                }
            };
            // What a pod that fails has taken stays unused: the rest returns with the offer.
            match group(
                &order.pod,
                &order.intent,
                &self.framework_id,
                &mut self.pool,
                &sources,
                &self.host,
            ) {
                Ok(mut group) => {
                    limit(&mut group.tasks, &order.pod, Timestamp::now());
                    described.push((order, group));
                }
                Err(problem) => results.push((uid, Launched::Impossible(order.before, problem))),
            }
        }
        let written = described
            .iter()
            .map(|(order, _)| self.cluster.intend(&order.pod, &order.intent, &self.host.node));
        let written = join_all(written).await;
        let mut intended = Vec::new();
        let mut operations = Vec::new();
        for ((order, group), written) in described.into_iter().zip(written) {
            match written {
                Ok(()) => {
                    operations.push(launch_group(group));
                    intended.push(order);
                }
                // Without an answer it may have been written; the watch will tell, and nothing was launched.
                Err(error) => results.push((order.intent.attempt.pod, Launched::NotWritten(order.before, error))),
            }
        }
        // Also without operations: the offer goes back at once.
        let filters = Some(Filters {
            refuse_seconds: Some(0.0),
        });
        let offers = vec![self.offer_id];
        let outcome = self.scheduler.accept(offers.clone(), operations, filters).await;
        if outcome.is_accepted() {
            for order in &intended {
                let note = format!("placed on {} (attempt {})", self.host.node, order.intent.attempt.number);
                self.cluster.tell(&order.pod, false, "Scheduled", note);
            }
        } else {
            self.scheduler.release_offers(offers);
        }
        let of_all = |outcome: &CallOutcome| match outcome {
            CallOutcome::Accepted => Launched::Sent,
            CallOutcome::Unknown { .. } => Launched::Unsure,
            CallOutcome::NotSent { .. } | CallOutcome::Refused { .. } => Launched::NotSent(outcome.to_string()),
        };
        results.extend(
            intended
                .into_iter()
                .map(|order| (order.intent.attempt.pod, of_all(&outcome))),
        );
        results
    }
}

fn launch_group(group: Group) -> Operation {
    Operation {
        r#type: Some(operation::Type::LaunchGroup as i32),
        launch_group: Some(operation::LaunchGroup {
            executor: group.executor,
            task_group: group.tasks,
        }),
        ..Operation::default()
    }
}

impl Framework {
    pub(super) fn launched(&mut self, uid: &str, launched: Launched) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.is_busy = false;
        self.metrics.launched(match &launched {
            Launched::Sent => "sent",
            Launched::Unsure => "unsure",
            Launched::NotSent(_) => "not sent",
            Launched::Impossible(..) => "impossible",
            Launched::NotWritten(..) => "not written",
        });
        match launched {
            Launched::Sent => {
                entry.unplaced = None;
                let open = entry.open_tasks();
                self.questions.add_late(open);
            }
            Launched::Unsure => {
                tracing::info!(
                    pod = title(&entry.pod),
                    "the outcome of a pod launch is unknown; reconciling"
                );
                let open = entry.open_tasks();
                self.questions.add(open);
            }
            Launched::NotSent(why) => {
                tracing::info!(pod = title(&entry.pod), why, "a launch failed");
                for container in containers(&entry.pod) {
                    let dropped = TaskStatus {
                        state: TaskState::TaskDropped as i32,
                        message: Some(why.clone()),
                        ..TaskStatus::default()
                    };
                    entry.reports.insert(container.name.clone(), dropped);
                }
            }
            Launched::Impossible(before, problem) => {
                entry.intent = before;
                self.cannot_place(uid, "InvalidPod", &problem);
                return;
            }
            Launched::NotWritten(before, error) => {
                tracing::info!(pod = title(&entry.pod), %error, "cannot persist a launch; not launching");
                entry.intent = before;
                // The newest version of the pod is on its way, or the API server is away.
                entry.look_in(super::TICK);
                return;
            }
        }
        self.consider(uid);
    }
}

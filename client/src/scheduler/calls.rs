//! One method per call of the scheduler API. Mesos `docs/scheduler-http-api.md` says what each one does.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::v1::scheduler::Call;
use proto::v1::scheduler::call::{
    Accept, Acknowledge, Decline, Kill, Message, Reconcile, Revive, Shutdown, Suppress, Type, UpdateFramework,
    reconcile,
};
use proto::v1::{
    AgentId, ExecutorId, ExecutorInfo, Filters, FrameworkInfo, KillPolicy, OfferId, TaskGroupInfo, TaskId, TaskInfo,
    TaskStatus, offer::Operation, offer::operation,
};
use seams::Peek;
use tokio::time::sleep;

use super::{FrameworkUpdate, Scheduler};
use crate::outcome::CallOutcome;

const RELEASE_RETRY: Duration = Duration::from_secs(1);

fn call(call_type: Type) -> Call {
    Call {
        r#type: Some(call_type.into()),
        ..Call::default()
    }
}

/// `None` for an update that needs none.
fn acknowledgement(status: &TaskStatus) -> Option<Call> {
    let acknowledge = Acknowledge {
        agent_id: status.agent_id.clone()?,
        task_id: status.task_id.clone(),
        uuid: status.uuid.clone()?,
    };
    Some(Call {
        acknowledge: Some(acknowledge),
        ..call(Type::Acknowledge)
    })
}

impl Scheduler {
    /// Accepts offers of one agent and applies `operations` in order.
    pub async fn accept(
        &self,
        offer_ids: Vec<OfferId>,
        operations: Vec<Operation>,
        filters: Option<Filters>,
    ) -> CallOutcome {
        let accept = Accept {
            offer_ids,
            operations,
            filters,
        };
        self.call(Call {
            accept: Some(accept),
            ..call(Type::Accept)
        })
        .await
    }

    /// Launches tasks on the resources of offers of one agent.
    pub async fn launch(
        &self,
        offer_ids: Vec<OfferId>,
        task_infos: Vec<TaskInfo>,
        filters: Option<Filters>,
    ) -> CallOutcome {
        let operation = Operation {
            r#type: Some(operation::Type::Launch.into()),
            launch: Some(operation::Launch { task_infos }),
            ..Operation::default()
        };
        self.accept(offer_ids, vec![operation], filters).await
    }

    /// Launches a task group: all of its tasks or none.
    pub async fn launch_group(
        &self,
        offer_ids: Vec<OfferId>,
        executor: ExecutorInfo,
        task_group: TaskGroupInfo,
        filters: Option<Filters>,
    ) -> CallOutcome {
        let operation = Operation {
            r#type: Some(operation::Type::LaunchGroup.into()),
            launch_group: Some(operation::LaunchGroup { executor, task_group }),
            ..Operation::default()
        };
        self.accept(offer_ids, vec![operation], filters).await
    }

    /// Gives offers back; `filters` says for how long their resources are not offered again (5 s when absent).
    pub async fn decline(&self, offer_ids: Vec<OfferId>, filters: Option<Filters>) -> CallOutcome {
        self.call(Call {
            decline: Some(Decline { offer_ids, filters }),
            ..call(Type::Decline)
        })
        .await
    }

    /// Gives back the offers of an ACCEPT or DECLINE that was not accepted. A master that is still the leader keeps them
    /// for this framework, by default without a timeout. It ignores those that were used after all.
    ///
    /// Returns at once. The DECLINE is retried until a master has responded to it, or the subscription has ended.
    pub fn release_offers(&self, offer_ids: Vec<OfferId>) {
        let Some(session) = self.session.peek().clone() else {
            return;
        };
        let scheduler = self.clone();
        seams::spawn(async move {
            let retries = async {
                let filters = Some(Filters {
                    refuse_seconds: Some(0.0),
                });
                while let CallOutcome::Unknown { .. } = scheduler.decline(offer_ids.clone(), filters).await {
                    sleep(RELEASE_RETRY).await;
                }
            };
            tokio::select! {
                () = retries => {}
                _ = scheduler.abandoned(&session) => {}
            }
        });
    }

    /// Asks for offers again and drops filters; for all roles when `roles` is empty.
    pub async fn revive(&self, roles: Vec<String>) -> CallOutcome {
        self.call(Call {
            revive: Some(Revive { roles }),
            ..call(Type::Revive)
        })
        .await
    }

    /// Asks for no further offers; for all roles when `roles` is empty.
    pub async fn suppress(&self, roles: Vec<String>) -> CallOutcome {
        self.call(Call {
            suppress: Some(Suppress { roles }),
            ..call(Type::Suppress)
        })
        .await
    }

    /// Kills a task; safe to repeat.
    pub async fn kill(
        &self,
        task_id: TaskId,
        agent_id: Option<AgentId>,
        kill_policy: Option<KillPolicy>,
    ) -> CallOutcome {
        self.call(Call {
            kill: Some(Kill {
                task_id,
                agent_id,
                kill_policy,
            }),
            ..call(Type::Kill)
        })
        .await
    }

    /// Acknowledges an update; does nothing (and counts as accepted) when it needs none, i.e. carries no uuid.
    pub async fn acknowledge(&self, status: &TaskStatus) -> CallOutcome {
        match acknowledgement(status) {
            Some(call) => self.call(call).await,
            None => CallOutcome::Accepted,
        }
    }

    /// Acknowledges many updates in few round trips; one outcome for each. None is repeated at the next leader: agents send
    /// again what was not acknowledged.
    pub async fn acknowledge_all(&self, statuses: &[TaskStatus]) -> Vec<CallOutcome> {
        let mut outcomes = self
            .call_all(statuses.iter().filter_map(acknowledgement))
            .await
            .into_iter();
        let outcome = |status: &TaskStatus| {
            let was_sent = status.uuid.is_some() && status.agent_id.is_some();
            was_sent
                .then(|| outcomes.next())
                .flatten()
                .unwrap_or(CallOutcome::Accepted)
        };
        statuses.iter().map(outcome).collect()
    }

    /// Asks for the state of tasks, each with its agent if known; answers arrive as updates. No tasks: all that are
    /// known to the master.
    pub async fn reconcile(&self, tasks: Vec<(TaskId, Option<AgentId>)>) -> CallOutcome {
        let tasks = tasks
            .into_iter()
            .map(|(task_id, agent_id)| reconcile::Task { task_id, agent_id })
            .collect();
        self.call(Call {
            reconcile: Some(Reconcile { tasks }),
            ..call(Type::Reconcile)
        })
        .await
    }

    /// Sends bytes to an executor; may be lost.
    pub async fn message(&self, agent_id: AgentId, executor_id: ExecutorId, data: Bytes) -> CallOutcome {
        self.call(Call {
            message: Some(Message {
                agent_id,
                executor_id,
                data,
            }),
            ..call(Type::Message)
        })
        .await
    }

    /// Shuts an executor down with all its tasks.
    pub async fn shutdown(&self, executor_id: ExecutorId, agent_id: AgentId) -> CallOutcome {
        self.call(Call {
            shutdown: Some(Shutdown { executor_id, agent_id }),
            ..call(Type::Shutdown)
        })
        .await
    }

    /// Changes what the framework is without subscribing anew. Once accepted, later subscriptions say the same; an update
    /// of unknown outcome is to be repeated, for the next subscription undoes it.
    pub async fn update_framework(&self, mut update: FrameworkUpdate) -> CallOutcome {
        let before = self.session.peek().clone();
        let announced = self.announced.get().framework;
        // It cannot change, and may have come from the credential.
        update.framework.principal = update.framework.principal.or(announced.principal);
        let update_framework = UpdateFramework {
            framework_info: FrameworkInfo {
                id: announced.id,
                ..update.framework.clone()
            },
            suppressed_roles: update.suppressed_roles.clone(),
            offer_constraints: update.offer_constraints.clone(),
        };
        let outcome = self
            .call(Call {
                update_framework: Some(update_framework),
                ..call(Type::UpdateFramework)
            })
            .await;
        if outcome.is_accepted() {
            self.announced.replace(update);
            let after = self.session.peek().clone();
            if let (Some(before), Some(after)) = (before, after)
                && !Arc::ptr_eq(&before, &after)
            {
                // It has subscribed meanwhile, perhaps behind the update and with what was true before.
                after.doubt.cancel();
            }
        }
        outcome
    }

    /// Removes the framework and kills all its tasks. Once accepted, the last notice is
    /// [`Notice::Ended`](crate::Notice::Ended).
    pub async fn teardown(&self) -> CallOutcome {
        let mut torn_down = self.torn_down.lock().await;
        let outcome = self.call(call(Type::Teardown)).await;
        *torn_down |= outcome.is_accepted();
        outcome
    }
}

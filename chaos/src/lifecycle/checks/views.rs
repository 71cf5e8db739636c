//! The cluster as the masters, the agents and the machines report it.

use std::collections::BTreeMap;

use client::{AgentClient, Encoding};
use proto::v1::master::response::{GetAgents, GetExecutors, GetFrameworks, GetTasks, get_agents};
use proto::v1::master::{Call, call};
use proto::v1::{Operation, Resource};
use serde::Deserialize;

use crate::lifecycle::Context;
use crate::lifecycle::fleet::{FleetError, Process};

/// The sum of the scalar resources with this name.
pub(in crate::lifecycle) fn amount<'a>(resources: impl IntoIterator<Item = &'a Resource>, name: &str) -> f64 {
    let named = resources.into_iter().filter(|it| it.name == name);
    let sum: f64 = named.filter_map(|it| it.scalar).map(|it| it.value).sum();
    // Mesos keeps three decimal places. Adding zero turns the -0 of an empty sum into 0.
    (sum * 1000.0).round() / 1000.0 + 0.0
}

pub(in crate::lifecycle) fn volume_id(resource: &Resource) -> Option<&str> {
    Some(&resource.disk.as_ref()?.persistence.as_ref()?.id)
}

pub(in crate::lifecycle) fn agent_id_of(agent: &get_agents::Agent) -> &str {
    agent.agent_info.id.as_ref().map_or("", |id| &id.value)
}

#[derive(Debug, Default)]
pub(in crate::lifecycle) struct MasterView {
    pub(in crate::lifecycle) agents: GetAgents,
    pub(in crate::lifecycle) tasks: GetTasks,
    pub(in crate::lifecycle) frameworks: GetFrameworks,
    pub(super) executors: GetExecutors,
    pub(super) operations: Vec<Operation>,
}

impl MasterView {
    pub(super) async fn read(context: &Context) -> Result<MasterView, client::OperatorError> {
        let state = context.api.get_state().await?;
        let call = Call {
            r#type: Some(call::Type::GetOperations.into()),
            ..Call::default()
        };
        let operations = context.api.call(call).await?.get_operations;
        Ok(MasterView {
            agents: state.get_agents.unwrap_or_default(),
            tasks: state.get_tasks.unwrap_or_default(),
            frameworks: state.get_frameworks.unwrap_or_default(),
            executors: state.get_executors.unwrap_or_default(),
            operations: operations.unwrap_or_default().operations,
        })
    }

    pub(in crate::lifecycle) fn agent(&self, id: &str) -> Option<&get_agents::Agent> {
        self.agents.agents.iter().find(|it| agent_id_of(it) == id)
    }
}

#[derive(Debug, Default)]
pub(super) struct MachineView {
    pub(super) agent_id: String,
    /// The state of each task that runs or has an unacknowledged update, according to the agent.
    pub(super) tasks: BTreeMap<String, String>,
    pub(super) executors: Vec<String>,
    pub(super) processes: Vec<Process>,
}

#[derive(Deserialize)]
struct AgentState {
    id: String,
    frameworks: Vec<FrameworkState>,
}

#[derive(Deserialize)]
struct FrameworkState {
    executors: Vec<ExecutorState>,
}

#[derive(Deserialize)]
struct ExecutorState {
    id: String,
    queued_tasks: Vec<TaskEntry>,
    tasks: Vec<TaskEntry>,
    terminated_tasks: Vec<TaskEntry>,
}

#[derive(Deserialize)]
struct TaskEntry {
    id: String,
    state: String,
}

impl MachineView {
    /// The error is `Refused` if the agent does not respond.
    pub(super) async fn read(context: &Context, machine: usize) -> Result<MachineView, FleetError> {
        let client = AgentClient::new(&context.machines[machine].address, Encoding::Json, &context.seams);
        let body = client.with_credential(context.masters.credential()).state().await;
        let body = body.map_err(|error| FleetError::Refused(error.to_string()))?;
        let state: AgentState = serde_json::from_slice(&body)
            .map_err(|error| FleetError::Harness(format!("cannot parse the agent's state: {error}")))?;
        let mut view = MachineView {
            agent_id: state.id,
            processes: context.fleet.processes(machine).await?,
            ..MachineView::default()
        };
        for executor in state.frameworks.into_iter().flat_map(|it| it.executors) {
            let tasks = [executor.queued_tasks, executor.tasks, executor.terminated_tasks];
            let tasks = tasks.into_iter().flatten();
            view.tasks.extend(tasks.map(|task| (task.id, task.state)));
            view.executors.push(executor.id);
        }
        Ok(view)
    }
}

//! Answers to questions about the agent's state: legacy `/state`, metrics, and the operator API's reads.

use authorization::{Action, Rights};
use proto::v1::agent::{Call, Response, call, response};
use proto::v1::{Resource, Task, TaskState};
use serde_json::{Map, Value, json};

use super::{Book, Executor, ExecutorKind, Framework, Proof, TaskEntry};
use crate::config::MESOS_VERSION;

/// What is asked.
#[derive(Clone, Debug)]
pub(crate) enum Question {
    /// `/files/debug`.
    Sandboxes,
    /// Legacy `/state`.
    State,
    /// The same, by an anonymous caller that may be an executor.
    StateForExecutor(Proof),
    /// A read of the operator API, and whether the answer is JSON.
    Operator(Box<Call>, bool),
}

/// What the book answers.
#[derive(Debug)]
pub(crate) enum View {
    Json(Value),
    /// With whether it is wanted as JSON.
    Operator(Box<Response>, bool),
    Unsupported,
}

impl Book {
    /// Answers a question.
    pub(crate) fn view(&self, question: &Question, rights: &Rights) -> View {
        match question {
            Question::Sandboxes => View::Json(json!(self.sandboxes_seen(rights))),
            Question::State => View::Json(self.state(rights)),
            Question::StateForExecutor(proof) if self.awaits_executor(*proof) => {
                View::Json(json!({"version": MESOS_VERSION, "frameworks": [], "completed_frameworks": []}))
            }
            Question::StateForExecutor(_) => View::Unsupported,
            Question::Operator(call, is_json) => match self.operator(call, rights) {
                Some(response) => View::Operator(Box::new(response), *is_json),
                None => View::Unsupported,
            },
        }
    }

    fn state(&self, rights: &Rights) -> Value {
        let (live, idle): (Vec<_>, Vec<_>) = self
            .frameworks_seen(rights)
            .partition(|framework| !framework.executors.is_empty());
        let shown = |framework| self.framework_state(framework, rights);
        let mut state = json!({
            "id": self.agent_id().unwrap_or_default(),
            "pid": self.pid,
            "hostname": self.info.hostname,
            "version": MESOS_VERSION,
            "resources": resource_summary(&self.info.resources.iter().collect::<Vec<_>>()),
            "attributes": attributes(&self.info.attributes),
            "frameworks": live.into_iter().map(shown).collect::<Vec<_>>(),
            "completed_frameworks": idle.into_iter().map(shown).collect::<Vec<_>>(),
        });
        if let Some((region, zone)) = self.info.domain.as_ref().and_then(|it| it.location()) {
            state["domain"] = json!({"fault_domain": {"region": {"name": region}, "zone": {"name": zone}}});
        }
        if rights.allows(Action::ViewFlags, None) {
            state["flags"] = json!({"work_dir": self.layout.work_dir().display().to_string()});
        }
        state
    }

    fn framework_state(&self, framework: &Framework, rights: &Rights) -> Value {
        let id = framework.id();
        let shown = |run| {
            framework
                .shows_executor(rights, run)
                .then(|| self.executor_state(framework, run, rights))
        };
        json!({
            "id": id,
            "name": framework.info.name,
            "user": framework.info.user,
            "checkpoint": framework.info.checkpoint.unwrap_or(false),
            "executors": framework.executors.values().filter_map(shown).collect::<Vec<_>>(),
            "completed_executors": framework.completed.iter().filter_map(shown).collect::<Vec<_>>(),
        })
    }

    fn executor_state(&self, framework: &Framework, run: &Executor, rights: &Rights) -> Value {
        let tasks = |wanted: fn(&TaskEntry) -> bool| -> Vec<Value> {
            framework
                .tasks_seen(rights, run)
                .filter(|entry| wanted(entry))
                .map(|entry| task_state(&entry.task))
                .collect()
        };
        json!({
            "id": run.id(),
            "name": run.info.name.clone().unwrap_or_default(),
            "source": run.info.source.clone().unwrap_or_default(),
            "container": run.container_id,
            "directory": self.layout.sandbox(&run.agent_id, &framework.id(), run.id(), &run.container_id).display().to_string(),
            "type": match run.kind { ExecutorKind::Default => "DEFAULT", _ => "CUSTOM" },
            "resources": resource_summary(&run.info.resources.iter().collect::<Vec<_>>()),
            "queued_tasks": tasks(|entry| !entry.delivered && !entry.is_terminal()),
            "tasks": tasks(|entry| entry.delivered && !entry.is_terminal()),
            "terminated_tasks": tasks(|entry| entry.is_terminal() && !entry.completed),
            "completed_tasks": tasks(|entry| entry.completed),
        })
    }

    fn operator(&self, call: &Call, rights: &Rights) -> Option<Response> {
        let mut answer = Response::default();
        match call.r#type.and_then(|number| call::Type::try_from(number).ok())? {
            call::Type::GetState => {
                answer.r#type = Some(response::Type::GetState as i32);
                answer.get_state = Some(response::GetState {
                    get_tasks: Some(self.get_tasks(rights)),
                    get_executors: Some(self.get_executors(rights)),
                    get_frameworks: Some(self.get_frameworks(rights)),
                });
            }
            call::Type::GetTasks => {
                answer.r#type = Some(response::Type::GetTasks as i32);
                answer.get_tasks = Some(self.get_tasks(rights));
            }
            call::Type::GetExecutors => {
                answer.r#type = Some(response::Type::GetExecutors as i32);
                answer.get_executors = Some(self.get_executors(rights));
            }
            call::Type::GetFrameworks => {
                answer.r#type = Some(response::Type::GetFrameworks as i32);
                answer.get_frameworks = Some(self.get_frameworks(rights));
            }
            call::Type::GetAgent => {
                let mut info = self.info.clone();
                info.checkpoint = None;
                rights.redact(&mut info.resources);
                answer.r#type = Some(response::Type::GetAgent as i32);
                answer.get_agent = Some(response::GetAgent {
                    agent_info: Some(info),
                    drain_config: self.drain,
                    estimated_drain_start_time: None,
                });
            }
            _ => return None,
        }
        Some(answer)
    }

    fn get_tasks(&self, rights: &Rights) -> response::GetTasks {
        let mut tasks = response::GetTasks::default();
        for framework in self.frameworks_seen(rights) {
            for run in framework.executors.values().chain(&framework.completed) {
                for entry in framework.tasks_seen(rights, run) {
                    let list = match (entry.completed, entry.is_terminal(), entry.delivered) {
                        (true, ..) => &mut tasks.completed_tasks,
                        (false, true, _) => &mut tasks.terminated_tasks,
                        (false, false, true) => &mut tasks.launched_tasks,
                        (false, false, false) => &mut tasks.queued_tasks,
                    };
                    list.push(entry.task.clone());
                }
            }
        }
        tasks
    }

    fn get_executors(&self, rights: &Rights) -> response::GetExecutors {
        let info = |run: &Executor| response::get_executors::Executor {
            executor_info: run.info.clone(),
        };
        let mut answer = response::GetExecutors::default();
        for known in self.frameworks_seen(rights) {
            let shown = |run| known.shows_executor(rights, run).then(|| info(run));
            answer.executors.extend(known.executors.values().filter_map(shown));
            answer
                .completed_executors
                .extend(known.completed.iter().filter_map(shown));
        }
        answer
    }

    fn get_frameworks(&self, rights: &Rights) -> response::GetFrameworks {
        let info = |known: &Framework| response::get_frameworks::Framework {
            framework_info: known.info.clone(),
        };
        let (live, idle): (Vec<_>, Vec<_>) = self
            .frameworks_seen(rights)
            .partition(|known| !known.executors.is_empty());
        response::GetFrameworks {
            frameworks: live.into_iter().map(info).collect(),
            completed_frameworks: idle.into_iter().map(info).collect(),
        }
    }
}

fn task_state(task: &Task) -> Value {
    let statuses = task
        .statuses
        .iter()
        .map(|status| json!({"state": state_name(status.state), "timestamp": status.timestamp.unwrap_or(0.0)}));
    let labels = task.labels.iter().flat_map(|labels| &labels.labels);
    json!({
        "id": task.task_id.value,
        "name": task.name,
        "framework_id": task.framework_id.value,
        "executor_id": task.executor_id.as_ref().map(|id| id.value.clone()).unwrap_or_default(),
        "slave_id": task.agent_id.value,
        "state": state_name(task.state),
        "labels": labels.map(|label| json!({"key": label.key, "value": label.value})).collect::<Vec<_>>(),
        "resources": resource_summary(&task.resources.iter().collect::<Vec<_>>()),
        "statuses": statuses.collect::<Vec<_>>(),
    })
}

fn state_name(state: i32) -> &'static str {
    TaskState::try_from(state).map_or("TASK_UNKNOWN", |state| state.as_str_name())
}

fn resource_summary(resources: &[&Resource]) -> Value {
    let mut summary = Map::new();
    for name in ["cpus", "gpus", "mem", "disk"] {
        summary.insert(
            name.into(),
            json!(crate::resources::scalar_total(resources, name).unwrap_or(0.0)),
        );
    }
    for resource in resources {
        if let Some(ranges) = &resource.ranges {
            let texts: Vec<String> = ranges
                .range
                .iter()
                .map(|range| format!("{}-{}", range.begin, range.end))
                .collect();
            summary.insert(resource.name.clone(), json!(format!("[{}]", texts.join(", "))));
        }
    }
    Value::Object(summary)
}

fn attributes(attributes: &[proto::v1::Attribute]) -> Value {
    let value = |attribute: &proto::v1::Attribute| match (&attribute.text, &attribute.scalar) {
        (Some(text), _) => json!(text.value),
        (None, Some(scalar)) => json!(scalar.value),
        _ => Value::Null,
    };
    Value::Object(
        attributes
            .iter()
            .map(|attribute| (attribute.name.clone(), value(attribute)))
            .collect(),
    )
}

//! The node executor's side of its protocol with the framework, without a kubelet.

use std::sync::atomic::{AtomicU32, Ordering};

use chaos::hollow::{ExecutorAction, HollowExecutor};
use proto::v1::TaskInfo;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The real executor repeats an unchanged report this often.
const REPORT_SECONDS: u32 = 5;

#[derive(Deserialize)]
enum Assignment {
    Node {
        command: String,
        #[serde(default)]
        agent_ports: Vec<(u64, u64)>,
    },
    Pod(IgnoredAny),
}

#[derive(Deserialize)]
enum Order {
    Report,
    Join(IgnoredAny),
    Release(Vec<String>),
    Shrink(Vec<String>),
    Burst(bool),
    Ports(Vec<(u64, u64)>),
}

/// Serializes as the executor's report.
#[derive(Debug, Default, Serialize)]
struct NodeExecutor {
    command: String,
    is_started: bool,
    has_joined: bool,
    problems: Vec<String>,
    bursts: bool,
    ports: Vec<(u64, u64)>,
    #[serde(skip)]
    seconds: u32,
}

pub(crate) fn start() -> Box<dyn HollowExecutor> {
    // Real nodes do not all report in the same second.
    static PHASE: AtomicU32 = AtomicU32::new(0);
    Box::new(NodeExecutor {
        seconds: PHASE.fetch_add(1, Ordering::Relaxed),
        ..NodeExecutor::default()
    })
}

impl NodeExecutor {
    fn report(&self) -> Vec<ExecutorAction> {
        vec![ExecutorAction::Message(json!(self).to_string().into())]
    }

    /// The node then takes no pods, so a benchmark that has fallen behind the protocol fails.
    fn reject(&mut self, error: &serde_json::Error) {
        self.problems = vec![format!("the simulated executor cannot decode its input: {error}")];
    }
}

impl HollowExecutor for NodeExecutor {
    fn launched(&mut self, task: &TaskInfo) -> Vec<ExecutorAction> {
        match serde_json::from_slice(task.data.as_deref().unwrap_or_default()) {
            Ok(Assignment::Node { command, agent_ports }) => (self.command, self.ports) = (command, agent_ports),
            Ok(Assignment::Pod(_)) => return Vec::new(),
            Err(error) => self.reject(&error),
        }
        self.report()
    }

    fn message(&mut self, data: &[u8]) -> Vec<ExecutorAction> {
        match serde_json::from_slice(data) {
            Ok(Order::Report) => {}
            Ok(Order::Join(_)) => (self.is_started, self.has_joined) = (true, true),
            Ok(Order::Release(tasks) | Order::Shrink(tasks)) => {
                return tasks.into_iter().map(|id| ExecutorAction::Finish(id.into())).collect();
            }
            Ok(Order::Burst(bursts)) => self.bursts = bursts,
            Ok(Order::Ports(ports)) => self.ports = ports,
            Err(error) => self.reject(&error),
        }
        self.report()
    }

    fn tick(&mut self) -> Vec<ExecutorAction> {
        self.seconds += 1;
        match self.seconds % REPORT_SECONDS {
            0 => self.report(),
            _ => Vec::new(),
        }
    }
}

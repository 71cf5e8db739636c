//! Attributes the statistics of an agent's containers to the tasks that one reader may see.
//!
//! Only containers of registered tasks and executors are kept, so an agent cannot fill the cache.

use std::collections::{BTreeMap, HashMap};

use authorization::{Action, Rights, executor_user};
use master_core::Registry;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::registry::Task;
use pages::view::Measurement;
use xxhash_rust::xxh3::xxh3_64;

use super::fetch::Container;
use super::is_measurable;
use crate::http::web::tasks;
use crate::security::visible::Visible;

const BYTES_PER_MEGABYTE: f64 = 1024.0 * 1024.0;

const HIDDEN: &str = "The master's ACLs do not let you view the container.";
const NOT_LISTED: &str = "The agent does not list the container, or its ACLs hide it.";
const NO_STATISTICS: &str = "The agent has no statistics for the container; see its --isolation.";
pub(super) const SHARED: &str = "Usage of the whole executor, which runs several tasks.";
pub(super) const PARTIAL: &str = "Partial: some containers are hidden or have not been measured.";

#[derive(Debug, Default)]
pub(super) struct Sample {
    /// The sum over the executors' containers, which include their nested ones.
    pub(super) total: Measurement,
    /// A container's CPU usage needs another sample.
    pub(super) lacks_baseline: bool,
    tasks: HashMap<(FrameworkId, TaskId, u64), Measurement>,
    /// The agent's timestamp and the CPU time until then, in seconds, by the hash of the container id.
    cpu_times: HashMap<u64, (f64, f64)>,
}

fn key(task: &Task) -> (FrameworkId, TaskId, u64) {
    (task.framework_id.clone(), task.id.clone(), task.launched_at.0)
}

fn is_known(usage: &Measurement) -> bool {
    usage.cpus.or(usage.mem).is_some()
}

/// The sum of the known figures, with a note if any is missing.
pub(super) fn sum(parts: &[Measurement]) -> Measurement {
    if parts.is_empty() {
        return Measurement::new(Some(0.0), Some(0.0));
    }
    let [cpus, mem] =
        Measurement::RESOURCES.map(|name| parts.iter().filter_map(|part| part.get(name)).reduce(|a, b| a + b));
    let mut total = Measurement::new(cpus, mem);
    if !is_known(&total) {
        total.note.clone_from(&parts[0].note);
    } else if parts
        .iter()
        .any(|part| (part.cpus.is_some(), part.mem.is_some()) != (cpus.is_some(), mem.is_some()))
    {
        total.note = Some(PARTIAL.to_owned());
    }
    total
}

/// An executor, or the one that the agent creates for a command task.
struct Executor<'a> {
    is_visible: bool,
    tasks: Vec<&'a Task>,
}

/// By framework id and executor id.
fn executors<'a>(
    registry: &'a Registry,
    rights: &Rights,
    agent: &'a AgentId,
) -> BTreeMap<(&'a str, &'a str), Executor<'a>> {
    let may_view = |user: &str| rights.allows(Action::ViewContainers, Some(user));
    let mut executors = BTreeMap::new();
    for ((framework_id, id), executor) in registry.agent(agent).into_iter().flat_map(|agent| &agent.executors) {
        let is_visible = registry.framework(framework_id).is_some_and(|framework| {
            rights.sees_executor(framework, executor)
                && executor
                    .info
                    .decode()
                    .is_ok_and(|info| may_view(executor_user(&info, &framework.info)))
        });
        executors.insert(
            (framework_id.as_str(), id.as_str()),
            Executor {
                is_visible,
                tasks: Vec::new(),
            },
        );
    }
    for task in registry.tasks_of_agent(agent).filter(|task| is_measurable(task)) {
        let framework = registry
            .framework(&task.framework_id)
            .filter(|framework| rights.sees_task(framework, task));
        let executor = executors
            .entry((task.framework_id.as_str(), tasks::executor_id(task)))
            .or_insert_with(|| Executor {
                is_visible: framework.is_some_and(|framework| may_view(&tasks::container_user(framework, task, None))),
                tasks: Vec::new(),
            });
        // An executor's figures would reveal those of a hidden task.
        executor.is_visible &= framework.is_some();
        executor.tasks.push(task);
    }
    executors
}

fn container_id(task: &Task) -> Option<String> {
    task.statuses()
        .into_iter()
        .rev()
        .find_map(|status| Some(status.container_status?.container_id?.value))
}

impl Sample {
    pub(super) fn new(
        registry: &Registry,
        rights: &Rights,
        agent: &AgentId,
        containers: &[Container],
        previous: Option<&Sample>,
    ) -> Sample {
        let (mut of_executors, mut nested) = (HashMap::new(), HashMap::new());
        for container in containers {
            match container.framework_id.as_deref().zip(container.executor_id.as_deref()) {
                Some(executor) => of_executors.insert(executor, container),
                None => nested.insert(&container.container_id, container),
            };
        }
        let (mut sample, mut parts) = (Sample::default(), Vec::new());
        for (id, executor) in executors(registry, rights, agent) {
            let mut whole = match of_executors.get(&id) {
                _ if !executor.is_visible => Measurement::unknown(HIDDEN),
                Some(container) => sample.measure(container, previous),
                None => Measurement::unknown(NOT_LISTED),
            };
            parts.push(whole.clone());
            if executor.tasks.len() > 1 && is_known(&whole) {
                whole.note = Some(SHARED.to_owned());
            }
            for task in executor.tasks {
                let may_be_nested = executor.is_visible && task.executor_id.is_some();
                let own = may_be_nested
                    .then(|| nested.get(&container_id(task)?).copied())
                    .flatten();
                // On Apache Mesos, a nested container that shares its parent's cgroups has no figures.
                let own = own
                    .map(|container| sample.measure(container, previous))
                    .filter(is_known);
                sample.tasks.insert(key(task), own.unwrap_or_else(|| whole.clone()));
            }
        }
        sample.total = sum(&parts);
        sample
    }

    /// `None` for a task that started after the sample.
    pub(super) fn of_task(&self, task: &Task) -> Option<&Measurement> {
        self.tasks.get(&key(task))
    }

    fn measure(&mut self, container: &Container, previous: Option<&Sample>) -> Measurement {
        let (id, statistics) = (xxh3_64(container.container_id.as_bytes()), &container.statistics);
        let bytes = statistics.mem_rss_bytes.or(statistics.mem_total_bytes);
        let mut usage = Measurement::new(None, bytes.map(|bytes| bytes as f64 / BYTES_PER_MEGABYTE));
        if let Some(user) = statistics.cpus_user_time_secs {
            let (at, seconds) = (
                statistics.timestamp,
                user + statistics.cpus_system_time_secs.unwrap_or(0.0),
            );
            self.cpu_times.insert(id, (at, seconds));
            // Without cgroups, the CPU time drops when a process exits.
            let baseline = previous.and_then(|previous| previous.cpu_times.get(&id));
            let baseline = baseline.filter(|(then, earlier)| *then < at && *earlier <= seconds);
            let cpus = baseline.map(|(then, earlier)| ((seconds - earlier) / (at - then) * 100.0).round() / 100.0);
            usage.cpus = cpus.filter(|cpus| cpus.is_finite());
            self.lacks_baseline |= usage.cpus.is_none();
        } else if bytes.is_none() {
            usage.note = Some(NO_STATISTICS.to_owned());
        }
        usage
    }
}

//! One master, one agent and a scheduler that launches tasks given as JSON.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::{Host, IP};
use crate::cluster::{Cluster, PATIENCE};
use crate::subscriber::{Subscriber, framework_info};
use crate::wait::wait_for;

const ACTIVE_STATES: [&str; 4] = ["TASK_STAGING", "TASK_STARTING", "TASK_RUNNING", "TASK_KILLING"];

/// A cluster with a subscribed framework. Create it after its [`Host`], so that it is dropped first.
pub struct Stage {
    /// The framework, for calls that have no method here.
    pub scheduler: Subscriber,
    /// The master and the agent.
    pub cluster: Cluster,
    /// The number of events that have been handled.
    position: usize,
    offers: Vec<Value>,
    updates: BTreeMap<String, Vec<Value>>,
}

impl Stage {
    /// Starts an agent at [`IP`] that uses the host's containerd, with further flags. Docker Hub's images come from the
    /// host's registry.
    pub fn on(_host: &Host, agent_flags: &[&str]) -> Result<Stage> {
        let mut cluster = Cluster::builder().masters(1).agents(1).agent_ip(IP).lay_out()?;
        crate::http::set_host(cluster.agent_port(0), IP.parse()?);
        let agent = &mut cluster.agents[0];
        agent.set_flag("hostname", IP);
        agent.set_flag("containerizers", "docker,mesos");
        for flag in agent_flags {
            match flag.trim_start_matches('-').split_once('=') {
                Some((name, value)) => agent.set_flag(name, value),
                None => agent.add_argument(flag),
            }
        }
        cluster.masters[0].start()?;
        cluster.wait_for_leader()?;
        cluster.agents[0].start()?;
        cluster.wait_for_agents(1)?;
        Stage::new(cluster)
    }

    /// Subscribes to a running cluster with one agent.
    pub fn new(mut cluster: Cluster) -> Result<Stage> {
        let mut info = framework_info("containers");
        info["roles"] = json!(["apps"]);
        let capabilities = info["capabilities"].as_array_mut().context("no capabilities")?;
        capabilities.push(json!({"type": "GPU_RESOURCES"}));
        Ok(Stage {
            scheduler: Subscriber::open_with_leader(&mut cluster, &info)?,
            cluster,
            position: 0,
            offers: Vec::new(),
            updates: BTreeMap::new(),
        })
    }

    /// Collects new offers and acknowledges new updates.
    fn handle_events(&mut self) -> Result<()> {
        for event in self.scheduler.events_from(self.position) {
            let offers = event["offers"]["offers"].as_array();
            self.offers.extend(offers.into_iter().flatten().cloned());
            self.offers.retain(|offer| offer["id"] != event["rescind"]["offer_id"]);
            let status = &event["update"]["status"];
            if let Some(id) = status["task_id"]["value"].as_str() {
                self.scheduler.acknowledge(status)?;
                self.updates.entry(id.to_owned()).or_default().push(status.clone());
            }
            self.position += 1;
        }
        Ok(())
    }

    /// Waits for an offer and returns the id of its agent.
    pub fn agent_id(&mut self) -> Result<Value> {
        wait_for("an offer", PATIENCE, || {
            self.handle_events()?;
            Ok(self.offers.first().map(|offer| offer["agent_id"].clone()))
        })
    }

    /// Waits until an outstanding offer has a resource that matches.
    pub fn until_offered(&mut self, matches: impl Fn(&Value) -> bool) -> Result<()> {
        wait_for("the resource is offered", PATIENCE, || {
            self.handle_events()?;
            let offered = self.offers.iter().filter_map(|offer| offer["resources"].as_array());
            Ok(offered.flatten().any(&matches).then_some(()))
        })
    }

    /// Accepts all outstanding offers. They may still lack the resources of a task that has just ended.
    pub fn accept(&mut self, operations: &[Value]) -> Result<()> {
        self.agent_id()?;
        let ids: Vec<Value> = self.offers.drain(..).map(|offer| offer["id"].clone()).collect();
        self.scheduler.accepted(json!({"type": "ACCEPT", "accept": {
            "offer_ids": ids, "operations": operations, "filters": {"refuse_seconds": 0.0},
        }}))
    }

    fn with_agent_id(&mut self, tasks: &[Value]) -> Result<Vec<Value>> {
        let (id, mut tasks) = (self.agent_id()?, tasks.to_vec());
        tasks.iter_mut().for_each(|task| task["agent_id"] = id.clone());
        Ok(tasks)
    }

    /// Launches tasks.
    pub fn launch(&mut self, tasks: &[Value]) -> Result<()> {
        let tasks = self.with_agent_id(tasks)?;
        self.accept(&[json!({"type": "LAUNCH", "launch": {"task_infos": tasks}})])
    }

    /// Launches a task group on a default executor with this id and `ContainerInfo`.
    pub fn launch_group(&mut self, executor: &str, container: Option<Value>, tasks: &[Value]) -> Result<()> {
        let mut executor = json!({
            "type": "DEFAULT", "executor_id": {"value": executor}, "framework_id": self.scheduler.framework_id()?,
            "resources": resources(&[("cpus", 0.1), ("mem", 32.0), ("disk", 10.0)]),
        });
        if let Some(container) = container {
            executor["container"] = container;
        }
        let group = json!({"executor": executor, "task_group": {"tasks": self.with_agent_id(tasks)?}});
        self.accept(&[json!({"type": "LAUNCH_GROUP", "launch_group": group})])
    }

    /// Requests the kill of a task.
    pub fn kill(&self, task: &str) -> Result<()> {
        let call = json!({"type": "KILL", "kill": {"task_id": {"value": task}}});
        self.scheduler.accepted(call)
    }

    /// The task's status updates so far.
    pub fn updates(&mut self, task: &str) -> Result<&[Value]> {
        self.handle_events()?;
        Ok(self.updates.get(task).map_or(&[], Vec::as_slice))
    }

    /// Waits for the task's first update that matches. Fails as soon as the task ends without one.
    pub fn until_status(&mut self, task: &str, what: &str, matches: impl Fn(&Value) -> bool) -> Result<Value> {
        let has_ended = |status: &Value| ACTIVE_STATES.iter().all(|state| status["state"] != *state);
        let status = wait_for(&format!("{task} is {what}"), PATIENCE, || {
            let mut updates = self.updates(task)?.iter();
            Ok(updates.find(|status| matches(status) || has_ended(status)).cloned())
        })?;
        if !matches(&status) {
            let errors = self.read(task, "stderr").unwrap_or_default();
            bail!("{task} ended before it was {what}: {status}\n{errors}");
        }
        Ok(status)
    }

    /// Waits for the task's first update with this state.
    pub fn until(&mut self, task: &str, state: &str) -> Result<Value> {
        self.until_status(task, state, |status| status["state"] == state)
    }

    /// Waits until the task has finished, and returns its standard output.
    pub fn output(&mut self, task: &str) -> Result<String> {
        self.until(task, "TASK_FINISHED")?;
        self.read(task, "stdout")
    }

    /// The sandbox of an executor or a command task. Members of a task group have theirs in `tasks/ID` below it.
    pub fn sandbox(&self, executor: &str) -> Result<PathBuf> {
        let only_entry = |folder: PathBuf| {
            let entries = std::fs::read_dir(&folder).into_iter().flatten().flatten();
            let found = entries.map(|entry| entry.path()).find(|path| !path.is_symlink());
            found.with_context(|| format!("nothing in {}", folder.display()))
        };
        let agent = only_entry(self.cluster.folder().join("agent-1/slaves"))?;
        let id = self.scheduler.framework_id()?;
        let id = id["value"].as_str().context("no framework id")?;
        only_entry(agent.join(format!("frameworks/{id}/executors/{executor}/runs")))
    }

    /// A file in the [sandbox](Stage::sandbox).
    pub fn read(&self, executor: &str, file: &str) -> Result<String> {
        let path = self.sandbox(executor)?.join(file);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Kills the agent with SIGKILL, and waits until the master has noticed.
    pub fn kill_agent(&mut self) -> Result<()> {
        self.cluster.agents[0].kill9()?;
        self.cluster.wait_for_agents(0)
    }

    /// Starts the agent, and waits until it has reregistered.
    pub fn start_agent(&mut self) -> Result<()> {
        self.cluster.agents[0].start()?;
        self.cluster.wait_for_agents(1)
    }

    /// See [`Cluster::passed`].
    pub fn passed(self) -> Result<()> {
        self.cluster.passed()
    }
}

/// Scalar resources.
pub fn resources(amounts: &[(&str, f64)]) -> Vec<Value> {
    let scalar = |(name, value): &(&str, f64)| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    amounts.iter().map(scalar).collect()
}

/// A range of ports as a resource. Agents offer 31000 to 32000.
pub fn ports(begin: u16, end: u16) -> Value {
    json!({"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": begin, "end": end}]}})
}

/// A task that runs a shell command, with 0.1 CPUs and 64 MB.
pub fn shell_task(id: &str, command: &str) -> Value {
    json!({
        "name": id, "task_id": {"value": id}, "command": {"value": command},
        "resources": resources(&[("cpus", 0.1), ("mem", 64.0)]),
    })
}

/// A [`shell_task`] in a container of type DOCKER, on the host's network.
pub fn docker_task(id: &str, image: &str, command: &str) -> Value {
    let mut task = shell_task(id, command);
    task["container"] = json!({"type": "DOCKER", "docker": {"image": image}});
    task
}

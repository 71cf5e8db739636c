//! The loop of the node executor. What it knows is in a file of its sandbox before it acts on it, so its process may die at any time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use client::{CallOutcome, Executor, ExecutorConfig, ExecutorEvents, ExecutorNotice};
use futures_util::future::LocalBoxFuture;
use proto::v1::executor::{Event, event};
use proto::v1::task_status::Source;
use proto::v1::{TaskInfo, TaskState, TaskStatus};
use seams::Seams;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::check::{Findings, examine};
use super::groups::{self, Groups};
use super::protocol::{Assignment, DAEMONS_MEGABYTES, NODE_MEGABYTES, NodeSettings, Order, Report, Share, encode};
use super::runtime::Runtime;
use super::services::Services;
use super::{evictions, replace};

const CHECKPOINT: &str = "node.json";
const TICK: Duration = Duration::from_millis(250);
/// How often the machine is examined, and an unchanged report repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Longest grace period of pods that end with their node.
const STOP_GRACE: Duration = Duration::from_secs(30);
/// What the kubelet gets beyond a pod's grace period, before the pod is killed for it.
const KUBELET_PATIENCE: Duration = Duration::from_secs(10);
/// How long the agent has to take the last updates.
const LAST_UPDATES: Duration = Duration::from_secs(5);
const NO_GROUP: &str =
    "the agent gives executors no cgroup of their own: run it as root with --isolation=cgroups/cpu,cgroups/mem";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Checkpoint {
    /// Id and data of the node's own task.
    node: Option<(String, NodeSettings)>,
    groups: Option<Groups>,
    is_started: bool,
    #[serde(default)]
    bursts: bool,
    /// By id.
    tasks: BTreeMap<String, Task>,
    /// Ended tasks, until the agent has acknowledged that.
    finished: BTreeSet<String>,
    /// Tasks that Mesos wants back: when the node ends if they have not, and the grace period of pods then.
    kills: BTreeMap<String, (SystemTime, Duration)>,
    /// Pods whose tasks have ended, while they have a group: a kubelet that is cut off would start them again.
    ended_pods: BTreeSet<String>,
    /// Why the node ends, and the grace period of pods.
    stop: Option<(String, Duration)>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Task {
    share: Share,
    released_at: Option<SystemTime>,
}

struct Node {
    agent: Executor,
    known: Checkpoint,
    stored: Checkpoint,
    services: Services,
    bootstrap: Option<String>,
    /// The limit that pods have now.
    megabytes: Option<u64>,
    updates: VecDeque<TaskStatus>,
    is_subscribed: bool,
    /// The node ends without a drain. Not stored: a successor of this process has no time left for evictions.
    is_shut_down: bool,
    checks: JoinSet<Findings>,
    checked_at: Option<Instant>,
    /// `None` until the machine was examined with the newest token.
    findings: Option<Findings>,
    reported: Report,
    reported_at: Option<Instant>,
}

/// Runs the node executor in the current directory, its sandbox, until the node has ended and none of its pods is left.
///
/// # Errors
/// Its checkpoint cannot be read, or pods cannot be ended. The agent then ends them with the container.
pub fn run_node_executor(config: ExecutorConfig, seams: Seams) -> LocalBoxFuture<'static, io::Result<()>> {
    Box::pin(async move {
        let known: Checkpoint = match fs::read(CHECKPOINT) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Checkpoint::default(),
            read => serde_json::from_slice(&read?)?,
        };
        let (agent, events) = Executor::start(config, seams);
        let mut node = Node {
            agent,
            stored: known.clone(),
            known,
            services: Services::adopt(),
            bootstrap: None,
            megabytes: None,
            updates: VecDeque::new(),
            is_subscribed: false,
            is_shut_down: false,
            checks: JoinSet::new(),
            checked_at: None,
            findings: None,
            reported: Report::default(),
            reported_at: None,
        };
        node.repeat_updates();
        node.run(events).await
    })
}

impl Node {
    async fn run(&mut self, mut events: ExecutorEvents) -> io::Result<()> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if let Some((reason, grace)) = self.known.stop.clone() {
                return self.end(&reason, grace, &mut events).await;
            }
            tokio::select! {
                notice = events.next() => self.notice(notice),
                Some(findings) = self.checks.join_next() => self.findings = Some(findings?),
                _ = ticks.tick() => {}
            }
            self.examine();
            // A full disk or a refused write keeps new pods away, but is no reason to end those that run.
            let results = [self.keep_services(), self.settle_tasks(), self.save()];
            if self.known == self.stored {
                self.send_updates().await;
            }
            self.report(results.into_iter().filter_map(Result::err)).await;
        }
    }

    fn task_ids(&self) -> Vec<String> {
        let node = self.known.node.iter().map(|(id, _)| id);
        self.known.tasks.keys().chain(node).cloned().collect()
    }

    /// The process before this one may have died between its checkpoint and its updates.
    fn repeat_updates(&mut self) {
        for id in self.task_ids() {
            let is_killed = self.known.kills.contains_key(&id);
            self.update(
                &id,
                if is_killed {
                    TaskState::TaskKilling
                } else {
                    TaskState::TaskRunning
                },
                None,
            );
        }
        for id in self.known.finished.clone() {
            self.update(&id, TaskState::TaskFinished, None);
        }
    }

    fn notice(&mut self, notice: Option<ExecutorNotice>) {
        match notice {
            Some(ExecutorNotice::Event(event)) => self.event(*event),
            Some(ExecutorNotice::Disconnected(reason)) => {
                tracing::info!(reason, "disconnected from the agent; pods keep running");
                self.is_subscribed = false;
            }
            Some(ExecutorNotice::Ended(reason)) => self.shut_down(&reason),
            None => self.stop("the connection to the agent has ended", STOP_GRACE),
        }
    }

    fn event(&mut self, event: Event) {
        if event.r#type() == event::Type::Shutdown {
            self.shut_down("the agent is shutting down the executor");
        } else if let Some(subscribed) = event.subscribed {
            self.is_subscribed = true;
            let own = fs::read_to_string("/proc/self/cgroup")
                .ok()
                .zip(subscribed.container_id);
            let found = own.and_then(|(own, container)| Groups::of(&own, &container.value));
            self.known.groups = self.known.groups.take().or(found);
        } else if let Some(launch) = event.launch {
            self.launch(launch.task);
        } else if let Some(kill) = event.kill {
            self.kill(&kill);
        } else if let Some(message) = event.message {
            match serde_json::from_slice(&message.data) {
                Ok(order) => self.obey(order),
                Err(error) => tracing::warn!(%error, "cannot decode a framework message"),
            }
        }
    }

    fn launch(&mut self, task: TaskInfo) {
        let id = task.task_id.value;
        match serde_json::from_slice(&task.data.unwrap_or_default()) {
            Ok(Assignment::Node(settings)) => self.known.node = Some((id.clone(), *settings)),
            Ok(Assignment::Pod(share)) if self.known.node.is_some() => {
                self.known.ended_pods.remove(&share.pod);
                self.known.tasks.entry(id.clone()).or_insert(Task {
                    share,
                    released_at: None,
                });
            }
            refused => {
                let reason = match refused {
                    Ok(_) => "the node had stopped when the task arrived".to_owned(),
                    Err(error) => format!("the executor cannot decode the task: {error}"),
                };
                if self.known.node.is_none() {
                    self.stop(&reason, Duration::ZERO);
                }
                return self.update(&id, TaskState::TaskFailed, Some(&reason));
            }
        }
        self.update(&id, TaskState::TaskRunning, None);
    }

    /// The kubelet would start a killed pod again. So the framework gets the grace period to evict it, and if that passes the whole
    /// node ends.
    fn kill(&mut self, kill: &event::Kill) {
        let id = &kill.task_id.value;
        let Some((_, settings)) = self.known.node.as_ref().filter(|_| self.task_ids().contains(id)) else {
            return;
        };
        let given = kill.kill_policy.and_then(|policy| policy.grace_period);
        let period = given.map_or(Duration::from_secs(settings.drain_seconds), |given| {
            Duration::from_nanos(given.nanoseconds.max(0).cast_unsigned())
        });
        let grace = STOP_GRACE.min(period / 2);
        let new = (SystemTime::now() + (period - grace), grace);
        match self.known.kills.get_mut(id) {
            Some(earlier) => *earlier = new.min(*earlier),
            None => {
                self.known.kills.insert(id.clone(), new);
                self.update(id, TaskState::TaskKilling, None);
            }
        }
    }

    fn obey(&mut self, order: Order) {
        match order {
            Order::Report => self.reported_at = None,
            Order::Join(bootstrap) if self.bootstrap.as_ref() == Some(&bootstrap) => {}
            Order::Join(bootstrap) => {
                self.bootstrap = Some(bootstrap);
                (self.checks, self.checked_at, self.findings) = (JoinSet::new(), None, None);
            }
            Order::Burst(bursts) => self.known.bursts = bursts,
            Order::Ports(ports) => {
                if let Some((_, settings)) = &mut self.known.node {
                    settings.agent_ports = ports;
                }
            }
            Order::Release(ids) | Order::Exchange { tasks: ids, .. } => {
                for (_, task) in self.known.tasks.iter_mut().filter(|(id, _)| ids.contains(id)) {
                    task.released_at.get_or_insert_with(SystemTime::now);
                }
            }
            Order::Stop => self.stop("the node was drained", STOP_GRACE),
        }
    }

    fn shut_down(&mut self, reason: &str) {
        self.is_shut_down = true;
        self.stop(reason, STOP_GRACE);
    }

    fn stop(&mut self, reason: &str, grace: Duration) {
        self.known.stop.get_or_insert_with(|| (reason.to_owned(), grace));
    }

    /// Beside the loop, since a runtime or an API server may be slow to answer.
    fn examine(&mut self) {
        let is_due = self.checks.is_empty() && self.checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
        let Some((_, settings)) = self.known.node.as_ref().filter(|_| is_due) else {
            return;
        };
        self.checked_at = Some(Instant::now());
        let (programs, is_started) = (settings.programs.clone(), self.known.is_started);
        let bootstrap = self.bootstrap.clone().filter(|_| !self.services.has_joined());
        self.checks
            .spawn(async move { examine(&programs, bootstrap.as_deref(), is_started).await });
    }

    fn keep_services(&mut self) -> io::Result<()> {
        let Some((_, settings)) = &self.known.node else {
            return Ok(());
        };
        let groups = self.known.groups.as_ref().ok_or_else(|| io::Error::other(NO_GROUP))?;
        let is_fit = self
            .findings
            .as_ref()
            .is_some_and(|findings| findings.problems.is_empty());
        if let Some(bootstrap) = self
            .bootstrap
            .as_ref()
            .filter(|_| is_fit && !self.services.has_joined())
        {
            if !self.known.is_started {
                self.services.prepare(settings, groups)?;
                // One that is under way would find the ports taken by our own kubelet.
                self.checks = JoinSet::new();
            }
            self.services.join_with(bootstrap)?;
            self.known.is_started = true;
        }
        // Only once that is stored: a successor must know that pods may run.
        if self.stored.is_started {
            self.services.keep(settings, groups)?;
        }
        Ok(())
    }

    /// Ends released tasks whose pods are gone, and keeps the limit of pods at the sum of the others.
    fn settle_tasks(&mut self) -> io::Result<()> {
        if let Some((_, grace)) = self.known.kills.values().find(|(at, _)| *at <= SystemTime::now()) {
            self.stop("pods were not evicted within the grace period", *grace);
        }
        if self.updates.is_empty() && self.agent.all_acknowledged() {
            self.known.finished.clear();
        }
        let Some(groups) = self.known.groups.clone().filter(|_| self.known.is_started) else {
            return Ok(());
        };
        let over = self.tasks_over(&groups)?;
        let staying = self.known.tasks.iter().filter(|(id, _)| !over.contains(id));
        let megabytes = NODE_MEGABYTES - DAEMONS_MEGABYTES + staying.map(|(_, task)| task.share.megabytes).sum::<u64>();
        if self.megabytes != Some(megabytes) {
            // Memory goes back to Mesos only when pods cannot use it any more.
            groups.limit(megabytes).map_err(|error| match error.kind() {
                io::ErrorKind::ResourceBusy => io::Error::other(format!(
                    "pods use more than the {megabytes} MB that they request, so terminated pods keep their tasks: set \
                     memory limits"
                )),
                _ => error,
            })?;
            self.megabytes = Some(megabytes);
        }
        for id in over {
            let pod = self.known.tasks.remove(&id).map(|task| task.share.pod);
            self.known.ended_pods.extend(pod.filter(|pod| !self.is_wanted(pod)));
            self.known.kills.remove(&id);
            self.update(&id, TaskState::TaskFinished, None);
            self.known.finished.insert(id);
        }
        Ok(())
    }

    fn is_wanted(&self, pod: &str) -> bool {
        self.known
            .tasks
            .values()
            .any(|task| task.share.pod == pod && task.released_at.is_none())
    }

    fn tasks_over(&mut self, groups: &Groups) -> io::Result<Vec<String>> {
        let mut over = Vec::new();
        if self.known.ended_pods.is_empty() && self.known.tasks.values().all(|task| task.released_at.is_none()) {
            return Ok(over);
        }
        let pods = groups.pods()?;
        self.known.ended_pods.retain(|pod| pods.contains_key(pod));
        for pod in &self.known.ended_pods {
            groups::kill_below(&pods[pod])?;
        }
        for (id, Task { share, released_at }) in &self.known.tasks {
            let Some(released_at) = released_at else { continue };
            let patience = Duration::from_secs(share.grace_seconds) + KUBELET_PATIENCE;
            let is_over = match pods.get(&share.pod).filter(|_| !self.is_wanted(&share.pod)) {
                None => true,
                Some(group) if released_at.elapsed().is_ok_and(|waited| waited > patience) => {
                    groups::kill_below(group)?
                }
                Some(group) => groups::processes(group)?.is_empty(),
            };
            over.extend(is_over.then(|| id.clone()));
        }
        Ok(over)
    }

    fn save(&mut self) -> io::Result<()> {
        if self.known != self.stored {
            replace(Path::new(CHECKPOINT), &serde_json::to_vec(&self.known)?)?;
            self.stored = self.known.clone();
        }
        Ok(())
    }

    fn update(&mut self, id: &str, state: TaskState, message: Option<&str>) {
        self.updates.push_back(TaskStatus {
            task_id: id.into(),
            state: state.into(),
            message: message.map(str::to_owned),
            source: Some(Source::Executor.into()),
            uuid: Some(uuid::Uuid::new_v4().as_bytes().to_vec().into()),
            timestamp: SystemTime::UNIX_EPOCH.elapsed().ok().map(|since| since.as_secs_f64()),
            ..TaskStatus::default()
        });
    }

    async fn send_updates(&mut self) {
        while let Some(status) = self.updates.front().filter(|_| self.is_subscribed) {
            match self.agent.update(status.clone()).await {
                CallOutcome::Accepted => {}
                CallOutcome::Refused { status: 400, text } => tracing::warn!(text, "the agent rejected an update"),
                outcome => return tracing::info!(%outcome, "cannot send an update; will retry"),
            }
            self.updates.pop_front();
        }
    }

    async fn report(&mut self, errors: impl Iterator<Item = io::Error>) {
        let Some((_, settings)) = self.known.node.as_ref().filter(|_| self.is_subscribed) else {
            return;
        };
        let found = self.findings.iter().flat_map(|findings| &findings.problems);
        let problems = found.chain(self.services.problems()).cloned();
        let report = Report {
            command: settings.command.clone(),
            is_started: self.known.is_started,
            bursts: Some(false),
            ports: settings.agent_ports.clone(),
            has_joined: self.services.has_joined(),
            problems: problems.chain(errors.map(|error| error.to_string())).collect(),
            network_problem: self
                .findings
                .as_ref()
                .and_then(|findings| findings.network_problem.clone()),
        };
        if report == self.reported && self.reported_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return;
        }
        for problem in report
            .problems
            .iter()
            .filter(|problem| !self.reported.problems.contains(problem))
        {
            tracing::warn!("{problem}");
        }
        let outcome = self.agent.message(encode(&report)).await;
        self.reported_at = outcome.is_accepted().then(Instant::now);
        self.reported = report;
    }

    /// Evictions first; then the kubelet, which would start pods again; then the pods; then their tasks.
    async fn end(&mut self, reason: &str, grace: Duration, events: &mut ExecutorEvents) -> io::Result<()> {
        tracing::info!(reason, "stopping the node");
        if let Some((_, settings)) = &self.known.node
            && self.is_shut_down
            && self.services.has_joined()
        {
            evictions::empty(&settings.name).await;
        }
        self.services.kill()?;
        if let (Some((_, settings)), Some(groups), true) = (&self.known.node, &self.known.groups, self.known.is_started)
        {
            let with_grace = |pod: String| {
                let task = self.known.tasks.values().find(|task| task.share.pod == pod);
                (
                    pod,
                    task.map_or(0, |task| task.share.grace_seconds.min(grace.as_secs())),
                )
            };
            let pods = groups.pods()?.into_keys().map(with_grace).collect();
            let stopped = async {
                Runtime::connect(&settings.programs.runtime_socket)
                    .await?
                    .stop(&pods)
                    .await
            };
            if let Err(status) = stopped.await {
                tracing::warn!(
                    error = status.message(),
                    "the runtime did not stop all pods; killing them"
                );
            }
            while !groups.kill_all()? {
                sleep(TICK).await;
            }
            if let Err(error) = groups.remove() {
                tracing::warn!(%error, "cgroups remain; the next node on this machine will remove them");
            }
        }
        for id in self.task_ids() {
            self.update(&id, TaskState::TaskKilled, Some(reason));
        }
        let taken = async {
            self.send_updates().await;
            while !self.agent.all_acknowledged() && events.next().await.is_some() {}
        };
        if timeout(LAST_UPDATES, taken).await.is_err() {
            tracing::info!("the agent has not acknowledged the last updates; it will terminate the tasks itself");
        }
        Ok(())
    }
}

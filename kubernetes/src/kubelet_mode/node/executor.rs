//! The loop of the node executor. What it knows is in a file of its sandbox before it acts on it, so its process may die at any time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use client::{CallOutcome, Executor, ExecutorConfig, ExecutorEvents, ExecutorNotice};
use futures_util::future::LocalBoxFuture;
use proto::v1::executor::{Event, event};
use proto::v1::{TaskInfo, TaskState, TaskStatus};
use seams::Seams;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::check::{Findings, examine};
use super::groups::{self, Groups};
use super::managed::{self, ApiAccess, Installer};
use super::memory::Memory;
use super::pod_tasks::{Ending, PodTasks};
use super::pod_watch::PodWatch;
use super::ports::PortGuard;
use super::protocol::{Assignment, NodeSettings, Order, Report, encode};
use super::runtime::Runtime;
use super::services::Services;
use super::{evictions, replace, status, upgrade};

const CHECKPOINT: &str = "node.json";
const TICK: Duration = Duration::from_millis(250);
/// How often the machine is examined, and an unchanged report repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Longest grace period of pods that end with their node.
const STOP_GRACE: Duration = Duration::from_secs(30);
/// A drain kills the tasks of a node and of its pods within this time of each other.
const DRAIN_SPREAD: Duration = Duration::from_secs(2);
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
    /// [`Order::Burst`].
    #[serde(default)]
    bursts: bool,
    #[serde(flatten)]
    pods: PodTasks,
    /// Why the node ends, and the grace period of pods.
    stop: Option<(String, Duration)>,
}

struct Node {
    agent: Executor,
    known: Checkpoint,
    stored: Checkpoint,
    sandbox: PathBuf,
    installer: Installer,
    api: ApiAccess,
    services: Services,
    ports: PortGuard,
    bootstrap: Option<String>,
    memory: Memory,
    watch: PodWatch,
    /// Pods that the runtime is stopping for us, and the calls that return them when it has.
    stopping: BTreeSet<String>,
    stops: JoinSet<String>,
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
/// When its binary is upgraded, it exits the process with a code on which the executor's shell restarts it.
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
            sandbox: std::env::current_dir()?,
            installer: Installer::default(),
            api: ApiAccess::default(),
            services: Services::adopt(),
            ports: PortGuard::default(),
            bootstrap: None,
            memory: Memory::default(),
            watch: PodWatch::default(),
            stopping: BTreeSet::new(),
            stops: JoinSet::new(),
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
        let (mut upgrade, mut is_upgraded) = (pin!(upgrade::installed()), false);
        loop {
            if let Some((reason, grace)) = self.known.stop.clone() {
                return self.end(&reason, grace, &mut events).await;
            }
            tokio::select! {
                notice = events.next() => self.notice(notice),
                Some(findings) = self.checks.join_next() => self.findings = Some(findings?),
                Some(()) = self.watch.changed() => {}
                Some(pod) = self.stops.join_next() => drop(self.stopping.remove(&pod?)),
                () = &mut upgrade, if !is_upgraded => is_upgraded = true,
                _ = ticks.tick() => {}
            }
            let api = self.keep_api();
            self.examine();
            self.enforce_kills();
            // A full disk or a refused write keeps new pods away, but is no reason to end those that run.
            let results = [
                api,
                self.keep_services(),
                self.settle_tasks(),
                self.save(),
                crate::supervision::rotate_log("stderr".as_ref()),
            ];
            if self.known == self.stored {
                self.send_updates().await;
            }
            self.report(results.into_iter().filter_map(Result::err)).await;
            if is_upgraded && self.is_idle() {
                tracing::info!("restarting from the newly installed binary; pods keep running");
                std::process::exit(upgrade::RESTART_CODE);
            }
        }
    }

    /// Whether a successor of this process would miss nothing.
    fn is_idle(&self) -> bool {
        let is_busy = self.known.stop.is_some() || !self.updates.is_empty() || !self.stops.is_empty();
        self.is_subscribed && !is_busy && self.known == self.stored
    }

    fn task_ids(&self) -> Vec<String> {
        let node = self.known.node.iter().map(|(id, _)| id);
        self.known.pods.ids().chain(node).cloned().collect()
    }

    /// The process before this one may have died between its checkpoint and its updates.
    fn repeat_updates(&mut self) {
        for id in self.task_ids() {
            self.updates.push_back(self.known.pods.status(&id));
        }
        self.updates.extend(self.known.pods.unacknowledged());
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
            // Only a new container gets a cgroup, and without one no pod runs here.
            if self.known.groups.is_none() && self.known.node.is_some() {
                self.stop("it had no cgroup, and the agent has restarted", Duration::ZERO);
            }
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
            Ok(Assignment::Node(mut settings)) => {
                managed::use_fetched(&mut settings, &self.sandbox);
                self.known.node = Some((id.clone(), *settings));
            }
            Ok(Assignment::Pod(share)) if self.known.node.is_some() => {
                self.known.pods.launch(&id, share, SystemTime::now());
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

    /// The kubelet would start a killed pod again. So the framework gets the grace period to evict it, and if that passes,
    /// [`Self::enforce_kills`] acts.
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
        match self.known.pods.kills.get_mut(id) {
            Some(earlier) => *earlier = new.min(*earlier),
            None => {
                self.known.pods.kills.insert(id.clone(), new);
                self.updates.push_back(self.known.pods.status(id));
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
            Order::ApiServers(servers) => {
                if let Some((
                    _,
                    NodeSettings {
                        managed: Some(managed), ..
                    },
                )) = &mut self.known.node
                {
                    managed.api_servers = servers;
                }
            }
            Order::Burst(bursts) => self.known.bursts = bursts,
            Order::Ports(ports) => {
                if let Some((_, settings)) = &mut self.known.node {
                    settings.agent_ports = ports;
                }
            }
            Order::Release(ids) => self.known.pods.release(&ids, SystemTime::now()),
            Order::Shrink(ids) => self.updates.extend(self.known.pods.shrink(&ids, SystemTime::now())),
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
        let (installer, managed, name) = (self.installer.clone(), settings.managed.clone(), settings.name.clone());
        self.checks.spawn(async move {
            match managed.filter(|_| !is_started) {
                Some(managed) => {
                    installer
                        .run(&name, managed.release, &programs, bootstrap.as_deref())
                        .await
                }
                None => examine(&programs, bootstrap.as_deref(), is_started).await,
            }
        });
    }

    fn keep_api(&mut self) -> io::Result<()> {
        match self
            .known
            .node
            .as_mut()
            .and_then(|(_, settings)| settings.managed.as_mut())
        {
            Some(managed) => self.api.keep(managed, self.services.has_joined()),
            None => Ok(()),
        }
    }

    fn keep_services(&mut self) -> io::Result<()> {
        let Some((_, settings)) = &self.known.node else {
            return Ok(());
        };
        let groups = self.known.groups.as_mut().ok_or_else(|| io::Error::other(NO_GROUP))?;
        let driver = self.findings.as_ref().and_then(|findings| findings.driver);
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
                groups.driver = driver.unwrap_or_default();
                self.services.prepare(settings, groups)?;
                // One that is under way would find the ports taken by our own kubelet.
                self.checks = JoinSet::new();
            }
            self.services.join_with(bootstrap)?;
            self.known.is_started = true;
        }
        // Only once that is stored: a successor must know that pods may run.
        if self.stored.is_started {
            self.ports.keep(settings);
            self.services.keep(settings, groups)?;
            groups.check_driver(driver)?;
        }
        if self.services.has_joined() {
            self.watch.start(&settings.name);
        }
        Ok(())
    }

    /// Stops the node or a single pod once the grace period of its killed task is running out.
    fn enforce_kills(&mut self) {
        let Some((id, settings)) = &self.known.node else { return };
        let now = SystemTime::now();
        match self.known.pods.kills.get(id) {
            Some((at, grace)) if *at <= now => self.stop("pods were not evicted within the grace period", *grace),
            Some((at, _)) if *at <= now + DRAIN_SPREAD => {}
            _ => {
                for (pod, grace) in self.known.pods.force_expired(now) {
                    tracing::info!(pod, "stopping a pod whose task was killed");
                    let socket = settings.programs.runtime_socket.clone();
                    self.stopping.insert(pod.clone());
                    self.stops.spawn(async move {
                        stop_pods(&socket, &BTreeMap::from([(pod.clone(), grace)])).await;
                        pod
                    });
                }
            }
        }
    }

    /// Reports the pods' states, and ends the tasks whose pods are gone.
    fn settle_tasks(&mut self) -> io::Result<()> {
        if self.updates.is_empty() && self.agent.all_acknowledged() {
            self.known.pods.acknowledged();
        }
        for update in self.known.pods.observe(&self.watch, SystemTime::now()) {
            // Only the latest state counts, so the queue does not grow while the agent is away.
            self.updates.retain(|queued| queued.task_id != update.task_id);
            self.updates.push_back(update);
        }
        let groups = self.known.groups.clone().filter(|_| self.known.is_started);
        let over = self.tasks_over(groups.as_ref())?;
        if let (Some(groups), Some((_, settings))) = (&groups, &self.known.node) {
            let guarantees = self.known.pods.guarantees(&over);
            self.memory.keep(groups, settings, self.known.bursts, guarantees)?;
        }
        self.updates.extend(over.iter().map(|id| self.known.pods.end(id)));
        Ok(())
    }

    /// `groups` is `None` until the kubelet has started.
    fn tasks_over(&mut self, groups: Option<&Groups>) -> io::Result<Vec<String>> {
        let (ending, mut over) = (self.known.pods.ending(&self.stopping, SystemTime::now()), Vec::new());
        if self.known.pods.ended_pods.is_empty() && ending.is_empty() {
            return Ok(over);
        }
        let pods = groups.map(Groups::pods).transpose()?.unwrap_or_default();
        for (id, pod, ending) in ending {
            let is_over = match (pods.get(pod), ending) {
                (None, _) | (_, Ending::Nothing) => true,
                (Some(group), Ending::Kill) => groups::kill_below(group)?,
                (Some(group), Ending::Exit) => groups::processes(group)?.is_empty(),
            };
            over.extend(is_over.then(|| id.clone()));
        }
        self.known.pods.ended_pods.retain(|pod| pods.contains_key(pod));
        for pod in &self.known.pods.ended_pods {
            groups::kill_below(&pods[pod])?;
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
        self.updates.push_back(status::plain(id, state, message));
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
            bursts: Some(self.known.bursts),
            ports: settings.agent_ports.clone(),
            managed: settings.managed.clone(),
            has_joined: self.services.has_joined(),
            is_published: self.ports.is_published(),
            exit: self.services.exit(),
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
            let shares = self.known.pods.guarantees(&[]);
            let with_grace = |pod: String| {
                let seconds = shares.get(&pod).map_or(0, |share| share.grace_seconds);
                (pod, seconds.min(grace.as_secs()))
            };
            let pods = groups.pods()?.into_keys().map(with_grace).collect();
            stop_pods(&settings.programs.runtime_socket, &pods).await;
            while !groups.kill_all()? {
                sleep(TICK).await;
            }
            if let Err(error) = groups.remove() {
                tracing::warn!(%error, "cgroups remain; the next node on this machine will remove them");
            }
            self.ports.end().await;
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

/// Stops pods gracefully; `pods` are grace periods in seconds by uid. The caller kills what is left.
async fn stop_pods(socket: &Path, pods: &BTreeMap<String, u64>) {
    if let Err(status) = async { Runtime::connect(socket).await?.stop(pods).await }.await {
        tracing::warn!(
            error = status.message(),
            "the runtime did not stop all pods; killing them"
        );
    }
}

//! A cluster filled with hollow agents and tasks: three masters as real processes, the fleet and the launching frameworks
//! in this one.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos::hollow::{Fleet, FleetConfig, HollowExecutor};
use chaos::launcher::{Launcher, LauncherConfig};
use cluster_tests::cluster::{Builder, Cluster};
use cluster_tests::node::Node;
use cluster_tests::wait::wait_for_slowly;
use master_core::resources::Resources;
use seams::Seams;
use tokio::runtime::Runtime;

use crate::failover::tasks::Board;
use crate::{masters, secured};

/// Resources of a hollow agent.
const AGENT_RESOURCES: &str = "cpus:16;mem:65536;disk:100000;ports:[31000-32000]";
/// Resources of a task.
const TASK_RESOURCES: &str = "cpus:0.1;mem:16";
/// Hollow agents that share a port.
pub const AGENTS_PER_PORT: usize = 1_000;
/// Longest wait for registration, launches or reregistration.
const PATIENCE: Duration = Duration::from_secs(300);
/// Several runs of the allocator.
const CALM: Duration = Duration::from_secs(3);
/// Pause between two looks at the counts.
const POLL: Duration = Duration::from_millis(2);

/// Masters, agents and frameworks that run. Dropping it ends them all.
pub struct FilledCluster {
    /// The masters.
    pub cluster: Cluster,
    /// The agents.
    pub fleet: Fleet,
    /// Keeps the frameworks subscribed.
    launcher: Launcher,
    /// Runs the fleet.
    _runtime: Runtime,
}

impl FilledCluster {
    /// Starts three masters, the fleet and the frameworks, and waits until every task runs.
    pub fn start(agents: usize, tasks: u64, frameworks: usize) -> Result<FilledCluster> {
        Self::start_with(
            Cluster::builder().own_timers(),
            (agents, AGENTS_PER_PORT),
            tasks,
            frameworks,
        )
    }

    /// Waits until every framework has declined every agent, which keeps the processors busy for a while after the last launch.
    pub fn wait_until_calm(&mut self) -> Result<()> {
        let port = self.cluster.leader_port()?;
        let (mut declines, mut since) = (0.0, Instant::now());
        wait_for_slowly("offers have ceased", PATIENCE, || {
            let now = masters::metric(port, "master/messages_decline")?;
            if now != declines {
                (declines, since) = (now, Instant::now());
            }
            Ok((since.elapsed() > CALM).then_some(()))
        })
    }

    /// Starts a framework that launches a task after each failover. On the fleet's runtime it would queue behind the agents.
    pub fn probe_launches(&self, runtime: &Runtime) -> Result<Board> {
        let board = Board::start(runtime, secured::masters(&self.cluster)?, 1);
        wait_for("the probing framework's task runs", || board.long_running() == 1)?;
        Ok(board)
    }

    /// The id of one of the frameworks.
    pub fn framework_id(&self) -> Result<String> {
        let id = self.launcher.schedulers().iter().find_map(|it| it.framework_id());
        Ok(id.context("no framework is subscribed")?.value)
    }

    /// The same with other masters, and another number of agents that share a port.
    pub fn start_with(
        builder: Builder,
        (agents, agents_per_port): (usize, usize),
        tasks: u64,
        frameworks: usize,
    ) -> Result<FilledCluster> {
        // With patient election timers: on a busy machine nobody else is to be elected while the cluster is being filled. A
        // killed leader is noticed by its broken connections all the same.
        let mut cluster = builder.start()?;
        let runtime = Runtime::new()?;
        let fleet = start_agents(&runtime, &cluster, agents, agents_per_port)?;
        let launcher = start_launcher(&runtime, &cluster, &fleet, tasks, frameworks)?;
        masters::settle(&mut cluster)?;
        Ok(FilledCluster {
            cluster,
            fleet,
            launcher,
            _runtime: runtime,
        })
    }
}

/// Runs so many tasks beside whatever runs, of one framework; answers how long that took, and what keeps the framework subscribed.
pub fn start_tasks(runtime: &Runtime, cluster: &Cluster, fleet: &Fleet, tasks: u64) -> Result<(Duration, Launcher)> {
    let begin = Instant::now();
    let launcher = start_launcher(runtime, cluster, fleet, tasks, 1)?;
    Ok((begin.elapsed(), launcher))
}

/// Starts frameworks and waits until all their tasks run.
fn start_launcher(
    runtime: &Runtime,
    cluster: &Cluster,
    fleet: &Fleet,
    tasks: u64,
    frameworks: usize,
) -> Result<Launcher> {
    let before = fleet.counts().snapshot();
    let config = LauncherConfig {
        masters: secured::masters(cluster)?,
        frameworks,
        tasks,
        task_resources: resources(TASK_RESOURCES)?,
        tasks_per_accept: usize::try_from(tasks / before.registered.max(1))?.max(1),
        command: "sleep 100000".to_owned(),
    };
    let begin = Instant::now();
    let launcher = runtime.block_on(async { Launcher::start(&config, &config.masters.seams()) })?;
    let counts = launcher.counts().clone();
    let unknown = || counts.unknown.load(Ordering::Relaxed);
    let is_full = || {
        let now = fleet.counts().snapshot();
        let certain = tasks.saturating_sub(unknown());
        now.running >= before.running + certain && now.acknowledged >= before.acknowledged + certain
    };
    let filled = wait_for("the tasks run and their updates are acknowledged", is_full);
    filled.with_context(|| {
        format!(
            "{:?}, {} launches of unknown outcome",
            fleet.counts().snapshot(),
            unknown()
        )
    })?;
    println!("{tasks} tasks run after {} ms", begin.elapsed().as_millis());
    Ok(launcher)
}

/// Starts hollow agents and waits until all are registered. So many of them share a port and a connection to the master.
pub fn start_agents(runtime: &Runtime, cluster: &Cluster, agents: usize, agents_per_port: usize) -> Result<Fleet> {
    start_fleet(runtime, cluster, agents, agents_per_port, Fleet::start)
}

/// Like [`start_agents`], with simulated custom executors.
pub fn start_agents_with_executors(
    runtime: &Runtime,
    cluster: &Cluster,
    agents: usize,
    new_executor: fn() -> Box<dyn HollowExecutor>,
) -> Result<Fleet> {
    let start = async |config, seams| {
        Fleet::start(
            FleetConfig {
                new_executor: Some(new_executor),
                ..config
            },
            seams,
        )
        .await
    };
    start_fleet(runtime, cluster, agents, AGENTS_PER_PORT, start)
}

fn start_fleet(
    runtime: &Runtime,
    cluster: &Cluster,
    agents: usize,
    agents_per_port: usize,
    start: impl AsyncFnOnce(FleetConfig, Seams) -> std::io::Result<Fleet>,
) -> Result<Fleet> {
    let masters = secured::masters(cluster)?;
    let seams = masters.seams();
    let config = FleetConfig {
        ip: cluster.client_ip(),
        starting_updates: false,
        agents_per_port,
        ..FleetConfig::new(masters, agents, resources(AGENT_RESOURCES)?.to_proto())
    };
    let begin = Instant::now();
    let fleet = runtime.block_on(start(config, seams))?;
    wait_for("the agents register", || {
        fleet.counts().snapshot().registered >= agents as u64
    })?;
    println!("{agents} agents registered within {} ms", begin.elapsed().as_millis());
    Ok(fleet)
}

/// Kills the leader; answers how long it took until the first of the agents, and all of them, had reregistered.
pub fn fail_over(leader: &mut Node, fleet: &Fleet, agents: u64) -> Result<(Duration, Duration)> {
    come_back(fleet, agents, || leader.kill9())
}

/// The same after any fault.
pub fn come_back(fleet: &Fleet, agents: u64, fault: impl FnOnce() -> Result<()>) -> Result<(Duration, Duration)> {
    let before = fleet.counts().snapshot().reregistrations;
    let killed = Instant::now();
    fault()?;
    let back = || fleet.counts().snapshot().reregistrations - before;
    wait_for("an agent reregisters", || back() > 0)?;
    let first = killed.elapsed();
    wait_for("every agent reregisters", || back() >= agents)
        .with_context(|| format!("{} of {agents} agents are back", back()))?;
    Ok((first, killed.elapsed()))
}

/// Parses them as an agent's flag.
pub fn resources(text: &str) -> Result<Resources> {
    Resources::parse_flag(text, "*").map_err(|error| anyhow::anyhow!("{text}: {error}"))
}

/// Waits until the condition holds; fails after five minutes.
pub fn wait_for(what: &str, condition: impl Fn() -> bool) -> Result<()> {
    let begin = Instant::now();
    while !condition() {
        ensure!(begin.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}");
        std::thread::sleep(POLL);
    }
    Ok(())
}

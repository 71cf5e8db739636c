//! mesos-go, as old frameworks have it: drivers over libprocess and a scheduler over HTTP with protobuf, each with long tasks
//! and a stream of short ones, must notice nothing of what happens to the masters but new subscriptions. Its commands work as
//! they are.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::framework::{Framework, Library, mesos_go};
use cluster_tests::http;
use cluster_tests::node::Node;
use cluster_tests::wait::wait_until;
use local_cluster::ports::free_port;

const LONG: usize = 8;

/// How long the leader is paused.
const PAUSE: Duration = Duration::from_secs(5);

/// How long there is no majority.
const MINORITY: Duration = Duration::from_secs(10);

/// Disturbs the masters, then waits until every framework launches tasks again; with `moves` also for its new subscription.
fn disturb(
    cluster: &mut Cluster,
    frameworks: &mut [Framework],
    moves: bool,
    disturb: impl FnOnce(&mut Cluster, usize) -> Result<()>,
) -> Result<()> {
    let positions = frameworks.iter().map(|framework| Ok(framework.journal()?.len()));
    let positions = positions.collect::<Result<Vec<usize>>>()?;
    let leader = cluster.wait_for_leader()?;
    disturb(cluster, leader)?;
    for (framework, position) in frameworks.iter_mut().zip(positions) {
        if moves {
            framework.wait_for_subscription(position)?;
        }
        framework.wait_for_progress(3)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Go"]
fn frameworks_of_both_apis_keep_their_ids_and_tasks_whatever_happens_to_the_masters() -> Result<()> {
    let mut cluster = Cluster::builder().agents(2).own_timers().detection().start()?;
    let options = ["--long=8", "--agents=2", "--shorts"];
    let start =
        |name, api, masters: &str| Framework::start_on(Library::MesosGo(api), &cluster, masters, name, &options);
    let mut frameworks = [
        start("driver", "v0", &cluster.addresses())?,
        start("zookeeper-driver", "v0", &cluster.directory())?,
        start("http", "v1", &cluster.addresses())?,
    ];
    for framework in &frameworks {
        framework.wait_for_running(LONG)?;
    }
    let detector = Detector::start(&cluster)?;
    for _ in 0..3 {
        disturb(&mut cluster, &mut frameworks, true, |cluster, leader| {
            cluster.masters[leader].kill9()?;
            cluster.masters[leader].start()?;
            cluster.wait_until_follows(leader)
        })?;
    }
    disturb(&mut cluster, &mut frameworks, true, |cluster, leader| {
        cluster.terminate_master(leader)?;
        cluster.masters[leader].start()?;
        cluster.wait_until_follows(leader)
    })?;
    disturb(&mut cluster, &mut frameworks, true, |cluster, leader| {
        cluster.masters[leader].pause()?;
        std::thread::sleep(PAUSE);
        cluster.masters[leader].resume()
    })?;
    disturb(&mut cluster, &mut frameworks, false, |cluster, leader| {
        let followers: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
        for follower in &followers {
            cluster.masters[*follower].kill9()?;
        }
        std::thread::sleep(MINORITY);
        for follower in &followers {
            cluster.masters[*follower].start()?;
        }
        Ok(())
    })?;
    // The process of a framework dies; the next one takes over by force. Not in the middle of short tasks: a driver has
    // acknowledged an update before it tells of it.
    for framework in &mut frameworks {
        framework.wind_down()?;
        framework.kill9()?;
        framework.restart()?;
        framework.wait_for_progress(3)?;
    }
    for framework in &mut frameworks {
        ensure!(
            framework.journal()?.running_long().len() == LONG,
            "long tasks are missing"
        );
        framework.wind_down()?;
        framework.check()?;
    }
    detector.check(&mut cluster)?;
    cluster.passed()
}

/// They are given one address and follow no election, which a busy machine can cause at any time: so there is one master.
#[test]
#[ignore = "needs Go"]
fn its_commands_and_example_schedulers_work_as_they_are() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(2).start()?;
    commands_work(&mut cluster)?;
    schedulers_work(&mut cluster)?;
    cluster.passed()
}

/// `zkdetect`, which says who leads whenever that changes.
struct Detector(Node);

impl Detector {
    fn start(cluster: &Cluster) -> Result<Self> {
        let arguments = vec![format!("-masters={}", cluster.directory()), "-logtostderr".to_owned()];
        let mut node = Node::new(
            "zkdetect",
            mesos_go("zkdetect")?,
            arguments,
            cluster.folder().join("zkdetect.log"),
        );
        node.start()?;
        Ok(Detector(node))
    }

    /// It has told of new leaders, and names the present one.
    fn check(&self, cluster: &mut Cluster) -> Result<()> {
        let address = format!(")@127.0.0.1:{}", cluster.leader_port()?);
        wait_until("zkdetect names the leader", PATIENCE, || {
            let text = self.0.log_text();
            let changes: Vec<&str> = text.lines().filter(|line| line.contains("master changed: ")).collect();
            // It looks once in a second, and may miss a leader of shorter reign.
            ensure!(changes.len() > 2, "{changes:?}");
            // Detection names the leadership, `master(TERM)`.
            let names_leader = |change: &&str| change.contains("Pid master(") && change.contains(&address);
            Ok(changes.last().is_some_and(names_leader))
        })
    }
}

/// The schedulers that mesos-go brings as examples, of both APIs, run their tasks. The agents fetch the executor from them.
fn schedulers_work(cluster: &mut Cluster) -> Result<()> {
    let port = cluster.leader_port()?;
    let executor = mesos_go("example-executor")?.display().to_string();
    let of_v0 = vec![
        format!("-master=127.0.0.1:{port}"),
        format!("-executor={}", mesos_go("executor")?.display()),
        format!("-artifactPort={}", free_port()),
        "-logtostderr".to_owned(),
    ];
    let of_v1 = vec![
        format!("-url=http://127.0.0.1:{port}/api/v1/scheduler"),
        format!("-executor={executor}"),
        format!("-metrics.port={}", free_port()),
        "-exec.image=".to_owned(),
        "-verbose".to_owned(),
    ];
    for (name, arguments, sentence) in [
        ("scheduler", of_v0, "Total tasks completed"),
        ("example-scheduler", of_v1, "mission accomplished"),
    ] {
        let log = cluster.folder().join(format!("{name}.log"));
        let mut scheduler = Node::new(name, mesos_go(name)?, arguments, log);
        scheduler.start()?;
        let status = scheduler.wait_for_exit(PATIENCE)?;
        let is_done = scheduler.log_text().contains(sentence);
        // The one of v1 takes its own end for an error.
        ensure!(is_done, "{name} ended with {status} before its tasks had");
    }
    Ok(())
}

/// `msh` runs a command as a task, alone and in a task group, while `mwatch` tells of it.
fn commands_work(cluster: &mut Cluster) -> Result<()> {
    let port = cluster.leader_port()?;
    let log = cluster.folder().join("mwatch.log");
    let arguments = vec!["-master=127.0.0.1".to_owned(), format!("-port={port}")];
    let mut watch = Node::new("mwatch".to_owned(), mesos_go("mwatch")?, arguments, log);
    watch.start()?;
    wait_until("mwatch is subscribed", PATIENCE, || {
        let metrics = http::get(port, "/metrics/snapshot", PATIENCE)?.json()?;
        Ok(metrics["master/operator_event_stream_subscribers"].as_f64() >= Some(1.0))
    })?;
    for pod in ["-pod=false", "-pod=true"] {
        let marker = cluster.folder().join(format!("msh{pod}"));
        let status = Command::new(mesos_go("msh")?)
            .args([&format!("-master=127.0.0.1:{port}"), pod, "--", "/usr/bin/touch"])
            .arg(&marker)
            .stdin(Stdio::null())
            .status()
            .context("cannot start msh")?;
        ensure!(status.success() && marker.exists(), "msh {pod} ended with {status}");
    }
    wait_until("mwatch tells of both tasks", PATIENCE, || {
        Ok(watch.log_text().matches("TASK_ADDED").count() >= 2)
    })
}

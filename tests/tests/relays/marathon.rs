//! Two unmodified instances of Marathon 1.11, set up as in `docs/operating/marathon.md`. The tests print how long
//! launches take during each fault.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::master;
use cluster_tests::node::Node;
use cluster_tests::relay::{self, Fault, LEARNER};
use cluster_tests::wait::{wait_for, wait_until};
use local_cluster::ports::free_port;
use serde_json::{Value, json};

use super::secured_cluster;

/// Finer than `wait_for` polls.
const RESOLUTION: Duration = Duration::from_millis(5);
const WEB_INSTANCES: u64 = 4;
const ROUNDS: usize = 3;

struct Instance {
    process: Node,
    port: u16,
}

impl Instance {
    /// Starts an instance that uses only this master.
    fn start(cluster: &Cluster, master: usize, name: &str) -> Result<Instance> {
        let program = std::env::var("MESORAFT_MARATHON").context("MESORAFT_MARATHON names no program")?;
        let (secret, port) = (cluster.folder().join("secret"), free_port());
        std::fs::write(&secret, "secret")?;
        let arguments = format!(
            "--master {} --zk zk://127.0.0.1:{}/marathon --hostname 127.0.0.1 --http_address 127.0.0.1 \
             --http_port {port} --mesos_user root --mesos_authentication --mesos_authentication_principal marathon \
             --mesos_authentication_secret_file {} --decline_offer_duration 1000 --min_revive_offers_interval 100",
            relay::url(cluster, master),
            cluster.zk_port(master),
            secret.display()
        );
        let arguments = arguments.split(' ').map(str::to_owned).collect();
        let process = Node::new(name, program, arguments, cluster.folder().join(format!("{name}.log")));
        let mut instance = Instance { process, port };
        instance.process.start()?;
        wait_until("Marathon has subscribed", 2 * PATIENCE, || {
            Ok(instance.get("/v2/info")?["frameworkId"].is_string())
        })?;
        Ok(instance)
    }

    fn get(&self, path: &str) -> Result<Value> {
        http::get(self.port, path, PATIENCE)?.json()
    }

    fn send(&self, method: &str, id: &str, app: &Value) -> Result<()> {
        let (path, headers) = (
            format!("/v2/apps/{id}?force=true"),
            [("Content-Type", "application/json")],
        );
        let response = http::request(self.port, method, &path, &headers, app.to_string().as_bytes(), PATIENCE)?;
        ensure!(response.status < 300, "{method} {path}: {}", response.text());
        Ok(())
    }

    /// Starts a rolling upgrade of an app, which takes several seconds.
    fn deploy(&self, version: &str) -> Result<()> {
        let check = json!({"protocol": "COMMAND", "command": {"value": "test -e ready"}, "intervalSeconds": 1, "delaySeconds": 0});
        let app = json!({
            "cmd": format!("sleep 1; echo {version} > ready; exec sleep 10000"),
            "cpus": 0.1, "mem": 32, "instances": WEB_INSTANCES, "healthChecks": [check], "backoffSeconds": 0,
            "upgradeStrategy": {"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0},
        });
        self.send("PUT", "web", &app)
    }

    fn wait_for_deployments(&self) -> Result<()> {
        wait_until("the deployments are complete", 2 * PATIENCE, || {
            let app = &self.get("/v2/apps/web")?["app"];
            let is_healthy = app["tasksHealthy"] == WEB_INSTANCES && app["tasksRunning"] == WEB_INSTANCES;
            Ok(is_healthy && self.get("/v2/deployments")? == json!([]))
        })
    }
}

/// Creates apps and times the start of their processes.
struct Probes {
    folder: PathBuf,
    count: usize,
}

impl Probes {
    fn new(cluster: &Cluster) -> Probes {
        let folder = cluster.folder().to_owned();
        Probes { folder, count: 0 }
    }

    fn file(&self, number: usize) -> PathBuf {
        self.folder.join(format!("probe-{number}"))
    }

    /// When the launch was requested, and when its process ran.
    fn launch(&mut self, marathon: &Instance) -> Result<(Instant, Instant)> {
        self.count += 1;
        let (id, file, began) = (format!("probe-{}", self.count), self.file(self.count), Instant::now());
        let command = format!("echo started >> {}; exec sleep 10000", file.display());
        let app = json!({"cmd": command, "cpus": 0.1, "mem": 32, "backoffSeconds": 0});
        while let Err(error) = marathon.send("PUT", &id, &app) {
            ensure!(began.elapsed() < PATIENCE, error);
            std::thread::sleep(10 * RESOLUTION);
        }
        while !file.exists() {
            ensure!(began.elapsed() < PATIENCE, "{id} does not start");
            std::thread::sleep(RESOLUTION);
        }
        let started = Instant::now();
        marathon.send("DELETE", &id, &json!({}))?;
        Ok((began, started))
    }

    fn check_started_once(&self) -> Result<()> {
        for number in 1..=self.count {
            let starts = std::fs::read_to_string(self.file(number))?;
            ensure!(starts == "started\n", "probe-{number} was started more than once");
        }
        Ok(())
    }
}

/// Launches without a pause while the fault is injected. Returns the slowest launch; when all voters were killed,
/// it counts from the election.
fn launch_during(cluster: &mut Cluster, fault: Fault, probes: &mut Probes, marathon: &Instance) -> Result<Duration> {
    let leader = cluster.wait_for_leader()?;
    let (mut launches, mut elected_at) = (Vec::new(), None);
    let (finished, is_finished) = std::sync::mpsc::sync_channel::<()>(0);
    std::thread::scope(|scope| {
        // Processes die with the thread that starts them, so this one injects the fault.
        let launching = scope.spawn(|| -> Result<()> {
            let is_finished = is_finished;
            while launches.len() < 3 || is_finished.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                launches.push(probes.launch(marathon)?);
            }
            Ok(())
        });
        let injected = fault.inject(cluster, leader).and_then(|()| {
            while fault == Fault::KillAll && !(0..LEARNER).any(|voter| is_elected(cluster, voter)) {
                ensure!(!launching.is_finished(), "no master is elected");
                std::thread::sleep(RESOLUTION);
            }
            elected_at = (fault == Fault::KillAll).then(Instant::now);
            Ok(())
        });
        drop(finished);
        injected.and(launching.join().ok().context("the probes panicked")?)
    })?;
    let took = |(began, started): (Instant, Instant)| started - elected_at.map_or(began, |at| at.max(began));
    Ok(launches.into_iter().map(took).max().unwrap_or_default())
}

fn is_elected(cluster: &Cluster, index: usize) -> bool {
    cluster_tests::master::is_elected(cluster.port(index)).unwrap_or(false)
}

fn warm_up(probes: &mut Probes, marathon: &Instance) -> Result<()> {
    let mut took = Vec::new();
    for _ in 0..30 {
        took.push(probes.launch(marathon).map(|(began, started)| started - began)?);
    }
    let last = &mut took[20..];
    last.sort();
    println!("without a fault: median {:.2?}, slowest {:.2?}", last[5], last[9]);
    Ok(())
}

#[test]
#[ignore = "needs Marathon: its start script in MESORAFT_MARATHON"]
fn behind_a_learner_no_instance_exits_and_deployments_complete() -> Result<()> {
    let mut cluster = secured_cluster()?;
    relay::start(&mut cluster)?;
    let mut instances = [
        Instance::start(&cluster, LEARNER, "marathon-1")?,
        Instance::start(&cluster, LEARNER, "marathon-2")?,
    ];
    let mut probes = Probes::new(&cluster);
    instances[0].deploy("first")?;
    warm_up(&mut probes, &instances[0])?;
    for fault in Fault::ALL {
        let mut slowest = Vec::new();
        for round in 0..ROUNDS {
            instances[0].wait_for_deployments()?;
            instances[0].deploy(&format!("{fault:?}-{round}"))?;
            slowest.push(launch_during(&mut cluster, fault, &mut probes, &instances[0])?);
            relay::repair(&mut cluster)?;
            for instance in &mut instances {
                ensure!(
                    instance.process.is_running(),
                    "{} exited at {fault:?}",
                    instance.process.name()
                );
            }
        }
        println!("{fault:?}: slowest launch of each round {slowest:.2?}");
    }
    instances[1].wait_for_deployments()?;
    probes.check_started_once()?;
    cluster.passed()
}

#[test]
#[ignore = "needs Marathon: its start script in MESORAFT_MARATHON"]
fn beside_the_voters_the_standby_takes_over_when_the_leaders_master_restarts() -> Result<()> {
    let mut cluster = secured_cluster()?;
    (0..LEARNER).for_each(|voter| relay::enable(&mut cluster, voter));
    relay::start(&mut cluster)?;
    let mut instances = [
        Instance::start(&cluster, 0, "marathon-1")?,
        Instance::start(&cluster, 1, "marathon-2")?,
    ];
    let mut probes = Probes::new(&cluster);
    instances[0].deploy("first")?;
    for round in 0..ROUNDS {
        let (leading, standby) = (round % 2, 1 - round % 2);
        instances[standby].wait_for_deployments()?;
        instances[standby].deploy(&round.to_string())?;
        let stopped_at = Instant::now();
        cluster.terminate_master(leading)?;
        let (_, started) = probes.launch(&instances[standby])?;
        println!("from SIGTERM to the standby's launch: {:.2?}", started - stopped_at);
        wait_for("the former leader exits", PATIENCE, || {
            Ok((!instances[leading].process.is_running()).then_some(()))
        })?;
        ensure!(instances[standby].process.is_running(), "the standby exited");
        relay::repair(&mut cluster)?;
        instances[leading] = Instance::start(&cluster, leading, &format!("marathon-{}", round + 3))?;
    }
    instances[0].wait_for_deployments()?;
    probes.check_started_once()?;
    cluster.passed()
}

/// Deploys 20 instances with the default backoff, and injects the fault at these starts. Returns the longest pause between two.
fn roll_out(cluster: &mut Cluster, marathon: &Instance, version: &str, fault: Fault, at: &[usize]) -> Result<f64> {
    let file = cluster.folder().join(version);
    std::fs::write(&file, "")?;
    let starts = || -> Result<Vec<f64>> {
        std::fs::read_to_string(&file)?
            .lines()
            .map(|it| Ok(it.parse()?))
            .collect()
    };
    let app = json!({
        "cmd": format!("date +%s.%N >> {}; exec sleep 10000", file.display()), "cpus": 0.05, "mem": 32, "instances": 20,
        "upgradeStrategy": {"minimumHealthCapacity": 0.9, "maximumOverCapacity": 0.1},
    });
    let (began, mut leader) = (Instant::now(), cluster.wait_for_leader()?);
    marathon.send("PUT", "many", &app)?;
    for (index, count) in at.iter().enumerate() {
        if index > 0 {
            relay::repair(cluster)?;
            leader = cluster.wait_for_leader()?;
        }
        while starts()?.len() < *count {
            ensure!(began.elapsed() < PATIENCE, "{version} stalls");
            std::thread::sleep(RESOLUTION);
        }
        fault.inject(cluster, leader)?;
    }
    wait_until("all have started", PATIENCE, || Ok(starts()?.len() >= 20))?;
    let id = marathon.get("/v2/info")?["frameworkId"].take();
    wait_until("Marathon and the master agree that all run", PATIENCE, || {
        let known = marathon.get("/v2/apps/many")?["app"]["tasks"].to_string();
        let tasks = master::tasks(cluster.leader_port()?, "tasks", id.as_str().unwrap_or_default())?;
        let agree = tasks.len() == 20
            && tasks
                .iter()
                .all(|(id, state)| known.contains(id) && state == "TASK_RUNNING");
        Ok(agree && known.matches("TASK_RUNNING").count() == 20 && marathon.get("/v2/deployments")? == json!([]))
    })?;
    relay::repair(cluster)?;
    let mut starts = starts()?;
    ensure!(
        starts.len() == 20 && !marathon.process.log_text().contains("TASK_DROPPED"),
        "in {version}"
    );
    starts.sort_by(f64::total_cmp);
    Ok(starts.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max))
}

#[test]
#[ignore = "needs Marathon: its start script in MESORAFT_MARATHON"]
fn failovers_during_deployments_drop_no_launch_and_reorder_no_update() -> Result<()> {
    let mut cluster = secured_cluster()?;
    relay::start(&mut cluster)?;
    let marathon = Instance::start(&cluster, LEARNER, "marathon")?;
    warm_up(&mut Probes::new(&cluster), &marathon)?;
    for (name, fault, at) in [
        ("none", Fault::Kill, &[][..]),
        ("kill", Fault::Kill, &[4]),
        ("stop", Fault::Stop, &[4]),
    ] {
        let mut pauses = Vec::new();
        for round in 0..10 {
            pauses.push(roll_out(
                &mut cluster,
                &marathon,
                &format!("{name}-{round}"),
                fault,
                at,
            )?);
            marathon.send("DELETE", "many", &json!({}))?;
            wait_until("the app is gone", PATIENCE, || {
                Ok(marathon.get("/v2/deployments")? == json!([]))
            })?;
        }
        println!("fault {name}: longest pause of each new app {pauses:.2?} s");
    }
    for round in 0..=25 {
        roll_out(
            &mut cluster,
            &marathon,
            &format!("rolling-{round}"),
            Fault::Kill,
            &[3, 11],
        )?;
    }
    cluster.passed()
}

//! 200 pods on 10 agents while everything dies that can: masters, the framework, the API server. What is not touched by its owner must
//! not notice: same pod, same process, never started again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::kube::is_ready;
use cluster_tests::kube::stage::{Stage, uids};
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use serde_json::Value;

const AGENTS: usize = 10;
/// Pods that stay as they are, and as many that are changed all the time.
const STILL: usize = 100;
const MOVING: usize = 100;
/// How often each is killed.
const KILLS: u32 = 10;
/// For how long the API server is away.
const API_OUTAGE: Duration = Duration::from_secs(60);

struct Fire {
    stage: Stage,
    /// The pods that nobody touches.
    still: Vec<Value>,
    framework_id: String,
    /// Both processes of the framework; one of them leads.
    frameworks: [Node; 2],
    /// Version of the pods that are changed.
    version: u32,
}

#[test]
#[ignore = "long: cargo xtask soak; needs root and Go"]
fn soak_two_hundred_pods_notice_nothing_of_dying_masters_frameworks_and_api_servers() -> Result<()> {
    let stage = Stage::set(Cluster::builder().agents(AGENTS))?;
    let standby = stage.framework("standby")?;
    let mut fire = Fire::light(stage, standby)?;

    for kill in 0..KILLS {
        fire.change(kill)?;
        fire.stage.kill_leader()?;
    }
    fire.check("ten kills of the leading master")?;

    for kill in 0..KILLS {
        fire.change(kill)?;
        fire.kill_framework()?;
    }
    fire.check("ten kills of the framework")?;

    fire.change(0)?;
    fire.without_api_server(|_| Ok(()))?;
    fire.check("an API server that was away")?;

    fire.change(0)?;
    fire.without_api_server(|fire| {
        for _ in 0..KILLS {
            fire.stage.kill_leader()?;
            fire.stage.cluster.wait_for_leader()?;
        }
        // Nobody can take over now: that takes a Lease.
        for framework in &mut fire.frameworks {
            framework.kill9()?;
            framework.start()?;
        }
        Ok(())
    })?;
    fire.check("all three together")?;
    fire.stage.cluster.passed()
}

impl Fire {
    fn light(mut stage: Stage, mut standby: Node) -> Result<Self> {
        stage
            .control_plane
            .apply(&stage.deployment("still", u32::try_from(STILL)?, "1"))?;
        stage
            .control_plane
            .apply(&stage.deployment("moving", u32::try_from(MOVING)?, "1"))?;
        let still = ready(&stage, "still", STILL)?;
        ready(&stage, "moving", MOVING)?;
        standby.start()?;
        wait_until("the second process waits", PATIENCE, || {
            Ok(standby.log_text().contains("waiting"))
        })?;
        let none = stage.framework("none")?;
        let first = std::mem::replace(&mut stage.framework, none);
        let framework_id = framework_id(&mut stage)?;
        Ok(Fire {
            stage,
            still,
            framework_id,
            frameworks: [first, standby],
            version: 1,
        })
    }

    /// Rolls a new version out, or changes how many there are; does not wait for either.
    fn change(&mut self, step: u32) -> Result<()> {
        if step.is_multiple_of(3) {
            self.version += 1;
            let replicas = u32::try_from(MOVING)?;
            return self.stage.control_plane.apply(&self.stage.deployment(
                "moving",
                replicas,
                &self.version.to_string(),
            ));
        }
        let replicas = MOVING - 10 * usize::try_from(step % 3)?;
        let scaled = ["scale", "deployment/moving", &format!("--replicas={replicas}")];
        self.stage.control_plane.kubectl(&scaled).map(drop)
    }

    /// Kills the process that is the framework, and starts it again as the one that waits.
    fn kill_framework(&mut self) -> Result<()> {
        let leading = wait_for_slowly("one process is the framework", PATIENCE, || {
            for (index, framework) in self.frameworks.iter().enumerate() {
                let port = framework.flag("status_port").context("no port")?.parse()?;
                let health = http::get(port, "/health", http::TIMEOUT);
                if health.is_ok_and(|health| health.text() == "leading\n") {
                    return Ok(Some(index));
                }
            }
            Ok(None)
        })?;
        self.frameworks[leading].kill9()?;
        self.frameworks[leading].start()
    }

    fn without_api_server(&mut self, meanwhile: impl FnOnce(&mut Fire) -> Result<()>) -> Result<()> {
        let end = Instant::now() + API_OUTAGE;
        self.stage.control_plane.api_server.kill9()?;
        meanwhile(self)?;
        std::thread::sleep(end.saturating_duration_since(Instant::now()));
        self.stage.control_plane.restart_api_server()
    }

    /// The change under way completes, and nothing else has happened.
    fn check(&mut self, behind: &str) -> Result<()> {
        self.change(0)?;
        let version = self.version.to_string();
        let what = format!("behind {behind}, the last version runs everywhere");
        let moving = wait_for_slowly(&what, 5 * PATIENCE, || {
            let pods = self.stage.control_plane.pods("moving")?;
            let of_version = pods
                .iter()
                .filter(|pod| pod["metadata"]["labels"]["version"] == version && is_ready(pod));
            let count = of_version.count();
            ensure!(count == MOVING && pods.len() == MOVING, "{count} of {}", pods.len());
            Ok(Some(pods))
        })?;
        let still = ready(&self.stage, "still", STILL)?;
        let changed: BTreeSet<String> = uids(&self.still).symmetric_difference(&uids(&still)).cloned().collect();
        ensure!(changed.is_empty(), "behind {behind}: pods were replaced: {changed:?}");
        self.stage
            .check_processes(&still)
            .with_context(|| format!("behind {behind}"))?;
        self.stage
            .check_processes(&moving)
            .with_context(|| format!("behind {behind}"))?;
        wait_until(&format!("behind {behind}, nothing else runs"), 2 * PATIENCE, || {
            let (twice, total) = self.stage.live()?;
            ensure!(twice.is_empty(), "more than one process: {twice:?}");
            ensure!(total == STILL + MOVING, "{total} processes");
            Ok(true)
        })?;
        let id = framework_id(&mut self.stage)?;
        ensure!(
            id == self.framework_id,
            "behind {behind}, the framework is {id}, not {}",
            self.framework_id
        );
        println!("{behind}: held");
        Ok(())
    }
}

fn ready(stage: &Stage, app: &str, count: usize) -> Result<Vec<Value>> {
    wait_for_slowly(&format!("{count} pods of {app} are ready"), 5 * PATIENCE, || {
        let pods = stage.control_plane.pods(app)?;
        let ready = pods.iter().filter(|pod| is_ready(pod)).count();
        ensure!(ready == count && pods.len() == count, "{ready} of {}", pods.len());
        Ok(Some(pods))
    })
}

/// The only framework that the masters know.
fn framework_id(stage: &mut Stage) -> Result<String> {
    wait_for_slowly("the framework is known", PATIENCE, || {
        let frameworks = http::get(stage.cluster.leader_port()?, "/master/frameworks", http::TIMEOUT)?.json()?;
        let list = frameworks["frameworks"].as_array().context("no list")?;
        ensure!(
            list.len() == 1 && frameworks["completed_frameworks"].as_array().is_none_or(Vec::is_empty),
            "{frameworks}"
        );
        Ok(list[0]["id"].as_str().map(str::to_owned))
    })
}

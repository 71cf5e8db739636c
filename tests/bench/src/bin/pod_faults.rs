//! `bench-pod-faults`: the time until new pods are ready in a managed cluster, with and without a fault.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::machine;
use bench::spread::Spread;
use bench::table::Table;
use clap::Parser;
use cluster_tests::kube::fleet::{eventually, text};
use cluster_tests::kube::managed::{Fleet, OLDER_VERSIONS};
use cluster_tests::kube::stage::maker;
use cluster_tests::kube::{Api, is_ready};
use serde_json::{Value, json};

const PODS: usize = 20;

/// New pods on three masters and three members
#[derive(Debug, Parser)]
#[command(name = "bench-pod-faults")]
struct Arguments {
    /// Trials without a fault, alternating with as many kills of the leading master
    #[arg(long = "trials", default_value_t = 7)]
    trials: usize,
    /// Losses of a machine
    #[arg(long = "losses", default_value_t = 3)]
    losses: usize,
}

fn deployment(name: &str, replicas: usize) -> Value {
    let container = json!({
        "name": "main",
        "image": "busybox:1",
        "command": ["sleep", "100000"],
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
    });
    maker(
        "apps/v1",
        "Deployment",
        name,
        &container,
        &json!({"replicas": replicas}),
    )
}

fn until_ready(api: &Api, app: &str, count: usize, lost: &str) -> Result<()> {
    eventually("the pods are ready", || {
        let ready = api
            .pods(app)?
            .iter()
            .filter(|it| is_ready(it) && it["spec"]["nodeName"] != lost)
            .count();
        ensure!(ready >= count, "{ready} are");
        Ok(())
    })
}

fn start_pods(api: &Api) -> Result<Duration> {
    let began = Instant::now();
    eventually("the Deployment is scaled", || {
        api.kubectl(&["scale", "deployment/new", &format!("--replicas={PODS}")])
    })?;
    until_ready(api, "new", PODS, "").map(|()| began.elapsed())
}

/// Returns the index of the leading master.
fn settle(fleet: &Fleet, api: &Api) -> Result<usize> {
    eventually("the Deployment is empty", || {
        api.kubectl(&["scale", "deployment/new", "--replicas=0"])
    })?;
    eventually("the cluster is idle", || {
        let status = fleet.status("prod")?;
        ensure!(
            status["phase"] == "ready" && status["waits"] == json!([]) && api.pods("new")?.is_empty(),
            "{status}"
        );
        fleet.mesoraft("status")?;
        Ok(fleet.ask_leader(&json!({"type": "GET_AGENTS"}))?.0)
    })
}

/// The worst case: it has the leading master and the leading kube-controller-manager. Returns the times until the new pods
/// are ready, and until its own pod runs elsewhere.
fn lose_machine(fleet: &mut Fleet, api: &Api) -> Result<[Duration; 2]> {
    let lease = api.get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager")?;
    let (name, _) = text(&lease["spec"]["holderIdentity"])
        .split_once('_')
        .context("no controller leads")?;
    let index = fleet
        .machines
        .iter()
        .position(|it| it.name == name)
        .context("unknown machine")?;
    let others = format!("--selector=kubernetes.io/hostname!={name}");
    api.kubectl(&["cordon", &others])?;
    api.apply(&deployment("old", 1))?;
    api.wait_for_ready("old", 1)?;
    api.kubectl(&["uncordon", &others])?;

    let (leader, began) = (settle(fleet, api)?, Instant::now());
    fleet.masters[leader].kill9()?;
    fleet.machines[index].power_off()?;
    let times = std::thread::scope(|scope| {
        let moved = scope.spawn(|| until_ready(api, "old", 1, name).map(|()| began.elapsed()));
        let started = start_pods(api).map(|_| began.elapsed());
        anyhow::Ok([started?, moved.join().ok().context("a thread has panicked")??])
    })?;
    fleet.masters[leader].start()?;
    fleet.machines[index].power_on()?;
    api.kubectl(&["delete", "deployment/old"])?;
    settle(fleet, api).map(|_| times)
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let mut fleet = Fleet::start(1, 3)?;
    let api = fleet.create("prod", &format!("--version={}", OLDER_VERSIONS[1]))?;
    api.apply(&deployment("new", 0))?;
    // The first round pulls the image.
    start_pods(&api)?;
    let [mut calm, mut killed, mut lost, mut moved] = std::array::from_fn(|_| Spread::default());
    for _ in 0..arguments.trials {
        settle(&fleet, &api)?;
        calm.record(start_pods(&api)?);
        let leader = settle(&fleet, &api)?;
        fleet.masters[leader].kill9()?;
        killed.record(start_pods(&api)?);
        fleet.masters[leader].start()?;
    }
    for _ in 0..arguments.losses {
        let [new, old] = lose_machine(&mut fleet, &api)?;
        lost.record(new);
        moved.record(old);
    }

    machine::print_facts();
    let mut table = Table::new(&["fault", "count", "p50 ms", "p90", "p99", "max"]);
    for (fault, spread) in [
        ("none", calm),
        ("the leading master is killed", killed),
        ("a machine is lost with it", lost),
        ("the same, until its own pod runs elsewhere", moved),
    ] {
        table.row([fault.to_owned()].into_iter().chain(spread.cells()));
    }
    table.print(&format!("until {PODS} new pods are ready"));
    fleet.passed()
}

//! Real pods on kubelets that Mesos manages, and then on the same machines and control plane without Mesos.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::machine;
use bench::spread::{Spread, show};
use bench::table::{Table, mebibytes};
use cluster_tests::kube::fleet::{Fleet, command_line, eventually, items, mesoraft};
use cluster_tests::kube::program;
use cluster_tests::kube::stage::{maker, pod};
use cluster_tests::node::Node;
use serde_json::{Value, json};

use crate::usage::{Kind, Usage};
use crate::{Arguments, Watch};

const PODS_EACH_MAX: usize = 100;
const DAEMONS: [&str; 2] = ["kubelet", "kube-proxy"];

fn container(memory: &str) -> Value {
    let script = "trap exit TERM; sleep 100000 & wait";
    json!({"name": "main", "image": "busybox:local", "command": ["sh", "-c", script], "resources": {"requests": {"memory": memory}}})
}

/// From `began` until so many pods whose names begin like this have run.
fn until_running(watch: &Watch, prefix: &str, count: usize, began: Instant) -> Result<Duration> {
    eventually(&format!("{prefix} runs"), || {
        ensure!(watch.running(prefix) == count);
        Ok(watch
            .times(prefix)
            .iter()
            .filter_map(|times| times.running)
            .max()
            .unwrap_or(began)
            - began)
    })
}

/// One column of the table, with the titles of its rows.
fn measure(fleet: &Fleet, nodes: u64, has_mesos: bool, arguments: &Arguments) -> Result<Vec<(String, String)>> {
    let watch = Watch::start(&fleet.api);
    // Two of them do not fit on the node.
    let create = |trial: u32, name: &str| {
        let name = format!("{name}-{trial}-pod");
        let mut large = pod(&name, "Always", &container("1000Mi"));
        large["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "agent-1"});
        fleet.api.create_pod(&large).map(|()| name)
    };
    let (mut with_room, mut without) = (Spread::default(), Spread::default());
    // The first round warms up.
    for trial in 0..=arguments.trials {
        let began = Instant::now();
        let first = create(trial, "first")?;
        let at_once = until_running(&watch, &first, 1, began)?;
        let (second, began) = (create(trial, "second")?, Instant::now());
        fleet.kubectl(&format!("delete pod {first} --wait=false"))?;
        let afterwards = until_running(&watch, &second, 1, began)?;
        fleet.kubectl(&format!("delete pod {second}"))?;
        if trial > 0 {
            with_room.record(at_once);
            without.record(afterwards);
        }
    }
    let (empty, began) = (Usage::now()?, Instant::now());
    fleet.api.apply(&maker(
        "apps/v1",
        "Deployment",
        "many",
        &container("12Mi"),
        &json!({"replicas": arguments.pods}),
    ))?;
    let all = until_running(&watch, "many", usize::try_from(arguments.pods)?, began)?;
    let mut rows = vec![
        (
            "a pod with room, created to Running: p50 / p99 ms".to_owned(),
            with_room.short(),
        ),
        (
            "a pod without room, another deleted to Running: p50 / p99 ms".to_owned(),
            without.short(),
        ),
        (
            format!("{} pods at once, all Running: ms", arguments.pods),
            show(all.as_secs_f64() * 1000.0),
        ),
    ];
    let mut memory = Vec::new();
    for ((kind, empty), full) in Kind::ALL.into_iter().zip(empty).zip(Usage::now()?) {
        // Masters and agents are still there, with nothing to do.
        let cell = |text| {
            if kind.is_of_mesos() && !has_mesos {
                "-".to_owned()
            } else {
                text
            }
        };
        let time = full.time.saturating_sub(empty.time) / arguments.pods;
        rows.push((
            format!("processor ms per pod: {}", kind.name()),
            cell(show(time.as_secs_f64() * 1000.0)),
        ));
        if kind.is_on_nodes() {
            let both = [empty, full].map(|usage| mebibytes(usage.bytes / nodes)).join(" / ");
            memory.push((format!("memory per node, empty / full: {}", kind.name()), cell(both)));
        }
    }
    Ok([rows, memory].concat())
}

/// Ends the nodes, and starts their programs by hand, with a kube-scheduler that asks nobody.
fn take_mesos_away(fleet: &Fleet, machines: &[String]) -> Result<Vec<Node>> {
    fleet.kubectl("delete deployment many")?;
    eventually("the pods are gone", || {
        ensure!(items(&fleet.api.get("/api/v1/pods?limit=1")?["items"]).is_empty());
        Ok(())
    })?;
    let mut commands = Vec::new();
    for machine in machines {
        let inside = *fleet
            .processes_on(machine, "containerd --config")?
            .first()
            .context("no containerd")?;
        for daemon in DAEMONS {
            let pid = eventually(&format!("{daemon} runs"), || {
                fleet.processes_on(machine, daemon)?.pop().context("it does not")
            })?;
            let mut command = Command::new("nsenter");
            command.args(["--all", &format!("--target={inside}")]);
            command.args(
                command_line(pid)
                    .iter()
                    .filter(|word| !word.starts_with("--cgroup-root")),
            );
            commands.push((format!("{machine}-{daemon}"), command));
        }
        mesoraft(&format!("agents drain {machine} --wait"))?;
    }
    fleet.pause("kubernetes")?;
    fleet.pause("kube-scheduler")?;
    let mut scheduler = Command::new(program()?);
    scheduler
        .args([
            "kube-scheduler",
            "--secure-port=0",
            "--leader-elect=false",
            "--kubeconfig",
        ])
        .arg(fleet.api.kubeconfig());
    commands.push(("plain-scheduler".to_owned(), scheduler));
    commands
        .iter()
        .map(|(name, command)| fleet.spawn(name, command))
        .collect()
}

pub(crate) fn run(count: usize, arguments: &Arguments) -> Result<()> {
    let pods = usize::try_from(arguments.pods)?;
    ensure!(
        (1..=count * PODS_EACH_MAX).contains(&pods),
        "--pods={pods}: expected 1 to {PODS_EACH_MAX} for each kubelet"
    );
    let fleet = Fleet::start(count)?;
    let managed = measure(&fleet, count as u64, true, arguments)?;
    let machines: Vec<String> = (1..=count).map(|number| format!("agent-{number}")).collect();
    let _by_hand = take_mesos_away(&fleet, &machines)?;
    let plain = measure(&fleet, count as u64, false, arguments)?;

    machine::print_facts();
    let mut table = Table::new(&["what", "on Mesos", "without Mesos"]);
    for ((what, managed), (_, plain)) in managed.into_iter().zip(plain) {
        table.row([what, managed, plain]);
    }
    table.print(&format!("real pods on {count} kubelets"));
    fleet.passed()
}

//! Machines that die, or that return with other addresses.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::fleet::{eventually, eventually_says, text};
use cluster_tests::kube::managed::{Fleet, Machine, OLDER_VERSIONS};
use cluster_tests::kube::stage::uids;
use cluster_tests::kube::{Api, is_ready, kubectl_program};
use cluster_tests::node::Node;
use serde_json::{Value, json};

use crate::kubernetes_clusters::addons::kubectl;
use crate::kubernetes_clusters::loaded::{Loaded, fails, operate};
use crate::kubernetes_nodes::deployment;

const APPS: [&str; 3] = ["web", "patient", "store"];
/// Longer than the masters' ping timeout, and than a node's grace period and a pod's toleration together.
const OUTAGE: Duration = Duration::from_secs(80);
const OVERRIDES: &str = "--flag=kube-apiserver=--authorization-mode=Node,RBAC --flag=kube-scheduler=--profiling=false \
    --flag=kubelet=--register-with-taints=dedicated=a:PreferNoSchedule --flag=kubelet=--node-labels=tier=a \
    --flag=kubelet=--provider-id=test://{node}";

fn registration(api: &Api) -> Result<String> {
    kubectl(
        api,
        "get node agent-1 -o jsonpath={.spec.taints[*].value},{.metadata.labels.tier},{.spec.providerID}",
    )
}

/// All on the machine that has no member.
fn deploy(api: &Api) -> Result<Vec<Value>> {
    let mut objects = APPS.map(|app| deployment(app, 1, "24Mi"));
    objects[1]["spec"]["template"]["spec"]["tolerations"] =
        json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists"}]);
    objects[2]["kind"] = json!("StatefulSet");
    kubectl(api, "cordon agent-1")?;
    objects.iter().try_for_each(|it| api.apply(it))?;
    let pods = ready_pods(api)?;
    kubectl(api, "uncordon agent-1").map(|_| pods)
}

fn ready_pods(api: &Api) -> Result<Vec<Value>> {
    let ready = |app| Ok(eventually("the pod is ready", || api.wait_for_ready(app, 1))?.remove(0));
    APPS.into_iter().map(ready).collect()
}

/// With the manual's commands.
fn list_nodes_from(member: &Machine) -> Result<String> {
    let page = include_str!("../../../docs/kubernetes/recovery.md");
    let block = page
        .split("```")
        .find(|it| it.contains("/run/mesoraft-kubernetes"))
        .and_then(|it| it.strip_prefix("sh"));
    let path = kubectl_program()?.with_file_name("");
    member.run(&format!(
        "PATH={}:$PATH HOME=/run{}",
        path.display(),
        block.context("the manual lacks the commands")?
    ))
}

fn return_with_a_new_address(fleet: &mut Fleet, outage: Duration) -> Result<()> {
    fleet.masters.iter_mut().try_for_each(Node::kill9)?;
    let nodes = list_nodes_from(&fleet.machines[0])?;
    ensure!(
        nodes.contains("agent-2") && nodes.matches("control-plane").count() == 1,
        "{nodes}"
    );
    fleet.machines[0].power_off()?;
    std::thread::sleep(outage);
    fleet.masters.iter_mut().try_for_each(Node::start)?;
    eventually_says("unknown", || fleet.mesoraft("kubernetes list"))?;
    fleet.machines[0].set_ip("10.213.0.21");
    fleet.machines[0].power_on()?;
    eventually_says("1/1 healthy", || fleet.mesoraft("kubernetes status prod"))
}

fn moves(api: &Api, app: &str) -> Result<()> {
    eventually(&format!("{app} runs on the other node"), || {
        ensure!(
            api.pods(app)?
                .iter()
                .any(|it| is_ready(it) && it["spec"]["nodeName"] == "agent-1")
        );
        Ok(())
    })
}

fn lose_a_node(fleet: &mut Fleet, api: &Api, before: &[Value]) -> Result<()> {
    let lost_at = Instant::now();
    fleet.machines[1].power_off()?;
    moves(api, "web")?;
    println!("the pod was replaced after {:.0?}", lost_at.elapsed());
    let node = api.get("/api/v1/nodes/agent-2")?;
    let remedy = format!(
        "agents gone {}",
        text(&node["metadata"]["annotations"]["mesoraft/agent"])
    );
    for part in [&remedy, "1/2 ready"] {
        eventually_says(part, || fleet.mesoraft("kubernetes status prod"))?;
    }
    let staying = [api.pods("patient")?, api.pods("store")?].concat();
    ensure!(uids(&staying) == uids(&before[1..]), "{staying:?}");
    fleet.mesoraft(&remedy)?;
    eventually_says("1/1 ready", || fleet.mesoraft("kubernetes status prod"))
}

fn move_the_member_and_lose_a_node(outage: Duration) -> Result<(Fleet, Api)> {
    let mut fleet = Fleet::start(1, 2)?;
    let api = fleet.create(
        "prod",
        &format!("--members=1 --version={} {OVERRIDES}", OLDER_VERSIONS[1]),
    )?;
    assert_eq!(registration(&api)?, "a,a,test://agent-1");
    fails(
        &fleet,
        "update prod --flag=kube-apiserver=--encryption-provider-config=/own",
        "already encrypted",
    )?;
    let (pods, processes) = (deploy(&api)?, fleet.machines[1].processes("httpd"));
    let toleration = json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 20});
    assert_eq!(pods[0]["spec"]["tolerations"][1], toleration);

    return_with_a_new_address(&mut fleet, outage)?;
    // This takes both kubelets, and the pod network between their current addresses.
    let mut probe = deployment("probe", 1, "24Mi");
    probe["kind"] = json!("DaemonSet");
    probe["spec"].as_object_mut().context("no spec")?.remove("replicas");
    eventually("the old kubeconfig works", || api.apply(&probe))?;
    for pod in eventually("both nodes start a pod", || api.wait_for_ready("probe", 2))? {
        let request = format!(
            "exec store-0 -- timeout 10 wget -qO- {}:8080/hostname",
            text(&pod["status"]["podIP"])
        );
        eventually_says("probe-", || kubectl(&api, &request))?;
    }
    ensure!(uids(&ready_pods(&api)?) == uids(&pods) && processes.into_iter().all(cluster_tests::processes::is_alive));

    lose_a_node(&mut fleet, &api, &pods).map(|()| (fleet, api))
}

#[test]
#[ignore = "needs root, Go and containerd"]
fn a_member_follows_its_machine_and_a_dead_node_is_counted_and_vacated() -> Result<()> {
    move_the_member_and_lose_a_node(Duration::ZERO)?.0.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_a_long_outage_evicts_nothing_and_an_update_changes_taints_and_labels() -> Result<()> {
    let (fleet, api) = move_the_member_and_lose_a_node(OUTAGE)?;
    moves(&api, "store")?;
    operate(
        &fleet,
        "update prod --flag=kubelet=--register-with-taints=other=b:PreferNoSchedule --remove_flag=kubelet=--node-labels",
    )?;
    assert_eq!(registration(&api)?, "b,,test://agent-1");
    fleet.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_three_members_follow_new_and_swapped_addresses_without_losing_a_write() -> Result<()> {
    let mut cluster = Loaded::start(3, "--version=1.34.3")?;
    let data = |cluster: &Loaded| {
        let list = |it: &Machine| it.run(&format!("find {}/volumes -name 'member-*'", it.work_dir.display()));
        cluster.fleet.machines.iter().map(list).collect::<Result<Vec<_>>>()
    };
    let before = data(&cluster)?;
    for hosts in [&[21][..], &[31, 32, 33], &[32, 33, 31]] {
        let machines = &mut cluster.fleet.machines[3 - hosts.len()..];
        machines.iter_mut().try_for_each(Machine::power_off)?;
        for (machine, host) in machines.iter_mut().zip(hosts) {
            machine.set_ip(&format!("10.213.0.{host}"));
            machine.power_on()?;
        }
        eventually("the machine has booted", || cluster.start_requests())?;
        cluster.recovers(&format!("the addresses {hosts:?}"))?;
    }
    eventually("no etcd uses a proxy any more", || {
        for machine in &cluster.fleet.machines {
            let pid = machine.processes("etcd").pop().context("etcd restarts")?;
            ensure!(!std::fs::read_to_string(format!("/proc/{pid}/environ"))?.contains("PROXY"));
        }
        Ok(())
    })?;
    cluster.recovers("the last restarts")?;
    ensure!(data(&cluster)? == before, "a member was replaced");
    cluster.fleet.passed()
}

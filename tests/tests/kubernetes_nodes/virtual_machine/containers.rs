//! The agent's own containers on cgroups v2, with containerd 1.7 and 2.

use anyhow::{Result, ensure};
use cluster_tests::containers::{docker_task, ports};
use cluster_tests::kube::fleet::{eventually, eventually_says, mesoraft};
use cluster_tests::subscriber::{Subscriber, framework_info};
use serde_json::{Value, json};

use super::qemu::shell;
use super::{Host, on_a_current_host};

/// The fleet's registry.
const REGISTRY: &str = "10.213.0.1:5000";

#[test]
#[ignore = "long: cargo xtask hosts"]
fn docker_containers_are_limited_and_survive_restarts() -> Result<()> {
    on_a_current_host(with_both_versions)
}

fn with_both_versions(_: &Host<'_>) -> Result<()> {
    // The agent's resources are for another role than that of Kubernetes, so no node starts.
    shell(&format!(
        r#"printf 'MESOS_CONTAINERIZERS=docker,mesos\nMESOS_DEFAULT_ROLE=apps\n' >>/etc/mesoraft/agent
        mkdir -p /etc/containerd/certs.d/{REGISTRY}
        printf 'server = "http://{REGISTRY}"\n[host."http://{REGISTRY}"]\n' >/etc/containerd/certs.d/{REGISTRY}/hosts.toml
        printf 'version = 2\n[plugins."io.containerd.grpc.v1.cri".registry]\nconfig_path = "/etc/containerd/certs.d"\n' \
          >/etc/containerd/config.toml
        systemctl restart containerd mesoraft-agent"#
    ))?;
    a_container_works("containerd-1")?;
    shell("cp --remove-destination /mnt/containerd-2/* /usr/bin; systemctl restart containerd")?;
    a_container_works("containerd-2")
}

fn a_container_works(id: &str) -> Result<()> {
    let scheduler = launch(id)?;
    until(&scheduler, |status| status["healthy"] == true)?;
    let page = || shell("busybox wget -qO- 10.213.0.11:31000");
    eventually_says("67108864 10 32768 Seccomp: 2", page)?;
    let statistics = shell("busybox wget -qO- 10.213.0.11:5051/monitor/statistics")?;
    let statistics: Value = serde_json::from_str(&statistics)?;
    ensure!(
        statistics[0]["statistics"]["mem_rss_bytes"].as_u64() > Some(0),
        "{statistics}"
    );

    shell("systemctl daemon-reload; systemctl restart containerd mesoraft-agent")?;
    page()?;
    eventually_says("67108864", || {
        mesoraft(&format!("tasks exec {id} -- cat /sys/fs/cgroup/memory.max"))
    })?;
    shell(&format!(
        "cd /var/lib/mesoraft-agent/slaves/*-S*/frameworks/*/executors/{id}/runs/*-*; touch grow"
    ))?;
    until(&scheduler, |status| {
        status["reason"] == "REASON_CONTAINER_LIMITATION_MEMORY"
    })?;
    eventually("nothing is left", || {
        let left = shell(
            "ctr --namespace k8s.io containers list --quiet; ip link show type veth
             iptables-save | sed -n /31000/p; find /sys/fs/cgroup/mesoraft-agent-5051 -mindepth 1 -type d -name '*-*-*'",
        )?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })?;
    scheduler.accepted(json!({"type": "TEARDOWN"}))
}

/// Launches a bridged container that serves its limits, and exceeds its memory once the sandbox has the file `grow`.
fn launch(id: &str) -> Result<Subscriber> {
    let mut info = framework_info(id);
    info["roles"] = json!(["apps"]);
    let scheduler = eventually("the framework subscribes", || {
        let at = |port| Subscriber::open(port, &info);
        at(5050).or_else(|_| at(5051)).or_else(|_| at(5052))
    })?;
    let (_, offer) = eventually("the agent is offered", || scheduler.wait_for_offer(0))?;
    let script = "cd /sys/fs/cgroup; echo $(cat memory.max cpu.weight pids.max; grep Seccomp: /proc/self/status) >/index.html
        httpd -h /; until [ -e $MESOS_SANDBOX/grow ]; do sleep 1; done; exec dd if=/dev/zero of=/dev/null bs=200M count=1";
    let mut task = docker_task(id, &format!("{REGISTRY}/library/busybox:1"), script);
    task["agent_id"] = offer["agent_id"].clone();
    task["health_check"] =
        json!({"type": "HTTP", "http": {"port": 80}, "delay_seconds": 0, "grace_period_seconds": 600});
    let docker = &mut task["container"]["docker"];
    docker["force_pull_image"] = json!(true);
    docker["network"] = json!("BRIDGE");
    docker["port_mappings"] = json!([{"host_port": 31000, "container_port": 80}]);
    let mut amounts = [
        task["resources"][0].take(),
        task["resources"][1].take(),
        ports(31000, 31000),
    ];
    for amount in &mut amounts {
        amount["reservations"] = json!([{"type": "STATIC", "role": "apps"}]);
    }
    task["resources"] = json!(amounts);
    scheduler.launch(&offer, &json!([task]))?;
    Ok(scheduler)
}

/// Acknowledges updates until one matches.
fn until(scheduler: &Subscriber, matches: impl Fn(&Value) -> bool) -> Result<()> {
    let mut position = 0;
    loop {
        let (next, event) = eventually("an update arrives", || scheduler.wait_for_type("UPDATE", position))?;
        let status = &event["update"]["status"];
        scheduler.acknowledge(status)?;
        if matches(status) {
            return Ok(());
        }
        ensure!(
            status["state"] == "TASK_STARTING" || status["state"] == "TASK_RUNNING",
            "{status}"
        );
        position = next;
    }
}

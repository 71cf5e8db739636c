//! Each entry of docs/kubernetes/troubleshooting.md on installed servers: its fault, its alert's gauge, and its commands as
//! written. Also the remedy for members that cannot follow a move.

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::http;
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says, items, text};
use cluster_tests::kube::managed::Servers;
use serde_json::json;

use crate::kubernetes_clusters::installed::{
    check_secrets, cut_power_during_writes, join, pin_a_pod, status_says, wait_for_lockout, wait_for_removal,
};

const PAGE: &str = include_str!("../../../docs/kubernetes/troubleshooting.md");

fn commands() -> Vec<&'static str> {
    let blocks = PAGE.split("```sh\n").skip(1);
    blocks.filter_map(|it| Some(it.split_once("\n```")?.0)).collect()
}

/// On the master's server. The server `host` takes the place of the page's example.
fn run(servers: &Servers, command: &str, host: usize) -> Result<String> {
    servers.run(
        1,
        &format!("timeout 600 {}", command.replace("web-7", &Servers::ip(host))),
    )
}

/// Waits until a monitor scrapes this value.
fn gauge_is(servers: &Servers, name: &str, value: u64) -> Result<()> {
    let scrape = format!(
        "curl -sS --cacert monitor/ca.pem -u $(tr ' ' : <monitor/credential) https://{}:5060/metrics",
        Servers::ip(1)
    );
    let sample = format!("mesoraft_kubernetes_cluster_{name}{{name=\"prod\"}} {value}\n");
    eventually_says(&sample, || Ok(servers.run(1, &scrape)? + "\n"))
}

fn is_ready(servers: &Servers) -> Result<()> {
    eventually("the cluster is ready", || {
        let status = servers.status(1, "prod")?;
        ensure!(
            status["phase"] == "ready" && items(&status["waits"]).is_empty(),
            "{status}"
        );
        Ok(())
    })
}

fn lose_the_quorum(servers: &mut Servers, api: &Api) -> Result<()> {
    // From then on, each write needs the survivor.
    servers.power_off(3)?;
    eventually("two members accept writes", || {
        api.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "first"}}))
    })?;
    gauge_is(servers, "members_healthy", 2)?;
    let acknowledged = cut_power_during_writes(servers, api, &[2, 4])?;
    servers.power_on(2)?;
    status_says(servers, &format!("etcd on {}", Servers::ip(4)))?;
    gauge_is(servers, "members_healthy", 0)?;
    let rebuild = "mesoraft kubernetes rebuild prod --yes --member=web-7";
    eventually("the rebuild is accepted", || run(servers, rebuild, 2))?;
    check_secrets(api, &acknowledged)?;
    [3, 4].into_iter().try_for_each(|it| servers.power_on(it))?;
    is_ready(servers)
}

fn revoke_a_member_and_restore(servers: &mut Servers, api: &Api, backup: &str) -> Result<()> {
    pin_a_pod(api, 4)?;
    servers.run(1, "mount -t tmpfs -o ro none /var/backups/mesoraft-kubernetes-manager")?;
    servers.run(1, "systemctl restart mesoraft-kubernetes-manager")?;
    status_says(servers, "the last backup failed")?;
    run(servers, backup, 0)?;
    servers.run(1, "umount /var/backups/mesoraft-kubernetes-manager")?;

    let said = servers.run(1, &format!("mesoraft identities revoke {}", Servers::ip(4)))?;
    ensure!(said.contains("rotate prod") && !said.contains("majority"), "{said}");
    wait_for_removal(api, 4)?;
    wait_for_lockout(servers, 4, 2)?;
    eventually_says("retired", || Ok(servers.status(1, "prod")?["members"].to_string()))?;
    status_says(servers, "has run a member, and knows the keys")?;
    servers.add(5)?;
    join(servers, 5, "--kubernetes")?;
    is_ready(servers)?;

    let alarm = format!(
        "cd $(ls -dt /run/mesoraft-kubernetes/kube-apiserver.* | head -1)
        curl -fsS --cacert etcd-cafile --cert etcd-certfile --key etcd-keyfile https://{}:2379/v3/maintenance/alarm \\
          -d '{}'",
        Servers::ip(2),
        json!({"action": "ACTIVATE", "memberID": 1, "alarm": "CORRUPT"})
    );
    servers.run(2, &alarm)?;
    status_says(servers, "run `mesoraft kubernetes restore`")?;
    gauge_is(servers, "etcd_alarms", 1)?;
    // The backup has the revoked machine's Node, pod and token.
    servers.run(1, "timeout 600 mesoraft kubernetes restore prod prod.backup --yes")?;
    wait_for_removal(api, 4)?;
    wait_for_lockout(servers, 4, 2)?;
    is_ready(servers)?;
    servers.power_off(4)
}

fn fill_etcd(servers: &Servers, api: &Api) -> Result<()> {
    let filler = "x".repeat(1_000_000);
    let mut number = 0;
    eventually("etcd is full", || {
        for _ in 0..20 {
            number += 1;
            let object = json!({"metadata": {"name": format!("filler-{number}")}, "data": {"filler": filler}});
            let response = http::post_json(api.port(), "/api/v1/namespaces/default/configmaps", &object, &[])?;
            if response.text().contains("database space exceeded") {
                return Ok(());
            }
        }
        bail!("it has room")
    })?;
    status_says(servers, "space in etcd")?;
    gauge_is(servers, "etcd_alarms", 1)
}

/// The kernel prefers it to the process that exhausts its container's memory.
fn starve_the_scheduler(servers: &Servers) -> Result<()> {
    let script = r#"pid=$(pgrep -x kube-scheduler); echo 1000 >/proc/$pid/oom_score_adj
        group=/sys/fs/cgroup/memory$(grep -oP ':memory:\K.*' /proc/$pid/cgroup) ||
          group=/sys/fs/cgroup$(grep -oP '^0::\K.*' /proc/$pid/cgroup)
        (echo $BASHPID >$group/cgroup.procs; exec tail /dev/zero) >/dev/null 2>&1 &
        while [ -e /proc/$pid/exe ]; do sleep 0.05; done
        kill $! || true"#;
    servers.run(2, script)?;
    status_says(servers, "was killed for memory")?;
    gauge_is(servers, "memory_kills", 1)
}

fn renew_with_a_deactivated_agent(servers: &Servers, reactivate: &str) -> Result<()> {
    let expiry = || anyhow::Ok(servers.status(1, "prod")?["certificates_expire"].as_u64());
    let before = expiry()?.context("no expiry")?;
    servers.run(1, &format!("mesoraft agents deactivate {}", Servers::ip(2)))?;
    servers.run(
        1,
        "mesoraft kubernetes update prod --certificate_lifetime=400days --detach",
    )?;
    status_says(servers, &format!("on {}: its agent is not active", Servers::ip(2)))?;
    gauge_is(servers, "certificates_expire_seconds", before)?;
    run(servers, reactivate, 2)?;
    is_ready(servers)?;
    ensure!(expiry()? > Some(before), "the certificates were not renewed");
    Ok(())
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, containerd and Kubernetes"]
fn soak_each_remedy_for_machines_works() -> Result<()> {
    let [status, restart, gone, _, _, backup, _] = commands()[..] else {
        bail!("the page has other commands: {:#?}", commands());
    };
    let mut servers = Servers::start()?;
    servers.install(&[1], "--agent=false", &[2, 3, 4])?;
    servers.run(1, "mesoraft tokens create monitor prometheus --dir=monitor")?;
    let api = servers.create(1, "prod", "")?;

    servers.run(1, "systemctl stop mesoraft-kubernetes-manager")?;
    status_says(&servers, "no manager is active")?;
    servers.run(1, restart)?;
    gauge_is(&servers, "ready", 1)?;

    lose_the_quorum(&mut servers, &api)?;
    revoke_a_member_and_restore(&mut servers, &api, backup)?;

    servers.power_off(3)?;
    eventually_says("agents gone", || run(&servers, status, 0))?;
    gauge_is(&servers, "nodes_ready", 2)?;
    gauge_is(&servers, "members_healthy", 2)?;
    for _ in 0..2 {
        let said = run(&servers, gone, 3)?;
        ensure!(said.contains("is gone") && said.contains("rotate prod"), "{said}");
    }
    wait_for_removal(&api, 3)?;
    gauge_is(&servers, "nodes_wanted", 2)?;

    // The revoked machine returns with its volume.
    servers.power_on(4)?;
    join(&servers, 4, "--kubernetes")?;
    is_ready(&servers)?;
    let status = servers.status(1, "prod")?;
    ensure!(status["details"]["warnings"] == json!([]), "{status}");
    ensure!(
        items(&status["members"])
            .iter()
            .any(|it| text(&it["ip"]) == Servers::ip(4))
    );
    servers.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, containerd and Kubernetes"]
fn soak_each_remedy_for_limits_works() -> Result<()> {
    let [_, _, _, grow_etcd, grow_memory, _, reactivate] = commands()[..] else {
        bail!("the page has other commands: {:#?}", commands());
    };
    let mut servers = Servers::start()?;
    servers.install(&[1], "--agent=false", &[2])?;
    servers.run(1, "mesoraft tokens create monitor prometheus --dir=monitor")?;
    let api = servers.create(1, "prod", "--members=1 --member_memory=1536MB")?;

    renew_with_a_deactivated_agent(&servers, reactivate)?;

    starve_the_scheduler(&servers)?;
    run(&servers, grow_memory, 0)?;
    gauge_is(&servers, "memory_kills", 0)?;

    servers.run(1, "mesoraft kubernetes update prod --member_memory=1536MB")?;
    fill_etcd(&servers, &api)?;
    run(&servers, grow_etcd, 0)?;
    gauge_is(&servers, "etcd_alarms", 0)?;
    eventually("etcd accepts writes", || {
        api.kubectl(&["create", "secret", "generic", "after"])
    })?;
    servers.passed()
}

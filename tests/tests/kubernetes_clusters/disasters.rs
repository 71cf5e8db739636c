//! Restores of an installed cluster: docs/operating/disaster-recovery.md as written, and masters whose node has survived.

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says};
use cluster_tests::kube::managed::Servers;
use cluster_tests::kube::stage::uids;
use serde_json::json;

use crate::kubernetes_nodes::deployment;
use crate::singularity::{JAVA_OPTIONS, class_path};

const PAGE: &str = include_str!("../../../docs/operating/disaster-recovery.md");
const FIRST: [usize; 3] = [1, 2, 3];
const RELAY: usize = 4;

/// The commands of the page's blocks.
fn steps() -> Result<[&'static str; 6]> {
    let blocks = PAGE
        .split("```sh\n")
        .skip(1)
        .filter_map(|it| Some(it.split_once("```")?.0));
    Vec::from_iter(blocks)
        .try_into()
        .ok()
        .context("the page has other steps")
}

/// Lets an hour pass for the scheduled backups of a service, and copies the one that follows out of the cluster.
fn keep_backup(servers: &Servers, masters: &[usize], service: &str, name: &str) -> Result<()> {
    let directory = format!("/var/backups/mesoraft-{service}").replace("-master", "");
    let files = format!("find {directory} \\( -name '*.snapshot' -o -name '*.backup' \\)");
    for master in masters {
        let script = format!("{files} -exec touch -d '-2 hours' {{}} +; systemctl restart mesoraft-{service}");
        servers.run(*master, &script)?;
    }
    eventually(&format!("the {service} writes a backup"), || {
        let copy = format!("cp \"$({files} -mmin -60 | head -1)\" {name}");
        masters
            .iter()
            .find_map(|it| servers.run(*it, &copy).ok())
            .context("there is none")
    })?;
    servers.run(masters[0], "mesoraft status --wait").map(drop)
}

/// Joins a relay as the page says, and starts Singularity beside it.
fn start_singularity(servers: &mut Servers, master: usize, relay: usize) -> Result<()> {
    let token = servers.run(master, "mesoraft tokens create master")?;
    servers.add(relay)?;
    servers.run(
        relay,
        &steps()?[4]
            .replace("marathon --roles=web", "singularity")
            .replace("TOKEN", &token),
    )?;
    let ip = Servers::ip(relay);
    let settings = json!({
        "server": {"type": "simple", "applicationContextPath": "/singularity", "connector": {"type": "http", "port": 7099}},
        "hostname": ip,
        "ui": {"baseUrl": format!("http://{ip}:7099/singularity")},
        // It aborts after 5 s by default, which includes loading classes on a busy machine.
        "zookeeperAsyncTimeout": 60_000,
        "zookeeper": {"quorum": format!("{ip}:2181"), "zkNamespace": "singularity"},
        "mesos": {
            "master": format!("{ip}:5050"), "frameworkName": "Singularity", "frameworkId": "Singularity",
            "frameworkUser": "nobody", "frameworkFailoverTimeout": 3600,
        },
    });
    std::fs::write(servers.folder.join("singularity.yaml"), settings.to_string())?;
    let java = format!("java {} -cp {}", JAVA_OPTIONS.join(" "), class_path()?);
    let service = "com.hubspot.singularity.SingularityService server singularity.yaml";
    servers.run(
        relay,
        &format!("{java} {service} >/var/log/singularity.log 2>&1 </dev/null &"),
    )?;
    eventually("Singularity starts", || {
        servers.run(relay, "grep 'Finished startup' /var/log/singularity.log")
    })
    .map(drop)
}

fn wait_for_worker(servers: &Servers, masters: &[usize]) -> Result<()> {
    eventually("Singularity's worker runs once", || {
        let mut count = 0;
        for master in masters {
            count += servers.machine(*master)?.processes("sleep 86399").len();
        }
        ensure!(count == 1, "{count} run");
        Ok(())
    })
}

/// Its pod is ready only with the Secret's value. Unlike a Deployment's, it is not replaced while it may still run.
fn deploy(api: &Api, name: &str) -> Result<()> {
    api.kubectl(&["create", "secret", "generic", name, "--from-literal=word=kept"])?;
    let mut set = deployment(name, 1, "24Mi");
    set["kind"] = json!("StatefulSet");
    let container = &mut set["spec"]["template"]["spec"]["containers"][0];
    container["envFrom"] = json!([{"secretRef": {"name": name}}]);
    container["readinessProbe"] = json!({"exec": {"command": ["sh", "-c", "test $word = kept"]}, "periodSeconds": 2});
    api.apply(&set)?;
    eventually("its pod is ready", || api.wait_for_ready(name, 1)).map(drop)
}

/// Steps 1 to 5.
fn come_back(servers: &mut Servers, new: &[usize], snapshot: &str, backup: &str) -> Result<()> {
    println!("the masters' {snapshot} backup, and the {backup} one of Kubernetes");
    let ([restore, join, retire, kubernetes, ..], first) = (steps()?, new[0]);
    new.iter().try_for_each(|it| servers.add(*it))?;
    let printed = servers.run(
        first,
        &format!("cp {snapshot}.snapshot masters.snapshot; cp {backup}.backup prod.backup\n{restore}"),
    )?;
    let token = printed
        .split_whitespace()
        .find(|it| it.starts_with("mesoraft1-master-"));
    let join = join.replace("TOKEN", token.context("init has printed no token")?);
    ensure!(printed.contains(join.lines().last().unwrap_or("?")), "{printed}");
    new[1..].iter().try_for_each(|it| servers.run(*it, &join).map(drop))?;

    let identities = servers.run(first, "mesoraft identities list")?;
    for lost in (1..=RELAY).map(Servers::ip).filter(|it| identities.contains(it)) {
        servers.run(first, &retire.replace("10.0.0.1", &lost))?;
    }
    servers.run(first, &kubernetes.replace("--yes", "--yes --timeout=10mins"))?;

    let api = servers.connect(first, "prod")?;
    if snapshot == "empty" {
        eventually_says("kubectl delete node", || Ok(servers.status(first, "prod")?.to_string()))?;
        for lost in FIRST.map(Servers::ip) {
            api.kubectl(&["delete", "node", &lost, "--ignore-not-found"])?;
        }
    }
    let has_late = backup != "early";
    let late = api.get("/api/v1/namespaces/default/secrets/late")?;
    ensure!((late["kind"] == "Secret") == has_late, "{late}");
    for name in ["early"].into_iter().chain(has_late.then_some("late")) {
        eventually(&format!("the pod {name} runs on a new server"), || {
            let node = api.wait_for_ready(name, 1)?[0]["spec"]["nodeName"].clone();
            ensure!(new.iter().any(|it| node == Servers::ip(*it)), "it is on {node}");
            Ok(())
        })?;
    }
    Ok(())
}

/// Step 7.
fn check_health(servers: &Servers, new: &[usize]) -> Result<()> {
    eventually("the cluster is healthy", || {
        servers.run(new[0], steps()?[5])?;
        let status = servers.status(new[0], "prod")?;
        ensure!(
            status["phase"] == "ready" && status["nodes"]["wanted"] == new.len(),
            "{status}"
        );
        Ok(())
    })
}

#[test]
#[ignore = "needs root, containerd, Kubernetes, Java and Maven"]
fn the_key_and_the_default_backups_bring_everything_back_on_new_servers() -> Result<()> {
    let mut servers = Servers::start()?;
    servers.install(&FIRST, "", &[])?;
    servers.run(
        1,
        "cp /etc/mesoraft/secrets.key .; cp /var/backups/mesoraft/*Z.snapshot empty.snapshot",
    )?;
    // One member at first, so that the rotation and the rounds with older backups are cheap.
    let api = servers.create(1, "prod", "--members=1")?;
    deploy(&api, "early")?;
    keep_backup(&servers, &FIRST, "kubernetes-manager", "early.backup")?;
    keep_backup(&servers, &[3], "master", "early.snapshot")?;

    servers.run(1, "mesoraft kubernetes rotate prod --keys=secrets --timeout=10mins")?;
    deploy(&api, "late")?;
    keep_backup(&servers, &FIRST, "kubernetes-manager", "late.backup")?;
    keep_backup(&servers, &[3], "master", "late.snapshot")?;

    servers.run(1, "mesoraft kubernetes update prod --members=3 --timeout=10mins")?;
    start_singularity(&mut servers, 1, RELAY)?;
    servers.run(
        RELAY,
        r#"api() { curl -sSf -H Content-Type:application/json localhost:7099/singularity/api/"$@"; }
        api requests -d '{"id": "worker", "requestType": "WORKER", "instances": 1}'
        api deploys -d '{"deploy": {"requestId": "worker", "id": "v1", "command": "exec sleep 86399",
          "resources": {"cpus": 0.1, "memoryMb": 32, "numPorts": 0}}}'"#,
    )?;
    wait_for_worker(&servers, &FIRST)?;
    eventually_says("activeDeploy", || {
        servers.run(
            RELAY,
            "curl -sSf localhost:7099/singularity/api/requests/request/worker",
        )
    })?;
    keep_backup(&servers, &FIRST, "kubernetes-manager", "newest.backup")?;
    keep_backup(&servers, &[3], "master", "newest.snapshot")?;
    (1..=RELAY).try_for_each(|it| servers.destroy(it))?;

    let new = [11, 12, 13];
    come_back(&mut servers, &new, "newest", "newest")?;
    start_singularity(&mut servers, 11, 14)?;
    wait_for_worker(&servers, &new)?;
    check_health(&servers, &new)?;
    (11..=14).try_for_each(|it| servers.destroy(it))?;

    for (new, snapshot, backup) in [(21, "empty", "late"), (22, "early", "late"), (23, "late", "early")] {
        come_back(&mut servers, &[new], snapshot, backup)?;
        check_health(&servers, &[new])?;
        servers.destroy(new)?;
    }
    servers.passed()
}

#[test]
#[ignore = "needs root, containerd and Kubernetes"]
fn new_pods_start_after_the_framework_has_lost_its_identity() -> Result<()> {
    let mut servers = Servers::start()?;
    servers.install(&[1], "--agent=false", &[2])?;
    servers.run(
        1,
        "cp /etc/mesoraft/secrets.key .; mesoraft snapshot save before-create",
    )?;
    let api = servers.create(1, "prod", "--members=1")?;
    deploy(&api, "old")?;
    let old = uids(&api.pods("old")?);
    let programs = |servers: &Servers| {
        servers
            .machine(2)
            .map(|it| ["etcd", "kubelet"].map(|name| it.processes(name)))
    };
    let first_programs = programs(&servers)?;

    servers.run(1, "mesoraft identities revoke kubernetes/prod --yes")?;
    eventually_says("no pod can start", || {
        let status = servers.status(1, "prod")?;
        ensure!(status["phase"] == "degraded", "{status}");
        Ok(status["waits"].to_string())
    })?;
    deploy(&api, "revoked")?;

    for snapshot in ["before-create", "before-rotation"] {
        if snapshot == "before-rotation" {
            servers.run(1, "mesoraft snapshot save before-rotation; mesoraft identities rotate")?;
            eventually("the framework has dropped the former authority", || {
                servers.run(
                    2,
                    "cmp /run/mesoraft-kubernetes/framework.*/identity/ca.pem /etc/mesoraft/identity/agent/ca.pem
                    test $(grep -c BEGIN /etc/mesoraft/identity/agent/ca.pem) = 1",
                )
            })?;
        }
        servers.destroy(1)?;
        servers.add(1)?;
        servers.run(
            1,
            &format!("mesoraft init --restore={snapshot} --secrets_key=secrets.key --agent=false"),
        )?;
        if snapshot == "before-rotation" {
            let token = servers.run(1, "mesoraft tokens create agent")?;
            servers.run(2, &format!("mesoraft join --kubernetes {token}"))?;
        }
        eventually("the API serves", || api.pods("old"))?;
        deploy(&api, snapshot)?;
        eventually_says("\"ready\"", || Ok(servers.status(1, "prod")?["phase"].to_string()))?;
    }
    ensure!(uids(&api.wait_for_ready("old", 1)?) == old && programs(&servers)? == first_programs);
    servers.passed()
}

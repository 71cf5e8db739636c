//! Three installed servers with Kubernetes are patched and replaced, with the commands of docs/operating/masters.md.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::http;
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says, items, output};
use cluster_tests::kube::managed::Servers;
use cluster_tests::node::Node;
use cluster_tests::page::{self, edit, section};
use cluster_tests::wait::wait_for;
use serde_json::json;

use crate::kubernetes_nodes::deployment;

const FIRST: [usize; 3] = [1, 2, 3];
/// A relay, from which the commands run. Its manager stands in for a load balancer in front of the API.
const DESK: usize = 4;
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(900);
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// Hands its command to the test, and returns the exit code and the output that the test has written.
const SSH: &str = r#"#!/bin/sh
echo "$*" >ssh.new; mv ssh.new ssh.request
until [ -e ssh.response ]; do sleep 0.1; done
response=$(cat ssh.response); rm ssh.response
echo "$response" | tail -n +2
exit "$(echo "$response" | head -n 1)"
"#;

fn install() -> Result<(Servers, Api)> {
    let mut servers = Servers::start()?;
    servers.install(&FIRST, "", &[])?;
    servers.add(DESK)?;
    let token = servers.run(1, "mesoraft tokens create master 2>/dev/null")?;
    servers.run(
        DESK,
        &format!("mesoraft join --relay {token}; mesoraft join --kubernetes"),
    )?;
    let mut api = servers.create(DESK, "prod", "--members=3")?;
    let contexts = api.kubectl(&["config", "get-contexts", "-o", "name"])?;
    let own = contexts.lines().find(|it| it.contains(&Servers::ip(DESK)));
    if let Some(own) = own {
        api.kubectl(&["config", "use-context", own])?;
        api.restart_proxy()?;
    }
    let server = api.kubectl(&["config", "view", "--minify", "-o", "jsonpath={..server}"])?;
    ensure!(server.contains(&Servers::ip(DESK)), "{server} of {contexts}");
    servers.run(DESK, "mesoraft status --wait")?;
    Ok((servers, api))
}

/// The manual's text with the addresses of these servers.
fn at(text: &str, numbers: &[usize]) -> String {
    let replace = |text: String, (index, number): (usize, &usize)| {
        text.replace(&format!("10.0.0.{}", index + 1), &Servers::ip(*number))
    };
    numbers.iter().enumerate().fold(text.to_owned(), replace)
}

fn serve_ssh(servers: &mut Servers, request: &str, rebooted: &mut Vec<usize>) -> Result<String> {
    let (ip, command) = request.trim().split_once(' ').context("no command")?;
    let number = FIRST
        .into_iter()
        .find(|it| Servers::ip(*it) == ip)
        .context("no server")?;
    Ok(match command {
        _ if !servers.machine(number)?.is_on() => "255".to_owned(),
        "apt-get -y upgrade" => "0".to_owned(),
        "systemctl reboot" => {
            let stop = "for unit in kubernetes-manager agent master; do systemctl stop mesoraft-$unit; done";
            servers.run(number, stop)?;
            servers.power_off(number)?;
            servers.power_on(number)?;
            rebooted.push(number);
            "255".to_owned()
        }
        _ => servers
            .run(number, command)
            .map_or("1".to_owned(), |it| format!("0\n{it}")),
    })
}

/// Returns the script's output with its exit code, and the servers that it has rebooted.
fn patch(servers: &mut Servers) -> Result<(String, Vec<usize>)> {
    let (folder, mut rebooted) = (servers.folder.clone(), Vec::new());
    fs::write(folder.join("ssh"), SSH)?;
    fs::write(
        folder.join("patch.sh"),
        at(&section("masters.md", "Patch the servers")?.block(0)?, &FIRST),
    )?;
    let start = "install ssh /usr/local/bin; rm -f patch.log
        (set +e; sh patch.sh >patch.new 2>&1; echo \"exit $?\" >>patch.new; mv patch.new patch.log) >/dev/null 2>&1 </dev/null &";
    servers.run(DESK, start)?;
    let output = wait_for("the script ends", SCRIPT_TIMEOUT, || {
        if let Ok(request) = fs::read_to_string(folder.join("ssh.request")) {
            fs::remove_file(folder.join("ssh.request"))?;
            fs::write(folder.join("ssh.written"), serve_ssh(servers, &request, &mut rebooted)?)?;
            fs::rename(folder.join("ssh.written"), folder.join("ssh.response"))?;
        }
        Ok(fs::read_to_string(folder.join("patch.log")).ok())
    })?;
    println!("{output}");
    Ok((output, rebooted))
}

/// Options with which `curl` reaches the API as the kubeconfig does. Unlike kubectl, it retries nothing.
fn curl_options(servers: &Servers, api: &Api) -> Result<Vec<String>> {
    let view = |field: &str| {
        api.kubectl(&[
            "config",
            "view",
            "--minify",
            "--raw",
            "-o",
            &format!("jsonpath={{..{field}}}"),
        ])
    };
    let mut options = Vec::new();
    for (option, field) in [
        ("--cacert", "certificate-authority-data"),
        ("--cert", "client-certificate-data"),
        ("--key", "client-key-data"),
    ] {
        let file = servers.folder.join(field);
        fs::write(&file, BASE64_STANDARD.decode(view(field)?.trim())?)?;
        options.extend([option.to_owned(), file.display().to_string()]);
    }
    let target = view("server")?.trim().replace("https://", "kubernetes:443:");
    Ok([options, vec!["--connect-to".to_owned(), target]].concat())
}

/// Writes and reads until `is_done`. Returns the number of requests, and those that have failed.
fn make_requests(options: &[String], is_done: &AtomicBool) -> (usize, Vec<String>) {
    let (url, mut count, mut failures) = ("https://kubernetes/api/v1/namespaces/default/configmaps", 0, Vec::new());
    while !is_done.load(Ordering::Relaxed) {
        let name = format!("written-{count}");
        let (object, path) = (json!({"metadata": {"name": name}}).to_string(), format!("{url}/{name}"));
        for request in [&[url, "--json", &object][..], &[&path]] {
            let mut curl = Command::new("curl");
            curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "30"]);
            failures.extend(
                output(curl.args(options).args(request))
                    .err()
                    .map(|it| format!("{it:#}")),
            );
            count += 1;
        }
        std::thread::sleep(REQUEST_INTERVAL);
    }
    (count, failures)
}

fn rejection(servers: &Servers, number: usize, command: &str) -> Result<String> {
    let error = servers.run(number, command).err();
    Ok(error.with_context(|| format!("{command} has succeeded"))?.to_string())
}

/// Server 3 is down.
fn nothing_takes_a_second_server(servers: &mut Servers) -> Result<()> {
    eventually_says("of 3 healthy members", || servers.run(DESK, "mesoraft status || true"))?;
    let (output, rebooted) = patch(servers)?;
    ensure!(output.ends_with("exit 1\n") && rebooted.is_empty(), "{rebooted:?}");
    let (first, down) = (Servers::ip(1), Servers::ip(3));
    for (number, command, quorum) in [
        (
            DESK,
            format!("agents drain {first} --max_grace_period=30secs"),
            "the Kubernetes cluster prod",
        ),
        (
            DESK,
            format!("maintenance schedule {first}"),
            "the Kubernetes cluster prod",
        ),
        (1, "leave --yes --agent_only".to_owned(), "the Kubernetes cluster prod"),
        (1, "leave --yes".to_owned(), "the masters"),
    ] {
        let said = rejection(servers, number, &format!("mesoraft {command}"))?;
        ensure!(
            said.contains(&format!("quorum of {quorum}")) && said.contains(&format!("{down}, which is not healthy")),
            "{said}"
        );
    }
    Ok(())
}

/// Server 3 fails just after the drain of server 1 has been accepted.
fn a_needed_member_outlasts_its_grace_period(servers: &mut Servers, api: &Api) -> Result<()> {
    // Without this pause, a manager would stop the member before the failure.
    let signal_managers = |servers: &Servers, numbers: &[usize], signal: &str| {
        let command = format!("kill -{signal} $(cat /run/mesoraft-kubernetes-manager.pid)");
        numbers.iter().try_for_each(|it| servers.run(*it, &command).map(drop))
    };
    signal_managers(servers, &[1, 2, 3, DESK], "STOP")?;
    servers.run(
        DESK,
        &format!("mesoraft agents drain {} --max_grace_period=45secs", Servers::ip(1)),
    )?;
    servers.power_off(3)?;
    signal_managers(servers, &[1, 2, DESK], "CONT")?;
    eventually("the grace period has ended the member's other programs", || {
        let machine = servers.machine(1)?;
        ensure!(machine.processes("kube-apiserver").is_empty() && machine.processes("kube-scheduler").is_empty());
        Ok(())
    })?;
    eventually_says("etcd would lose its quorum", || {
        servers.run(DESK, "mesoraft status || true")
    })?;
    eventually("the API takes writes", || api.kubectl(&["create", "configmap", "late"]))?;
    ensure!(!servers.machine(1)?.processes("etcd").is_empty());
    Ok(())
}

#[test]
#[ignore = "needs root, containerd and Kubernetes"]
fn the_script_patches_three_servers_without_a_failed_request_and_stops_if_one_is_down() -> Result<()> {
    let (mut servers, api) = install()?;
    let (is_done, options) = (AtomicBool::new(false), curl_options(&servers, &api)?);
    let (patched, (count, failures)) = std::thread::scope(|scope| {
        let client = scope.spawn(|| make_requests(&options, &is_done));
        let patched = patch(&mut servers);
        is_done.store(true, Ordering::Relaxed);
        (patched, client.join().expect("no panic"))
    });
    let (output, rebooted) = patched?;
    ensure!(output.ends_with("exit 0\n") && rebooted == FIRST, "{rebooted:?}");
    println!("{count} requests");
    ensure!(count > 100 && failures.is_empty(), "of {count}: {failures:#?}");

    a_needed_member_outlasts_its_grace_period(&mut servers, &api)?;
    nothing_takes_a_second_server(&mut servers)?;
    let forced = format!(
        "mesoraft agents drain {} --max_grace_period=25secs --wait --force",
        Servers::ip(1)
    );
    servers.run(DESK, &format!("timeout 120 {forced}"))?;
    ensure!(servers.machine(1)?.processes("etcd").is_empty());
    servers.passed()
}

fn add_server(servers: &mut Servers, number: usize) -> Result<()> {
    let [create, join] = section("masters.md", "Add a master")?.commands(0)?;
    let token = servers.run(DESK, &format!("exec 2>/dev/null; {create}"))?;
    servers.add(number)?;
    servers
        .run(number, &edit(&join, "TOKEN --agent=false", &token)?)
        .map(drop)
}

/// A StatefulSet whose volume is on this server.
fn store_on(api: &Api, number: usize) -> Result<()> {
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [Servers::ip(number)]}]});
    api.apply(
        &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("on-{number}")}, "spec": {
            "accessModes": ["ReadWriteOnce"], "storageClassName": "local", "capacity": {"storage": "1Gi"},
            "hostPath": {"path": "/var/lib/mesoraft-volumes/prod/ledger", "type": "DirectoryOrCreate"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }}),
    )?;
    let mut set = deployment("ledger", 1, "24Mi");
    set["kind"] = json!("StatefulSet");
    set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "storageClassName": "local", "resources": {"requests": {"storage": "1Gi"}},
    }}]);
    api.apply(&set)
}

fn wait_for_ledger(api: &Api, number: usize) -> Result<()> {
    eventually_says(&Servers::ip(number), || {
        Ok(api.wait_for_ready("ledger", 1)?[0]["spec"]["nodeName"].to_string())
    })
}

/// With the configuration of docs/operating/monitoring.md, every service is up, and no alert is even pending.
fn check_alerts(servers: &Servers, numbers: &[usize]) -> Result<()> {
    let (page, folder) = (section("monitoring.md", "Alerts")?, &servers.folder);
    servers.run(DESK, &page.block(0)?)?;
    let config = edit(
        &page.data(0)?,
        "/etc/prometheus/mesoraft",
        &folder.join("monitor").display().to_string(),
    )?;
    let config = format!(
        "global: {{scrape_interval: 2s, evaluation_interval: 2s}}\n{}",
        at(&config, numbers)
    );
    fs::write(folder.join("prometheus.yaml"), config)?;
    for file in ["alerts.yaml", "kubernetes-alerts.yaml"] {
        fs::copy(page::directory().join("../monitoring").join(file), folder.join(file))?;
    }
    let port = local_cluster::ports::free_port();
    let arguments = vec![
        format!("--config.file={}/prometheus.yaml", folder.display()),
        format!("--storage.tsdb.path={}/prometheus", folder.display()),
        format!("--web.listen-address=127.0.0.1:{port}"),
    ];
    let mut prometheus = Node::new("prometheus", "prometheus", arguments, folder.join("prometheus.log"));
    prometheus.start()?;
    let read = |path: &str| anyhow::Ok(http::get(port, &format!("/api/v1/{path}"), PATIENCE)?.json()?["data"].clone());
    let alerts = || {
        let all = read("alerts")?;
        anyhow::Ok(Vec::from_iter(
            items(&all["alerts"]).iter().map(|it| it["labels"].clone()),
        ))
    };
    eventually(
        "Prometheus has scraped all services several times, and has no alert",
        || {
            let scraped = read("query?query=sum_over_time(up%5B1m%5D)%3E2")?;
            ensure!(items(&scraped["result"]).len() == 10, "{}", read("targets")?);
            ensure!(alerts()?.is_empty(), "{:?}", alerts()?);
            Ok(())
        },
    )?;
    servers.run(DESK, "systemctl stop mesoraft-master")?;
    eventually("the relay is not taken for a master", || {
        let alerts = alerts()?;
        let has = |name: &str| alerts.iter().any(|it| it["alertname"] == name);
        ensure!(has("MesoraftServiceDown") && !has("MesoraftMasterDown"), "{alerts:?}");
        Ok(())
    })?;
    prometheus.kill9()
}

#[test]
#[ignore = "needs root, containerd, Kubernetes and Prometheus"]
fn three_servers_are_replaced_in_turn_and_the_cluster_ends_healthy_without_an_alert() -> Result<()> {
    let (mut servers, api) = install()?;
    let page = section("masters.md", "Replace a member")?;
    let (leave, wait) = (
        section("masters.md", "Remove a master")?.block(0)?,
        page.inline("mesoraft status")?,
    );
    store_on(&api, 2)?;
    wait_for_ledger(&api, 2)?;

    add_server(&mut servers, 11)?;
    servers.run(1, &leave)?;
    servers.destroy(1)?;
    servers.run(DESK, &wait)?;

    let retire = edit(&page.block(0)?, "10.0.0.3", &Servers::ip(2))?;
    let said = rejection(&servers, DESK, &retire)?;
    ensure!(said.contains("is running"), "{said}");
    servers.run(
        DESK,
        &format!("mesoraft maintenance schedule {} --in=1days", Servers::ip(2)),
    )?;
    servers.destroy(2)?;
    servers.run(DESK, &retire)?;
    add_server(&mut servers, 12)?;
    servers.run(DESK, &wait)?;
    let remedy = eventually("status names the lost volume", || {
        let status = servers.run(DESK, "mesoraft status")?;
        let remedy = status.split('`').find_map(|it| it.strip_prefix("kubectl delete"));
        remedy.map(|it| format!("delete{it}")).context(status.clone())
    })?;
    api.kubectl(&["get", "pvc", "data-ledger-0"])?;
    api.kubectl(&Vec::from_iter(remedy.split(' ')))?;
    store_on(&api, 12)?;
    wait_for_ledger(&api, 12)?;

    add_server(&mut servers, 13)?;
    let volume = "/var/lib/mesoraft-volumes/prod/old";
    servers.run(
        3,
        &format!("mkdir -p {volume}; {leave} --delete_data; test ! -e {volume}"),
    )?;
    servers.destroy(3)?;
    servers.run(DESK, &wait)?;

    let listed = servers.run(
        DESK,
        "mesoraft agents list; mesoraft members list; mesoraft maintenance list",
    )?;
    let listed = listed + &api.kubectl(&["get", "nodes"])?;
    ensure!(FIRST.iter().all(|it| !listed.contains(&Servers::ip(*it))), "{listed}");
    check_alerts(&servers, &[11, 12, 13, DESK])?;
    servers.passed()
}

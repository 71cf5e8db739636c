//! "Healthy" means that the cluster would survive losing its leader now: in `mesoraft status`, the web UI and the metrics alike.
//! All masters run on default timers.

mod autopilot;
mod certificates;
mod conditions;
mod damage;
mod histories;
mod links;
mod overload;
mod revocation;
mod settings;
mod subscriptions;
mod surfaces;

use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::http;
use cluster_tests::node::Node;
use cluster_tests::pki::Pki;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use nix::sys::signal::Signal;
use serde_json::Value;

const ALL: &[usize] = &[0, 1, 2];
const NO_FAILOVER: &str = "would not survive losing its leader";

/// Three healthy masters with TLS. Master `index` has certificates of its own, in the folder of [`holder`].
fn secured_cluster() -> Result<(Cluster, Pki)> {
    let mut cluster = Cluster::builder().own_timers().tls().lay_out()?;
    let pki = cluster.pki().cloned().context("the cluster has no TLS")?;
    for (index, master) in cluster.masters.iter_mut().enumerate() {
        pki.certs(&["issue", "master", &holder(index), "--hosts=127.0.0.1"])?;
        master.set_flag("tls_dir", &pki.path(&holder(index)));
    }
    cluster.masters.iter_mut().try_for_each(|master| master.start())?;
    status_becomes(&cluster, ALL, 0, &[])?;
    Ok((cluster, pki))
}

fn holder(index: usize) -> String {
    format!("m{}", index + 1)
}

/// Exit code, standard output and standard error of `mesoraft status` that is given the `named` masters.
fn status(cluster: &Cluster, named: &[usize], form: &str) -> Result<(Option<i32>, String, String)> {
    let addresses = named
        .iter()
        .map(|index| http::address(cluster.port(*index)).to_string());
    let mut command = Command::new(binary()?);
    command.args([
        "status",
        "-o",
        form,
        "--master",
        &addresses.collect::<Vec<_>>().join(","),
    ]);
    let output = command.args(cluster.pki().map(|pki| pki.flag("operator"))).output()?;
    let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    Ok((output.status.code(), stdout, stderr))
}

/// Waits until `status` exits with `code` and prints all `messages`; returns its JSON.
fn status_becomes(cluster: &Cluster, named: &[usize], code: i32, messages: &[&str]) -> Result<Value> {
    wait_for_slowly(
        &format!("status exits with {code} and says {messages:?}"),
        PATIENCE,
        || {
            let (exit, json, errors) = status(cluster, named, "json")?;
            let says_all = messages.iter().all(|message| errors.contains(message));
            ensure!(exit == Some(code) && says_all, "{exit:?}: {errors}");
            Ok(Some(serde_json::from_str(&json)?))
        },
    )
}

/// Waits until `status` exits with 0 and does not print `message`.
fn status_clears(cluster: &Cluster, named: &[usize], message: &str) -> Result<()> {
    wait_for_slowly(&format!("status no longer says {message:?}"), PATIENCE, || {
        let (exit, _, errors) = status(cluster, named, "json")?;
        ensure!(exit == Some(0) && !errors.contains(message), "{exit:?}: {errors}");
        Ok(Some(()))
    })
}

/// Runs `action`, and waits until each of the nodes has logged `line` once more.
fn logs_after(nodes: &[&Node], line: &str, action: impl FnOnce() -> Result<()>) -> Result<()> {
    let counts = || nodes.iter().map(|node| node.log_text().matches(line).count());
    let before = Vec::from_iter(counts());
    action()?;
    wait_until(line, PATIENCE, || {
        Ok(counts().zip(&before).all(|(now, before)| now > *before))
    })
}

fn reload(node: &Node) -> Result<()> {
    logs_after(&[node], "SIGHUP handled", || {
        cluster_tests::processes::signal(node.pid().context("not running")?, Signal::SIGHUP)
    })
}

/// Waits until a master's answer at `path` contains all `parts`.
fn shows(cluster: &Cluster, index: usize, path: &str, parts: &[&str]) -> Result<()> {
    wait_for_slowly(&format!("{path} shows {parts:?}"), PATIENCE, || {
        let text = http::get(cluster.port(index), path, PATIENCE)?.text();
        ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(Some(()))
    })
}

#[test]
fn every_surface_shows_the_times_of_each_member() -> Result<()> {
    let mut cluster = Cluster::builder().own_timers().start()?;
    let leader = cluster.wait_for_leader()?;
    for named in [ALL, &[leader]] {
        let report = status_becomes(&cluster, named, 0, &[])?;
        ensure!(report["survives_leader_loss"] == true, "{report:#}");
        for health in ALL.iter().map(|index| &report["replicas"][index]["health"]) {
            let round_trips = health["round_trip_micros"].as_object().map(|times| times.len());
            ensure!(health["sync_micros"].is_u64() && round_trips == Some(2), "{report:#}");
        }
    }
    let (_, table, _) = status(&cluster, ALL, "table")?;
    ensure!(
        table.contains("round trip to node") && table.matches("s, 3: ").count() == 2,
        "{table}"
    );
    shows(
        &cluster,
        0,
        "/ui/masters",
        &["All masters are healthy.", "Round trip to 3"],
    )?;
    let metrics = [
        "\nmesoraft_raft_healthy 1\n",
        "\nmesoraft_raft_survives_leader_loss 1\n",
        "\nmesoraft_raft_peer_round_trip_seconds{peer=\"3\"} ",
        "\nmesoraft_raft_peer_reachable{peer=\"2\"} 1\n",
    ];
    shows(&cluster, 0, "/metrics", &metrics)?;
    ensure!(http::get(cluster.port(0), "/raft/status?members=all", PATIENCE)?.status == 400);
    cluster.passed()
}

#[test]
fn a_single_master_is_healthy() -> Result<()> {
    let cluster = Cluster::builder().own_timers().masters(1).start()?;
    let report = status_becomes(&cluster, &[0], 0, &[])?;
    ensure!(report["survives_leader_loss"] == false, "{report:#}");
    cluster.passed()
}

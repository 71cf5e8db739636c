//! Masters of several releases in one cluster: what a later one brings is used once all of them are upgraded, and not before.
//!
//! A build with assertions pretends to be the next release. `previous` runs the real last one, and `floor` upgrades older clusters.

mod floor;
mod hold;
mod previous;

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::framework::Framework;
use cluster_tests::http;
use cluster_tests::wait::{wait_for, wait_until};
use serde_json::{Value, json};

/// Chooses the release that a program pretends to be.
const RELEASE: &str = "MESORAFT_PRETENDED_RELEASE";
/// The cluster version of this release.
const SUPPORTED: u64 = 22;

fn raft_status(cluster: &Cluster, index: usize) -> Result<Value> {
    http::get(cluster.port(index), "/raft/status", http::TIMEOUT)?.json()
}

/// The version of the cluster as this master has applied it.
fn version(cluster: &Cluster, index: usize) -> Result<u64> {
    let status = raft_status(cluster, index)?;
    let version = status["versions"]["cluster"].as_u64();
    version.with_context(|| format!("no version in {status}"))
}

/// Three masters of one release, the first of which leads; agents follow.
fn start_as(release: &str, mut cluster: Cluster) -> Result<Cluster> {
    for master in &mut cluster.masters {
        master.set_env(RELEASE, release);
    }
    cluster.start()?;
    Ok(cluster)
}

/// Stops a master in an orderly way and starts the program of another release in its place.
fn replace(cluster: &mut Cluster, index: usize, release: &str) -> Result<()> {
    cluster.terminate_master(index)?;
    cluster.masters[index].set_env(RELEASE, release);
    cluster.masters[index].start()?;
    cluster.wait_until_follows(index)
}

/// Listens until all masters have told the hash of one state; those of every state that several have told must be the same.
fn check_same_state(cluster: &Cluster) -> Result<()> {
    let mut told: BTreeMap<u64, BTreeMap<usize, String>> = BTreeMap::new();
    wait_until("all masters have told the hash of one state", PATIENCE, || {
        for index in 0..cluster.masters.len() {
            let state = &raft_status(cluster, index)?["state_hash"];
            let applied = state["applied_index"].as_u64().context("no applied_index")?;
            told.entry(applied)
                .or_default()
                .insert(index, state["hash"].to_string());
        }
        Ok(told.values().any(|hashes| hashes.len() == cluster.masters.len()))
    })?;
    for (applied, hashes) in &told {
        let first = hashes.values().next();
        ensure!(
            hashes.values().all(|hash| Some(hash) == first),
            "the masters differ at index {applied}: {hashes:?}"
        );
    }
    Ok(())
}

/// Waits until the leader has heard what every member supports: from then on nothing but their programs holds a version back.
fn wait_for_survey(cluster: &mut Cluster) -> Result<()> {
    wait_until("the leader knows what every member supports", PATIENCE, || {
        let Some(leader) = cluster.leader()? else {
            return Ok(false);
        };
        let status = raft_status(cluster, leader)?;
        let members = status["versions"]["members"].as_object().context("no members")?;
        Ok(members.len() == cluster.masters.len() && members.values().all(|member| !member.is_null()))
    })
}

/// The changed rule applies to this command, which is also too large for sled.
fn set_weight(cluster: &mut Cluster, weight: u8) -> Result<()> {
    let port = cluster.leader_port()?;
    let roles = (0..320)
        .map(|team| format!("engineering/team-{team:0900}"))
        .chain(["web".to_owned()]);
    let body = Value::from_iter(roles.map(|role| json!({"role": role, "weight": weight}))).to_string();
    let answer = http::request(port, "PUT", "/weights", &[], body.as_bytes(), http::TIMEOUT)?;
    ensure!(answer.status == 200, "{}: {}", answer.status, answer.text());
    Ok(())
}

#[test]
#[ignore = "needs Python"]
fn a_cluster_is_upgraded_while_it_works_and_uses_what_is_new_when_the_last_master_can() -> Result<()> {
    let builder = Cluster::builder().agents(1).master_flag("--snapshot_every=200");
    let mut cluster = start_as("", builder.lay_out()?)?;
    let mut framework = Framework::start(&cluster, "upgraded", &["--long=2", "--agents=1", "--shorts"])?;
    framework.wait_for_running(2)?;
    let before = version(&cluster, 0)?;
    for index in 0..2 {
        replace(&mut cluster, index, "next")?;
        set_weight(&mut cluster, 2)?;
        cluster.fail_over()?;
        framework.wait_for_progress(3)?;
        check_same_state(&cluster)?;
    }
    replace(&mut cluster, 1, "")?;
    framework.wait_for_progress(3)?;
    replace(&mut cluster, 1, "next")?;
    wait_for_survey(&mut cluster)?;
    for index in 0..3 {
        ensure!(
            version(&cluster, index)? == before,
            "raised before the last master was upgraded"
        );
    }

    replace(&mut cluster, 2, "next")?;
    wait_until("every master has the new version", PATIENCE, || {
        Ok((0..3)
            .map(|index| version(&cluster, index))
            .collect::<Result<Vec<_>>>()?
            .iter()
            .all(|version| *version > before))
    })?;
    let raised_at = raft_status(&cluster, 0)?["applied"]["index"].as_u64();
    set_weight(&mut cluster, 3)?;
    cluster.fail_over()?;
    check_same_state(&cluster)?;
    wait_until("a master has a snapshot with the new records", PATIENCE, || {
        Ok(raft_status(&cluster, 0)?["snapshot"]["index"].as_u64() > raised_at)
    })?;
    cluster.restart_master(0)?;
    cluster.wait_until_follows(0)?;
    framework.wait_for_progress(3)?;
    check_same_state(&cluster)?;
    let logs = || cluster.masters.iter().map(|master| master.log_text());
    wait_until("every member has understood a new message", PATIENCE, || {
        Ok(logs().any(|log| log.contains("every member has understood the new message")))
    })?;
    ensure!(
        !logs().any(|log| log.contains("does not support the request")),
        "a new message was sent to a master that does not know it"
    );
    framework.wind_down()?;
    framework.check()?;
    cluster.passed()
}

#[test]
fn a_program_that_is_too_old_for_the_cluster_says_what_to_start() -> Result<()> {
    let mut cluster = start_as("next", Cluster::builder().lay_out()?)?;
    wait_until("a new cluster has the version of its members", PATIENCE, || {
        Ok(version(&cluster, 0)? > SUPPORTED && version(&cluster, 2)? > SUPPORTED)
    })?;
    cluster.terminate_master(2)?;
    cluster.masters[2].set_env(RELEASE, "");
    cluster.masters[2].start()?;
    let status = cluster.masters[2].wait_for_exit(PATIENCE)?;
    let log = cluster.masters[2].log_text();
    ensure!(
        !status.success()
            && log.contains(&format!(
                "this binary supports versions up to {SUPPORTED}: start mesoraft"
            )),
        "{status}: {log}"
    );

    let mut joining = Command::new(binary()?);
    let own = |port| format!("{port}={}", local_cluster::ports::free_port());
    joining.args([
        "master",
        "--node_id=4",
        "--ip=127.0.0.1",
        &own("--port"),
        &own("--raft_port"),
    ]);
    joining.arg(format!("--work_dir={}", cluster.folder().join("master-4").display()));
    joining.arg(format!(
        "--cluster={}",
        cluster.masters[0].flag("cluster").unwrap_or_default()
    ));
    joining.arg(format!("--join=127.0.0.1:{}", cluster.raft_port(0)));
    let refused = wait_for("the old program is refused", PATIENCE, || {
        let output = joining.env(RELEASE, "").output()?;
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        // Until it is known who leads after the stop of a master.
        Ok((!output.status.success() && text.contains("cannot join")).then_some(text))
    })?;
    ensure!(
        refused.contains(&format!("supports version {SUPPORTED} at most")),
        "{refused}"
    );

    cluster.masters[2].set_env(RELEASE, "next");
    cluster.masters[2].start()?;
    cluster.wait_until_follows(2)?;
    check_same_state(&cluster)?;
    cluster.passed()
}

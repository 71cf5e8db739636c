//! Masters that move, join and are removed, and what operators are told meanwhile.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::wait::{wait_for, wait_until};
use local_cluster::ports::free_port;
use serde_json::{Value, json};

fn mesoraft(arguments: &[&str]) -> Result<Output> {
    let output = Command::new(binary()?).args(arguments).output();
    output.with_context(|| format!("cannot run mesoraft {arguments:?}"))
}

/// Node ids of the voters and their addresses, as the leader sees them; `None` while nobody leads.
fn voters(raft: &str) -> Result<Option<Value>> {
    let listed = mesoraft(&["members", "--raft", raft, "list", "--output=json"])?;
    if !listed.status.success() {
        return Ok(None);
    }
    let members: Value = serde_json::from_slice(&listed.stdout)?;
    let members = members["members"].as_array().into_iter().flatten();
    let voters = members.filter(|member| member["votes"] == json!(true));
    Ok(Some(
        voters
            .map(|member| json!([member["node_id"], member["address"]]))
            .collect(),
    ))
}

/// Gives a master another Raft port, and returns its address.
fn move_master(cluster: &mut Cluster, index: usize) -> String {
    let port = free_port().to_string();
    cluster.masters[index].set_flag("raft_port", &port);
    format!("127.0.0.1:{port}")
}

#[test]
fn a_master_founded_at_a_useless_address_grows_and_the_whole_cluster_moves() -> Result<()> {
    let mut cluster = Cluster::builder().lay_out()?;
    cluster.masters[0].set_flag("initial_cluster", &format!("1=127.0.0.1:{}", free_port()));
    cluster.masters[0].start()?;
    cluster.wait_for_leader()?;
    cluster.terminate_master(0)?;

    let first = move_master(&mut cluster, 0);
    cluster.masters[0].set_flag("initial_cluster", &format!("1={first}"));
    cluster.masters[0].start()?;
    for index in [1, 2] {
        move_master(&mut cluster, index);
        cluster.masters[index].remove_flag("initial_cluster");
        cluster.masters[index].set_flag("join", &first);
        cluster.masters[index].start()?;
    }
    wait_until("three masters vote", PATIENCE, || {
        let voters = voters(&first)?;
        Ok(voters.is_some_and(|voters| voters.as_array().is_some_and(|voters| voters.len() == 3)))
    })?;

    for master in &mut cluster.masters[..3] {
        master.kill9()?;
    }
    let moved: Vec<String> = (0..3).map(|index| move_master(&mut cluster, index)).collect();
    cluster.masters[0].set_flag("initial_cluster", &format!("1={}", moved[0]));
    for index in [1, 2] {
        cluster.masters[index].set_flag("join", &moved[0]);
    }
    for master in &mut cluster.masters[..3] {
        master.start()?;
    }
    cluster.wait_for_leader()?;
    let expected = json!([[1, moved[0]], [2, moved[1]], [3, moved[2]]]);
    wait_until("the new addresses are written down", PATIENCE, || {
        Ok(voters(&moved.join(","))?.as_ref() == Some(&expected))
    })?;
    cluster.passed()
}

/// What `mesoraft status` says: exit code, verdict, failures tolerated, and the whole.
fn status(flags: &[&str]) -> Result<(Value, Value)> {
    let mut arguments = vec!["status", "--output=json"];
    arguments.extend(flags);
    let output = mesoraft(&arguments)?;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let summary = json!([output.status.code(), report["verdict"], report["failures_tolerated"]]);
    Ok((summary, report))
}

#[test]
fn status_counts_those_that_vote_and_answer() -> Result<()> {
    let mut cluster = Cluster::builder().own_timers().start()?;
    let all = format!("--master={}", cluster.addresses());
    let expect = |flags: &[&str], expected: Value| -> Result<Value> {
        let reached = wait_for(&format!("status says {expected}"), PATIENCE, || {
            let (summary, report) = status(flags)?;
            Ok((summary == expected).then_some(report))
        });
        reached.with_context(|| format!("it says {:?}", status(flags)))
    };
    expect(&[&all], json!([0, "healthy", 1]))?;

    // A member that is down counts, whoever was named.
    let leader = cluster.wait_for_leader()?;
    let [dead, other] = [(leader + 1) % 3, (leader + 2) % 3];
    let only_leader = format!("--master=127.0.0.1:{}", cluster.port(leader));
    cluster.masters[dead].kill9()?;
    expect(&[&only_leader], json!([1, "degraded", 0]))?;
    cluster.masters[dead].start()?;
    expect(&[&only_leader], json!([0, "healthy", 1]))?;

    // One that was removed does not, though it runs.
    let raft = format!("127.0.0.1:{}", cluster.raft_port(leader));
    let removed = mesoraft(&["members", "--raft", &raft, "remove", &(dead + 1).to_string()])?;
    ensure!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
    let report = expect(&[&all], json!([1, "degraded", 0]))?;
    ensure!(report["voters"] == json!(2), "{report:#}");
    let notes = report["notes"].to_string();
    ensure!(notes.contains("is not a member of the cluster"), "{report:#}");
    wait_until("load balancers avoid it", PATIENCE, || {
        Ok(cluster_tests::http::get(cluster.port(dead), "/health", PATIENCE)?.status == 503)
    })?;

    cluster.masters[other].kill9()?;
    expect(&[&all], json!([2, "no_leader", 0]))?;
    // What is no answer has an exit code of its own.
    let (summary, _) = status(&["--no_such_flag"])?;
    ensure!(summary[0] == json!(3), "{summary}");
    cluster.passed()
}

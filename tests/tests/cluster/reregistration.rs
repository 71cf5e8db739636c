//! How agents learn of the next leader, and what they send to it.

use std::thread;

use anyhow::{Result, anyhow, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::scripted_agent::scalar;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use cluster_tests::{http, master};
use serde_json::json;

#[test]
fn an_agent_sends_a_digest_and_its_tasks_only_on_request() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    let port = cluster.leader_port()?;
    let mut info = framework_info("digests");
    info["checkpoint"] = json!(true);
    let framework = Subscriber::open(port, &info)?;
    let mut position = 0;
    // The second launch reaches the agent behind the acknowledgement of the first.
    for id in ["a", "b"] {
        let offer;
        (position, offer) = framework.wait_for_offer(position)?;
        let task = json!({
            "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"],
            "command": {"value": "sleep 1000"}, "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)],
        });
        framework.launch(&offer, &json!([task]))?;
        framework.follow(id, "TASK_RUNNING", position)?;
    }
    let framework_id = framework.framework_id()?;
    let expect = |counter: &str| {
        wait_until(counter, PATIENCE, || {
            let count = http::get(port, "/metrics/snapshot", PATIENCE)?.json()?[counter].as_f64();
            Ok(count >= Some(1.0) && master::active_agents(port)?.len() == 1)
        })?;
        let tasks = master::tasks(port, "tasks", framework_id["value"].as_str().unwrap_or_default())?;
        ensure!(
            tasks.iter().map(|(_, state)| state).eq(["TASK_RUNNING"; 2]),
            "{tasks:?}"
        );
        Ok(())
    };

    cluster.restart_master(0)?;
    expect("master/slave_digests_matched")?;

    // A master that has seen an agent disconnect needs its full report.
    cluster.agents[0].kill9()?;
    wait_until("the agent is inactive", PATIENCE, || {
        Ok(master::active_agents(port)?.is_empty())
    })?;
    cluster.agents[0].start()?;
    expect("master/slave_digests_rejected")?;
    cluster.passed()
}

#[test]
fn agents_follow_the_calls_of_two_leaders_in_quick_succession() -> Result<()> {
    let mut cluster = Cluster::builder().masters(5).agents(3).start()?;
    for _ in 0..2 {
        let leader = cluster.wait_for_leader()?;
        cluster.masters[leader].kill9()?;
    }
    let port = cluster.leader_port()?;
    wait_until("all are back", PATIENCE, || Ok(master::active_agents(port)?.len() == 3))?;
    // An agent's own question to a follower may come between the election and the call.
    let logs = String::from_iter(cluster.agents.iter().map(|it| it.log_text()));
    ensure!(logs.contains("a master asks this agent to reregister"), "{logs}");
    cluster.passed()
}

#[test]
fn a_follower_holds_a_long_poll_until_the_next_leader_is_known() -> Result<()> {
    let mut cluster = Cluster::builder().agents(0).start()?;
    let leader = cluster.wait_for_leader()?;
    cluster.wait_until_follows((leader + 1) % 3)?;
    let port = cluster.port((leader + 1) % 3);
    let term_after = move |term: &str| {
        let response = http::request(port, "GET", "/redirect", &[("Mesoraft-Watch", term)], b"", PATIENCE)?;
        anyhow::Ok(response.header("mesoraft-term").unwrap_or(term).to_owned())
    };
    let term = term_after("0")?;
    let followed = term.clone();
    let watcher = thread::spawn(move || {
        for _ in 0..30 {
            if term_after(&followed)? != followed {
                return Ok(());
            }
        }
        Err(anyhow!("the polls were not held, or never named the successor"))
    });
    ensure!(term_after(&term)? == term, "a poll ends without a failover too");
    cluster.terminate_master(leader)?;
    watcher.join().map_err(|_| anyhow!("the watcher panicked"))??;
    cluster.passed()
}

//! Agents that an operator drains, uses again, and gives up: through the death of the leader, and by the command line.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::http;
use cluster_tests::master;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::{wait_for, wait_until};
use serde_json::{Value, json};

/// What `mesoraft agents …` prints.
fn agents(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let output = Command::new(binary()?)
        .arg("agents")
        .args(arguments)
        .arg(format!("--master={}", cluster.addresses()))
        .output()
        .context("cannot start mesoraft")?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "agents {arguments:?}: {said}");
    Ok(said.trim_end().to_owned())
}

/// The entry of an agent in GET_AGENTS of the leader; `None` while it is not back.
fn shown(cluster: &mut Cluster, id: &str) -> Result<Option<Value>> {
    let Some(leader) = cluster.leader()? else {
        return Ok(None);
    };
    let answer = master::operator(cluster.port(leader), "GET_AGENTS")?;
    let mut listed = answer["agents"].as_array().into_iter().flatten();
    Ok(listed.find(|agent| agent["agent_info"]["id"]["value"] == id).cloned())
}

fn wait_for_drain(cluster: &mut Cluster, id: &str, state: &str) -> Result<Value> {
    wait_for(&format!("agent {id} is {state}"), PATIENCE, || {
        let shown = shown(cluster, id)?;
        Ok(shown.filter(|agent| agent["drain_info"]["state"] == state))
    })
}

/// Waits for an offer of the agent.
fn offer_of(framework: &Subscriber, agent: &str, position: usize) -> Result<(usize, Value)> {
    let is_of = |offer: &&Value| offer["agent_id"]["value"] == agent;
    let offers = |event: &Value| event["offers"]["offers"].as_array().cloned().unwrap_or_default();
    let (position, event) = framework.wait_for(&format!("an offer of {agent}"), position, |event| {
        offers(event).iter().any(|offer| is_of(&offer))
    })?;
    let offer = offers(&event).iter().find(is_of).cloned();
    Ok((position, offer.context("no offer")?))
}

/// Runs a command on the agent until it is running.
fn run(framework: &Subscriber, agent: &str, id: &str, command: &str, position: usize) -> Result<usize> {
    let (position, offer) = offer_of(framework, agent, position)?;
    let task = json!([{
        "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"], "command": {"value": command},
        "resources": [
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}},
            {"name": "mem", "type": "SCALAR", "scalar": {"value": 32.0}},
        ],
    }]);
    framework.launch(&offer, &task)?;
    Ok(framework.follow(id, "TASK_RUNNING", position)?.0)
}

fn expect_update(framework: &Subscriber, id: &str, position: usize, state: &str, reason: &str) -> Result<Value> {
    let (_, status) = framework.wait_for_update(id, position)?;
    ensure!(status["state"] == state && status["reason"] == reason, "{status}");
    Ok(status)
}

#[test]
fn an_unreachable_agent_is_not_reported_as_drained() -> Result<()> {
    let builder = Cluster::builder().master_flag("--agent_reregister_timeout=1secs");
    let mut cluster = builder.agents(1).start()?;
    let leader = cluster.wait_for_leader()?;
    let id = master::active_agents(cluster.port(leader))?.remove(0);
    cluster.agents[0].kill9()?;
    wait_until("the agent is unreachable", PATIENCE, || {
        Ok(agents(&cluster, &["show", &id])?.contains("  unreachable."))
    })?;
    let shown: Value = serde_json::from_str(&agents(&cluster, &["show", &id, "-o", "json"])?)?;
    let host = shown["agent"]["hostname"].as_str().unwrap_or_default();
    let waited = agents(&cluster, &["drain", host, "--wait"]);
    let expected = format!("agent {id} is unreachable, so its tasks may still run");
    ensure!(
        waited.as_ref().is_err_and(|it| it.to_string().contains(&expected)),
        "{waited:?}"
    );

    cluster.agents[0].start()?;
    wait_for_drain(&mut cluster, &id, "DRAINED")?;
    let said = agents(&cluster, &["drain", &id, "--mark_gone", "--wait"])?;
    ensure!(said == format!("agent {id} is drained"), "{said}");
    cluster.passed()
}

#[test]
fn agents_are_drained_used_again_and_given_up_whoever_leads() -> Result<()> {
    let mut cluster = Cluster::builder().agents(2).start()?;
    let old = cluster.wait_for_leader()?;
    let ids = master::active_agents(cluster.port(old))?;
    let [first, second] = [&ids[0], &ids[1]];
    let mut info = framework_info("drained");
    let framework = Subscriber::open(cluster.port(old), &info)?;
    info["id"] = framework.framework_id()?;

    // It ends only when its time is over, and the framework does not acknowledge that yet.
    let position = run(
        &framework,
        first,
        "stubborn",
        "trap '' TERM; while :; do sleep 0.1; done",
        0,
    )?;
    let said = agents(&cluster, &["drain", first, "--max_grace_period=300ms"])?;
    ensure!(said == format!("agent {first} is draining"), "{said}");
    expect_update(&framework, "stubborn", position, "TASK_KILLED", "REASON_AGENT_DRAINING")?;
    let draining = wait_for_drain(&mut cluster, first, "DRAINING")?;
    ensure!(
        draining["active"] == false && draining["deactivated"] == true && draining.get("offered_resources").is_none(),
        "{draining}"
    );

    cluster.masters[old].kill9()?;
    let new = cluster.wait_for_other_leader(old)?;
    wait_for_drain(&mut cluster, first, "DRAINING")?;
    let framework = Subscriber::open_with_leader(&mut cluster, &info)?;
    framework.follow("stubborn", "TASK_KILLED", 0)?;
    wait_for_drain(&mut cluster, first, "DRAINED")?;
    // The other agent comes back on its own time.
    cluster.wait_for_agents(1)?;
    let said = agents(&cluster, &["list"])?;
    ensure!(said.contains("  drained  ") && said.contains("  active  "), "{said}");
    let slaves = http::get(cluster.port(new), &format!("/slaves?slave_id={first}"), http::TIMEOUT)?.json()?;
    let slave = &slaves["slaves"][0];
    ensure!(
        slave["drain_info"]["config"]["max_grace_period"]["nanoseconds"] == 300_000_000 && slave["active"] == false,
        "{slave}"
    );
    let is_offered = |event: &Value| event["offers"].to_string().contains(first.as_str());
    ensure!(
        !framework.events().iter().any(is_offered),
        "a drained agent was offered"
    );

    agents(&cluster, &["reactivate", first])?;
    offer_of(&framework, first, 0)?;

    let position = run(&framework, second, "lost", "sleep 1000", 0)?;
    agents(&cluster, &["gone", second])?;
    let reason = "REASON_AGENT_REMOVED_BY_OPERATOR";
    expect_update(&framework, "lost", position, "TASK_GONE_BY_OPERATOR", reason)?;
    let gone = wait_for("the agent ends", PATIENCE, || {
        Ok(cluster.agents.iter_mut().position(|agent| !agent.is_running()))
    })?;
    // It tries to come back, and is refused.
    cluster.agents[gone].start()?;
    cluster.agents[gone].wait_for_exit(PATIENCE)?;
    wait_until("only the other agent is known", PATIENCE, || {
        Ok(master::active_agents(cluster.port(new))? == [first.clone()])
    })?;

    // The other one is started again with more to offer: it keeps its id and its task.
    let position = run(&framework, first, "kept", "sleep 100000", 0)?;
    let kept = &mut cluster.agents[1 - gone];
    kept.kill9()?;
    kept.set_flag("reconfiguration_policy", "additive");
    kept.set_flag("resources", "cpus:6;mem:4096;disk:10000;ports:[31000-32000]");
    kept.set_flag("attributes", "rack:r1");
    kept.start()?;
    let (_, offer) = framework.wait_for("an offer of what was added", position, |event| {
        event["offers"]["offers"][0]["attributes"][0]["text"]["value"] == "r1"
    })?;
    let offer = &offer["offers"]["offers"][0];
    ensure!(offer["agent_id"]["value"] == first.as_str(), "{offer}");
    let cpus = |resource: &Value| resource["name"] == "cpus" && resource["scalar"]["value"].as_f64() > Some(5.0);
    ensure!(
        offer["resources"].as_array().is_some_and(|all| all.iter().any(cpus)),
        "{offer}"
    );
    // The agent may say again that it runs, if it was killed before it heard the acknowledgement.
    let events = framework.events();
    let statuses = events[position..].iter().map(|event| &event["update"]["status"]);
    let ended = statuses.filter(|status| status["task_id"]["value"] == "kept" && status["state"] != "TASK_RUNNING");
    let ended: Vec<&Value> = ended.collect();
    ensure!(ended.is_empty(), "the task did not survive: {ended:?}");

    let port = cluster.port(new);
    for (call, agent, status, text) in [
        ("DRAIN_AGENT", "nope", 400, "Unknown agent"),
        ("DEACTIVATE_AGENT", "nope", 400, "Unknown agent"),
        ("REACTIVATE_AGENT", first.as_str(), 400, "Agent is not deactivated"),
        ("MARK_AGENT_GONE", "nope", 404, "Agent 'nope' not found"),
        ("MARK_AGENT_GONE", second.as_str(), 200, ""),
    ] {
        let mut body = json!({"type": call});
        body[call.to_lowercase()] = json!({"agent_id": {"value": agent}});
        let answer = http::post_json(port, "/api/v1", &body, &[])?;
        ensure!(
            answer.status == status && answer.text() == text,
            "{call} {agent}: {} {:?}",
            answer.status,
            answer.text()
        );
    }
    cluster.passed()
}

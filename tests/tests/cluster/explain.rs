//! Why something is not offered, and who led when: set up with real processes, and read as people and programs read it.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::subscriber::{Subscriber, framework_info, subscribe_call};
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::{http, master};
use serde_json::{Value, json};

const ONE_CPU: &str = "role=web&resources=cpus:1";

/// One master, and one agent with these resources.
fn start(resources: &str) -> Result<(Cluster, u16)> {
    let builder = Cluster::builder()
        .masters(1)
        .agents(1)
        .agent_flag("--attributes=rack:r1");
    let mut cluster = builder.master_flag("--allocation_interval=100ms").lay_out()?;
    cluster.masters[0].start()?;
    cluster.agents[0].set_flag("resources", resources);
    cluster.agents[0].start()?;
    cluster.wait_for_agents(1)?;
    let port = cluster.port(0);
    Ok((cluster, port))
}

fn page(port: u16, path: &str, accept: &str) -> Result<http::Response> {
    let response = http::request(port, "GET", path, &[("Accept", accept)], b"", PATIENCE)?;
    ensure!(response.status == 200, "{path}: {}", response.text());
    Ok(response)
}

fn view(port: u16, path: &str) -> Result<Value> {
    page(port, path, "application/json")?.json()
}

/// Waits until the closest agent has this reason in JSON, then finds `words` there, on the page and in what `mesoraft explain`
/// prints. Returns the JSON.
fn expect(port: u16, query: &str, reason: &str, words: &str) -> Result<Value> {
    let path = format!("/ui/why-not?{query}");
    let answer = wait_for(&format!("the reason is {reason}"), PATIENCE, || {
        let answer = view(port, &path)?;
        let closest = &answer["agents"]["items"][0];
        ensure!(
            closest["reason"] == reason && closest["text"].to_string().contains(words),
            "{answer}"
        );
        Ok(Some(answer))
    })?;
    let html = page(port, &path, "text/html")?.text();
    ensure!(html.contains("<html") && html.contains(words), "no '{words}' in {html}");
    let output = Command::new(binary()?)
        .args(["explain", &format!("--master=127.0.0.1:{port}")])
        .args(query.split('&').map(|pair| format!("--{pair}")))
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let has_row = printed.lines().any(|row| row.contains(reason) && row.contains(words));
    ensure!(output.status.success() && has_row, "no '{words}' in {output:?}");
    Ok(answer)
}

fn operate(port: u16, call: &str, body: Value) -> Result<()> {
    let response = http::post_json(port, "/api/v1", &json!({"type": call.to_uppercase(), call: body}), &[])?;
    ensure!(response.status == 200, "{call}: {}", response.text());
    Ok(())
}

fn in_role(role: &str) -> Value {
    let mut info = framework_info(role);
    info["roles"] = json!([role]);
    info
}

/// The question about one cpu for this very framework.
fn asked_by(framework: &Subscriber) -> Result<String> {
    let id = framework.framework_id()?;
    Ok(format!(
        "{ONE_CPU}&framework={}",
        id["value"].as_str().context("no id")?
    ))
}

#[test]
fn what_speaks_against_an_agent() -> Result<()> {
    let (mut cluster, port) = start("cpus:4;cpus(db):4;mem:4096")?;
    expect(
        port,
        "role=web&attributes=rack:r2",
        "attributes",
        "lacks the attribute rack:r2",
    )?;
    expect(
        port,
        "role=web&attributes=rack:r1",
        "role",
        "no framework subscribes to role web",
    )?;
    expect(port, "role=web&resources=cpus:9", "too_small", "only cpus:8")?;
    expect(
        port,
        "role=web&resources=cpus:5",
        "reserved",
        "role db leaves only cpus:4",
    )?;

    let agent = json!({"agent_id": {"value": master::active_agents(port)?[0]}});
    operate(port, "deactivate_agent", agent.clone())?;
    expect(port, ONE_CPU, "deactivated", "An operator has deactivated it")?;
    operate(port, "drain_agent", agent.clone())?;
    expect(port, ONE_CPU, "draining", "draining or drained")?;
    operate(port, "reactivate_agent", agent)?;
    cluster.agents[0].kill9()?;
    expect(port, ONE_CPU, "disconnected", "not connected")?;
    cluster.masters[0].set_flag("agent_reregister_timeout", "1secs");
    cluster.restart_master(0)?;
    expect(port, ONE_CPU, "unreachable", "marked unreachable")?;
    cluster.passed()
}

#[test]
fn offers_filters_tasks_and_maintenance() -> Result<()> {
    let (cluster, port) = start("cpus:4;mem:4096")?;
    let hoarder = Subscriber::open(port, &in_role("batch"))?;
    hoarder.wait_for_offer(0)?;
    let web = Subscriber::open(port, &in_role("web"))?;
    let question = asked_by(&web)?;
    let answer = expect(port, &question, "offered_to_other", "in an open offer")?;
    assert_eq!(answer["agents"]["items"][0]["framework"]["name"], "batch");
    expect(port, &asked_by(&hoarder)?, "role", "does not subscribe to role web")?;
    hoarder.close();
    let (position, offer) = web.wait_for_offer(0)?;
    expect(port, &question, "offered", "has not responded yet")?;

    let decline = json!({"offer_ids": [offer["id"]], "filters": {"refuse_seconds": 86_400.0}});
    web.accepted(json!({"type": "DECLINE", "decline": decline}))?;
    let answer = expect(port, &question, "filtered", "has declined it")?;
    let (offers, until) = (&answer["offers"], &answer["agents"]["items"][0]["until"]);
    assert_eq!(offers["recent"][0]["outcome"], "declined");
    assert_eq!(offers["filters"][0]["until"], *until);
    let (offered_at, until) = offers["recent"][0]["at"]
        .as_f64()
        .zip(until.as_f64())
        .context("no times")?;
    assert_eq!(((until - offered_at) / 3_600e6).round(), 24.0);

    web.accepted(json!({"type": "REVIVE"}))?;
    let (position, offer) = web.wait_for_offer(position)?;
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let task = json!({
        "name": "t", "task_id": {"value": "t"}, "agent_id": offer["agent_id"], "command": {"value": "sleep 1000"},
        "resources": [scalar("cpus", 3.5), scalar("mem", 64.0)],
    });
    web.launch(&offer, &json!([task]))?;
    web.follow("t", "TASK_RUNNING", position)?;
    let offers = &expect(port, &question, "in_use", "leave only cpus:0.5")?["offers"];
    ensure!(offers["accepted"] == 1 && offers["declined"] == 1, "{offers}");
    expect(
        port,
        "role=batch&resources=cpus:1",
        "in_use",
        "The framework web holds cpus:3.5",
    )?;

    let machines = json!([{"hostname": offer["hostname"], "ip": "127.0.0.1"}]);
    let window = json!({"machine_ids": machines, "unavailability": {"start": {"nanoseconds": 1}}});
    operate(
        port,
        "update_maintenance_schedule",
        json!({"schedule": {"windows": [window]}}),
    )?;
    web.accepted(json!({"type": "REVIVE"}))?;
    expect(port, "role=web", "offered", "announce maintenance")?;
    operate(port, "start_maintenance", json!({"machines": machines}))?;
    expect(port, &question, "maintenance", "is down for maintenance")?;
    cluster.passed()
}

#[test]
fn what_holds_a_framework_back() -> Result<()> {
    let (cluster, port) = start("cpus:4;mem:4096;gpus:1")?;
    let mut info = in_role("web");
    let plain = Subscriber::open(port, &info)?;
    expect(port, ONE_CPU, "capability", "lacks the capability GPU_RESOURCES")?;
    plain.accepted(json!({"type": "SUPPRESS"}))?;
    expect(port, ONE_CPU, "suppressed", "suppressed offers for role web")?;
    plain.close();
    expect(port, ONE_CPU, "framework_inactive", "disconnected or deactivated")?;

    info["capabilities"] = json!([{"type": "MULTI_ROLE"}, {"type": "GPU_RESOURCES"}]);
    let mut call = subscribe_call(&info);
    let has_ssd = json!({"selector": {"attribute_name": "ssd"}, "predicate": {"exists": {}}});
    let groups = json!({"groups": [{"attribute_constraints": [has_ssd]}]});
    call["subscribe"]["offer_constraints"] = json!({"role_constraints": {"web": groups}});
    let choosy = Subscriber::open_call(port, &call)?;
    expect(port, &asked_by(&choosy)?, "constraints", "exclude this agent")?;

    call["subscribe"]["offer_constraints"]["role_constraints"]["web"]["groups"][0]["attribute_constraints"][0] = json!({
        "selector": {"pseudoattribute_type": "HOSTNAME"}, "predicate": {"text_matches": {"regex": r"db-\d+"}},
    });
    let by_pattern = Subscriber::open_call(port, &call)?;
    expect(port, &asked_by(&by_pattern)?, "constraints", "exclude this agent")?;
    let debug = http::get(port, "/allocator/offer_constraints_debug", http::TIMEOUT)?.json()?;
    let shown = &debug["frameworks"][by_pattern.framework_id()?["value"].as_str().unwrap_or_default()];
    assert_eq!(
        shown["excluded_by_attribute_constraints"]["web"],
        json!(cluster_tests::master::active_agents(port)?)
    );

    let least = json!({"quantities": [{"quantities": {"cpus": {"value": 8.0}}}]});
    info["offer_filters"] = json!({"web": {"min_allocatable_resources": least}});
    let greedy = Subscriber::open(port, &info)?;
    expect(port, &asked_by(&greedy)?, "below_minimum", "min_allocatable_resources")?;
    cluster.passed()
}

#[test]
fn what_quotas_leave() -> Result<()> {
    let (mut cluster, port) = start("cpus:4;mem:4096")?;
    // No periodic run takes away what fits.
    cluster.masters[0].set_flag("allocation_interval", "1hrs");
    cluster.restart_master(0)?;
    cluster.wait_for_agents(1)?;
    let web = Subscriber::open(port, &in_role("web"))?;
    let (_, offer) = web.wait_for_offer(0)?;
    let decline = json!({"offer_ids": [offer["id"]], "filters": {"refuse_seconds": 0.0}});
    web.accepted(json!({"type": "DECLINE", "decline": decline}))?;
    expect(port, ONE_CPU, "fits", "can be offered next")?;
    let set = |config| operate(port, "update_quota", json!({"quota_configs": [config]}));
    set(json!({"role": "db", "guarantees": {"cpus": {"value": 3.5}}}))?;
    expect(port, ONE_CPU, "quota_guarantee", "other roles leave only cpus:0.5")?;
    set(json!({"role": "web", "limits": {"cpus": {"value": 0.25}}}))?;
    expect(port, ONE_CPU, "quota_limit", "role web leaves only cpus:0.25")?;
    cluster.passed()
}

fn history(port: u16) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(
        view(port, "/ui/failovers")?["failovers"].take(),
    )?)
}

#[test]
fn the_history_of_leaderships_is_the_same_everywhere_and_outlives_all_masters() -> Result<()> {
    let mut cluster = Cluster::builder().agents(2).master_flag("--snapshot_every=5").start()?;
    let mut info = framework_info("returns");
    info["id"] = Subscriber::open_with_leader(&mut cluster, &info)?.framework_id()?;
    Subscriber::open_with_leader(&mut cluster, &framework_info("stays away"))?.framework_id()?;
    wait_until("the history has begun", PATIENCE, || {
        Ok(!history(cluster.port(0))?.is_empty())
    })?;

    let old = cluster.wait_for_leader()?;
    cluster.masters[old].kill9()?;
    let port = cluster.wait_for_other_leader(old).map(|new| cluster.port(new))?;
    let mut framework = Subscriber::open_with_leader(&mut cluster, &info)?;
    let told = wait_for("everybody who comes back is counted", PATIENCE, || {
        if framework.end().is_some() {
            // A busy machine has caused one more election.
            framework = Subscriber::open_with_leader(&mut cluster, &info)?;
        }
        let told = history(port)?;
        let latest = told.first().context("no history")?;
        let counts = ["frameworks", "agents"].map(|who| [&latest[who]["back"], &latest[who]["expected"]]);
        ensure!(
            json!(counts) == json!([[1, 2], [2, 2]]) && latest["node_id"] != old + 1,
            "{told:?}"
        );
        Ok(Some(told))
    })?;
    ensure!(told.iter().any(|it| it["node_id"] == old + 1), "{told:?}");
    ensure!(
        told.iter().any(|it| it["leaderless_micros"].as_u64() > Some(0)),
        "{told:?}"
    );
    ensure!(told[0]["agents"]["after_micros"].as_u64() > Some(0), "{told:?}");

    cluster.masters.iter_mut().try_for_each(|master| master.kill9())?;
    cluster.masters.iter_mut().try_for_each(|master| master.start())?;
    wait_until("all masters tell the same, and one leadership more", PATIENCE, || {
        let all = [
            history(cluster.port(0))?,
            history(cluster.port(1))?,
            history(cluster.port(2))?,
        ];
        ensure!(all[0].len() > told.len() && all[0].ends_with(&told), "{all:?}");
        Ok(all[0] == all[1] && all[1] == all[2])
    })?;
    cluster.masters[1..].iter_mut().try_for_each(|master| master.kill9())?;
    ensure!(history(cluster.port(0))?.ends_with(&told), "it needs no quorum");
    cluster.passed()
}

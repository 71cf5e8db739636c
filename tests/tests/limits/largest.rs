//! Limits that belong to no single field, and calls just within the limits that would show quadratic time or memory.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info, subscribe_call};
use serde_json::{Value, json};

use crate::limits::peer::Peer;
use crate::limits::{JSON, PEAK_BYTES_MAX, capped_master, check_peak, send, start_capped};

/// Makes a call of the framework, with a timeout that suits its size.
fn call(port: u16, framework: &Subscriber, mut call: Value) -> Result<(u16, String)> {
    call["framework_id"] = framework.framework_id()?;
    let headers = [("Content-Type", JSON), ("Mesos-Stream-Id", &framework.stream_id)];
    send(port, "POST", "/api/v1/scheduler", &headers, &serde_json::to_vec(&call)?)
}

fn expect((status, text): (u16, String), wanted: u16, part: &str) -> Result<()> {
    ensure!(
        status == wanted && text.contains(part),
        "{status} {text}, expected {wanted} with {part:?}"
    );
    Ok(())
}

fn numbered(count: usize, item: impl Fn(usize) -> Value) -> Value {
    (0..count).map(item).collect()
}

#[test]
fn the_longest_lists_are_served() -> Result<()> {
    let (mut cluster, port) = capped_master()?;
    let role = |number| json!(format!("r{number}{}", "/a".repeat(15)));
    let roles = numbered(10_000, role);
    let mut info = framework_info("many-roles");
    info["roles"] = roles.clone();
    let mut subscribe = subscribe_call(&info);
    subscribe["subscribe"]["suppressed_roles"] = roles.clone();
    let framework = Subscriber::open_call(port, &subscribe)?;
    let offer_ids = numbered(200_000, |number| json!({"value": number.to_string()}));
    for body in [
        json!({"type": "REVIVE", "revive": {"roles": roles}}),
        json!({"type": "SUPPRESS", "suppress": {"roles": roles}}),
        json!({"type": "ACCEPT", "accept": {"offer_ids": offer_ids}}),
    ] {
        expect(call(port, &framework, body)?, 202, "")?;
    }
    let weights = numbered(10_000, |number| json!({"role": role(number), "weight": 2}));
    expect(
        send(port, "PUT", "/weights", &[], &serde_json::to_vec(&weights)?)?,
        200,
        "",
    )?;
    let listed = http::get(port, "/roles", PATIENCE)?.text();
    ensure!(
        listed.matches("\"name\"").count() == 16 * 10_000,
        "each role is listed with its ancestors"
    );
    expect(call(port, &framework, json!({"type": "TEARDOWN"}))?, 202, "")?;
    check_peak(&mut cluster.masters[0], PEAK_BYTES_MAX)?;
    cluster.passed()
}

#[test]
fn what_does_not_fit_into_the_log_gets_413_and_its_tasks_an_update() -> Result<()> {
    let (mut cluster, port) = capped_master()?;
    let (large, limit) = ("x".repeat(3 << 20), "the limit is 4194304");
    let label = json!({"key": "k", "value": large});
    let mut info = framework_info("large");
    info["labels"] = json!({"labels": [label, label]});
    let subscribe = serde_json::to_vec(&subscribe_call(&info))?;
    let headers = [("Content-Type", JSON)];
    expect(
        send(port, "POST", "/api/v1/scheduler", &headers, &subscribe)?,
        413,
        limit,
    )?;

    let constraint = json!({"selector": {"attribute_name": "x".repeat(60_000)}, "predicate": {"exists": {}}});
    let groups = numbered(100, |_| json!({"attribute_constraints": [constraint]}));
    let mut constrained = subscribe_call(&framework_info("constrained"));
    constrained["subscribe"]["offer_constraints"] = json!({"role_constraints": {"*": {"groups": groups}}});
    let constrained = serde_json::to_vec(&constrained)?;
    expect(
        send(port, "POST", "/api/v1/scheduler", &headers, &constrained)?,
        400,
        limit,
    )?;

    let framework = Subscriber::open(port, &framework_info(&"n".repeat(30_000)))?;
    let mut offers = Peer::start()?.offers(port, &framework, 4)?;
    let resources = json!([{"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.01}}]);
    let mut accept = |name: &str, count: usize, command: &str, is_group: bool| {
        let offer = offers.pop().context("no offer is left")?;
        let tasks = numbered(count, |number| {
            json!({"name": name, "task_id": {"value": format!("{name}-{number}")}, "agent_id": offer["agent_id"],
                   "resources": resources, "command": {"value": command}})
        });
        let operation = match is_group {
            false => json!({"type": "LAUNCH", "launch": {"task_infos": tasks}}),
            true => json!({"type": "LAUNCH_GROUP", "launch_group": {
                "executor": {"executor_id": {"value": name}, "labels": {"labels": [label]}},
                "task_group": {"tasks": tasks},
            }}),
        };
        let small = json!({"name": "small", "task_id": {"value": format!("before-{name}")}, "agent_id": offer["agent_id"],
                           "resources": resources, "command": {"value": "true"}});
        let before = json!({"type": "LAUNCH", "launch": {"task_infos": [small]}});
        let accept = json!({"offer_ids": [offer["id"]], "operations": [before, operation]});
        call(port, &framework, json!({"type": "ACCEPT", "accept": accept}))
    };
    expect(accept("fits", 1, &large, false)?, 202, "")?;
    expect(accept("pair", 2, &large, false)?, 413, limit)?;
    expect(accept("many", 3_000, "true", false)?, 413, "the limit is 67108864")?;
    // 6 GB, if every task got its copy of the executor.
    expect(accept("group", 2_000, "true", true)?, 413, limit)?;
    for (task_id, state) in [
        ("before-pair", "TASK_DROPPED"),
        ("pair-1", "TASK_DROPPED"),
        ("group-1999", "TASK_ERROR"),
    ] {
        let (_, status) = framework.wait_for_update(task_id, 0)?;
        let names_limit = status["message"].as_str().is_some_and(|text| text.contains(limit));
        ensure!(status["state"] == state && names_limit, "{status}");
    }
    let id = framework.framework_id()?;
    let launched = cluster_tests::master::tasks(port, "tasks", id["value"].as_str().context("no id")?)?;
    ensure!(
        launched.iter().all(|(id, _)| id.contains("fits")),
        "a rejected call was partly applied: {launched:?}"
    );
    check_peak(&mut cluster.masters[0], PEAK_BYTES_MAX)?;
    cluster.passed()
}

#[test]
fn older_endpoints_forms_and_query_strings_name_their_limits() -> Result<()> {
    let (mut cluster, port) = capped_master()?;
    let (deep, long) = (["a"; 17].join("/"), "x".repeat(65_537));
    let (levels, bytes) = ("has 17 levels, the limit is 16", "has 65537 bytes, the limit is 65536");
    let machines = json!([{"hostname": long}]);
    let schedule = json!({"windows": [{"machine_ids": machines, "unavailability": {"start": {"nanoseconds": 1}}}]});
    let resources = json!([{"name": "cpus", "type": "SCALAR", "role": deep}]);
    let weights = numbered(10_001, |_| json!({"weight": 1}));
    let mut rows = vec![
        ("POST", "/quota", json!({"role": deep}).to_string(), levels),
        ("POST", "/quota", " ".repeat((16 << 20) + 1), "the limit is 16777216"),
        (
            "PUT",
            "/weights",
            json!([{"role": deep, "weight": 1}]).to_string(),
            levels,
        ),
        (
            "PUT",
            "/weights",
            weights.to_string(),
            "has 10001 entries, the limit is 10000",
        ),
        ("POST", "/maintenance/schedule", schedule.to_string(), bytes),
        ("POST", "/machine/down", machines.to_string(), bytes),
        ("POST", "/machine/up", machines.to_string(), bytes),
        ("POST", "/teardown", long.clone(), bytes),
        ("POST", "/ui/action", long.clone(), bytes),
        (
            "POST",
            "/ui/action",
            format!("action=weight&id={deep}&weight=2"),
            levels,
        ),
        ("POST", "/reserve", "a&".repeat(600_000), "the limit is 1048576"),
        (
            "POST",
            "/reserve",
            format!("slaveId=a&resources=[]&source={resources}"),
            levels,
        ),
    ];
    for path in ["/reserve", "/unreserve"] {
        rows.push(("POST", path, format!("slaveId=a&resources={resources}"), levels));
    }
    for path in ["/create-volumes", "/destroy-volumes"] {
        rows.push(("POST", path, format!("slaveId=a&volumes={resources}"), levels));
    }
    for (method, path, body, part) in rows {
        let headers = [("Mesoraft-Request", "1"), ("Accept", JSON)];
        expect(send(port, method, path, &headers, body.as_bytes())?, 413, part).context(path)?;
    }
    let query = |bytes| http::get(port, &format!("/tasks?task_id={}", "x".repeat(bytes)), PATIENCE);
    ensure!(query(80_000)?.status == 200);
    let response = query(82_000)?;
    expect((response.status, response.text()), 431, "the limit of 81920 bytes")?;
    check_peak(&mut cluster.masters[0], PEAK_BYTES_MAX)?;
    cluster.passed()
}

#[test]
fn decoding_stays_within_max_bodies_bytes() -> Result<()> {
    let builder = Cluster::builder().masters(1).master_flag("--max_body_bytes=32MB");
    let mut cluster = builder.master_flag("--max_bodies_bytes=64MB").lay_out()?;
    start_capped(&mut cluster.masters[0])?;
    let port = cluster.leader_port()?;
    let health = |items: &str, count: usize| {
        let body = format!(r#"{{"type":"GET_HEALTH","x":[{}0]}}"#, items.repeat(count));
        send(port, "POST", "/api/v1", &[("Content-Type", JSON)], body.as_bytes())
    };
    for items in [r#"{"a":0},"#, "[[[0]]],", "0,0,0,0,"] {
        expect(health(items, 300_000)?, 200, "")?;
        expect(health(items, 2_000_000)?, 413, "the limit is 67108864")?;
    }
    // The idle master, a body and its decoded form, and what the allocator keeps. One of the large bodies would take 500 MB.
    check_peak(&mut cluster.masters[0], 448 << 20)?;
    cluster.passed()
}

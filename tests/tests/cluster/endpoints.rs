//! Responses of read endpoints in situations that the captured exchanges do not cover.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info, subscribe_call};
use serde_json::{Value, json};

fn read(port: u16, call: &str) -> Result<Value> {
    let mut response = http::post_json(port, "/api/v1", &json!({"type": call}), &[])?.json()?;
    Ok(response[call.to_lowercase()].take())
}

#[test]
fn roles_sum_up_their_descendants_and_frameworks_show_what_they_were_sent() -> Result<()> {
    let mut cluster = Cluster::builder()
        .masters(1)
        .agents(1)
        .master_flag("--roles=eng/web,idle")
        .lay_out()?;
    cluster.agents[0].set_flag(
        "resources",
        "cpus:1;cpus(eng/web):2;mem:64;disk:8;ports:[1-10];racks:{a,b};seats:3",
    );
    cluster.masters[0].start()?;
    cluster.agents[0].start()?;
    let port = cluster.leader_port()?;
    let schedule = json!({"windows": [{
        "machine_ids": [{"ip": "127.0.0.1"}], "unavailability": {"start": {"nanoseconds": 1}},
    }]});
    ensure!(http::post_json(port, "/maintenance/schedule", &schedule, &[])?.status == 200);
    let mut info = framework_info("nested");
    info["roles"] = json!(["eng/web", "*"]);
    let needs_rack = json!({"selector": {"attribute_name": "rack"}, "predicate": {"exists": {}}});
    let constraints = json!({"role_constraints": {"*": {"groups": [{"attribute_constraints": [needs_rack]}]}}});
    let mut subscribe = subscribe_call(&info);
    subscribe["subscribe"]["offer_constraints"] = constraints.clone();
    let framework = Subscriber::open_call(port, &subscribe)?;
    let (_, offer) = framework.wait_for_offer(0)?;
    let (_, inverse) = framework.wait_for_type("INVERSE_OFFERS", 0)?;

    let listed = &read(port, "GET_FRAMEWORKS")?["frameworks"][0];
    for field in ["url", "unavailability"] {
        assert_eq!(listed["offers"][0].get(field), Some(&offer[field]));
    }
    assert_eq!(listed["inverse_offers"], inverse["inverse_offers"]["inverse_offers"]);
    assert_eq!(listed["offer_constraints"], constraints);
    let state = http::get(port, "/state", PATIENCE)?.json()?;
    assert_eq!(state["frameworks"][0]["offer_constraints"], constraints);

    let (legacy, v1) = (http::get(port, "/roles", PATIENCE)?.json()?, read(port, "GET_ROLES")?);
    let legacy = legacy["roles"].as_array().context("no roles")?;
    assert_eq!(
        Vec::from_iter(legacy.iter().map(|role| &role["name"])),
        ["*", "eng", "eng/web", "idle"]
    );
    let offered = json!({"cpus": 3.0, "mem": 64.0, "disk": 8.0, "ports": 10.0, "racks": 2.0, "seats": 3.0});
    let sums =
        ["cpus", "disk", "mem"].map(|name| json!({"name": name, "type": "SCALAR", "scalar": {"value": offered[name]}}));
    for index in [1, 2] {
        assert_eq!(legacy[index]["offered"], offered);
        assert_eq!(legacy[index]["reserved"], json!({"cpus": 2.0}));
        assert_eq!(legacy[index]["quota"]["consumed"], json!({"cpus": 2.0}));
        assert_eq!(v1["roles"][index]["resources"], json!(sums));
    }
    cluster.passed()
}

#[test]
fn masters_and_agents_describe_their_endpoints() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    for (port, actor) in [(cluster.leader_port()?, "master"), (cluster.agent_port(0), "slave(1)")] {
        let help = |topic: &str| http::get(port, &format!("/help{topic}"), PATIENCE);
        let (all, files) = (help("")?.text(), help("/files/")?.text());
        ensure!(all.contains(&format!("`/{actor}/state`: ")), "{all}");
        ensure!(files.contains("/files/debug") && !files.contains("/state"), "{files}");
        let one = help(&format!("/{actor}/api/v1?format=json"))?.json()?;
        assert_eq!(one["processes"][0]["id"], actor);
        assert_eq!(one["processes"][0]["endpoints"][0]["name"], "/api/v1");
        assert_eq!(help("/files/nothing")?.status, 400);
    }
    cluster.passed()
}

#[test]
fn equal_task_ids_of_two_frameworks_have_their_own_sandboxes() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    let mut frameworks = Vec::new();
    for name in ["first", "second"] {
        let framework = Subscriber::open(cluster.leader_port()?, &framework_info(name))?;
        let (position, offer) = framework.wait_for_offer(0)?;
        framework.accepted(json!({"type": "SUPPRESS"}))?;
        let task = json!({
            "name": name, "task_id": {"value": "t"}, "agent_id": offer["agent_id"],
            "command": {"value": format!("printf {name}")},
            "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}],
        });
        framework.launch(&offer, &json!([task]))?;
        framework.follow("t", "TASK_FINISHED", position)?;
        frameworks.push((name, framework.framework_id()?));
    }
    let get = |path: &str| http::get(cluster.agent_port(0), path, PATIENCE);
    let paths = get("/files/debug")?.json()?;
    for (name, id) in frameworks {
        let id = id["value"].as_str().context("no id")?;
        let latest = format!("/frameworks/{id}/executors/t/runs/latest");
        let real = paths[&latest].as_str().with_context(|| paths.to_string())?;
        assert_eq!(paths[real], real);
        for path in [&latest, real] {
            assert_eq!(get(&format!("/files/download?path={path}/stdout"))?.text(), name);
        }
    }
    cluster.passed()
}

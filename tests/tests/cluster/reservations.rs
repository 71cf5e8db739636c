//! Dynamic reservations and persistent volumes, by frameworks and by operators, through the death of masters and agents.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::http;
use cluster_tests::master;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

pub(super) fn info(role: &str) -> Value {
    let mut info = framework_info(&format!("of-{role}"));
    info["roles"] = json!([role]);
    info
}

pub(super) fn reserved(name: &str, amount: f64, role: &str) -> Value {
    json!({
        "name": name, "type": "SCALAR", "scalar": {"value": amount},
        "reservations": [{"type": "DYNAMIC", "role": role}],
    })
}

pub(super) fn volume(megabytes: f64, id: &str, role: &str) -> Value {
    let mut volume = reserved("disk", megabytes, role);
    volume["disk"] = json!({
        "persistence": {"id": id}, "volume": {"mode": "RW", "container_path": "data"},
    });
    volume
}

fn task(id: &str, offer: &Value, command: &str, volume: &Value) -> Value {
    json!({
        "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"],
        "command": {"value": command},
        "resources": [
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}},
            {"name": "mem", "type": "SCALAR", "scalar": {"value": 32.0}},
            volume,
        ],
    })
}

pub(super) fn accept(subscriber: &Subscriber, offers: &[Value], operations: &Value) -> Result<()> {
    let ids: Vec<&Value> = offers.iter().map(|offer| &offer["id"]).collect();
    subscriber.accepted(json!({"type": "ACCEPT", "accept": {
        "offer_ids": ids, "operations": operations, "filters": {"refuse_seconds": 0.0},
    }}))
}

pub(super) fn resources(offer: &Value) -> impl Iterator<Item = &Value> {
    offer["resources"].as_array().into_iter().flatten()
}

pub(super) fn has_volume(offer: &Value, id: &str) -> bool {
    resources(offer).any(|resource| resource["disk"]["persistence"]["id"] == id)
}

/// The volume `store` with so many megabytes.
fn has_size(resource: &Value, megabytes: f64) -> bool {
    resource["disk"]["persistence"]["id"] == "store" && resource["scalar"]["value"] == json!(megabytes)
}

fn is_reserved(resource: &Value) -> bool {
    resource["reservations"]
        .as_array()
        .is_some_and(|stack| !stack.is_empty())
}

/// Waits for an offer that passes the test; declines the others.
pub(super) fn offer_with(
    subscriber: &Subscriber,
    what: &str,
    mut position: usize,
    wanted: impl Fn(&Value) -> bool,
) -> Result<(usize, Value)> {
    loop {
        let (next, event) = subscriber.wait_for(what, position, |event| event["type"] == "OFFERS")?;
        for offer in event["offers"]["offers"].as_array().into_iter().flatten() {
            if wanted(offer) {
                return Ok((next, offer.clone()));
            }
            subscriber.accepted(json!({"type": "DECLINE", "decline": {
                "offer_ids": [offer["id"]], "filters": {"refuse_seconds": 0.0},
            }}))?;
        }
        position = next;
    }
}

/// Waits until the offers made since `position` hold that much reserved disk: what becomes free at different times is
/// offered apart.
fn offers_of_reserved(subscriber: &Subscriber, megabytes: f64, mut position: usize) -> Result<Vec<Value>> {
    let reserved_disk = |offer: &Value| -> f64 {
        resources(offer)
            .filter(|resource| resource["name"] == "disk" && is_reserved(resource))
            .filter_map(|resource| resource["scalar"]["value"].as_f64())
            .sum()
    };
    let mut offers: Vec<Value> = Vec::new();
    while offers.iter().map(reserved_disk).sum::<f64>() < megabytes {
        let what = format!("offers of {megabytes} MB of reserved disk");
        let (next, event) = subscriber.wait_for(&what, position, |event| event["type"] == "OFFERS")?;
        offers.extend(event["offers"]["offers"].as_array().into_iter().flatten().cloned());
        position = next;
    }
    Ok(offers)
}

/// Waits for the status of an operation and acknowledges it.
pub(super) fn finished(subscriber: &Subscriber, id: &str) -> Result<()> {
    let (_, event) = subscriber.wait_for(&format!("the status of {id}"), 0, |event| {
        event["type"] == "UPDATE_OPERATION_STATUS"
            && event["update_operation_status"]["status"]["operation_id"]["value"] == id
    })?;
    let status = &event["update_operation_status"]["status"];
    ensure!(status["state"] == "OPERATION_FINISHED", "{id}: {status}");
    subscriber.accepted(
        json!({"type": "ACKNOWLEDGE_OPERATION_STATUS", "acknowledge_operation_status": {
            "agent_id": status["agent_id"], "uuid": status["uuid"]["value"], "operation_id": {"value": id},
        }}),
    )
}

fn agent_id(cluster: &mut Cluster) -> Result<String> {
    let port = cluster.leader_port()?;
    master::active_agents(port)?.pop().context("no agent is active")
}

pub(super) fn volume_folder(cluster: &Cluster, role: &str, id: &str) -> PathBuf {
    cluster.folder().join("agent-1/volumes/roles").join(role).join(id)
}

/// What the leader says is reserved on the only agent.
pub(super) fn reserved_resources(cluster: &mut Cluster) -> Result<Value> {
    let port = cluster.leader_port()?;
    let slaves = http::get(port, "/slaves", http::TIMEOUT)?.json()?;
    Ok(slaves["slaves"][0]["reserved_resources"].clone())
}

#[test]
fn what_a_task_writes_to_a_volume_is_there_for_the_next_one_after_master_and_agent_died() -> Result<()> {
    let mut cluster = Cluster::builder().agents(1).start()?;
    let mut info = info("web");
    let first = Subscriber::open(cluster.leader_port()?, &info)?;
    info["id"] = first.framework_id()?;

    let (position, offer) = first.wait_for_offer(0)?;
    let disk = volume(64.0, "store", "web");
    accept(
        &first,
        std::slice::from_ref(&offer),
        &json!([
            {"type": "RESERVE", "id": {"value": "r"}, "reserve": {"resources": [reserved("disk", 100.0, "web")]}},
            {"type": "CREATE", "id": {"value": "c"}, "create": {"volumes": [disk]}},
            {"type": "LAUNCH", "launch": {"task_infos": [task("writer", &offer, "echo hello > data/file", &disk)]}},
        ]),
    )?;
    first.follow("writer", "TASK_FINISHED", position)?;
    finished(&first, "r")?;
    finished(&first, "c")?;
    let port = cluster.leader_port()?;
    wait_until("nobody waits for an operation any more", PATIENCE, || {
        let operations = master::operator(port, "GET_OPERATIONS")?;
        Ok(operations["operations"].as_array().is_none_or(Vec::is_empty))
    })?;
    let file = volume_folder(&cluster, "web", "store").join("file");
    ensure!(std::fs::read_to_string(&file)? == "hello\n");

    cluster.agents[0].kill9()?;
    cluster.fail_over()?;
    cluster.agents[0].start()?;
    cluster.wait_for_agents(1)?;
    ensure!(reserved_resources(&mut cluster)?["web"]["disk"] == json!(100.0));

    let second = Subscriber::open(cluster.leader_port()?, &info)?;
    let (position, offer) = offer_with(&second, "an offer of the volume", 0, |offer| has_volume(offer, "store"))?;
    let reader = task("reader", &offer, "test \"$(cat data/file)\" = hello", &disk);
    second.launch(&offer, &json!([reader]))?;
    second.follow("reader", "TASK_FINISHED", position)?;
    accept(
        &second,
        &offers_of_reserved(&second, 100.0, position)?,
        &json!([
            {"type": "DESTROY", "id": {"value": "d"}, "destroy": {"volumes": [disk]}},
            {"type": "UNRESERVE", "id": {"value": "u"}, "unreserve": {"resources": [reserved("disk", 100.0, "web")]}},
        ]),
    )?;
    finished(&second, "d")?;
    finished(&second, "u")?;
    ensure!(
        reserved_resources(&mut cluster)?
            .as_object()
            .is_some_and(|roles| roles.is_empty())
    );
    wait_until("the volume's folder is gone", PATIENCE, || {
        Ok(!volume_folder(&cluster, "web", "store").exists())
    })?;
    cluster.passed()
}

fn operator(cluster: &mut Cluster, call: &Value) -> Result<(u16, String)> {
    let port = cluster.leader_port()?;
    let response = http::post_json(port, "/api/v1", call, &[("Accept", "application/json")])?;
    Ok((response.status, response.text()))
}

#[test]
fn reservations_of_operators_reach_an_agent_that_was_away_and_only_their_role() -> Result<()> {
    let mut cluster = Cluster::builder().agents(1).start()?;
    let agent = agent_id(&mut cluster)?;
    let other = Subscriber::open(cluster.leader_port()?, &info("other"))?;
    // It holds everything: the operator's call takes it back.
    other.wait_for_offer(0)?;
    let id = json!({"value": agent});
    let reserve = |megabytes: f64| {
        json!({"type": "RESERVE_RESOURCES", "reserve_resources": {
            "agent_id": id, "resources": [reserved("disk", megabytes, "web")],
        }})
    };
    let (status, text) = operator(&mut cluster, &reserve(20_000.0))?;
    ensure!(
        status == 409 && text.ends_with("does not contain disk:20000"),
        "{status}: {text}"
    );
    ensure!(operator(&mut cluster, &reserve(500.0))?.0 == 202);
    let (position, _) = other.wait_for_type("RESCIND", 0)?;
    let (_, offer) = other.wait_for_offer(position)?;
    ensure!(
        !resources(&offer).any(is_reserved),
        "reserved resources went to another role: {offer}"
    );

    // The agent is away when the volume is made, and another master leads when it comes back.
    cluster.agents[0].kill9()?;
    let create = json!({"type": "CREATE_VOLUMES", "create_volumes": {
        "agent_id": id, "volumes": [volume(200.0, "store", "web")],
    }});
    let (status, text) = operator(&mut cluster, &create)?;
    ensure!(status == 202, "{status}: {text}");
    ensure!(!volume_folder(&cluster, "web", "store").exists());
    cluster.fail_over()?;
    cluster.agents[0].start()?;
    cluster.wait_for_agents(1)?;
    wait_until("the agent has made the volume", PATIENCE, || {
        Ok(volume_folder(&cluster, "web", "store").is_dir())
    })?;
    let web = Subscriber::open(cluster.leader_port()?, &info("web"))?;
    let (position, _) = offer_with(&web, "an offer of the volume", 0, |offer| has_volume(offer, "store"))?;

    // An operator makes it larger, its framework makes it smaller again.
    let grow = json!({"type": "GROW_VOLUME", "grow_volume": {
        "agent_id": id, "volume": volume(200.0, "store", "web"), "addition": reserved("disk", 50.0, "web"),
    }});
    let (status, text) = operator(&mut cluster, &grow)?;
    ensure!(status == 202, "{status}: {text}");
    let (position, offer) = offer_with(&web, "the larger volume", position, |offer| {
        resources(offer).any(|resource| has_size(resource, 250.0))
    })?;
    let shrink = json!({"type": "SHRINK_VOLUME", "id": {"value": "s"}, "shrink_volume": {
        "volume": volume(250.0, "store", "web"), "subtract": {"value": 50.0},
    }});
    accept(&web, &[offer], &json!([shrink]))?;
    finished(&web, "s")?;
    offer_with(&web, "the volume as it was", position, |offer| {
        resources(offer).any(|resource| has_size(resource, 200.0))
    })?;

    let unreserve = json!({"type": "UNRESERVE_RESOURCES", "unreserve_resources": {
        "agent_id": id, "resources": [reserved("disk", 500.0, "web")],
    }});
    ensure!(
        operator(&mut cluster, &unreserve)?.0 == 409,
        "300 MB are reserved, the rest is a volume"
    );
    let port = cluster.leader_port()?;
    let volumes = serde_json::to_string(&json!([volume(200.0, "store", "web")]))?;
    let form = format!("slaveId={agent}&volumes={volumes}");
    let destroyed = http::request(port, "POST", "/destroy-volumes", &[], form.as_bytes(), http::TIMEOUT)?;
    ensure!(destroyed.status == 202, "{}: {}", destroyed.status, destroyed.text());
    let (status, text) = operator(&mut cluster, &unreserve)?;
    ensure!(status == 202, "{status}: {text}");
    wait_until("the volume's folder is gone", PATIENCE, || {
        Ok(!volume_folder(&cluster, "web", "store").exists())
    })?;
    ensure!(
        reserved_resources(&mut cluster)?
            .as_object()
            .is_some_and(|roles| roles.is_empty())
    );
    cluster.passed()
}

fn sharing(cluster: &mut Cluster) -> Result<Subscriber> {
    let mut info = info("web");
    info["capabilities"] =
        json!([{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"}, {"type": "SHARED_RESOURCES"}]);
    Subscriber::open(cluster.leader_port()?, &info)
}

fn labelled(mut resource: Value, keys: [&str; 2]) -> Value {
    resource["reservations"][0]["labels"] = json!({"labels": keys.map(|key| json!({"key": key}))});
    resource
}

/// The volume of [`create_and_launch`], with its labels in another order and without its principal.
fn shared_at(path: &str, mode: &str) -> Value {
    let mut shared = labelled(volume(64.0, "store", "web"), ["a", "b"]);
    shared["shared"] = json!({});
    shared["disk"]["volume"] = json!({"container_path": path, "mode": mode});
    shared
}

/// Creates a shared volume and launches tasks in one ACCEPT.
fn create_and_launch(framework: &Subscriber, offer: &Value, tasks: &[Value]) -> Result<()> {
    let mut created = shared_at("data", "RW");
    created["disk"]["persistence"]["principal"] = json!("creator");
    let operations = json!([
        {"type": "RESERVE", "reserve": {"resources": [labelled(reserved("disk", 64.0, "web"), ["b", "a"])]}},
        {"type": "CREATE", "id": {"value": "c"}, "create": {"volumes": [created]}},
        {"type": "LAUNCH", "launch": {"task_infos": tasks}},
    ]);
    accept(framework, std::slice::from_ref(offer), &operations)?;
    finished(framework, "c")
}

#[test]
fn a_volume_is_attached_at_any_valid_path_and_a_task_never_runs_without_it() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    let framework = sharing(&mut cluster)?;
    let (position, offer) = framework.wait_for_offer(0)?;
    let tasks = [
        task("nested", &offer, "touch var/db/nested", &shared_at("./var/db/", "RW")),
        task(
            "absolute",
            &offer,
            "touch /srv/db/absolute",
            &shared_at("/srv/db", "RW"),
        ),
        task("outside", &offer, "true", &shared_at("../db", "RW")),
    ];
    create_and_launch(&framework, &offer, &tasks)?;
    framework.follow("nested", "TASK_FINISHED", position)?;
    framework.follow("absolute", "TASK_FINISHED", position)?;
    framework.follow("outside", "TASK_LOST", position)?;
    let directory = volume_folder(&cluster, "web", "store");
    ensure!(directory.join("nested").exists() && directory.join("absolute").exists());

    // As if its disk were not mounted.
    cluster.agents[0].terminate(PATIENCE)?;
    let aside = directory.with_file_name("unmounted");
    std::fs::rename(&directory, &aside)?;
    cluster.agents[0].start()?;
    let warns = |cluster: &mut Cluster| -> Result<bool> {
        let master = format!("--master=127.0.0.1:{}", cluster.leader_port()?);
        let status = std::process::Command::new(binary()?)
            .args(["status", &master])
            .output()?;
        Ok(String::from_utf8([status.stdout, status.stderr].concat())?.contains("persistent volumes are missing"))
    };
    wait_until("status names the volume", PATIENCE, || warns(&mut cluster))?;
    framework.close();
    let read = |cluster: &mut Cluster, state: &str| {
        let framework = sharing(cluster)?;
        let fits = |it: &Value| has_volume(it, "store") && resources(it).any(|it| it["name"] == "cpus");
        let (position, offer) = offer_with(&framework, "the volume", 0, fits)?;
        let reader = task("reader", &offer, "test -e data/nested", &shared_at("data", "RW"));
        framework.launch(&offer, &json!([reader]))?;
        framework.follow("reader", state, position).map(|_| framework.close())
    };
    read(&mut cluster, "TASK_FAILED")?;
    ensure!(!directory.exists(), "the agent has created an empty volume");
    std::fs::rename(&aside, &directory)?;
    read(&mut cluster, "TASK_FINISHED")?;
    wait_until("the warning ends", PATIENCE, || warns(&mut cluster).map(|it| !it))?;
    cluster.passed()
}

#[test]
fn tasks_of_one_accept_use_a_shared_volume_under_their_own_paths() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    let framework = sharing(&mut cluster)?;
    let (position, offer) = framework.wait_for_offer(0)?;
    let mut waiter = task(
        "waiter",
        &offer,
        "until [ -e in/end ]; do sleep 0.1; done",
        &shared_at("in", "RW"),
    );
    // Its type is inferred.
    waiter["health_check"] = json!({"command": {"value": "true"}});
    let writer = task("writer", &offer, "touch out/file", &shared_at("out", "RW"));
    create_and_launch(&framework, &offer, &[waiter, writer])?;
    framework.follow("writer", "TASK_FINISHED", position)?;

    let mut destroy = json!({"type": "DESTROY_VOLUMES", "destroy_volumes": {
        "agent_id": offer["agent_id"], "volumes": [shared_at("any", "RW")],
    }});
    let (status, text) = operator(&mut cluster, &destroy)?;
    ensure!(status == 400 && text.contains("not the creator"), "{status}: {text}");
    destroy["destroy_volumes"]["volumes"][0]["disk"]["persistence"]["principal"] = json!("creator");
    let (status, text) = operator(&mut cluster, &destroy)?;
    ensure!(status == 400 && text.contains("in use"), "{status}: {text}");

    // This offer stays open, so the waiter's resources come in a second one, with another copy of the volume.
    let (next, open) = offer_with(&framework, "the volume", position, |offer| has_volume(offer, "store"))?;
    let folder = volume_folder(&cluster, "web", "store");
    std::fs::rename(folder.join("file"), folder.join("end"))?;
    framework.follow("waiter", "TASK_FINISHED", position)?;
    let (_, second) = offer_with(&framework, "another copy", next, |offer| has_volume(offer, "store"))?;
    let destroy = json!([{"type": "DESTROY", "id": {"value": "d"}, "destroy": {"volumes": [shared_at("any", "RW")]}}]);
    accept(&framework, &[second], &destroy)?;
    finished(&framework, "d")?;
    framework.wait_for("RESCIND", next, |event| event["rescind"]["offer_id"] == open["id"])?;
    cluster.passed()
}

/// The launch above needs cluster version 5, and was rejected if it arrived before the version was raised.
#[test]
fn a_new_cluster_has_its_version_before_it_serves() -> Result<()> {
    for masters in [1, 3] {
        let cluster = Cluster::builder().masters(masters).agents(0).start()?;
        let logs: Vec<String> = cluster.masters.iter().map(|master| master.log_text()).collect();
        let before_leading = Vec::from_iter(logs.iter().filter_map(|log| Some(log.split_once(" leading ")?.0)));
        ensure!(!before_leading.is_empty(), "no master has logged that it leads");
        for log in before_leading {
            ensure!(log.contains("the cluster has a new version"), "led too early:\n{log}");
        }
        cluster.passed()?;
    }
    Ok(())
}

#[test]
#[ignore = "needs root or user namespaces"]
fn a_volume_is_read_only_for_the_task_that_asks_for_it() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    let framework = sharing(&mut cluster)?;
    let (position, offer) = framework.wait_for_offer(0)?;
    let read = "until [ -e in/file ]; do sleep 0.1; done; touch in/other 2>&1 | grep Read-only";
    let reader = task("reader", &offer, read, &shared_at("in", "RO"));
    let writer = task("writer", &offer, "touch out/file", &shared_at("out", "RW"));
    create_and_launch(&framework, &offer, &[reader, writer])?;
    framework.follow("reader", "TASK_FINISHED", position)?;
    cluster.passed()
}

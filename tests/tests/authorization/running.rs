//! What one request cannot show: event streams, ways around a rule, and three masters that get their ACLs one by one.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::http::Reader;
use cluster_tests::subscriber::Subscriber;
use cluster_tests::wait::{wait_for, wait_until};
use serde_json::{Value, json};

use crate::authorization::row::typed;
use crate::authorization::rules::Side::{Agent, Master};
use crate::authorization::stage::{
    ADMIN, ROLE, Stage, TASK_USER, accept, act_as, audit_lines, command, credentials, framework, id_text, task,
};

#[test]
fn streams_are_filtered_and_nothing_leads_around_a_rule() -> Result<()> {
    let mut stage = Stage::start()?;
    check_whole_state(&stage)?;
    check_sandboxes(&stage)?;
    check_executor_of_a_group(&stage)?;
    check_streams(&stage)?;
    check_lines_outside_the_table(&mut stage)?;
    stage.cluster.passed()
}

/// What needs no right is recorded too, and a master that is stopped writes its last lines.
fn check_lines_outside_the_table(stage: &mut Stage) -> Result<()> {
    let unknown = credentials(stage.cluster.folder(), "unknown", ["unknown"])?;
    let agent = &mut stage.cluster.agents[1];
    agent.set_flag("credential", &unknown);
    agent.start()?;
    agent.wait_for_exit(PATIENCE)?;
    stage.cluster.terminate_master(0)?;
    let lines = stage.audit(Master)?;
    for (call, task_id, allowed) in [
        ("LAUNCH_GROUP", Some("member"), false),
        ("KILL", Some("single"), true),
        ("TEARDOWN", None, true),
        ("AUTHENTICATE", None, false),
    ] {
        let line = lines.iter().find(|line| line["call"] == call).context(call)?;
        ensure!(
            line["object"]["task_id"].as_str() == task_id && line["allowed"] == allowed,
            "{line}"
        );
    }
    Ok(())
}

/// Who sees only a part gets no snapshot.
fn check_whole_state(stage: &Stage) -> Result<()> {
    for entry in [
        "view_frameworks",
        "view_tasks",
        "view_executors",
        "view_roles",
        "get_quotas",
        "access_sandboxes",
    ] {
        act_as(Some(&Master.allowed(entry)));
        ensure!(Master.read("/raft/snapshot").answer(stage)?.status == 403, "{entry}");
    }
    Ok(())
}

/// The real path, `..` and a link all lead to the sandbox of another user, and none of them into it.
fn check_sandboxes(stage: &Stage) -> Result<()> {
    act_as(Some(ADMIN));
    let state = Agent.read("/state").answer(stage)?.json()?;
    let directory = |index: usize| state["frameworks"][0]["executors"][index]["directory"].as_str();
    let (other, own) = directory(0).zip(directory(1)).context("no sandboxes")?;
    fs::create_dir_all(other)?;
    fs::write(format!("{other}/file"), "private")?;
    std::os::unix::fs::symlink(other, format!("{own}/link"))?;
    let (_, below_executors) = other.split_once("/executors/").context("an unknown layout")?;
    let named = stage.sandbox("the-task");
    for (path, for_admin, for_owner) in [
        (format!("{own}/stdout"), 200, 200),
        (format!("{own}/absent"), 404, 404),
        (format!("{other}/file"), 200, 403),
        (format!("{other}/absent"), 404, 403),
        (format!("{own}/link/file"), 200, 403),
        (format!("{named}/link/file"), 404, 403),
        (format!("{named}/../../../{below_executors}/file"), 404, 403),
    ] {
        for (principal, expected) in [(ADMIN, for_admin), (&Agent.allowed("access_sandboxes"), for_owner)] {
            act_as(Some(principal));
            let status = Agent
                .call("READ_FILE", json!({"path": path, "offset": 0}))
                .answer(stage)?
                .status;
            ensure!(status == expected, "{path} as {principal}: {status}");
        }
    }
    Ok(())
}

/// Tasks of an allowed user cannot bring an executor that runs as root, and their refusal spares the rest of the call.
fn check_executor_of_a_group(stage: &Stage) -> Result<()> {
    act_as(Some(&Master.allowed("run_tasks")));
    let subscriber = Subscriber::open(stage.port(Master), &framework("group"))?;
    let (_, offer) = subscriber.wait_for_offer(0)?;
    let executor = json!({"type": "CUSTOM", "executor_id": {"value": "e"}, "command": command("0")});
    let group = json!({"executor": executor, "task_group": {"tasks": [task("member", &offer, TASK_USER)]}});
    let single = json!({"task_infos": [task("single", &offer, TASK_USER)]});
    accept(
        &subscriber,
        &offer,
        &[typed("LAUNCH_GROUP", group), typed("LAUNCH", single)],
    )?;
    let (_, status) = subscriber.wait_for_update("member", 0)?;
    ensure!(status["message"].to_string().contains("under user 'root'"), "{status}");
    subscriber.follow("single", "TASK_RUNNING", 0)?;
    subscriber.accepted(typed("KILL", json!({"task_id": {"value": "single"}})))?;
    subscriber.accepted(json!({"type": "TEARDOWN"}))
}

/// Streams that were open when it happened, and streams that are resumed when the framework is gone.
fn check_streams(stage: &Stage) -> Result<()> {
    let (port, subscribe) = (stage.port(Master), Master.read("SUBSCRIBE"));
    let all = [
        "FRAMEWORK_ADDED",
        "FRAMEWORK_REMOVED",
        "TASK_KILLED",
        "own-task",
        "foreign-task",
        "reservations",
    ];
    let mut streams = Vec::new();
    for (principal, hidden) in [
        (Master.refused("view_roles"), &all[5..]),
        (ADMIN.to_owned(), &[]),
        (Master.allowed("view_tasks"), &all[4..5]),
        (Master.refused("view_tasks"), &all[2..5]),
        (Master.refused("view_frameworks"), &all[..5]),
    ] {
        act_as(Some(&principal));
        streams.push((principal, hidden, subscribe.open(port)?));
    }
    act_as(Some(ADMIN));
    let subscriber = Subscriber::open(port, &framework("watched"))?;
    let (_, offer) = subscriber.wait_for_offer(0)?;
    subscriber.launch(
        &offer,
        &json!([
            task("own-task", &offer, TASK_USER),
            task("foreign-task", &offer, "foreign")
        ]),
    )?;
    subscriber.accepted(json!({"type": "TEARDOWN"}))?;
    Master
        .call("DEACTIVATE_AGENT", json!({"agent_id": offer["agent_id"]}))
        .answer(stage)?;
    for (principal, hidden, (head, live)) in streams {
        act_as(Some(&principal));
        let position = head.header("mesoraft-position").context("no position")?;
        let (_, resumed) = subscribe.clone().header("Mesoraft-Resume-From", position).open(port)?;
        for events in [until_agent_added(live)?, until_agent_added(resumed)?] {
            let missing: Vec<_> = all.into_iter().filter(|text| !events.contains(text)).collect();
            ensure!(missing == hidden, "{principal} misses {missing:?} in {events}");
        }
    }
    Ok(())
}

/// The events after SUBSCRIBED, up to one that everybody gets.
fn until_agent_added(mut stream: Reader) -> Result<String> {
    stream.chunk()?;
    let mut events = String::new();
    while !events.contains("AGENT_ADDED") {
        events += &String::from_utf8(stream.chunk()?.context("the stream ended")?)?;
    }
    Ok(events)
}

#[test]
fn masters_get_their_acls_one_by_one_and_callers_without_a_proof_have_no_name() -> Result<()> {
    let mut cluster = Cluster::builder().master_flag("--follower_mode=proxy").start()?;
    let former = Subscriber::open_with_leader(&mut cluster, &framework("without-principal"))?.framework_id()?;
    let rules = json!([
        {"principals": {"values": [ADMIN]}, "roles": {"type": "ANY"}},
        {"principals": {"type": "NONE"}, "roles": {"values": [ROLE]}},
    ]);
    let acls = json!({"update_weights": rules, "register_frameworks": rules});
    for index in 0..3 {
        let audit_log = audit_file(&cluster, index).display().to_string();
        cluster.masters[index].set_env("MESOS_ACLS", &acls.to_string());
        cluster.masters[index].set_env("MESOS_AUDIT_LOG", &audit_log);
        cluster.restart_master(index)?;
        cluster.wait_until_follows(index)?;
        wait_until("status says whether the ACLs differ", PATIENCE, || {
            let status = Command::new(binary()?)
                .args(["status", "--master", &cluster.addresses()])
                .output()?;
            let names_acls = String::from_utf8([status.stdout, status.stderr].concat())?.contains("--acls=");
            Ok(if index < 2 { names_acls } else { status.status.success() })
        })?;
    }
    check_adoption(&mut cluster, &former)?;
    check_audit_log(&mut cluster)?;
    cluster.passed()
}

fn audit_file(cluster: &Cluster, index: usize) -> PathBuf {
    cluster.folder().join(format!("{index}.audit"))
}

/// A framework without a principal goes only to one who may have its roles. Nothing is proved here, so claims count.
fn check_adoption(cluster: &mut Cluster, id: &Value) -> Result<()> {
    for (principal, expected) in [("stranger", "ERROR"), (ADMIN, "SUBSCRIBED")] {
        let mut info = framework("adopted");
        (info["id"], info["principal"], info["roles"]) = (id.clone(), json!(principal), json!(["other"]));
        let (_, first) = Subscriber::open_with_leader(cluster, &info)?.wait_for("an event", 0, |_| true)?;
        ensure!(
            first["type"] == expected && first.to_string().contains(&id_text(id)?),
            "{first}"
        );
    }
    Ok(())
}

/// Calls through a follower, with a header that nobody checks; the leader's file is rotated before each.
fn check_audit_log(cluster: &mut Cluster) -> Result<()> {
    act_as(Some(ADMIN));
    for (role, status) in [(ROLE, 403), ("other", 200)] {
        let leader = cluster.wait_for_leader()?;
        let file = audit_file(cluster, leader);
        fs::rename(&file, file.with_extension("1"))?;
        let weights = json!([{"role": role, "weight": 2.0}]);
        let (response, _) = Master
            .send("PUT", "/weights", &weights)
            .open(cluster.port((leader + 1) % 3))?;
        ensure!(response.status == status, "{response:?}");
        let line = wait_for("the call is in a new file", PATIENCE, || {
            Ok(audit_lines(&file)?
                .into_iter()
                .find(|line| line["call"] == "UPDATE_WEIGHTS"))
        })?;
        let expected = json!({"time": line["time"], "principal": null, "peer": line["peer"], "forwarded_for": "127.0.0.1",
            "call": "UPDATE_WEIGHTS", "object": {"weights": weights}, "allowed": status == 200, "status": status});
        ensure!(
            line == expected && line["peer"].to_string().contains("127.0.0.1:"),
            "{line}"
        );
    }
    Ok(())
}

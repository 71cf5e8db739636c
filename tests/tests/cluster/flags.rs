//! Flags of Apache Mesos that change what masters and agents do.

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE as TIMEOUT};
use cluster_tests::scripted_agent::{ScriptedAgent, scalar};
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use cluster_tests::{http, master, processes};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::domains::{offered_hosts, printed, start_all, wait_for_status};

fn task(offer: &Value, id: &str, command: &str) -> Value {
    json!({"name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"],
           "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)], "command": {"value": command}})
}

fn count(port: u16, call: &str, list: &str) -> Result<usize> {
    Ok(master::operator(port, call)?[list].as_array().map_or(0, Vec::len))
}

#[test]
fn the_whitelist_the_minimum_and_the_gpu_filter_decide_what_is_offered() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(0).lay_out()?;
    let file = cluster.folder().join("whitelist");
    fs::write(&file, "gpu\ndisk\nsmall\n")?;
    for (flag, value) in [
        ("whitelist", format!("file://{}", file.display()).as_str()),
        ("min_allocatable_resources", "cpus:1;mem:256|disk:1000"),
        ("filter_gpu_resources", "false"),
        ("fair_sharing_excluded_resource_names", "gpus"),
    ] {
        cluster.masters[0].set_flag(flag, value);
    }
    let port = start_all(&mut cluster, 0)?;
    let usual = [scalar("cpus", 1.0), scalar("mem", 256.0)];
    let mut agents = Vec::new();
    for (name, resources) in [
        ("unlisted", json!(usual)),
        ("small", json!([scalar("cpus", 4.0), scalar("mem", 128.0)])),
        ("disk", json!([scalar("disk", 1000.0)])),
        ("gpu", json!([usual[0], usual[1], scalar("gpus", 1.0)])),
    ] {
        let mut agent = ScriptedAgent::new(port, name)?;
        agent.description["slave"]["resources"] = resources;
        agent.register()?;
        agents.push(agent);
    }
    let framework = Subscriber::open(port, &framework_info("any"))?;
    assert_eq!(offered_hosts(&framework, 2)?, ["disk", "gpu"]);
    let explanation = printed(&cluster, &["explain", "--resources=cpus:1"])?;
    ensure!(explanation.contains("--whitelist"), "{explanation}");

    fs::write(&file, "unlisted")?;
    assert_eq!(offered_hosts(&framework, 3)?, ["disk", "gpu", "unlisted"]);
    fs::remove_file(&file)?;
    wait_for_status(&cluster, "the last list stays in force")?;
    cluster.passed()
}

#[test]
fn masters_with_different_flags_agree_and_a_size_applies_once_all_have_it() -> Result<()> {
    let mut cluster = Cluster::builder()
        .agents(0)
        .master_flag("--weights=web=3,batch=0.5")
        .lay_out()?;
    for master in &mut cluster.masters[..2] {
        master.set_flag("max_completed_frameworks", "1");
    }
    let port = start_all(&mut cluster, 0)?;
    for name in ["a", "b", "c"] {
        Subscriber::open(port, &framework_info(name))?.accepted(json!({"type": "TEARDOWN"}))?;
    }
    wait_for_status(&cluster, "--max_completed_frameworks differs between the masters")?;
    wait_for_status(&cluster, "status    healthy")?;
    assert_eq!(count(port, "GET_FRAMEWORKS", "completed_frameworks")?, 3);

    for index in 0..3 {
        cluster.masters[index].kill9()?;
        cluster.masters[index].set_flag("max_completed_frameworks", "1");
        cluster.masters[index].set_flag("weights", "web=7");
        cluster.restart_master(index)?;
    }
    wait_until("the history shrinks", TIMEOUT, || {
        Ok(count(cluster.leader_port()?, "GET_FRAMEWORKS", "completed_frameworks")? == 1)
    })?;
    wait_for_status(&cluster, "status    healthy")?;
    let weights = master::operator(cluster.leader_port()?, "GET_WEIGHTS")?;
    assert_eq!(
        weights["weight_infos"],
        json!([{"role": "batch", "weight": 0.5}, {"role": "web", "weight": 3.0}])
    );
    cluster.passed()
}

#[test]
fn a_mistake_in_a_restriction_keeps_the_master_from_starting() -> Result<()> {
    cluster_tests::site::Site::new()?.run(
        r#"refuses() { fails_with "$1" timeout 60 mesoraft master --ip=$NET.1 --initial_cluster=1=$NET.1:5150 --work_dir=data "${@:2}"; }
        refuses 'unknown entry "run_task"' --acls='{"run_task": []}'
        refuses '"/staet" matches no endpoint' --firewall_rules='{"disabled_endpoints": {"paths": ["/staet"]}}'
        refuses '"paths" occurs twice' --firewall_rules='{"disabled_endpoints": {"paths": ["/state"], "paths": []}}'
        refuses 'limits.0..qsp' --rate_limits='{"limits": [{"principal": "a", "qsp": 1}]}'
        refuses 'whitelist.*cannot read' --whitelist=missing
        MESOS_AUTHENTICATE_AGENT=true refuses 'correct it to MESOS_AUTHENTICATE_AGENTS'"#,
    )
    .map(drop)
}

#[test]
fn settings_work_as_meant_or_are_named_in_the_status() -> Result<()> {
    let mut cluster = Cluster::builder()
        .agents(1)
        .master_flag("--weights=web=3;batch=1")
        .master_flag(r#"--firewall_rules={"disabled_endpoints":{"paths":["/files/*","/profiler/start"]}}"#)
        .agent_flag("--hostname=web-2")
        .agent_flag(r#"--default_container_info={"type":"MESOS","hostnme":"a"}"#)
        .lay_out()?;
    let file = cluster.folder().join("whitelist");
    let texts = ["web-1\rweb-2\r", "# hosts\r\nweb-2, web-1", "web-*\nweb-2\n"];
    for (master, text) in cluster.masters.iter_mut().zip(texts) {
        let file = file.with_extension(master.name());
        fs::write(&file, text)?;
        master.set_flag("whitelist", &file.display().to_string());
    }
    let port = start_all(&mut cluster, 1)?;
    assert_eq!(
        offered_hosts(&Subscriber::open(port, &framework_info("any"))?, 1)?,
        ["web-2"]
    );
    assert_eq!(count(port, "GET_WEIGHTS", "weight_infos")?, 2);
    assert_eq!(http::get(port, "/files/browse?path=/", TIMEOUT)?.status, 403);
    for words in [
        r#""/profiler/start" matches no endpoint"#,
        r#"--default_container_info: "hostnme" is ignored"#,
        r#""web-*" is not a host name"#,
        "--whitelist differs between the masters",
    ] {
        wait_for_status(&cluster, words)?;
    }
    fs::write(file.with_extension(cluster.masters[2].name()), "web-1\nweb-2\n")?;
    wait_until("the whitelists agree", TIMEOUT, || {
        Ok(!printed(&cluster, &["status"])?.contains("--whitelist"))
    })?;
    cluster.passed()
}

#[test]
fn a_gone_agent_is_forgotten_after_its_maximum_age() -> Result<()> {
    let builder = Cluster::builder()
        .masters(1)
        .agents(0)
        .master_flag("--registry_gc_interval=1secs");
    let mut cluster = builder.master_flag("--registry_max_agent_age=5secs").start()?;
    let port = cluster.leader_port()?;
    let mut agent = ScriptedAgent::new(port, "old")?;
    agent.register()?;
    let call = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": {"agent_id": agent.id()}});
    ensure!(http::post_json(port, "/api/v1", &call, &[])?.status == 200);
    let path = format!("/ui/agent?id={}", agent.id()["value"].as_str().context("no id")?);
    ensure!(http::get(port, &path, TIMEOUT)?.status == 200);
    wait_until("it is forgotten", TIMEOUT, || {
        Ok(http::get(port, &path, TIMEOUT)?.status == 404)
    })?;
    cluster.passed()
}

#[test]
fn firewall_rules_host_names_and_reloaded_acls_apply_to_masters_and_agents() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).lay_out()?;
    let acls = cluster.folder().join("acls.json");
    fs::write(&acls, "{}")?;
    for node in cluster.masters.iter_mut().chain(&mut cluster.agents) {
        node.set_flag(
            "firewall_rules",
            r#"{"disabled_endpoints": {"paths": ["/files/browse", "/state"]}}"#,
        );
        node.set_flag("acls", &acls.display().to_string());
        node.remove_flag("hostname");
        node.set_flag("hostname_lookup", "true");
    }
    let port = start_all(&mut cluster, 1)?;
    assert_eq!(
        master::operator(port, "GET_MASTER")?["master_info"]["hostname"],
        "localhost"
    );
    assert_eq!(
        master::operator(port, "GET_AGENTS")?["agents"][0]["agent_info"]["hostname"],
        "localhost"
    );
    let denial = r#"{"get_endpoints": [{"principals": {"type": "ANY"}, "paths": {"type": "NONE"}}]}"#;
    for (node, port) in [(&cluster.masters[0], port), (&cluster.agents[0], cluster.agent_port(0))] {
        for path in ["/files/browse?path=/", "/state"] {
            let response = http::get(port, path, TIMEOUT)?;
            ensure!(
                response.status == 403 && response.text().contains("is disabled"),
                "{path}"
            );
        }
        ensure!(http::get(port, "/metrics/snapshot", TIMEOUT)?.status == 200);
        for (content, line) in [(denial, "SIGHUP handled"), ("{", "keeping the previous ones")] {
            fs::write(&acls, content)?;
            processes::signal(node.pid().context("not running")?, Signal::SIGHUP)?;
            wait_until(line, TIMEOUT, || Ok(node.log_text().contains(line)))?;
            ensure!(http::get(port, "/metrics/snapshot", TIMEOUT)?.status == 403);
        }
    }
    cluster.passed()
}

#[test]
fn firewall_rules_apply_to_streamed_requests() -> Result<()> {
    let rules = r#"--firewall_rules={"disabled_endpoints": {"paths": ["/api/v1"]}}"#;
    let cluster = Cluster::builder().masters(1).agents(1).agent_flag(rules).start()?;
    let streamed = [("Content-Type", "application/recordio")];
    let response = http::request(cluster.agent_port(0), "POST", "/api/v1", &streamed, b"2\n{}", TIMEOUT)?;
    let text = response.text();
    ensure!(response.status == 403 && text.contains("is disabled"), "{text}");
    cluster.passed()
}

#[test]
fn root_is_rejected_as_the_user_of_a_task_and_a_framework_has_its_metrics() -> Result<()> {
    let builder = Cluster::builder().masters(1).agents(1).agent_flag("--no-switch_user");
    let mut cluster = builder.master_flag("--no-root_submissions").start()?;
    let (port, mut info) = (cluster.leader_port()?, framework_info("my web"));
    info["user"] = json!("nobody");
    let framework = Subscriber::open(port, &info)?;
    let (position, offer) = framework.wait_for_offer(0)?;
    let mut as_root = task(&offer, "as-root", "true");
    as_root["command"]["user"] = json!("root");
    framework.launch(&offer, &json!([as_root, task(&offer, "plain", "true")]))?;
    assert_eq!(
        framework.follow("as-root", "TASK_ERROR", position)?.1["reason"],
        "REASON_TASK_UNAUTHORIZED"
    );
    framework.follow("plain", "TASK_FINISHED", position)?;
    let id = framework.framework_id()?;
    framework.accepted(json!({"type": "TEARDOWN"}))?;

    let prefix = format!("master/frameworks/my%20web/{}/", id["value"].as_str().context("no id")?);
    let metrics = http::get(port, "/metrics/snapshot", TIMEOUT)?.json()?;
    let keys = metrics.as_object().context("not an object")?.keys();
    assert_eq!(keys.filter(|key| key.starts_with(&prefix)).count(), 61);
    for (key, value) in [
        ("subscribed", 0.0),
        ("calls/subscribe", 1.0),
        ("calls/accept", 1.0),
        ("events/subscribed", 1.0),
        ("offers/accepted", 1.0),
        ("operations/launch", 1.0),
        ("tasks/terminal/task_finished", 1.0),
        ("tasks/terminal/task_error", 1.0),
    ] {
        assert_eq!(metrics[format!("{prefix}{key}")], value, "{key}");
    }
    let text = http::get(port, "/metrics", TIMEOUT)?.text();
    ensure!(text.contains("framework=\"my web\""), "the name is no label");
    cluster.passed()
}

#[test]
fn tasks_get_the_default_container_and_cleanup_kills_them_and_frees_the_work_directory() -> Result<()> {
    let limit = json!({"type": "RLMT_NOFILE", "soft": 77, "hard": 77});
    let container = json!({"type": "MESOS", "rlimit_info": {"rlimits": [limit]}});
    let builder = Cluster::builder().masters(1).agents(1);
    let mut cluster = builder
        .agent_flag(&format!("--default_container_info={container}"))
        .start()?;
    let port = cluster.leader_port()?;
    let framework = Subscriber::open(port, &framework_info("any"))?;
    let (position, offer) = framework.wait_for_offer(0)?;
    let note = |name: &str| {
        format!(
            "echo $(ulimit -n) $$ > {}/{name}; exec sleep 600",
            cluster.folder().display()
        )
    };
    let (mut own, mut custom) = (
        task(&offer, "own", &note("own")),
        task(&offer, "custom", &note("custom")),
    );
    own["container"] = json!({"type": "MESOS"});
    let command = custom.as_object_mut().and_then(|task| task.remove("command"));
    custom["executor"] = json!({"executor_id": {"value": "custom"}, "command": command});
    framework.launch(&offer, &json!([task(&offer, "default", &note("default")), own, custom]))?;
    framework.follow("default", "TASK_RUNNING", position)?;
    let mut pids = Vec::new();
    for (name, is_limited) in [("default", true), ("own", false), ("custom", true)] {
        let read = || fs::read_to_string(cluster.folder().join(name));
        wait_until(name, TIMEOUT, || Ok(read()?.ends_with('\n')))?;
        let text = read()?;
        let (files, pid) = text.trim().split_once(' ').context("no pid")?;
        assert_eq!(files == "77", is_limited, "{name}");
        pids.push(format!("/proc/{pid}/cwd"));
    }

    let agent = &mut cluster.agents[0];
    agent.kill9()?;
    agent.set_flag("attributes", "rack:changed");
    agent.set_flag("recover", "cleanup");
    agent.start()?;
    ensure!(agent.wait_for_exit(TIMEOUT)?.success());
    ensure!(pids.iter().all(|path| fs::read_link(path).is_err()), "a task is left");
    agent.remove_flag("recover");
    agent.start()?;
    wait_until("a new agent registers", TIMEOUT, || {
        Ok(master::active_agents(port)?
            .iter()
            .any(|id| offer["agent_id"]["value"] != **id))
    })?;
    cluster.passed()
}

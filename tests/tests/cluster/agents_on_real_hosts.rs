//! What happens to agents and their machines: ids of tasks are used again, addresses change, flags are written in another way, and somebody
//! collects figures.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::journal::{starts, wait_for_starts};
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use cluster_tests::{http, master};
use serde_json::{Value, json};

const RESOURCES: &str = r#"[{"name":"ports","type":"RANGES","ranges":{"range":[{"begin":31005,"end":31009},{"begin":31000,"end":31004}]}},
    {"name":"cpus","type":"SCALAR","scalar":{"value":2}},{"name":"mem","type":"SCALAR","scalar":{"value":256}},
    {"name":"disk","type":"SCALAR","scalar":{"value":100}},{"name":"bugs","type":"SET","set":{"item":["b","a"]},"role":"debug"}]"#;
const SAME_RESOURCES: &str = "bugs(debug):{a,b};disk:100;mem:256;cpus:2;ports:[31000-31006,31005-31009]";

/// Of what mesos_exporter asks an agent for, one of each kind.
const EXPORTED: [&str; 9] = [
    "slave/cpus_used",
    "slave/disk_revocable_total",
    "slave/executors_preempted",
    "slave/executors_terminating",
    "slave/registered",
    "slave/tasks_error",
    "slave/uptime_secs",
    "slave/valid_framework_messages",
    "system/load_1min",
];

fn task(offer: &Value, id: &str, command: &str) -> Value {
    let scalar = |name: &str, value: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    json!({
        "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"], "command": {"value": command},
        "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)],
    })
}

fn read(port: u16, path: &str) -> Result<Value> {
    http::get(port, path, http::TIMEOUT)?.json()
}

fn check_figures(port: u16, executor: &str) -> Result<()> {
    for path in ["/monitor/statistics", "/slave(1)/containers"] {
        let containers = read(port, path)?;
        let row = &containers[0];
        ensure!(
            row["executor_id"] == executor && row["source"].is_string(),
            "{path}: {containers}"
        );
        let processor = &row["statistics"]["cpus_user_time_secs"];
        ensure!(processor.is_number(), "{path}: {containers}");
    }
    let snapshot = read(port, "/metrics/snapshot")?;
    for name in EXPORTED {
        ensure!(snapshot[name].is_number(), "no {name}: {snapshot}");
    }
    ensure!(snapshot["slave/tasks_finished"] == 2.0, "{snapshot}");
    let text = http::get(port, "/metrics", http::TIMEOUT)?.text();
    ensure!(text.contains("\nmesoraft_slave_tasks_finished_total 2\n"), "{text}");
    Ok(())
}

#[test]
fn an_agent_goes_on_as_the_same_whatever_its_host_and_its_users_do() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).lay_out()?;
    cluster.agents[0].set_flag("resources", RESOURCES);
    cluster.masters[0].start()?;
    cluster.wait_for_leader()?;
    cluster.agents[0].start()?;
    cluster.wait_for_agents(1)?;
    let pids = cluster.folder().join("pids");
    std::fs::create_dir(&pids)?;
    let framework = Subscriber::open(cluster.port(0), &framework_info("again"))?;

    // An id may be used again once its task has ended.
    let mut seen = 0;
    for _ in 0..2 {
        let (next, offer) = framework.wait_for_offer(seen)?;
        let before = framework.events().len();
        let note = format!("touch {}/short.$$", pids.display());
        framework.launch(&offer, &json!([task(&offer, "short", &note)]))?;
        framework.follow("short", "TASK_FINISHED", before)?;
        seen = next;
    }
    ensure!(starts(&pids, "short")?.len() == 2, "one launch was not started");

    let (next, offer) = framework.wait_for_offer(seen)?;
    let command = format!("touch {}/long.$$; exec sleep 100000", pids.display());
    framework.launch(&offer, &json!([task(&offer, "long", &command)]))?;
    let (position, _) = framework.follow("long", "TASK_RUNNING", next)?;
    check_figures(cluster.agent_port(0), "long")?;

    // Its machine comes back with another address, and somebody has written its flags anew.
    let before = master::active_agents(cluster.port(0))?;
    cluster.agents[0].kill9()?;
    cluster.agents[0].set_flag("ip", "127.0.0.2");
    cluster.agents[0].set_flag("resources", SAME_RESOURCES);
    cluster.agents[0].start()?;
    wait_until("the agent is back from its new address", PATIENCE, || {
        let slaves = read(cluster.port(0), "/slaves")?;
        let agent = &slaves["slaves"][0];
        let pid = agent["pid"].as_str().context("an agent without a pid")?;
        Ok(pid.contains("@127.0.0.2:") && agent["active"] == true)
    })?;
    ensure!(master::active_agents(cluster.port(0))? == before, "it got another id");
    let process = wait_for_starts(&pids, "long")?;
    ensure!(
        process.len() == 1 && process[0].is_alive(),
        "its task did not go on: {process:?}"
    );
    framework.accepted(json!({"type": "KILL", "kill": {"task_id": {"value": "long"}}}))?;
    framework.follow("long", "TASK_KILLED", position)?;
    cluster.passed()
}

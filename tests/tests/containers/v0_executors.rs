//! Executors on mesos-go's v0 driver; see `tests/clients/mesos-go/v0-executor`.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::containers::{Host, Stage, resources, shell_task};
use cluster_tests::framework::mesos_go;
use cluster_tests::image::Layer;
use cluster_tests::processes;
use cluster_tests::subscriber::framework_info;
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

const EXECUTOR: &str = "legacy";

fn task(id: &str) -> Result<Value> {
    let amounts = resources(&[("cpus", 0.1), ("mem", 64.0), ("disk", 10.0)]);
    let executor = json!({
        "type": "CUSTOM", "executor_id": {"value": EXECUTOR}, "resources": amounts,
        "command": {"shell": false, "value": mesos_go("v0-executor")?},
    });
    Ok(json!({"name": id, "task_id": {"value": id}, "resources": amounts, "executor": executor}))
}

fn finish(stage: &Stage, task: &str) -> Result<()> {
    Ok(std::fs::write(stage.sandbox(EXECUTOR)?.join(task), "")?)
}

fn until_printed(stage: &Stage, line: &str) -> Result<()> {
    wait_until(&format!("the executor prints {line:?}"), PATIENCE, || {
        Ok(stage.read(EXECUTOR, "stdout")?.lines().any(|it| it == line))
    })
}

#[test]
#[ignore = "needs Go"]
fn a_v0_executor_without_tls_runs_tasks_across_a_restart_of_an_agent_with_tls() -> Result<()> {
    // Only the master accepts plain text from anybody: the scheduler has no TLS.
    let cluster = Cluster::builder().masters(1).agents(1).tls();
    let mut stage = Stage::new(cluster.master_flag("--ssl_support_downgrade=true").start()?)?;
    stage.launch(&[
        task("killed")?,
        task("offline")?,
        shell_task("ip", "echo $LIBPROCESS_IP"),
    ])?;
    assert_eq!(stage.output("ip")?, "127.0.0.1\n");
    let running = stage.until("killed", "TASK_RUNNING")?;
    ensure!(running["source"] == "SOURCE_EXECUTOR", "{running}");
    stage.until("offline", "TASK_RUNNING")?;
    until_printed(&stage, "registered legacy of containers")?;

    let message = json!({"agent_id": running["agent_id"], "executor_id": {"value": EXECUTOR}, "data": "cGluZw=="});
    stage
        .scheduler
        .accepted(json!({"type": "MESSAGE", "message": message}))?;
    let (_, echo) = stage.scheduler.wait_for_type("MESSAGE", 0)?;
    ensure!(echo["message"] == message, "{echo}");

    stage.kill_agent()?;
    finish(&stage, "offline")?;
    until_printed(&stage, "disconnected")?;
    stage.start_agent()?;
    until_printed(&stage, "reregistered")?;
    stage.until("offline", "TASK_FINISHED")?;
    stage.kill("killed")?;
    stage.until("killed", "TASK_KILLED")?;

    let (mut member, mut executor) = (shell_task("member", "true"), task("any")?["executor"].take());
    member["agent_id"] = stage.agent_id()?;
    executor["framework_id"] = stage.scheduler.framework_id()?;
    let group = json!({"executor": executor, "task_group": {"tasks": [member]}});
    stage.accept(&[json!({"type": "LAUNCH_GROUP", "launch_group": group})])?;
    let failed = stage.until("member", "TASK_FAILED")?;
    ensure!(failed["message"] == "A v0 executor cannot run task groups", "{failed}");

    // The agent learns of the last update and of the executor's exit at the same time.
    stage.launch(&[task("last")?])?;
    stage.until("last", "TASK_RUNNING")?;
    stage.cluster.agents[0].pause()?;
    finish(&stage, "last")?;
    let sandbox = stage.sandbox(EXECUTOR)?;
    wait_until("the executor exits", PATIENCE, || {
        Ok(processes::tasks_below(&sandbox).is_empty())
    })?;
    stage.cluster.agents[0].resume()?;
    stage.until("last", "TASK_FINISHED")?;
    let (_, exit) = stage.scheduler.wait_for_type("FAILURE", 0)?;
    ensure!(exit["failure"]["status"] == 0, "{exit}");
    stage.passed()
}

#[test]
#[ignore = "needs Go"]
fn a_v0_executor_cannot_bypass_executor_authentication_unless_its_framework_is_exempt() -> Result<()> {
    let cluster = Cluster::builder().masters(1).agents(1);
    let mut stage = Stage::new(cluster.agent_flag("--authenticate_http_executors").start()?)?;
    stage.launch(&[task("rejected")?])?;
    let failed = stage.until("rejected", "TASK_FAILED")?;
    ensure!(
        failed["message"].to_string().contains("authentication token"),
        "{failed}"
    );
    let output = stage.read(EXECUTOR, "stdout")?;
    ensure!(output == "DRIVER_STOPPED\n", "{output}");
    ensure!(stage.cluster.agents[0].log_text().contains("rejected a v0 executor"));

    let mut info = framework_info("containers");
    (info["id"], info["roles"]) = (stage.scheduler.framework_id()?, json!(["apps"]));
    info["labels"] = json!({"labels": [{"key": "mesoraft.executor_tokens", "value": "false"}]});
    let update = json!({"type": "UPDATE_FRAMEWORK", "update_framework": {"framework_info": info}});
    assert_eq!(stage.scheduler.call(update)?.status, 200);
    let mut exempt = task("exempt")?;
    exempt["executor"]["executor_id"]["value"] = json!("exempt");
    stage.launch(&[exempt])?;
    stage.until("exempt", "TASK_RUNNING")?;
    stage.passed()
}

#[test]
#[ignore = "needs root, containerd and Go"]
fn a_v0_executor_in_a_bridged_container_reconnects_and_shuts_down() -> Result<()> {
    let host = Host::enter()?;
    let layer = Layer::of_programs(&[("executor", &mesos_go("v0-executor")?)])?;
    host.registry
        .push("executor:1", &[&layer], &json!({"Entrypoint": ["/bin/executor"]}))?;
    let mut stage = Stage::on(&host, &[])?;
    let mut task = task("bridged")?;
    let docker = json!({"image": host.registry.image("executor:1"), "network": "BRIDGE"});
    task["executor"]["container"] = json!({"type": "DOCKER", "docker": docker});
    task["executor"]["command"] = json!({"shell": false});
    stage.launch(&[task])?;
    let running = stage.until("bridged", "TASK_RUNNING")?;
    stage.kill_agent()?;
    stage.start_agent()?;
    until_printed(&stage, "reregistered")?;
    let shutdown = json!({"agent_id": running["agent_id"], "executor_id": {"value": EXECUTOR}});
    stage
        .scheduler
        .accepted(json!({"type": "SHUTDOWN", "shutdown": shutdown}))?;
    until_printed(&stage, "DRIVER_STOPPED")?;
    stage.scheduler.wait_for_type("FAILURE", 0)?;
    stage.passed()?;
    host.passed();
    Ok(())
}

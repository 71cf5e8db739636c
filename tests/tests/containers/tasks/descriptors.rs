//! Agents without file descriptors.

use super::disk::WAIT_FOR_GO;
use super::*;

fn set_limit(stage: &Stage, open_files: usize) -> Result<()> {
    let pid = stage.cluster.agents[0].pid().expect("the agent runs");
    sh(Path::new("/"), &format!("prlimit --pid={pid} --nofile={open_files}:"))
}

#[test]
fn idle_clients_give_way_and_no_task_is_lost_while_descriptors_are_exhausted() -> Result<()> {
    let mut stage = stage(&[])?;
    stage.launch(&["ends", "killed"].map(|id| shell_task(id, WAIT_FOR_GO)))?;
    for id in ["ends", "killed"] {
        stage.until(id, "TASK_RUNNING")?;
    }
    set_limit(&stage, 3)?;
    sh(&stage.sandbox("ends")?, "touch go")?;
    stage.kill("killed")?;
    wait_until("the agent waits", PATIENCE, || {
        Ok(stage.cluster.agents[0]
            .log_text()
            .contains("waits for file descriptors"))
    })?;
    set_limit(&stage, 128)?;
    stage.until("ends", "TASK_FINISHED")?;
    stage.until("killed", "TASK_KILLED")?;

    let connect = |_| http::connect(stage.cluster.agent_port(0), PATIENCE);
    let idle = (0..200).map(connect).collect::<Result<Vec<_>>>()?;
    ensure!(agent_json(&stage, "/metrics/snapshot")?["slave/registered"] == 1.0);
    drop(idle);
    stage.passed()
}

//! Disk quotas, and agents whose disk fills up.

use super::*;

pub(super) const WAIT_FOR_GO: &str = "until [ -e go ]; do sleep 0.05; done";

/// Runs a test with an agent whose work directory is a file system of 50 MB.
pub(super) fn on_small_disk(flag: &str, test: impl FnOnce(&mut Stage, &Path) -> Result<()>) -> Result<()> {
    enter_mount_namespace()?;
    let builder = Cluster::builder().masters(1).agents(1);
    let mut cluster = builder
        .agent_flag("--disk_watch_interval=100ms")
        .agent_flag(flag)
        .lay_out()?;
    let work_dir = cluster.folder().join("agent-1");
    sh(
        cluster.folder(),
        "mkdir -p agent-1; mount -t tmpfs -o size=50m none agent-1",
    )?;
    cluster.masters[0].start()?;
    cluster.wait_for_leader()?;
    let mut stage = Stage::new(cluster)?;
    stage.start_agent()?;
    test(&mut stage, &work_dir)?;
    stage.kill_agent()?;
    sh(stage.cluster.folder(), "umount -l agent-1")?;
    stage.passed()
}

#[test]
#[ignore = "needs root"]
fn old_sandboxes_are_removed_when_the_headroom_is_used() -> Result<()> {
    on_small_disk("--gc_disk_headroom=0.5", |stage, work_dir| {
        let writing = |id, rest| shell_task(id, &format!("head -c 15M /dev/zero > data; {rest}"));
        stage.launch(&[writing("old", "true")])?;
        stage.until("old", "TASK_FINISHED")?;
        wait_until("the maximum age has shrunk", PATIENCE, || {
            let age = agent_json(stage, "/metrics/snapshot")?["slave/executor_directory_max_allowed_age_secs"].as_f64();
            Ok(age.is_some_and(|age| (0.1..0.2).contains(&(age / 604_800.0))))
        })?;
        let (old, former) = (stage.sandbox("old")?, work_dir.join("slaves/former-S0"));
        std::fs::create_dir(&former)?;
        stage.launch(&[writing("live", WAIT_FOR_GO)])?;
        wait_until("old sandboxes are gone", PATIENCE, || {
            Ok(!old.exists() && !former.exists())
        })?;
        sh(&stage.sandbox("live")?, "test -s data; touch go")?;
        stage.until("live", "TASK_FINISHED").map(drop)
    })
}

#[test]
#[ignore = "needs root"]
fn the_agent_outlasts_a_full_disk() -> Result<()> {
    on_small_disk("--gc_disk_headroom=0.1", |stage, work_dir| {
        stage.launch(&[shell_task("bystander", "exec sleep 100")])?;
        stage.until("bystander", "TASK_RUNNING")?;
        stage.launch(&[shell_task("greedy", "cat /dev/zero > data; exit 7")])?;
        ensure_fails(stage, "greedy", "Command exited with status 7")?;
        wait_until("its sandbox is gone", PATIENCE, || Ok(stage.sandbox("greedy").is_err()))?;

        // Nothing that the agent may remove is left, not even its reserve.
        stage.kill_agent()?;
        sh(
            work_dir,
            "rm meta/reserve; cat /dev/zero > foreign 2> /dev/null || true",
        )?;
        stage.cluster.agents[0].start()?;
        wait_until("the agent waits for space", PATIENCE, || {
            stage.kill("bystander")?;
            Ok(stage.cluster.agents[0].log_text().contains("the disk is full"))
        })?;
        sh(work_dir, "rm foreign")?;
        stage.until("bystander", "TASK_KILLED")?;
        stage.launch(&[shell_task("next", "true")])?;
        stage.until("next", "TASK_FINISHED").map(drop)
    })
}

#[test]
#[ignore = "needs root"]
fn a_task_that_takes_every_free_inode_can_be_killed() -> Result<()> {
    on_small_disk("--gc_disk_headroom=0.1", |stage, work_dir| {
        sh(work_dir, "mount -o remount,nr_inodes=2000 .")?;
        let greedy = "n=0; while :; do true > f$n && n=$((n + 1)); done 2> /dev/null";
        stage.launch(&[shell_task("greedy", &format!("{WAIT_FOR_GO}; {greedy}"))])?;
        stage.until("greedy", "TASK_RUNNING")?;
        sh(&stage.sandbox("greedy")?, "touch go")?;
        let until_full = |stage: &Stage, value: f64| {
            wait_until(&format!("slave/disk_full is {value}"), PATIENCE, || {
                Ok(agent_json(stage, "/metrics/snapshot")?["slave/disk_full"] == value)
            })
        };
        until_full(stage, 1.0)?;
        stage.kill("greedy")?;
        stage.until("greedy", "TASK_KILLED")?;
        until_full(stage, 0.0)?;
        stage.launch(&[shell_task("next", "true")])?;
        stage.until("next", "TASK_FINISHED").map(drop)
    })
}

#[test]
fn a_container_that_exceeds_its_disk_quota_is_killed() -> Result<()> {
    let mut stage = stage(&["--enforce_container_disk_quota", "--container_disk_watch_interval=50ms"])?;
    let writing = |id, file, disk| {
        let command =
            format!("head -c 2M /dev/urandom > {file}; {WAIT_FOR_GO}; head -c 10M /dev/urandom >> {file}; sleep 100");
        sized(id, &command, &[("cpus", 0.1), ("mem", 64.0), ("disk", disk)])
    };
    let mut reserved = resources(&[("disk", 1.0)]).remove(0);
    reserved["reservations"] = json!([{"type": "DYNAMIC", "role": "apps"}]);
    let mut volume = reserved.clone();
    volume["disk"] = json!({"persistence": {"id": "v"}, "volume": {"container_path": "v", "mode": "RW"}});
    let mut stateful = writing("stateful", "v/data", 100.0);
    stateful["resources"][2] = volume.clone();
    stateful["agent_id"] = stage.agent_id()?;
    stage.accept(&[
        json!({"type": "RESERVE", "reserve": {"resources": [reserved]}}),
        json!({"type": "CREATE", "create": {"volumes": [volume]}}),
        json!({"type": "LAUNCH", "launch": {"task_infos": [stateful]}}),
    ])?;
    stage.launch(&[writing("over", "data", 1.0)])?;
    for id in ["stateful", "over"] {
        let status = ensure_fails(&mut stage, id, "exceeds quota (1MB)")?;
        assert_eq!(status["reason"], "REASON_CONTAINER_LIMITATION_DISK");
        assert_eq!(status["limitation"]["resources"][0]["name"], "disk");
    }

    // The executor adds 10 MB.
    stage.launch_group("pod", None, &[writing("member", "data", 1.0)])?;
    wait_until("the group's usage is reported", PATIENCE, || {
        let usage = &agent_json(&stage, "/monitor/statistics")?[0]["statistics"];
        Ok(usage["disk_limit_bytes"] == 11 << 20 && usage["disk_used_bytes"].as_u64() >= Some(2 << 20))
    })?;
    sh(&stage.sandbox("pod")?, "touch tasks/member/go")?;
    ensure_fails(&mut stage, "member", "exceeds quota (11MB)")?;
    stage.passed()
}

//! Memory limits and CPU caps, on the host's version of cgroups.

use std::path::PathBuf;

use anyhow::Context;

use super::*;

const USE_100_MB: &str = "exec dd if=/dev/zero of=/dev/null bs=100M count=1";

/// The cgroup of a running task in the hierarchy of the CPU controller.
fn cpu_cgroup(stage: &mut Stage, task: &str) -> Result<PathBuf> {
    let status = stage.until(task, "TASK_RUNNING")?;
    let groups = std::fs::read_to_string(format!("/proc/{}/cgroup", status["container_status"]["executor_pid"]))?;
    let own = groups.lines().filter(|line| line.contains("/mesoraft-agent-"));
    let (controllers, path) = own
        .filter_map(|line| line.split_once(':')?.1.split_once(':'))
        .find(|(controllers, _)| controllers.split(',').any(|name| matches!(name, "cpu" | "")))
        .context("the task has no cgroup")?;
    Ok(format!("/sys/fs/cgroup/{controllers}{path}").into())
}

fn cpu_quota(group: &Path) -> Result<Option<u32>> {
    let read = |file| std::fs::read_to_string(group.join(file));
    let text = read("cpu.max").or_else(|_| read("cpu.cfs_quota_us"))?;
    Ok(text.split_whitespace().next().and_then(|micros| micros.parse().ok()))
}

#[test]
#[ignore = "needs root and cgroups"]
fn members_of_a_task_group_share_their_limits_unless_they_opt_out() -> Result<()> {
    let flags = [
        "--isolation=cgroups/cpu,cgroups/mem",
        "--cgroups_enable_cfs",
        "--cgroups_limit_swap",
    ];
    let mut stage = stage(&flags)?;
    let small = |id| sized(id, USE_100_MB, &[("cpus", 0.5), ("mem", 32.0)]);
    let large = |id| sized(id, "exec sleep 100", &[("cpus", 0.2), ("mem", 200.0)]);
    stage.launch_group("pod", None, &[small("small"), large("large")])?;
    stage.until("small", "TASK_FINISHED")?;
    let member = cpu_cgroup(&mut stage, "large")?;
    let shared = member.parent().context("no parent")?;
    wait_until("the cap follows the members", PATIENCE, || {
        Ok(cpu_quota(shared)? == Some(30_000))
    })?;

    stage.kill_agent()?;
    stage.start_agent()?;
    let amounts = [("cpus", 1.0), ("mem", 150.0)];
    stage.launch_group(
        "pod",
        None,
        &[sized("late", &USE_100_MB.replace("100", "300"), &amounts)],
    )?;
    stage.until("late", "TASK_FINISHED")?;
    stage.kill("large")?;
    stage.until("large", "TASK_KILLED")?;
    ensure!(!shared.exists(), "the shared cgroup is left");

    stage.launch_group("tight", None, &[small("alone")])?;
    let status = ensure_fails(&mut stage, "alone", "Memory limit exceeded")?;
    assert_eq!(status["limitation"]["resources"][0]["name"], "mem");
    let mut separate = [small("own-small"), large("own-large")];
    for task in &mut separate {
        task["container"] = json!({"type": "MESOS", "linux_info": {"share_cgroups": false}});
    }
    stage.launch_group("separate", None, &separate)?;
    ensure_fails(&mut stage, "own-small", "Memory limit exceeded")?;
    stage.until("own-large", "TASK_KILLED")?;
    stage.passed()
}

#[test]
#[ignore = "needs root and cgroups"]
fn a_task_is_capped_at_its_cpu_limit_or_else_its_allocation() -> Result<()> {
    let mut stage = stage(&["--isolation=cgroups/cpu", "--cgroups_enable_cfs"])?;
    for (id, limits, quota) in [
        ("default", json!({}), Some(10_000)),
        ("limited", json!({"cpus": {"value": 1.5}}), Some(150_000)),
        ("unlimited", json!({"cpus": {"value": "Infinity"}}), None),
    ] {
        let mut task = shell_task(id, "exec sleep 100");
        task["limits"] = limits;
        stage.launch(&[task])?;
        assert_eq!(cpu_quota(&cpu_cgroup(&mut stage, id)?)?, quota, "{id}");
        stage.kill(id)?;
        stage.until(id, "TASK_KILLED")?;
    }
    stage.passed()
}

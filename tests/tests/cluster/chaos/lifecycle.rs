//! `mesoraft chaos run --lifecycle`: real agents and masters work again after routine operations, and the checks notice
//! when they do not.

use anyhow::{Result, ensure};
use cluster_tests::cluster::binary;
use cluster_tests::containers::Host;

use super::{RUN, chaos_with, expect, has_verdict, in_folder, processes_with, said};

const CHECKS: [&str; 5] = [
    "lifecycle-launches-work",
    "lifecycle-views-agree",
    "lifecycle-resources-kept",
    "lifecycle-nothing-left",
    "lifecycle-runs-once",
];

/// Runs it, and passes if it exits with `code` and `judge` accepts its output. `chaos check` must agree.
fn run(bug: &str, flags: &[&str], code: i32, judge: impl Fn(&str) -> bool) -> Result<()> {
    in_folder(|folder| {
        let work = folder.display().to_string();
        let work_flag = format!("--work_dir={work}");
        let common = [
            "run",
            "--lifecycle",
            "--agents=0",
            "--workloads=registers",
            "--logging_level=WARNING",
            &work_flag,
        ];
        let output = chaos_with(&[("MESORAFT_PLANTED_BUG", bug)], &[&common, flags].concat(), RUN)?;
        let said = said(&output);
        let is_expected = output.status.code() == Some(code) && judge(&said);
        ensure!(is_expected, "{bug} {}: {said}", output.status);
        ensure!(processes_with(&work)? == 0, "the run has left processes behind");
        expect(&["check", &format!("{work}/history.jsonl")], code, &CHECKS)
    })
}

#[test]
fn the_cluster_works_again_after_every_routine_operation() -> Result<()> {
    let other = format!("--other_binary={}", binary()?.display());
    let flags = ["--seconds=30", "--faults=kill", "--leader_kills=1", "--seed=1", &other];
    run("", &flags, 0, |said| {
        CHECKS.iter().all(|check| has_verdict(said, "held", check)) && said.contains(" restore ")
    })
}

/// The bound is short because a violation has to wait for it. `words` tell the violation from one that load could cause.
fn finds(bug: &str, operations: &str, seconds: u32, check: &str, words: &str) -> Result<()> {
    let (operations, seconds) = (format!("--operations={operations}"), format!("--seconds={seconds}"));
    let flags = [
        "--faults=framework-kill",
        "--real_agents=1",
        "--settle_seconds=30",
        "--seed=1",
        &operations,
        &seconds,
    ];
    run(bug, &flags, 1, |said| {
        has_verdict(said, "VIOLATED", check) && said.contains(words) && said.contains("operated-1")
    })
}

#[test]
fn an_agent_that_ignores_launches_after_a_restart_is_found() -> Result<()> {
    let words = "launched after the faults and did not finish";
    finds("agent-shutdown-outlives", "stop", 15, CHECKS[0], words)
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_an_unreported_exit_is_found() -> Result<()> {
    finds("agent-exit-unreported", "kill", 60, CHECKS[1], "no process")
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_an_unreported_executor_is_found() -> Result<()> {
    let words = "keeps its resources allocated";
    finds("agent-executor-unreported", "change-roles", 30, CHECKS[2], words)
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_a_wiped_volume_is_found() -> Result<()> {
    finds(
        "agent-volume-wiped",
        "stop,failover,change-roles",
        60,
        CHECKS[2],
        "has lost its data",
    )
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_an_ignored_kill_is_found() -> Result<()> {
    finds("agent-kill-ignored", "kill", 60, CHECKS[3], "its kill is still pending")
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_a_process_that_outlives_its_framework_is_found() -> Result<()> {
    finds(
        "agent-process-left",
        "teardown",
        30,
        CHECKS[3],
        "has outlived its framework",
    )
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_a_task_that_is_started_twice_is_found() -> Result<()> {
    finds("agent-task-restarted", "reboot", 30, CHECKS[4], "it was started twice")
}

/// Runs it with containers, on a host of its own.
fn run_with_image(bug: &str, flags: &[&str], code: i32, judge: impl Fn(&str) -> bool) -> Result<()> {
    let host = Host::enter()?;
    let image = format!("--image={}", host.busybox());
    run(bug, &[flags, &[&image, "--seed=1"]].concat(), code, judge)?;
    host.passed();
    Ok(())
}

#[test]
#[ignore = "needs root and containerd"]
fn routine_operations_leave_no_container_or_network_rule() -> Result<()> {
    let flags = ["--seconds=30", "--faults=kill", "--real_agents=2"];
    run_with_image("", &flags, 0, |said| {
        CHECKS.iter().all(|check| has_verdict(said, "held", check))
    })
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_containers_and_network_rules_that_outlive_a_reboot_are_found() -> Result<()> {
    let flags = [
        "--seconds=40",
        "--faults=framework-kill",
        "--real_agents=1",
        "--operations=reboot",
        "--settle_seconds=30",
    ];
    run_with_image("agent-container-left", &flags, 1, |said| {
        has_verdict(said, "VIOLATED", CHECKS[3]) && said.contains("left behind: container mesos-")
    })
}

#[test]
fn flags_that_exclude_the_operator_are_rejected() -> Result<()> {
    let rejected = |flag, words: &[&str]| expect(&["run", "--lifecycle", flag], 2, words);
    rejected("--operations=stop,stp", &["'stp'", "rolling-restart"])?;
    rejected("--operations=upgrade", &["--other_binary"])?;
    rejected("--workloads=upkeep", &["'upkeep'"])?;
    rejected("--real_agents=0", &["real agent"])?;
    expect(&["run", "--operations=stop"], 2, &["--lifecycle"])
}

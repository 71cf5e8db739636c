//! `mesoraft chaos run --partial`, and partial failures together with everything else.

use anyhow::{Result, ensure};

use super::{RUN, chaos_with, expect, in_folder, said};

fn run(bug: Option<&str>, flags: &[&str], code: i32, words: &[&str]) -> Result<()> {
    in_folder(|folder| {
        let work = format!("--work_dir={}", folder.display());
        let arguments = [&["run", &work], flags].concat();
        let output = chaos_with(bug.map(|it| ("MESORAFT_PLANTED_BUG", it)).as_slice(), &arguments, RUN)?;
        let said = said(&output);
        let is_expected = output.status.code() == Some(code) && words.iter().all(|it| said.contains(it));
        ensure!(is_expected, "{}: {said}", output.status);
        Ok(())
    })
}

#[test]
#[ignore = "needs root, ip and TUN"]
fn launches_resume_under_every_kind_of_partial_failure() -> Result<()> {
    run(
        None,
        &["--partial", "--seconds=1", "--seed=1"],
        0,
        &["inodes 1", "partial-launches-resume"],
    )
}

#[test]
#[ignore = "needs root, ip and TUN"]
fn both_checks_fail_if_masters_do_not_notice_that_large_packets_are_dropped() -> Result<()> {
    // The seed chooses the links between the leader and the other masters.
    let words = [
        "partial-launches-resume: large-packets",
        "partial-status-tells: large-packets",
    ];
    run(
        Some("partial-small-probes"),
        &["--partial=large-packets", "--seconds=1", "--seed=5"],
        1,
        &words,
    )
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_a_secured_cluster_survives_partial_failures_damage_outages_and_operations_at_once() -> Result<()> {
    let flags = [
        "--secure",
        "--lifecycle",
        "--operations=stop,kill,reboot,full-disk,drain,failover",
        "--network=namespaces",
        "--spares=1",
        "--faults=kill,wipe,corrupt,host-outage,one-way,one-port,forgotten,large-packets,descriptors,inodes",
        "--workloads=tasks,registers,zk-registers",
        "--faults_per_minute=60",
        "--seconds=200",
        "--seed=4",
        "--logging_level=WARNING",
    ];
    run(None, &flags, 0, &["everything held", "rotations: "])
}

#[test]
fn an_unknown_kind_and_flags_of_other_faults_are_rejected() -> Result<()> {
    expect(&["run", "--partial=mtu"], 2, &["'mtu'", "large-packets"])?;
    expect(&["run", "--partial", "--faults=kill"], 2, &["--faults"])
}

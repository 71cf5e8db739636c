//! `explain`, `drill`, and how commands find the cluster.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::terminal::Terminal;
use cluster_tests::wait::wait_for_slowly;

use crate::commands::{eventually, has, json, launch, refused, said, shell};

#[test]
fn flags_win_over_variables_and_these_over_the_config_file() -> Result<()> {
    let cluster = Cluster::builder().masters(1).start()?;
    let (right, wrong) = (
        cluster.addresses(),
        format!("127.0.0.1:{}", local_cluster::ports::free_port()),
    );
    let configure = |text: &str| {
        said(
            &cluster,
            &format!("mkdir -p .config/mesoraft; echo \"{text}\" > .config/mesoraft/config.toml"),
        )
    };
    configure(&format!(
        "master = '{right}'\nraft = '{wrong},127.0.0.1:{}'",
        cluster.raft_port(0)
    ))?;
    said(
        &cluster,
        "unset MESOS_MASTER; mesoraft status; mesoraft tasks list; mesoraft members list",
    )?;
    configure(&format!("master = '{wrong}'"))?;
    said(
        &cluster,
        &format!("mesoraft tasks list; MESOS_MASTER={wrong} mesoraft tasks --master={right} list"),
    )?;
    for (text, reason) in [
        ("mastr = 'a'", "config.toml: mastr: unknown setting"),
        ("master = [", "line 1"),
        ("raft = 'a'", "raft: 'a' is not"),
    ] {
        configure(text)?;
        refused(2, &cluster, "mesoraft tasks list", reason)?;
    }
    refused(3, &cluster, "MESORAFT_CONFIG=none.toml mesoraft status", "none.toml")?;
    cluster.passed()
}

#[test]
fn explain_names_what_speaks_against_each_agent() -> Result<()> {
    let cluster = Cluster::builder().masters(1).agents(2).start()?;
    let _run = launch(&cluster, "web", 1, "sleep 1000")?;
    said(&cluster, "mesoraft agents deactivate S1")?;
    let line = "mesoraft explain --framework=web --resources=cpus:64";
    has(
        &said(&cluster, line)?,
        &["-S0", "too_small", "-S1", "deactivated", "1 accepted"],
    )?;
    ensure!(json(&cluster, &format!("{line} --reason=too_small"))?["agents"]["total"] == 1);
    refused(1, &cluster, "mesoraft explain --resources=cpus", "cpus")?;
    cluster.passed()
}

/// A drill that waits for its answer. One is refused while a master is too busy to count as healthy.
fn asking_drill(cluster: &Cluster, flags: &str) -> Result<Terminal> {
    wait_for_slowly("the drill asks", 2 * PATIENCE, || {
        let drill = Terminal::start(&mut shell(cluster, &format!("exec mesoraft drill failover {flags}"))?)?;
        drill.wait_for("[y/N]", PATIENCE / 4)?;
        Ok(Some(drill))
    })
}

#[test]
fn a_drill_asks_hands_over_and_tells_who_is_not_back() -> Result<()> {
    let mut cluster = Cluster::builder().agents(2).start()?;
    let _run = launch(&cluster, "web", 2, "sleep 1000")?;
    eventually(&cluster, "mesoraft frameworks list | grep -w connected")?;
    let former = cluster.wait_for_leader()?;
    let mut drill = asking_drill(&cluster, "")?;
    drill.write("y\n")?;
    drill.wait_for("tasks lost    0", PATIENCE)?;
    println!("{}", drill.seen());
    has(&drill.seen(), &["passed", "2 of 2 reconnected", "1 of 1 reconnected"])?;
    ensure!(drill.wait_for_exit(PATIENCE)?.success());
    let third = 3 - former - cluster.wait_for_other_leader(former)?;

    cluster.pause_agents()?;
    let mut drill = asking_drill(
        &cluster,
        &format!("--timeout=1secs --to={} -o json > report", third + 1),
    )?;
    drill.write("y\n")?;
    ensure!(drill.wait_for_exit(PATIENCE)?.code() == Some(1));
    let report: serde_json::Value = serde_json::from_str(&said(&cluster, "cat report")?)?;
    ensure!(
        report["leader"] == third + 1 && report["agents"]["back"] == 0,
        "{report}"
    );

    cluster.masters[former].kill9()?;
    eventually(
        &cluster,
        "mesoraft drill failover --timeout=1secs 2>&1 | grep 'cannot tolerate a master failure'",
    )?;
    cluster.passed()
}

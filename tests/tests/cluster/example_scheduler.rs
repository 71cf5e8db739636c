//! The scheduler of `docs/frameworks.md`, as `cargo test --workspace` has built it.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, profile_folder};
use cluster_tests::node::Node;
use cluster_tests::wait::wait_until;
use nix::unistd::{User, geteuid};

fn start(cluster: &Cluster, name: &str, command: &str) -> Result<Node> {
    let program = profile_folder()?.join("examples/scheduler");
    let arguments = vec![cluster.addresses(), command.to_owned(), "3".to_owned()];
    let user = User::from_uid(geteuid())?.context("this user has no name")?;
    let mut scheduler = Node::new(name, program, arguments, cluster.folder().join(name)).env("USER", user.name);
    scheduler.start()?;
    Ok(scheduler)
}

#[test]
fn it_runs_tasks_through_a_failover_and_reports_failed_ones() -> Result<()> {
    let mut cluster = Cluster::builder().agents(1).own_timers().start()?;
    let gate = cluster.folder().join("gate");
    let command = format!("until [ -e {} ]; do sleep 0.1; done", gate.display());
    let mut scheduler = start(&cluster, "waiting", &command)?;
    wait_until("three tasks run", PATIENCE, || {
        Ok(scheduler.log_text().matches("TASK_RUNNING").count() >= 3)
    })?;
    let leader = cluster.wait_for_leader()?;
    cluster.masters[leader].kill9()?;
    std::fs::write(gate, "")?;
    let (status, output) = (scheduler.wait_for_exit(PATIENCE)?, scheduler.log_text());
    ensure!(
        status.success() && output.matches("TASK_FINISHED").count() == 3,
        "{status}: {output}"
    );

    let mut scheduler = start(&cluster, "failing", "exit 7")?;
    let (status, output) = (scheduler.wait_for_exit(PATIENCE)?, scheduler.log_text());
    ensure!(
        status.code() == Some(1) && output.contains("3 of 3 tasks did not finish"),
        "{status}: {output}"
    );
    cluster.passed()
}

#[test]
fn the_manual_quotes_it_verbatim() {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let source = words(include_str!("../../../client/examples/scheduler.rs"));
    let blocks = include_str!("../../../docs/frameworks.md").split("```");
    let excerpts: Vec<&str> = blocks.filter_map(|block| block.strip_prefix("rust\n")).collect();
    assert!(!excerpts.is_empty());
    for excerpt in excerpts {
        assert!(source.contains(&words(excerpt)), "not in the example:\n{excerpt}");
    }
}

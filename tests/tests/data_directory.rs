//! A master refuses a data directory that is not its own, in a sentence that says what to do.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::node::Node;

/// Starts the master, which must end by itself without success; returns what it said.
fn refused(node: &mut Node) -> Result<String> {
    let before = node.log_text().len();
    node.start()?;
    let status = node.wait_for_exit(PATIENCE)?;
    let said = node.log_text()[before..].to_owned();
    ensure!(!status.success(), "it ended with success and said: {said}");
    ensure!(!said.contains("panicked at"), "it panicked: {said}");
    Ok(said)
}

/// Checks that the message holds each of the words, in any case.
fn says(message: &str, words: &[&str]) -> Result<()> {
    let lower = message.to_lowercase();
    for word in words {
        ensure!(
            lower.contains(&word.to_lowercase()),
            "the message does not name '{word}': {message}"
        );
    }
    Ok(())
}

#[test]
fn a_directory_of_another_cluster_is_refused() -> Result<()> {
    let mut cluster = Cluster::builder().start()?;
    let name = cluster
        .folder()
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
        .to_owned();
    cluster.masters[0].kill9()?;
    cluster.masters[0].set_flag("cluster", "elsewhere");
    let said = refused(&mut cluster.masters[0])?;
    says(&said, &["elsewhere", &name, "directory"])?;
    cluster.masters[0].set_flag("cluster", &name);
    cluster.masters[0].start()?;
    cluster.wait_until_follows(0)?;
    cluster.passed()
}

#[test]
fn a_directory_of_another_node_is_refused() -> Result<()> {
    let mut cluster = Cluster::builder().start()?;
    cluster.masters[0].kill9()?;
    cluster.masters[0].set_flag("node_id", "2");
    let said = refused(&mut cluster.masters[0])?;
    says(&said, &["node", "1", "2", "directory"])?;
    cluster.masters[0].set_flag("node_id", "1");
    cluster.masters[0].start()?;
    cluster.wait_until_follows(0)?;
    cluster.passed()
}

//! A failover uses connections that were opened before it.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Builder, Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::wait::wait_for_slowly;
use tempfile::NamedTempFile;

const AGENTS: usize = 3;
const INITIATED: &str = "tls/handshakes_initiated";

/// The sum of a metric over the processes at these ports.
fn sum(ports: &[u16], name: &str) -> Result<usize> {
    let value = |port: &u16| {
        let snapshot = http::get(*port, "/metrics/snapshot", PATIENCE)?.json()?;
        Ok(snapshot[name].as_f64().with_context(|| format!("no metric {name}"))? as usize)
    };
    ports.iter().map(value).sum()
}

/// Twice, so that the connections of a restarted master and those to it are used as well.
fn fail_over(builder: Builder, tickets: usize) -> Result<()> {
    let mut cluster = builder.tls().agents(AGENTS).start()?;
    let agents: Vec<u16> = (0..AGENTS).map(|index| cluster.agent_port(index)).collect();
    // One to each master.
    let mut expected = 3 * AGENTS;
    for _ in 0..2 {
        let (old, followers) = wait_for_slowly("all connections are open", PATIENCE, || {
            let leader = cluster.wait_for_leader()?;
            let followers = (0..3).filter(|index| *index != leader);
            let followers: Vec<u16> = followers.map(|index| cluster.port(index)).collect();
            let (spares, initiated) = (sum(&followers, "tls/spare_connections")?, sum(&agents, INITIATED)?);
            ensure!(spares == 2 * AGENTS, "the followers have {spares} spares");
            ensure!(
                initiated >= expected,
                "the agents have opened {initiated} of {expected}"
            );
            Ok(Some((leader, followers)))
        })?;
        let (of_masters, of_agents) = (sum(&followers, INITIATED)?, sum(&agents, INITIATED)?);
        ensure!(
            of_masters >= 2 * AGENTS && of_agents >= 2 * AGENTS,
            "handshakes are not counted"
        );

        let accepted = sum(&followers, "master/slave_tickets_accepted")?;
        cluster.masters[old].kill9()?;
        cluster.wait_for_other_leader(old)?;
        wait_for_slowly("the agents are back", PATIENCE, || {
            let is_back =
                sum(&followers, "master/slaves_active")? == AGENTS && sum(&agents, "slave/registered")? == AGENTS;
            Ok(is_back.then_some(()))
        })?;

        let to_agents = sum(&followers, INITIATED)? - of_masters;
        ensure!(to_agents == 0, "{to_agents} handshakes from masters to agents");
        let to_masters = sum(&agents, INITIATED)? - of_agents;
        ensure!(to_masters == 0, "{to_masters} handshakes from agents to masters");
        let accepted = sum(&followers, "master/slave_tickets_accepted")? - accepted;
        ensure!(accepted == tickets, "{accepted} agents have used a ticket");
        expected = of_agents + AGENTS;
        cluster.masters[old].start()?;
    }
    cluster.passed()
}

#[test]
fn agents_come_back_without_handshakes() -> Result<()> {
    fail_over(Cluster::builder(), 0)
}

fn authenticating(credentials: &Path) -> Result<Builder> {
    std::fs::write(credentials, "agent secret\n")?;
    let path = credentials.display();
    Ok(Cluster::builder()
        .master_flag("--authenticate_agents")
        .master_flag(&format!("--credentials={path}"))
        .agent_flag(&format!("--credential={path}")))
}

#[test]
fn agents_authenticate_without_handshakes_at_masters_with_host_names() -> Result<()> {
    let file = NamedTempFile::new()?;
    fail_over(authenticating(file.path())?.master_flag("--hostname=localhost"), 0)
}

#[test]
fn agents_return_with_a_ticket_if_the_masters_share_a_key() -> Result<()> {
    let (file, key) = (NamedTempFile::new()?, NamedTempFile::new()?);
    std::fs::write(&key, "A".repeat(43) + "=")?;
    let flag = format!("--secrets_key={}", key.path().display());
    fail_over(authenticating(file.path())?.master_flag(&flag), AGENTS)
}

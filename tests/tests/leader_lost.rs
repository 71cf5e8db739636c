//! The leading master is killed again and again; all masters are killed at once. A pymesos framework with thirty long tasks
//! and a stream of short ones must notice nothing but a new subscription. Other ways to lose a leader: `clients.rs`.

use anyhow::Result;
use cluster_tests::cluster::Cluster;
use cluster_tests::failover::disturb;
use cluster_tests::framework::{BREATH, Framework};

/// Long tasks that must survive everything.
const LONG: usize = 30;

/// Three masters, three agents, and the framework with everything running.
fn busy_cluster() -> Result<(Cluster, Framework)> {
    let cluster = Cluster::builder().agents(3).own_timers().start()?;
    let framework = Framework::start(&cluster, "durable", &["--long=30", "--shorts"])?;
    framework.wait_for_running(LONG)?;
    framework.wait_for_progress(3)?;
    Ok((cluster, framework))
}

/// Ends the stream of short tasks and draws the conclusions.
fn conclude(mut cluster: Cluster, mut framework: Framework) -> Result<()> {
    cluster.wait_for_agents(3)?;
    // New long tasks, on top of those that survived.
    framework.command("launch 3")?;
    framework.wait_for_running(LONG + 3)?;
    framework.wind_down()?;
    framework.check()?;
    cluster.passed()
}

#[test]
#[ignore = "needs Python"]
fn twenty_leaders_killed_in_a_row_lose_nothing() -> Result<()> {
    let (mut cluster, mut framework) = busy_cluster()?;
    for round in 1..=20 {
        disturb(&mut cluster, &mut framework, |cluster, leader| {
            cluster.masters[leader].kill9()
        })?;
        let dead = (0..3).find(|index| !cluster.masters[*index].is_running());
        if let Some(dead) = dead {
            cluster.masters[dead].start()?;
            cluster.wait_until_follows(dead)?;
        }
        framework.wait_for_progress(2)?;
        println!("survived kill {round}");
        std::thread::sleep(BREATH);
    }
    conclude(cluster, framework)
}

#[test]
#[ignore = "needs Python"]
fn all_three_masters_killed_at_once_lose_nothing() -> Result<()> {
    let (mut cluster, mut framework) = busy_cluster()?;
    for _ in 0..2 {
        disturb(&mut cluster, &mut framework, |cluster, _| {
            for master in &mut cluster.masters[..3] {
                master.kill9()?;
            }
            for master in &mut cluster.masters[..3] {
                master.start()?;
            }
            Ok(())
        })?;
        framework.wait_for_progress(3)?;
    }
    conclude(cluster, framework)
}

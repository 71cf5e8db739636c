//! What an unmodified Apache Mesos master said to unmodified agents, frameworks and operators, ours says, too: every captured
//! exchange is played again, and every difference has to be known with its reason.

#![allow(clippy::unwrap_used)]

use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result};
use cluster_tests::cluster::Cluster;
use cluster_tests::replay::capture;
use cluster_tests::replay::known::Known;
use cluster_tests::replay::player::{Finding, Player, Scene};

/// A cluster that was recorded, and what was done to it.
struct Recording {
    captures: &'static [&'static str],
    masters: usize,
    scenes: &'static [(f64, Scene)],
    /// Times that are not played. In 07 nobody leads first: Apache Mesos redirects to the dead master, ours hold the calls; and
    /// later the requests of the framework are not in the capture.
    pauses: &'static [Range<f64>],
    /// The agent was registered before the first capture began. What it then was is in the first capture of all, but for its
    /// resource version.
    agent_since_before: Option<(&'static str, &'static str)>,
}

const RECORDINGS: [Recording; 3] = [
    Recording {
        captures: &["01", "02", "03", "04", "05", "06", "07", "08", "09", "10", "11"],
        masters: 3,
        scenes: &[
            // `mesos-execute` is done.
            (25.74, Scene::HangsUp("peer:41002")),
            (47.22, Scene::LeaderDies("master3")),
            (47.23, Scene::AsksLike("peer:35398", "peer:55682")),
            (57.0, Scene::AgentDies("agent1", &["peer:55688"])),
            (71.74, Scene::AgentStops("agent1", true)),
            (94.3, Scene::AgentStops("agent1", false)),
        ],
        pauses: &[37.78..47.22, 48.0..56.0],
        agent_since_before: None,
    },
    Recording {
        captures: &["15", "16", "17", "18", "19", "20"],
        masters: 1,
        scenes: &[
            (26.0, Scene::HangsUp("peer:40098")),
            (43.0, Scene::AgentDies("agent1", &[])),
            (50.8, Scene::AgentDies("agent1", &["peer:39044"])),
            (67.0, Scene::AgentDies("agent1", &["peer:41486"])),
        ],
        pauses: &[],
        agent_since_before: Some(("peer:33376", "fUc0UhScRyam1B0Yc1ulzw==")),
    },
    Recording {
        captures: &["21"],
        masters: 1,
        // The second driver is killed.
        scenes: &[(13.5, Scene::AgentDies("driver2", &["peer:51322"]))],
        pauses: &[],
        agent_since_before: Some(("peer:48220", "8BKnGsBvRAC2mfD5yAs9cA==")),
    },
];

#[test]
fn our_masters_say_what_the_captured_ones_said() -> Result<()> {
    let known = Known::read()?;
    let findings: Result<Vec<Vec<Finding>>> = std::thread::scope(|scope| {
        let plays: Vec<_> = RECORDINGS
            .iter()
            .map(|recording| scope.spawn(|| play(recording, &known)))
            .collect();
        plays.into_iter().map(|play| play.join().unwrap()).collect()
    });
    let problems = known.judge(&findings?.concat());
    assert!(problems.is_empty(), "differences:\n{problems}");
    Ok(())
}

/// Whoever looks for a difference finds it: users one of the product, developers one of the recordings.
#[test]
fn every_known_difference_is_documented() -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |page: &str| std::fs::read_to_string(folder.join(page)).with_context(|| format!("no {page}"));
    let (of_users, of_developers) = (read("../docs/reference/compatibility.md")?, read("captures/README.md")?);
    for reason in Known::read()?.reasons() {
        assert!(
            of_users.contains(reason) || of_developers.contains(reason),
            "neither docs/reference/compatibility.md nor tests/captures/README.md says: {reason}"
        );
    }
    Ok(())
}

fn play(recording: &Recording, known: &Known) -> Result<Vec<Finding>> {
    let story = capture::read(recording.captures, &known.not_yet())?;
    let mut cluster = Cluster::builder()
        .masters(recording.masters)
        .master_flag("--agent_ping_timeout=400ms")
        .master_flag("--allocation_interval=50ms")
        .start()?;
    let mut player = Player::new(&story, &mut cluster, known)?;
    if let Some((connection, resource_version)) = recording.agent_since_before {
        let first = capture::read(&["01"], &known.not_yet())?;
        player.register_before(&first, connection, resource_version)?;
    }
    let findings = player.play(&story, recording.scenes, recording.pauses)?;
    cluster.passed()?;
    Ok(findings)
}

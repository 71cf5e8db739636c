//! Leadership leaves a master and returns to it before its agents look who leads: no agent sees a change.
//!
//! Two leaderships of one master, one after the other, on the same registry; the moments are given to the timers, so that
//! nothing depends on how fast the test runs.

use std::sync::Arc;

use master_core::command::{AdmitAgent, AgentFacts, AnnounceLeader};
use master_core::machine::{Command, CommandKind};
use master_core::registry::{Restoration, RestorationParts};
use master_core::{Encoded, Position, Registry, Timestamp};
use proto::v1::{self, AgentInfo};

use super::*;
use crate::actor::Context;
use crate::leadership::Leadership;
use crate::leadership::fixture::{Listening, master, status_update};

/// A registry in which these agents are admitted, in order, and their ids.
fn registry(agents: &[&Upid]) -> (Registry, Vec<AgentId>) {
    let mut registry = Registry::default();
    let mut index = 0;
    let mut apply = |kind: CommandKind| {
        index += 1;
        registry.apply_command(Position { term: 1, index }, &Command::new(Timestamp(index), kind));
    };
    apply(CommandKind::AnnounceLeader(AnnounceLeader {
        node_id: 1,
        term: 1,
        master: Encoded::new(&v1::MasterInfo::default()),
        cluster_id: "c".to_owned(),
    }));
    for pid in agents {
        let info = AgentInfo {
            hostname: "h".to_owned(),
            ..AgentInfo::default()
        };
        let facts = AgentFacts {
            info: Encoded::new(&info),
            pid: pid.to_string().into(),
            version: "1.11.0".into(),
            capabilities: Vec::new(),
            checkpointed_resources: Encoded::new(&Default::default()),
            resource_version: None,
            deduplicates_launches: true,
        };
        apply(CommandKind::AdmitAgent(AdmitAgent { facts, replaces: None }));
    }
    let ids = registry.agents().map(|agent| agent.id.clone()).collect();
    (registry, ids)
}

fn leadership(context: &Arc<Context>, term: u64, registry: &Registry) -> Leadership {
    Leadership::new(Arc::clone(context), term, format!("master-{term}"), registry.clone())
}

#[tokio::test]
async fn agents_that_did_not_see_leadership_leave_and_return_are_asked_to_come_back() {
    let (mut absent, mut back) = (Listening::start().await, Listening::start().await);
    let (registry, ids) = registry(&[&absent.pid, &back.pid]);
    let master = master().await;
    let context = master.context();

    let mut first = leadership(context, 1, &registry);
    first.agent_handler().agent_connected(&ids[0], &absent.pid);
    first.agent_handler().agent_connected(&ids[1], &back.pid);
    first.run_timers(Instant::now());
    assert!(
        absent.ping().await && back.ping().await,
        "the first leadership knows both"
    );
    drop(first);

    // It returns. One agent comes back by itself.
    let mut second = leadership(context, 3, &registry);
    let started = second.tenure.started();
    second.agent_handler().agent_connected(&ids[1], &back.pid);
    second.run_timers(started + FIRST_NUDGE - Duration::from_millis(1));
    second.run_timers(started + FIRST_NUDGE);
    assert!(!absent.ping().await, "it is told that this leadership does not know it");
    assert!(back.ping().await, "the agent that is back is pinged as usual");

    // As long as it stays away it is asked again, and whenever it is heard of; the other one never.
    second.run_timers(started + FIRST_NUDGE + ROUND_PAUSE);
    assert!(!absent.ping().await);
    second.message(&status_update(&ids[0], &absent.pid));
    assert!(!absent.ping().await);
    second.agent_handler().agent_connected(&ids[0], &absent.pid);
    second.run_timers(Instant::now());
    assert!(absent.ping().await, "it is back");
    second.run_timers(started + FIRST_NUDGE + 2 * ROUND_PAUSE);
    drop(second);
    // Messages to one agent arrive in order: a late question would come before this.
    for agent in [&mut absent, &mut back] {
        let last = leadership(context, 5, &registry);
        last.messenger().nudge(&agent.pid);
        assert!(!agent.ping().await);
        assert!(agent.received.try_recv().is_err(), "nothing else was sent");
    }
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_restore_does_not_ask_the_agents_of_its_backup() {
    let agent = Listening::start().await;
    let mut backup = Vec::new();
    registry(&[&agent.pid]).0.write_to(&mut backup).unwrap();
    let (mut input, mut restored, mut index) = (&backup[..], Registry::default(), 0);
    let mut parts = RestorationParts::new(&mut input, Restoration::default()).unwrap();
    while let Some(part) = parts.next_part().unwrap() {
        index += 1;
        let command = Command::new(Timestamp(index), CommandKind::RestoreState(part));
        restored.apply_command(Position { term: 1, index }, &command);
    }
    assert_eq!(restored.agents().count(), 1);

    let master = master().await;
    let mut first = leadership(master.context(), 1, &restored);
    first.run_timers(first.tenure.started() + FIRST_NUDGE);
    assert_eq!(master.counters()["master/slaves_nudged"], 0);
    drop(first);
    master.shutdown(false).await;
}

//! The moments are given to the timers, so that nothing depends on how fast a test runs.

use std::sync::Arc;

use master_core::command::{AdmitAgent, AgentFacts, AnnounceLeader};
use master_core::fixture::Fixture;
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
    second.run_timers(Instant::now());
    assert!(!absent.ping().await, "it is told that this leadership does not know it");
    assert!(back.ping().await, "the agent that is back is pinged as usual");

    // As long as it stays away it is asked again, and whenever it is heard of; the other one never.
    second.run_timers(started + ROUND_PAUSE);
    assert!(!absent.ping().await);
    second.message(&status_update(&ids[0], &absent.pid));
    assert!(!absent.ping().await);
    second.agent_handler().agent_connected(&ids[0], &absent.pid);
    second.run_timers(Instant::now());
    assert!(absent.ping().await, "it is back");
    second.run_timers(started + 3 * ROUND_PAUSE);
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
    first.run_timers(first.tenure.started() + ROUND_PAUSE);
    assert_eq!(master.counters()["master/slaves_nudged"], 0);
    drop(first);
    master.shutdown(false).await;
}

#[test]
fn the_emptiest_agents_alternate_with_the_reservations_of_each_role() {
    let (mut log, mut agents) = (Fixture::new(), Vec::new());
    let totals = [
        "cpus:1",
        "cpus:9",
        "cpus:5",
        "cpus(a):8",
        "cpus(a):7",
        "cpus(a):6",
        "cpus(b):2",
    ];
    for (number, total) in (0..).zip(totals) {
        let id = log.agent(number);
        let mut agent = log.registry.agent(&id).unwrap().as_ref().clone();
        agent.total = master_core::resources::Resources::parse_flag(total, "*").unwrap();
        agents.push(agent);
    }
    let order = order::by_usefulness(agents.iter()).into_iter().rev();
    let positions = order.map(|id| agents.iter().position(|it| it.id == id).unwrap());
    assert_eq!(Vec::from_iter(positions), [1, 3, 2, 6, 0, 4, 5]);
}

#[tokio::test]
async fn an_agent_that_a_request_waits_for_is_called_once_and_before_the_others() {
    let (mut last, master) = (Listening::start().await, master().await);
    let others = Listening::start().await;
    let pids = Vec::from_iter((0..40).map(|number| Upid::new(format!("slave({number})").as_str(), others.pid.address)));
    let (registry, _) = registry(&Vec::from_iter(pids.iter().chain([&last.pid])));
    let id = &registry.agents_at(&last.pid.to_string().into()).next().unwrap().id;
    let mut leadership = leadership(master.context(), 1, &registry);
    let (now, queue) = (Instant::now(), &mut leadership.roll_call.calls.queue);
    queue.sort_by_key(|it| it != id);
    for (needs, calls) in [(0, 16), (1, 17), (1, 17)] {
        (0..needs).for_each(|_| leadership.agent_handler().need_agent(id));
        leadership.agent_handler().call_agents(now);
        assert_eq!(master.counters()["master/slaves_nudged"], calls);
    }
    assert!(!last.ping().await);
    drop(leadership);
    master.shutdown(false).await;
}

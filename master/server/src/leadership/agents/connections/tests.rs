//! Agents that come, go and come back, as the leader sees them.

use libprocess::Message;
use master_core::command::{ApplyOperation, KillTask, MarkAgentGone, MarkAgentUnreachable};
use master_core::fixture::{Fixture, agent_facts, dynamic, reserve, understanding, uuid_of};
use master_core::{Encoded, Timestamp};
use prost::Message as _;
use proto::internal::{ApplyOperationMessage, RegisterSlaveMessage, UnregisterSlaveMessage};
use proto::v1::{self, TaskState};
use replicated_log::ProposeError;

use super::*;
use crate::actor::reply::Reply;
use crate::leadership::fixture::{Led, Listening, TERM, admitted, master, reregistration, status_update};
use crate::leadership::frameworks::stream::MediaType;
use crate::leadership::scenario::Scenario;
use crate::leadership::{Completion, ProposalId};

#[tokio::test]
async fn an_agent_that_stood_still_until_it_was_given_up_is_told_at_once_and_whenever_it_speaks() {
    let mut agent = Listening::start().await;
    let mut log = Fixture::new();
    let id = admitted(&mut log, &agent, agent_facts(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    led.leadership.agent_handler().agent_connected(&id, &agent.pid);
    led.leadership.run_timers(Instant::now());
    assert!(agent.ping().await);
    let unreachable = MarkAgentUnreachable {
        agent_id: id.clone(),
        since: Timestamp(1),
    };
    led.commit([(0, unreachable.into())]);
    assert!(!agent.ping().await, "behind the pings it has not answered");
    led.leadership.message(&status_update(&id, &agent.pid));
    assert!(!agent.ping().await, "its update is dropped, and will be repeated");
    master.shutdown(false).await;
}

#[tokio::test]
async fn an_agent_admitted_twice_is_one_agent_once_it_is_back() {
    let agent = Listening::start().await;
    let mut log = Fixture::new();
    let own = admitted(&mut log, &agent, agent_facts(0));
    // It stood still, was given up, and its repeated registration was taken for that of a new agent.
    let phantom = admitted(&mut log, &agent, agent_facts(1));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    led.leadership.agent_handler().agent_connected(&phantom, &agent.pid);
    led.leadership.agent_handler().agent_connected(&own, &agent.pid);
    let is_connected = |led: &Led, id: &AgentId| led.leadership.agents.is_connected(id);
    assert!(is_connected(&led, &own) && !is_connected(&led, &phantom));
    let unreachable = MarkAgentUnreachable {
        agent_id: phantom,
        since: Timestamp(1),
    };
    led.commit([(0, unreachable.into())]);
    led.leadership.agents.miss_pings(&own, 3);
    led.leadership.agents.pong(&agent.pid);
    assert_eq!(
        led.leadership.agents.get(&own).unwrap().missed_pings(),
        0,
        "its answers still count"
    );
    master.shutdown(false).await;
}

#[tokio::test]
async fn an_agent_that_repeats_its_registration_is_answered_and_stays_offered() {
    let mut agent = Listening::start().await;
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let id = admitted(&mut log, &agent, understanding(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let _body = led.events_of(&framework, MediaType::Json);
    led.leadership.allocator.activate_framework(&framework);
    led.leadership.message(&reregistration(&id, &agent.pid));
    led.confirm(1);
    led.leadership.agent_handler().recount_agents();
    led.leadership.offering().allocate(None, Instant::now());
    led.leadership.run_timers(Instant::now());
    let offered = led.leadership.offers.of_agent(&id);
    assert_eq!(offered.len(), 1);
    led.leadership.agents.miss_pings(&id, 3);
    for number in 2..4 {
        led.leadership.message(&reregistration(&id, &agent.pid));
        led.confirm(number);
        led.leadership.agent_handler().recount_agents();
        led.leadership.run_timers(Instant::now());
    }
    assert_eq!(led.leadership.offers.of_agent(&id), offered);
    assert_eq!(
        led.leadership.agents.get(&id).unwrap().missed_pings(),
        0,
        "it has spoken"
    );
    let answer = "mesos.internal.SlaveReregisteredMessage";
    let ping = "mesos.internal.PingSlaveMessage";
    for expected in [answer, ping, answer, answer] {
        assert_eq!(agent.next().await.name, expected);
    }
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_leader_that_may_be_deposed_takes_no_agent_back() {
    let mut agent = Listening::start().await;
    let mut log = Fixture::new();
    let id = admitted(&mut log, &agent, understanding(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let is_back = |led: &Led| led.leadership.agents.contains(&id);

    led.leadership.message(&reregistration(&id, &agent.pid));
    // Repeated by an agent that has no answer yet: one question is enough.
    led.leadership.message(&reregistration(&id, &agent.pid));
    assert_eq!(led.leadership.proposals.len(), 1);
    let no_quorum = ProposeError::Unavailable {
        reason: "no quorum".to_owned(),
    };
    let asked = ProposalId { term: TERM, number: 1 };
    led.leadership.completion(Completion::Failed(asked, no_quorum));
    assert!(!is_back(&led));

    led.leadership.message(&reregistration(&id, &agent.pid));
    led.confirm(2);
    assert!(is_back(&led));
    assert_eq!(agent.next().await.name, "mesos.internal.SlaveReregisteredMessage");

    led.leadership.agents.pong(&agent.pid);

    // Given up while the quorum is asked: what was decided before does not hold any more.
    led.leadership.message(&reregistration(&id, &agent.pid));
    let unreachable = MarkAgentUnreachable {
        agent_id: id.clone(),
        since: Timestamp(1),
    };
    led.commit([(0, unreachable.into())]);
    led.confirm(3);
    assert!(!is_back(&led));
    assert!(!agent.ping().await, "it may come back, and is decided about anew");

    // That it must not come back is the leader's to say, too.
    led.commit([(0, MarkAgentGone { agent_id: id.clone() }.into())]);
    led.leadership.message(&reregistration(&id, &agent.pid));
    assert_eq!(led.leadership.proposals.len(), 1);
    led.confirm(4);
    assert_eq!(agent.next().await.name, "mesos.internal.ShutdownMessage");
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_new_agent_is_not_taken_for_the_one_whose_return_was_being_confirmed_when_its_host_was_rebooted() {
    let mut agent = Listening::start().await;
    let mut log = Fixture::new();
    let id = admitted(&mut log, &agent, understanding(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    led.leadership.message(&reregistration(&id, &agent.pid));
    let pid = agent.pid.clone();
    let successor = |version: u8| {
        let registration = RegisterSlaveMessage {
            slave: understanding(0).info.decode().unwrap(),
            version: Some(understanding(0).version.to_string()),
            resource_version_uuid: Some(v1::Uuid {
                value: vec![version; 16].into(),
            }),
            ..RegisterSlaveMessage::default()
        };
        Message {
            name: "mesos.internal.RegisterSlaveMessage".to_owned(),
            body: registration.encode_to_vec().into(),
            ..status_update(&id, &pid)
        }
    };
    led.leadership.message(&successor(9));
    assert_eq!(led.leadership.proposals.len(), 1, "one after the other");
    led.confirm(1);
    assert_eq!(agent.next().await.name, "mesos.internal.SlaveReregisteredMessage");
    led.leadership.message(&successor(9));
    assert_eq!(
        led.leadership.proposals.len(),
        1,
        "it is admitted in the place of the former"
    );

    // Its first process may repeat itself.
    let mut led = Led::new(master.context(), led.log);
    led.leadership.agent_handler().agent_connected(&id, &agent.pid);
    led.leadership.message(&successor(7));
    assert_eq!(led.leadership.proposals.len(), 0);
    assert_eq!(agent.next().await.name, "mesos.internal.SlaveRegisteredMessage");
    master.shutdown(false).await;
}

#[tokio::test]
async fn an_agent_that_leaves_before_it_is_back_is_removed_and_nobody_else_can_say_so() {
    let agent = Listening::start().await;
    let mut log = Fixture::new();
    let id = admitted(&mut log, &agent, agent_facts(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let leave = |from: &Upid| Message {
        name: "mesos.internal.UnregisterSlaveMessage".to_owned(),
        body: UnregisterSlaveMessage {
            slave_id: id.to_proto(),
        }
        .encode_to_vec()
        .into(),
        ..status_update(&id, from)
    };
    let proposed = |led: &Led| led.leadership.view().soft_state().proposals;
    led.leadership
        .message(&leave(&Upid::new("slave(2)", agent.pid.address)));
    assert_eq!(proposed(&led), 0);
    led.leadership.message(&leave(&agent.pid));
    assert_eq!(proposed(&led), 1);
    master.shutdown(false).await;
}

/// The agent registers, and its connection breaks.
async fn connect_and_break(led: &mut Led, id: &AgentId, agent: &mut Listening) {
    led.leadership.agent_handler().agent_connected(id, &agent.pid);
    let address = agent.pid.address;
    // The link stands; its generation is that of the agent's connection.
    let generation = led.leadership.context.links.link(address);
    led.leadership.exited(&Exited { address, generation });
    assert!(!agent.ping().await, "it may live, and then comes back at once");
}

#[tokio::test]
async fn an_agent_whose_connection_broke_gets_what_it_missed_in_order_and_nothing_before() {
    let mut agent = Listening::start().await;
    let mut log = Fixture::new();
    let id = admitted(&mut log, &agent, understanding(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    connect_and_break(&mut led, &id, &mut agent).await;

    let operate = |back: bool, uuid: u8| {
        let operation = ApplyOperation {
            agent_id: id.clone(),
            framework_id: None,
            operation: Encoded::new(&reserve(vec![dynamic("disk", 100.0, "web")], back)),
            uuid: uuid_of(uuid),
        };
        (0, operation.into())
    };
    led.commit([operate(false, 1)]);
    led.leadership.message(&reregistration(&id, &agent.pid));
    led.commit([operate(true, 2)]);
    led.confirm(1);
    assert_eq!(agent.next().await.name, "mesos.internal.SlaveReregisteredMessage");
    for uuid in [1, 2] {
        let message = agent.next().await;
        assert_eq!(message.name, "mesos.internal.ApplyOperationMessage");
        let operation = ApplyOperationMessage::decode(message.body).unwrap();
        assert_eq!(operation.operation_uuid.value[..], uuid_of(uuid));
    }
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_kill_waits_for_an_agent_that_may_have_lost_the_launch_with_its_connection() {
    let mut agent = Listening::start().await;
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let id = admitted(&mut log, &agent, understanding(0));
    log.launch(&framework, &id, "t");
    log.status(&framework, &id, "t", TaskState::TaskRunning, 1);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    connect_and_break(&mut led, &id, &mut agent).await;

    let kill = KillTask {
        framework_id: framework,
        task_id: "t".into(),
        kill_policy: None,
    };
    led.commit([(0, kill.into())]);
    led.leadership.message(&reregistration(&id, &agent.pid));
    led.confirm(1);
    for expected in ["SlaveReregisteredMessage", "KillTaskMessage"] {
        assert_eq!(agent.next().await.name, format!("mesos.internal.{expected}"));
    }
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_task_that_was_lost_with_a_connection_is_gone_only_once_its_agent_is_back_without_it() {
    let mut scenario = Scenario::start(true).await;
    scenario.launch("t");
    scenario.status("t", TaskState::TaskRunning, 1);
    scenario.commit(LoseTasks {
        agent_id: scenario.agent_id.clone(),
        tasks: vec![(scenario.framework_id.clone(), "t".into())],
        executors: Vec::new(),
        state: TaskState::TaskLost,
        reason: Reason::AgentDisconnected,
        message: String::new(),
    });
    scenario.fail_over();
    let reconciled = |scenario: &mut Scenario| {
        let task = v1::scheduler::call::reconcile::Task {
            task_id: "t".into(),
            agent_id: Some(scenario.agent_id.to_proto()),
        };
        (scenario.led.leadership)
            .framework_handler()
            .reconcile(&scenario.framework_id, &[task], Reply::to_nobody());
        scenario.events()
    };
    assert!(reconciled(&mut scenario).contains("TASK_LOST"));
    scenario.report(&scenario.report_of(&[])).await;
    assert!(reconciled(&mut scenario).contains("TASK_GONE"));
    scenario.end().await;
}

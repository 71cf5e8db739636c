//! Frameworks, their tasks and their calls, as the leader sees them.

use libprocess::{PeerClosed, StreamItem};
use master_core::command::{AcknowledgeStatus, MarkAgentUnreachable, SubscribeFramework};
use master_core::fixture::{
    Fixture, agent_facts, framework_info, launch, status, task_info, task_with_executor, uuid_of,
};
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::machine::{CommandKind, Outcome};
use master_core::{Encoded, Timestamp};
use proto::v1::offer::{Operation, operation};
use proto::v1::scheduler::call;
use proto::v1::{self, CommandInfo, Filters, FrameworkInfo, TaskInfo, TaskState};
use replicated_log::{LogPosition, ProposeError};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::stream::{EventStream, MediaType};
use super::subscribe::Caller;
use super::subscriber::Subscriber;
use crate::actor::reply::{Answer, Reply};
use crate::leadership::fixture::{Led, Listening, TERM, admitted, master, record_in};
use crate::leadership::*;
use crate::replication::state_machine::AppliedCommand;

#[tokio::test]
async fn what_took_an_election_to_be_committed_has_no_effect_before_the_lead_is_confirmed() {
    let master = master().await;
    let mut led = Led::new(master.context(), Fixture::new());
    let election = master.context().config.raft_election_max;
    let command = || MarkAgentUnreachable {
        agent_id: AgentId::from("nobody"),
        since: Timestamp(1),
    };
    let batch = |led: &mut Led, number| Batch {
        registry: led.log.registry.clone(),
        upto: LogPosition { term: TERM, index: 1 },
        commands: vec![AppliedCommand {
            id: ProposalId { term: TERM, number },
            applied: led.log.apply(command()),
        }],
    };
    let began = led.leadership.tenure.started();
    led.leadership.proposer().propose(command(), Pending::Nobody);
    let proposed = Instant::now();
    let own = batch(&mut led, 1);
    assert!(!led.leadership.may_have_ended(&own, began + election));
    assert!(led.leadership.may_have_ended(&own, proposed + election * 2));
    // A quorum has confirmed it since.
    led.leadership.led_at(proposed + election);
    assert!(!led.leadership.may_have_ended(&own, proposed + election * 2));
    // Nothing says when others have proposed what they did.
    let of_others = batch(&mut led, 0);
    assert!(led.leadership.may_have_ended(&of_others, proposed + election * 3));
    master.shutdown(false).await;
}

#[tokio::test]
async fn frameworks_that_are_not_there_are_removed_in_time_but_none_by_an_election() {
    let mut log = Fixture::new();
    let subscribe = |seconds: f64| SubscribeFramework {
        info: Encoded::new(&FrameworkInfo {
            failover_timeout: Some(seconds),
            ..framework_info(&[])
        }),
    };
    let subscribed = |outcome| match outcome {
        Outcome::FrameworkSubscribed { framework_id, .. } => framework_id,
        other => panic!("not subscribed: {other:?}"),
    };
    let hasty = subscribed(log.apply(subscribe(0.0)).outcome);
    let patient = subscribed(log.apply(subscribe(3_600.0)).outcome);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let grace = master.context().config.total_ping_timeout();
    let started = led.leadership.tenure.started();
    // Its caller gave up before this was committed.
    led.commit([(0, subscribe(0.0).into())]);
    let unseen = led.log.registry.frameworks().next_back().unwrap().id.clone();
    assert!(unseen != hasty && unseen != patient);

    led.leadership.run_timers(started + grace - Duration::from_millis(1));
    assert!(!led.is_leaving(&hasty), "the master was away, not the framework");
    let later = Instant::now() + grace;
    led.leadership.run_timers(later);
    assert!(led.is_leaving(&hasty) && led.is_leaving(&unseen) && !led.is_leaving(&patient));
    // Proposed again until it is done.
    let proposed = led.leadership.proposals.len();
    led.leadership.run_timers(later + Duration::from_secs(60));
    assert!(led.leadership.proposals.len() > proposed);

    // One that is just coming back stays.
    let info = led
        .log
        .registry
        .framework(&patient)
        .unwrap()
        .info
        .message()
        .as_ref()
        .clone();
    let again = call::Subscribe {
        framework_info: info,
        ..call::Subscribe::default()
    };
    let (reply, _answer) = Reply::channel();
    let caller = Caller::Http {
        media_type: MediaType::Protobuf,
        closed: PeerClosed::new(),
        relayed: None,
    };
    led.leadership
        .framework_handler()
        .subscribe(again, None, false, ([127, 0, 0, 1], 1).into(), caller, reply);
    let due = led.leadership.frameworks.get(&patient).unwrap().removal_due().unwrap();
    led.leadership
        .framework_handler()
        .failover_timeout(&patient, due, later);
    assert!(!led.is_leaving(&patient));
    master.shutdown(false).await;
}

/// Subscribes over HTTP under another name. Returns the caller's connection.
fn resubscribe(led: &mut Led, framework: &FrameworkId, name: &str) -> PeerClosed {
    let (mut subscribe, closed) = (call::Subscribe::default(), PeerClosed::new());
    let info = led.log.registry.framework(framework).unwrap().info.message();
    subscribe.framework_info.clone_from(info);
    subscribe.framework_info.name = name.to_owned();
    let caller = Caller::Http {
        media_type: MediaType::Protobuf,
        closed: closed.clone(),
        relayed: None,
    };
    led.leadership.framework_handler().subscribe(
        subscribe,
        None,
        false,
        ([127, 0, 0, 1], 1).into(),
        caller,
        Reply::to_nobody(),
    );
    closed
}

#[tokio::test]
async fn a_subscription_is_not_overtaken_by_the_changed_info_of_an_earlier_one() {
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let name = |led: &Led| led.log.registry.framework(&framework).unwrap().info.name.clone();
    let original = name(&led);
    for name in ["of a dead scheduler", &original] {
        resubscribe(&mut led, &framework, name);
    }
    let proposed = std::mem::take(&mut led.leadership.proposals.proposed);
    led.commit(proposed);
    assert_eq!(name(&led), original);
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_subscription_whose_caller_has_gone_replaces_no_scheduler() {
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let mut events = led.events_of(&framework, MediaType::Protobuf);
    for has_gone in [true, false] {
        let closed = resubscribe(&mut led, &framework, &format!("has gone: {has_gone}"));
        if has_gone {
            closed.mark_closed();
        }
        let proposed = std::mem::take(&mut led.leadership.proposals.proposed);
        led.commit(proposed);
        let mut records = std::iter::from_fn(|| events.try_recv().ok()).map(record_in);
        assert_eq!(records.any(|it| it.ends_with(b"Framework failed over")), !has_gone);
    }
    master.shutdown(false).await;
}

#[tokio::test]
async fn the_stream_of_a_removed_or_replaced_scheduler_is_not_aborted() {
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let mut replaced = led.events_of(&framework, MediaType::Protobuf);
    let (stream, mut removed) = EventStream::new(Uuid::from_bytes(uuid_of(2)), MediaType::Protobuf, 7);
    led.leadership
        .framework_handler()
        .replace_subscriber(&framework, Subscriber::Stream(stream));
    let error = record_in(replaced.try_recv().unwrap());
    assert!(error.ends_with(b"Framework failed over"), "{error:?}");
    assert_eq!(replaced.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
    led.leadership.framework_handler().forget_framework(&framework);
    assert_eq!(removed.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_framework_that_is_back_stays_and_the_stream_of_one_that_left_ends() {
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let waiting = led.leadership.frameworks.get(&framework).unwrap();
    let due = waiting.removal_due().unwrap();
    let mut body = led.events_of(&framework, MediaType::Protobuf);
    led.leadership
        .framework_handler()
        .failover_timeout(&framework, due, Instant::now());
    assert!(!led.is_leaving(&framework));
    led.leadership.framework_handler().disconnect_framework(&framework);
    assert_eq!(body.try_recv(), Ok(StreamItem::Abort));
    assert_eq!(body.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_call_whose_command_may_be_lost_is_not_answered_as_carried_out() {
    let master = master().await;
    let mut led = Led::new(master.context(), Fixture::new());
    let (reply, answer) = Reply::channel();
    led.leadership
        .proposal_failed(Pending::Call(reply), &ProposeError::Unknown);
    assert!(matches!(answer.await, Ok(Answer::Response(response)) if response.status == 503));
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_task_on_its_way_through_the_log_is_not_said_to_be_unknown() {
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let mut body = led.events_of(&framework, MediaType::Protobuf);
    let task = call::reconcile::Task {
        task_id: v1::TaskId::from("t"),
        agent_id: None,
    };
    let mut answers = || std::iter::from_fn(|| body.try_recv().ok()).count();
    let launching = TaskId::from("t");
    led.leadership.launches.begin_task(&framework, &launching);
    led.leadership
        .framework_handler()
        .reconcile(&framework, std::slice::from_ref(&task), Reply::channel().0);
    assert_eq!(answers(), 0);
    led.leadership.launches.end_task(&framework, &launching);
    led.leadership
        .framework_handler()
        .reconcile(&framework, &[task], Reply::channel().0);
    assert_eq!(answers(), 1);
    master.shutdown(false).await;
}

/// Accepts the only offer with one task.
fn accept(leadership: &mut Leadership, framework_id: &FrameworkId, task: &TaskInfo) -> oneshot::Receiver<Answer> {
    let offers: Vec<_> = leadership.offers.iter().map(|(id, _)| id.to_proto()).collect();
    assert_eq!(offers.len(), 1);
    let operation = Operation {
        r#type: Some(operation::Type::Launch.into()),
        launch: Some(operation::Launch {
            task_infos: vec![task.clone()],
        }),
        ..Operation::default()
    };
    let (reply, answer) = Reply::channel();
    let accept = call::Accept {
        offer_ids: offers,
        operations: vec![operation],
        filters: Some(Filters {
            refuse_seconds: Some(0.0),
        }),
    };
    leadership.accept_handler().accept(
        framework_id,
        ([127, 0, 0, 1], 1).into(),
        accept,
        Default::default(),
        reply,
    );
    answer
}

#[tokio::test]
async fn two_launches_under_way_take_the_resources_of_their_executor_once() {
    let agent = Listening::start().await;
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let id = admitted(&mut log, &agent, agent_facts(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    led.leadership.agent_handler().agent_connected(&id, &agent.pid);
    led.leadership.allocator.activate_framework(&framework);

    let task = |name: &str, cpus: f64| {
        let mut task = task_with_executor(&framework, &id, name, "e");
        task.resources = task_info(&id, name, cpus).resources;
        let executor = task.executor.as_mut().unwrap();
        executor.command = Some(CommandInfo {
            value: Some("true".to_owned()),
            ..CommandInfo::default()
        });
        task
    };
    // The executor takes 0.1 of the four cpus.
    let tasks = [task("a", 0.5), task("b", 3.4)];
    let mut answers = Vec::new();
    for task in &tasks {
        led.leadership.allocator.revive(&framework, &[]);
        led.leadership.offering().allocate(None, Instant::now());
        answers.push(accept(&mut led.leadership, &framework, task));
    }
    assert_eq!(led.leadership.proposals.len(), 2, "neither was refused");
    let commands = (1..).zip(tasks).map(|(number, task)| {
        let launch = launch(&framework, &id, vec![task]);
        (number, CommandKind::from(launch))
    });
    led.commit(commands);
    for answer in answers {
        assert!(matches!(answer.await, Ok(Answer::Response(response)) if response.status == 202));
    }
    let free = led.log.registry.agent(&id).unwrap().free();
    assert_eq!(free.scalar("cpus"), 0);
    assert_eq!(led.leadership.allocator.available(&id), Some(&free));
    let starting = led.leadership.launches.executors_on(&id, &framework);
    assert_eq!(
        format!("{starting:?}"),
        format!("{:?}", master_core::validate::StartingExecutors::default())
    );
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_launch_of_unknown_fate_keeps_its_task_and_resources_until_the_log_has_gone_on() {
    let agent = Listening::start().await;
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let id = admitted(&mut log, &agent, agent_facts(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    led.leadership.agent_handler().agent_connected(&id, &agent.pid);
    led.leadership.allocator.activate_framework(&framework);
    let mut body = led.events_of(&framework, MediaType::Json);
    let mut is_unknown = |led: &mut Led, task: &str| {
        while body.try_recv().is_ok() {}
        let task = call::reconcile::Task {
            task_id: v1::TaskId::from(task),
            agent_id: None,
        };
        led.leadership
            .framework_handler()
            .reconcile(&framework, &[task], Reply::channel().0);
        let heard: Vec<_> = std::iter::from_fn(|| body.try_recv().ok()).map(record_in).collect();
        heard
            .iter()
            .any(|event| String::from_utf8_lossy(event).contains("TASK_"))
    };
    let mut number = 0;
    for is_in_log in [true, false] {
        let name = if is_in_log { "late" } else { "never" };
        led.leadership.allocator.revive(&framework, &[]);
        led.leadership.offering().allocate(None, Instant::now());
        let task = task_info(&id, name, 1.0);
        let answer = accept(&mut led.leadership, &framework, &task);
        number += 1;
        let launched = ProposalId { term: TERM, number };
        led.leadership
            .completion(Completion::Failed(launched, ProposeError::Unknown));
        assert!(matches!(answer.await, Ok(Answer::Response(response)) if response.status == 503));
        let before = led.leadership.allocator.available(&id).cloned();
        assert!(!is_unknown(&mut led, name), "it may still run");

        // Something is proposed behind it, so that its fate comes to light.
        led.leadership.proposer().settle_doubtful();
        led.leadership.proposer().settle_doubtful();
        assert_eq!(led.leadership.proposals.len(), 1);
        number += 1;
        if is_in_log {
            let launch = launch(&framework, &id, vec![task]);
            led.commit([(launched.number, launch.into())]);
        }
        let nothing = MarkAgentUnreachable {
            agent_id: AgentId::from("nobody"),
            since: Timestamp(1),
        };
        led.commit([(number, nothing.into())]);
        assert_eq!(
            led.log.registry.task(&framework, &TaskId::from(name)).is_some(),
            is_in_log
        );
        assert!(led.leadership.launches.is_empty());
        let free = led.log.registry.agent(&id).unwrap().free();
        assert_eq!(
            before.as_ref() == Some(&free),
            is_in_log,
            "the launch held its resources"
        );
        assert_eq!(led.leadership.allocator.available(&id), Some(&free));
        assert!(is_unknown(&mut led, name) || is_in_log);
    }
    master.shutdown(false).await;
}

#[tokio::test]
async fn questions_about_more_tasks_than_a_framework_reads_are_answered_as_it_reads_on() {
    const TASKS: usize = 50;
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let mut agents = Vec::new();
    for number in 0..TASKS {
        let agent = log.agent(u16::try_from(number).unwrap());
        log.launch(&framework, &agent, &format!("task-{number:02}"));
        agents.push(agent);
    }
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let (stream, mut body) = EventStream::new(Uuid::from_bytes(uuid_of(1)), MediaType::Json, 7);
    let (id, room) = (stream.id, stream.room());
    led.leadership
        .frameworks
        .connect(&framework, Subscriber::Stream(stream), 0);
    // Asking again while half of the answers wait does not double them.
    led.leadership
        .framework_handler()
        .reconcile(&framework, &[], Reply::channel().0);
    led.leadership
        .framework_handler()
        .reconcile(&framework, &[], Reply::channel().0);
    let unknown = call::reconcile::Task {
        task_id: v1::TaskId::from("unheard-of"),
        agent_id: None,
    };
    led.leadership
        .framework_handler()
        .reconcile(&framework, &[unknown], Reply::channel().0);
    // One ends before the answer for it is due.
    let acknowledgement = AcknowledgeStatus {
        framework_id: framework.clone(),
        task_id: TaskId::from("task-40"),
        agent_id: agents[40].clone(),
        uuid: uuid_of(1),
    };
    let ended = status(&framework, &agents[40], "task-40", TaskState::TaskFinished, 1);
    led.commit([(0, ended.into()), (0, acknowledgement.into())]);
    let mut told = Vec::new();
    loop {
        while let Ok(record) = body.try_recv() {
            told.push(String::from_utf8(record_in(record).to_vec()).unwrap());
        }
        if told.len() > TASKS + 7 {
            break;
        }
        let notified = tokio::time::timeout(Duration::from_secs(10), room.notified()).await;
        notified.expect("the framework has read everything, and nobody was told");
        led.leadership.framework_handler().stream_has_room(&framework, id);
    }
    let place = |name: &str| told.iter().position(|event| event.contains(name)).unwrap();
    assert!(place("unheard-of") < place("task-07"), "named tasks come first");
    let about = |name: &str| told.iter().filter(|event| event.contains(name)).count();
    for number in 0..TASKS {
        let name = format!("task-{number:02}");
        // The first seven answers had left when it asked again.
        let expected = if number < 7 { 1..=2 } else { 1..=1 };
        assert!(expected.contains(&about(&name)), "{name}: {told:#?}");
    }
    assert!(
        told.iter()
            .all(|event| !event.contains("task-40") || event.contains("TASK_FINISHED"))
    );
    master.shutdown(false).await;
}

//! Generated sequences of events, between a model of the scheduler and one of the leaders and agents.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message;
use proto::v1::TaskState;
use serde_json::{Value, json};

use super::*;
use crate::leadership::launched_by;
use crate::relay::frames::RelayedCall;

const TIMEOUT: Duration = Duration::from_secs(15);

pub(in crate::relay) fn parse<M: proto::json::JsonMessage + Default>(value: Value) -> M {
    proto::json::from_slice(value.to_string().as_bytes(), "test").unwrap()
}

pub(in crate::relay) fn launch(offer: &str, tasks: &[&str]) -> Call {
    let task = |id| json!({"name": id, "task_id": {"value": id}, "agent_id": {"value": "a"}});
    let launch = json!({"type": "LAUNCH", "launch": {"task_infos": tasks.iter().map(task).collect::<Value>()}});
    parse(json!({"type": "ACCEPT", "accept": {"offer_ids": [{"value": offer}], "operations": [launch]}}))
}

fn of(kind: call::Type) -> Call {
    Call {
        r#type: Some(kind.into()),
        ..Call::default()
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Offer,
    Launch,
    Message,
    Acknowledge,
    /// The leader takes a frame. With `true`, it rejects the launches in it.
    Serve(bool),
    Receive,
    /// Agents repeat their updates.
    Retry,
    Break,
    Failover,
    Wait(u64),
    SubscribeAgain,
    Abort,
    Leave,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        60 => prop::sample::select(&[Step::Offer, Step::Launch, Step::Acknowledge, Step::Retry][..]),
        10 => Just(Step::Message),
        50 => prop::bool::weighted(0.2).prop_map(Step::Serve),
        150 => Just(Step::Receive),
        12 => prop::sample::select(&[Step::Break, Step::Failover][..]),
        15 => (0..6_000_u64).prop_map(Step::Wait),
        2 => prop::sample::select(&[Step::SubscribeAgain, Step::Abort, Step::Leave][..]),
    ];
    prop::collection::vec(step, 0..300)
}

/// The leaders, their log and the agents.
#[derive(Default)]
struct Cluster {
    /// The leaders of tunnels from this one on deduplicate.
    upgraded_at: u64,
    tunnel: u64,
    /// `None` without a tunnel.
    frames: Option<VecDeque<Down>>,
    last_accept: u64,
    /// Whether the update of each launched task is acknowledged.
    tasks: BTreeMap<String, bool>,
    rejected: BTreeSet<String>,
    messages: BTreeSet<String>,
    is_deactivated: bool,
}

impl Cluster {
    fn send(&mut self, frame: Down) {
        self.frames
            .iter_mut()
            .for_each(|frames| frames.push_back(frame.clone()));
    }

    fn event(&mut self, event: Value) {
        self.send(Down::Event(parse::<Event>(event).encode_to_vec().into()));
    }

    fn update(&mut self, task: &str) {
        let mut status = json!({"task_id": {"value": task}, "agent_id": {"value": "a"}, "state": "TASK_DROPPED"});
        if self.tasks.contains_key(task) {
            (status["state"], status["uuid"]) = (json!("TASK_RUNNING"), json!("AAAA"));
        }
        self.event(json!({"type": "UPDATE", "update": {"status": status}}));
    }

    fn open(&mut self, open: &Open) {
        assert!(self.frames.is_none() && open.attempt.number > self.tunnel);
        (self.tunnel, self.frames, self.is_deactivated) = (open.attempt.number, Some(VecDeque::new()), false);
        let deduplicates = self.tunnel >= self.upgraded_at;
        self.send(Down::Opened(Grant {
            deduplicates,
            ..Grant::default()
        }));
        self.event(json!({"type": "SUBSCRIBED", "subscribed": {"framework_id": {"value": "f"}}}));
    }

    fn serve(&mut self, frame: Up, rejects: bool) {
        match frame {
            Up::Call(call) => self.call(call, rejects),
            Up::Verify(known) => known.tasks.iter().for_each(|task| self.update(&task.task_id.value)),
            Up::Deactivate(()) => self.is_deactivated = true,
            Up::Leave(()) | Up::Revoked(()) => {}
        }
    }

    fn call(&mut self, relayed: RelayedCall, rejects: bool) {
        let call: Call = decode(relayed.call).unwrap();
        assert!(
            call.r#type() != call::Type::Message || self.messages.insert(relayed.peer),
            "a message came twice"
        );
        if let Some(acknowledge) = call.acknowledge {
            self.tasks.insert(acknowledge.task_id.value, true);
        }
        if let Some(accept) = call
            .accept
            .filter(|_| relayed.number.is_none_or(|it| it > self.last_accept))
        {
            let is_current = accept.offer_ids[0].value.starts_with(&format!("{}-", self.tunnel));
            assert!(!is_current || relayed.source.is_none());
            for id in accept
                .operations
                .iter()
                .flat_map(launched_by)
                .map(|it| &it.task_id.value)
            {
                assert!(!self.tasks.contains_key(id), "{id} is launched twice");
                if rejects {
                    self.rejected.insert(id.clone());
                } else if is_current || relayed.source.is_some() {
                    self.tasks.insert(id.clone(), false);
                    self.last_accept = relayed.number.unwrap_or_default();
                }
                self.update(id);
            }
        }
        self.send(Down::Response(HttpResponse::new(202).into()));
    }
}

#[derive(Default)]
struct Scheduler {
    is_subscribed: bool,
    has_aborted: bool,
    /// With their arrival. It uses rescinded ones too, as if its call had crossed the event.
    offers: Vec<(String, Instant)>,
    unrescinded: BTreeSet<String>,
    tasks: BTreeMap<String, Option<TaskState>>,
    unacknowledged: BTreeMap<String, Event>,
    acknowledged: BTreeSet<String>,
    /// By the number of the call.
    responses: Vec<Option<Response>>,
}

impl Scheduler {
    fn event(&mut self, event: Event, now: Instant) {
        if event.subscribed.is_some() {
            assert!(
                !std::mem::replace(&mut self.is_subscribed, true),
                "it noticed a failover"
            );
        }
        for offer in event.offers.iter().flat_map(|it| &it.offers) {
            self.offers.push((offer.id.value.clone(), now));
            self.unrescinded.insert(offer.id.value.clone());
        }
        assert!(
            event
                .rescind
                .iter()
                .all(|it| self.unrescinded.remove(&it.offer_id.value))
        );
        if let Some(status) = event.update.as_ref().map(|it| &it.status) {
            let id = status.task_id.value.clone();
            assert!(
                !self.acknowledged.contains(&id),
                "an acknowledged update of {id} came again"
            );
            let before = self.tasks.insert(id.clone(), Some(status.state())).unwrap();
            assert!(
                before.is_none_or(|it| it == status.state()),
                "{id} both ran and was dropped"
            );
            if status.uuid.is_some() {
                self.unacknowledged.insert(id, event);
            }
        }
    }
}

struct World {
    machine: Machine<usize>,
    cluster: Cluster,
    scheduler: Scheduler,
    now: Instant,
    offers: u32,
}

impl World {
    fn subscribed(upgraded_at: u64) -> World {
        let now = Instant::now();
        let mut world = World {
            machine: Machine::new(Open::default(), TIMEOUT, now),
            cluster: Cluster {
                upgraded_at,
                ..Cluster::default()
            },
            scheduler: Scheduler::default(),
            now,
            offers: 0,
        };
        world.run(&[Step::Failover, Step::Receive, Step::Receive]).unwrap();
        world
    }

    fn input(&mut self, input: Input<usize>) -> Result<(), Ending> {
        let handled = self.machine.handle(input, self.now);
        while let Some(action) = self.machine.next_action() {
            match action {
                Action::Connect(_, open) => self.cluster.open(&open),
                Action::Disconnect => {
                    assert_eq!(self.scheduler.unrescinded, BTreeSet::new());
                    self.cluster.frames = None;
                }
                Action::Tell(event) => self.scheduler.event(*event, self.now),
                Action::Respond(call, response) => {
                    assert!(self.scheduler.responses[call].replace(response.into()).is_none())
                }
                Action::Reject(_) | Action::CountResumption | Action::CountTimeout => {}
            }
        }
        handled
    }

    fn call(&mut self, call: Call) -> Result<(), Ending> {
        let number = self.scheduler.responses.len();
        self.scheduler.responses.push(None);
        let call = Box::new(Call {
            framework_id: Some("f".into()),
            ..call
        });
        self.input(Input::Request(Request::Call(
            call,
            ([10, 0, 0, 1], number as u16).into(),
            number,
        )))
    }

    fn run(&mut self, steps: &[Step]) -> Result<(), Ending> {
        steps.iter().try_for_each(|step| self.step(*step))
    }

    fn step(&mut self, step: Step) -> Result<(), Ending> {
        match step {
            Step::Offer => {
                self.offers += 1;
                let id = json!({"value": format!("{}-{}", self.cluster.tunnel, self.offers)});
                let offer =
                    json!({"id": id, "framework_id": {"value": "f"}, "agent_id": {"value": "a"}, "hostname": "h"});
                self.cluster
                    .event(json!({"type": "OFFERS", "offers": {"offers": [offer]}}));
            }
            Step::Serve(rejects) => self
                .machine
                .next_frame()
                .into_iter()
                .for_each(|it| self.cluster.serve(it, rejects)),
            Step::Receive => {
                if let Some(frame) = self.cluster.frames.as_mut().and_then(VecDeque::pop_front) {
                    self.input(Input::Frame(Ok(frame)))?;
                }
            }
            Step::Retry => {
                for (task, _) in self
                    .cluster
                    .tasks
                    .clone()
                    .iter()
                    .filter(|(_, is_acknowledged)| !**is_acknowledged)
                {
                    self.cluster.update(task);
                }
            }
            Step::Break => self.input(Input::Frame(Err("broken".to_owned())))?,
            Step::Failover => self.input(Input::Leader(Some(1)))?,
            Step::Wait(millis) => {
                self.now += Duration::from_millis(millis);
                if self.machine.due() <= self.now {
                    self.input(Input::Timer(Some(self.now)))?;
                }
                assert!(self.machine.due() > self.now, "a busy loop");
            }
            _ if self.machine.has_left() => {}
            Step::Launch => {
                if let Some((offer, _)) = self.scheduler.offers.pop().filter(|(_, at)| self.now < *at + TIMEOUT) {
                    let tasks = ["x", "y"].map(|name| format!("{offer}-{name}"));
                    self.scheduler.unrescinded.remove(&offer);
                    self.scheduler.tasks.extend(tasks.clone().map(|task| (task, None)));
                    self.call(launch(&offer, &[&tasks[0], &tasks[1]]))?;
                }
            }
            Step::Message => self.call(of(call::Type::Message))?,
            Step::Acknowledge => {
                while let Some((task, event)) = self.scheduler.unacknowledged.pop_first() {
                    self.scheduler.acknowledged.insert(task);
                    self.call(updates::acknowledgement("f".into(), event).unwrap())?;
                }
            }
            Step::SubscribeAgain => {
                self.scheduler.has_aborted &= !std::mem::take(&mut self.scheduler.is_subscribed);
                self.input(Input::Request(Request::Subscribe(Box::default(), false)))?;
            }
            Step::Abort => {
                self.scheduler.has_aborted = true;
                self.input(Input::Request(Request::Deactivate("f".into())))?;
            }
            Step::Leave => self.input(Input::Left)?,
        }
        Ok(())
    }

    /// The agents have lost every acknowledgement, and then there are no more faults.
    fn settle(&mut self) -> Result<(), Ending> {
        self.cluster
            .tasks
            .values_mut()
            .for_each(|is_acknowledged| *is_acknowledged = false);
        self.run(&[Step::Wait(500), Step::Retry, Step::Acknowledge])?;
        while self.machine.has_frame() || self.cluster.frames.iter().any(|frames| !frames.is_empty()) {
            self.run(&[Step::Serve(false), Step::Receive, Step::Acknowledge])?;
        }
        Ok(())
    }

    fn text(&self, call: usize) -> &str {
        self.scheduler.responses[call].as_ref().map_or("none", |it| &it.text)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, rng_seed: RngSeed::Fixed(62), ..ProptestConfig::default() })]

    #[test]
    fn nothing_is_repeated_and_nothing_is_lost(steps in steps(), upgraded_at in prop_oneof![Just(0), 0..8_u64]) {
        let mut world = World::subscribed(upgraded_at);
        let outcome = world.run(&steps).and_then(|()| world.settle());
        let World { scheduler, cluster, .. } = world;
        assert!(scheduler.responses.iter().all(Option::is_some), "a call has no response");
        if outcome.is_ok() {
            assert!(scheduler.is_subscribed && scheduler.has_aborted == cluster.is_deactivated);
            for (task, state) in scheduler.tasks {
                match cluster.tasks.get(&task) {
                    Some(is_acknowledged) => assert!(*is_acknowledged && state == Some(TaskState::TaskRunning)),
                    None => {
                        assert_eq!(state, Some(TaskState::TaskDropped));
                        assert!(upgraded_at > 1 || cluster.rejected.contains(&task), "{task} is lost");
                    }
                }
            }
        }
    }
}

#[test]
fn at_the_timeout_each_caller_learns_whether_its_call_may_have_taken_effect() {
    let mut world = World::subscribed(0);
    world.call(of(call::Type::Kill)).unwrap();
    world.run(&[Step::Serve(false), Step::Break]).unwrap();
    world.call(of(call::Type::Teardown)).unwrap();
    world.step(Step::Wait(14_999)).unwrap();
    assert!(matches!(world.step(Step::Wait(1)), Err(Ending::Lost(_))));
    assert!(world.text(0).contains("may or may not"));
    assert!(
        world
            .text(1)
            .starts_with("The call was not carried out: no leader with a quorum")
    );
}

#[test]
fn a_teardown_whose_response_was_lost_succeeds() {
    let mut world = World::subscribed(0);
    world.call(of(call::Type::Teardown)).unwrap();
    world.run(&[Step::Serve(false), Step::Failover, Step::Receive]).unwrap();
    let removed = Down::Event(error_event(REMOVED).encode_to_vec().into());
    assert_eq!(world.input(Input::Frame(Ok(removed))), Err(Ending::Finished));
    assert_eq!(world.text(0), "");
}

#[test]
fn calls_beyond_the_limits_are_rejected() {
    for (bytes, fitting) in [(0, CALLS_MAX), (BYTES_MAX / 3, 2), (BYTES_MAX + 1, 1)] {
        let (mut world, mut call) = (World::subscribed(0), of(call::Type::Message));
        call.message.get_or_insert_default().data = Bytes::from(vec![0; bytes]);
        (0..=fitting).for_each(|_| world.call(call.clone()).unwrap());
        assert!(world.text(fitting).contains("at most 65536 calls or 64 MiB"));
        assert_eq!(world.machine.held_calls(), fitting);
    }
}

use bytes::Bytes;
use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};
use prost::Message as _;
use proto::internal::{ExitedExecutorMessage, StatusUpdateMessage};

use super::*;
use crate::actor::mailbox::Mailbox;
use crate::actor::reply::Reply;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Update(u8),
    Exit(u8),
    Pong,
    Report,
    Unregistration,
}

impl Kind {
    fn may_pass(self, earlier: Kind) -> bool {
        use Kind::*;
        match (self, earlier) {
            (Report | Unregistration, _) | (_, Report | Unregistration) => false,
            (Update(one) | Exit(one), Update(other) | Exit(other)) => one != other,
            _ => self != earlier,
        }
    }

    fn encode(self) -> (&'static str, Vec<u8>) {
        let (mut update, mut exit) = (StatusUpdateMessage::default(), ExitedExecutorMessage::default());
        if let Kind::Update(framework) | Kind::Exit(framework) = self {
            update.update.framework_id.value = framework.to_string();
            exit.framework_id.value = framework.to_string();
        }
        match self {
            Kind::Update(_) => ("StatusUpdateMessage", update.encode_to_vec()),
            Kind::Exit(_) => ("ExitedExecutorMessage", exit.encode_to_vec()),
            Kind::Pong => ("PongSlaveMessage", Vec::new()),
            Kind::Report => ("ReregisterSlaveMessage", Vec::new()),
            Kind::Unregistration => ("UnregisterSlaveMessage", Vec::new()),
        }
    }
}

struct Bench {
    queue: Queue,
    mailbox: Mailbox,
    /// With the agent that sent each.
    sent: Vec<(u16, Kind)>,
}

impl Bench {
    fn new() -> Bench {
        Bench {
            queue: Queue::default(),
            mailbox: Mailbox::new(1).0,
            sent: Vec::new(),
        }
    }

    /// Returns the message's number, which it carries as its addressee.
    fn send(&mut self, agent: u16, kind: Kind) -> usize {
        let (name, body) = kind.encode();
        self.send_body(agent, name, body.into());
        self.sent.push((agent, kind));
        self.sent.len() - 1
    }

    fn send_body(&mut self, agent: u16, name: &str, body: Bytes) {
        let message = Message {
            from: Upid::parse(&format!("slave(1)@127.0.0.1:{}", agent + 1)),
            to: self.sent.len().to_string(),
            name: format!("mesos.internal.{name}"),
            body,
            peer: "127.0.0.1:1".parse().unwrap(),
        };
        let input = Input::Message(message, None);
        let ticket = self.mailbox.ticket(&input);
        self.queue.push(input, ticket);
    }

    /// One input for each turn.
    fn serve(&mut self, turns: usize) -> Vec<usize> {
        let mut numbers = Vec::new();
        while numbers.len() < turns && self.queue.is_ready() {
            self.queue.serve(|input| {
                numbers.push(sent(&input).unwrap().0.to.parse().unwrap());
                false
            });
        }
        numbers
    }
}

#[test]
fn a_quiet_framework_and_a_pong_overtake_the_backlog_of_the_same_agent() {
    let mut bench = Bench::new();
    for agent in 0..1_000 {
        bench.send(agent % 10, Kind::Update(1));
        bench.send(agent % 10, Kind::Exit(1));
        bench.send(agent + 10, Kind::Report);
    }
    let urgent = [bench.send(0, Kind::Update(2)), bench.send(0, Kind::Pong)];
    assert_eq!(bench.serve(4), [0, 2, urgent[0], urgent[1]]);
}

#[test]
fn an_operator_overtakes_a_flood_of_pongs() {
    let mut bench = Bench::new();
    for _ in 0..1_000 {
        bench.send(0, Kind::Pong);
    }
    let teardown = Input::Teardown("f".into(), Reply::to_nobody());
    let ticket = bench.mailbox.ticket(&teardown);
    bench.queue.push(teardown, ticket);
    assert_eq!(bench.serve(1), [0]);
    let mut next = None;
    bench.queue.serve(|input| {
        next = Some(input);
        false
    });
    assert!(matches!(next, Some(Input::Teardown(..))), "{next:?}");
}

#[test]
fn only_busy_lanes_wait_for_a_congested_log() {
    let mut bench = Bench::new();
    bench.queue.set_congested(true);
    // It has no backlog here, because the log has that.
    for _ in 0..CONGESTION_ALLOWANCE {
        let number = bench.send(0, Kind::Update(1));
        assert_eq!(bench.serve(9), [number]);
    }
    let (busy, quiet) = (bench.send(0, Kind::Update(1)), bench.send(0, Kind::Update(2)));
    assert_eq!(bench.serve(9), [quiet]);
    let pongs = Vec::from_iter((0..200).map(|agent| bench.send(agent, Kind::Pong)));
    assert_eq!(bench.serve(999), pongs);
    bench.queue.set_congested(false);
    assert_eq!(bench.serve(9), [busy]);
}

#[test]
fn every_message_is_handled_once_in_an_order_that_its_sender_allows() {
    for seed in 0..50 {
        let (mut random, mut bench, mut handled) = (
            TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]),
            Bench::new(),
            vec![],
        );
        for _ in 0..600 {
            let framework = random.random_range(0..3);
            let kind = match random.random_range(0..20) {
                0 => Kind::Report,
                1 => Kind::Unregistration,
                2 | 3 => Kind::Pong,
                4..8 => Kind::Exit(framework),
                _ => Kind::Update(framework),
            };
            bench.send(random.random_range(0..20), kind);
            bench.queue.set_congested(random.random_range(0..300) > 0);
            handled.extend(bench.serve(random.random_range(0..=1 + usize::from(seed % 2))));
        }
        bench.queue.set_congested(false);
        handled.extend(bench.serve(usize::MAX));
        for (place, first) in handled.iter().enumerate() {
            for overtaken in handled[place..].iter().filter(|it| *it < first) {
                let ((agent, kind), (other, earlier)) = (bench.sent[*first], bench.sent[*overtaken]);
                assert!(agent != other || kind.may_pass(earlier), "seed {seed}: {first}");
            }
        }
        handled.sort_unstable();
        assert_eq!(handled, Vec::from_iter(0..600), "seed {seed}");
        let Queue {
            lanes, senders, bytes, ..
        } = &bench.queue;
        assert_eq!((lanes.len(), senders.len(), *bytes), (0, 0, 0), "seed {seed}");
    }
}

#[test]
fn the_queue_is_full_at_its_limit_until_an_input_is_taken() {
    let (mut bench, body) = (Bench::new(), Bytes::from(vec![0; BYTES_MAX / 256]));
    for agent in 0..256 {
        assert!(!bench.queue.is_full());
        bench.send_body(agent, "ReregisterSlaveMessage", body.clone());
    }
    assert!(bench.queue.is_full() && bench.serve(1).len() == 1 && !bench.queue.is_full());
}

#[tokio::test(start_paused = true)]
async fn the_delay_of_agents_is_not_that_of_a_framework() {
    let (mut bench, second) = (Bench::new(), Duration::from_secs(1));
    for kind in [Kind::Pong, Kind::Report] {
        bench.send(0, Kind::Update(0));
        tokio::time::advance(second).await;
        bench.send(1, kind);
        tokio::time::advance(second).await;
        assert_eq!(bench.queue.delay_of_agents(), second);
        bench.serve(2);
        assert_eq!(bench.queue.delay_of_agents(), Duration::ZERO);
    }
}

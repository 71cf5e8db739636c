//! Clients with default settings against scripted masters that are slow or silent, in simulated time.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use client::{
    AgentClient, Encoding, EventNotice, LeaderFinder, MasterList, Notice, Operator, OperatorError, Scheduler,
    SchedulerConfig,
};
use prost::Message;
use proto::v1::scheduler::{Event, event};
use proto::v1::{FrameworkInfo, TaskStatus, master};
use seams::{BoxStream, Seams};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

const FOREVER: Duration = Duration::from_secs(3600);
const STREAM: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

/// A response: pieces, each sent after a pause.
type Script = Vec<(Duration, Vec<u8>)>;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn seams() -> Seams {
    sim_host::seams(1)
}

/// Runs a test, which fails if it has not ended after five simulated minutes.
fn simulate(test: impl Future<Output = ()> + 'static) {
    let mut builder = turmoil::Builder::new();
    builder
        .simulation_duration(seconds(300))
        .tick_duration(Duration::from_millis(10));
    let mut simulation = builder.build();
    simulation.client("host", async {
        test.await;
        Ok(())
    });
    simulation.run().unwrap();
}

fn masters(ports: &[u16]) -> MasterList {
    let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    addresses.join(",").parse().unwrap()
}

/// Serves a port; `script` is given the path of each request.
async fn serve(port: u16, script: impl Fn(&str) -> Script + Send + Sync + 'static) {
    let mut listener = seams().network.listen(([0, 0, 0, 0], port).into()).await.unwrap();
    let script = Arc::new(script);
    tokio::spawn(async move {
        loop {
            let (stream, script) = (listener.accept().await.unwrap().0, Arc::clone(&script));
            tokio::spawn(async move { respond(stream, &*script).await });
        }
    });
}

/// Ends when the client has closed the connection.
async fn respond(stream: BoxStream, script: &impl Fn(&str) -> Script) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
        stream
            .read_exact(&mut vec![0; length.map_or(0, |length| length.parse().unwrap())])
            .await?;
        for (pause, piece) in script(head.split(' ').nth(1).unwrap()) {
            sleep(pause).await;
            stream.write_all(&piece).await?;
        }
    }
}

fn after(pause: Duration, bytes: impl Into<Vec<u8>>) -> Script {
    vec![(pause, bytes.into())]
}

fn at_once(bytes: impl Into<Vec<u8>>) -> Script {
    after(Duration::ZERO, bytes)
}

/// Spreads the bytes over 100 s, longer than any timeout of the clients.
fn trickle(bytes: &[u8]) -> Script {
    let pause = seconds(100) / u32::try_from(bytes.len()).unwrap();
    bytes.iter().map(|byte| (pause, vec![*byte])).collect()
}

fn redirect(leader: u16, term: u64) -> String {
    format!(
        "HTTP/1.1 307 Moved\r\nLocation: //127.0.0.1:{leader}\r\nMesoraft-Term: {term}\r\nContent-Length: 0\r\n\r\n"
    )
}

fn ok(length: usize) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n")
}

/// One record in one chunk.
fn chunk(event: &impl Message) -> Vec<u8> {
    let record = proto::recordio::encode(&event.encode_to_vec());
    [format!("{:x}\r\n", record.len()).as_bytes(), &record, b"\r\n"].concat()
}

fn subscribed() -> Vec<u8> {
    let event = Event {
        r#type: Some(event::Type::Subscribed.into()),
        subscribed: Some(event::Subscribed {
            framework_id: "f".into(),
            ..Default::default()
        }),
        ..Event::default()
    };
    [STREAM.as_bytes(), &chunk(&event)].concat()
}

/// The only master, at port 1.
async fn leader(script: impl Fn(&str) -> Script + Send + Sync + 'static) {
    serve(1, move |path| match path {
        "/redirect" => at_once(redirect(1, 1)),
        _ => script(path),
    })
    .await;
}

fn scheduler(id: Option<&str>) -> (Scheduler, client::Notices) {
    let framework = FrameworkInfo {
        id: id.map(Into::into),
        ..FrameworkInfo::default()
    };
    Scheduler::start(SchedulerConfig::new(masters(&[1]), framework), seams()).unwrap()
}

#[test]
fn a_slow_subscription_succeeds_and_registers_only_one_new_framework() {
    for (id, attempts) in [(None, 1), (Some("f"), 2)] {
        simulate(async move {
            let requests = Arc::new(AtomicUsize::new(0));
            let counted = Arc::clone(&requests);
            leader(move |_| {
                counted.fetch_add(1, Ordering::Relaxed);
                after(seconds(8), subscribed())
            })
            .await;
            let (_scheduler, mut notices) = scheduler(id);
            assert!(matches!(notices.next().await, Some(Notice::Subscribed { .. })));
            assert_eq!(requests.load(Ordering::Relaxed), attempts);
        });
    }
}

#[test]
fn an_event_may_take_longer_than_the_heartbeats_allow_but_silence_may_not() {
    simulate(async {
        let offers = Event {
            r#type: Some(event::Type::Offers.into()),
            offers: Some(event::Offers::default()),
            ..Event::default()
        };
        leader(move |_| [at_once(subscribed()), trickle(&chunk(&offers))].concat()).await;
        let (_scheduler, mut notices) = scheduler(None);
        assert!(matches!(notices.next().await, Some(Notice::Subscribed { .. })));
        assert!(matches!(notices.next().await, Some(Notice::Event(_))));
        assert!(matches!(notices.next().await, Some(Notice::Disconnected { .. })));
    });
}

#[test]
fn many_acknowledgements_may_take_longer_than_one_call() {
    simulate(async {
        let requests = AtomicUsize::new(0);
        leader(move |_| match requests.fetch_add(1, Ordering::Relaxed) {
            0 => at_once(subscribed()),
            // A write of two seconds for each hundred.
            count => after(seconds(2) * u32::from(count.is_multiple_of(100)), ok(0)),
        })
        .await;
        let (scheduler, _notices) = scheduler(None);
        assert!(scheduler.subscribed().await);
        let status = TaskStatus {
            agent_id: Some("a".into()),
            uuid: Some(vec![1; 16].into()),
            ..TaskStatus::default()
        };
        let outcomes = scheduler.acknowledge_all(&vec![status; 1_000]).await;
        assert_eq!(outcomes.iter().filter(|outcome| outcome.is_accepted()).count(), 1_000);
    });
}

#[test]
fn a_response_is_read_for_as_long_as_it_keeps_arriving() {
    simulate(async {
        leader(|path| match path {
            "/state" => [at_once(ok(50)), trickle(&[b'x'; 50])].concat(),
            _ => at_once(ok(50)),
        })
        .await;
        let operator = Operator::new(&masters(&[1]), Encoding::Json, seams());
        let agent = AgentClient::new("127.0.0.1:1".to_owned(), Encoding::Json, &seams());
        let (leader, one, agent) = tokio::join!(
            operator.get("/state"),
            operator.get_from("127.0.0.1:1", "/state"),
            agent.state()
        );
        assert_eq!([leader, one, agent].map(|body| body.unwrap().len()), [50; 3]);
        assert!(matches!(
            operator.get("/stalls").await,
            Err(OperatorError::Unavailable { .. })
        ));
    });
}

#[test]
fn the_state_of_an_event_stream_is_read_for_as_long_as_it_keeps_arriving() {
    simulate(async {
        let state = master::Event {
            r#type: Some(master::event::Type::Subscribed.into()),
            subscribed: Some(master::event::Subscribed::default()),
            ..master::Event::default()
        };
        leader(move |_| [at_once(STREAM), trickle(&chunk(&state))].concat()).await;
        let mut events = Operator::new(&masters(&[1]), Encoding::Protobuf, seams()).subscribe(None);
        assert!(matches!(events.next().await, Some(EventNotice::State { .. })));
    });
}

/// Master 1 leads, and is silent from the fifth second on; six seconds later master 2 leads, whose responses take `delay`.
async fn silent_failover(delay: Duration) {
    let silent_at = Instant::now() + seconds(5);
    serve(1, move |path| match path {
        _ if Instant::now() >= silent_at => after(FOREVER, ""),
        "/redirect" => at_once(redirect(1, 1)),
        _ => at_once(ok(1) + "1"),
    })
    .await;
    serve(2, move |path| match path {
        _ if Instant::now() < silent_at + seconds(6) => after(delay, redirect(1, 1)),
        "/redirect" => after(delay, redirect(2, 2)),
        _ => after(delay, ok(1) + "2"),
    })
    .await;
}

#[test]
fn a_read_moves_on_from_a_silent_leader() {
    simulate(async {
        silent_failover(Duration::ZERO).await;
        let operator = Operator::new(&masters(&[1, 2]), Encoding::Json, seams()).with_limit(seconds(10));
        while operator.get("/state").await.unwrap() == "1" {
            sleep(seconds(1)).await;
        }
    });
}

#[test]
fn a_new_leader_is_noticed_although_every_response_takes_seconds() {
    simulate(async {
        silent_failover(seconds(3)).await;
        let mut changes = LeaderFinder::new(&masters(&[1, 2]), seams()).changes();
        let (_suspicion, mut suspicions) = mpsc::channel(1);
        assert_eq!(changes.next(&mut suspicions).await, "127.0.0.1:1");
        assert_eq!(changes.next(&mut suspicions).await, "127.0.0.1:2");
    });
}

#[test]
fn a_leader_in_an_earlier_term_is_noticed_after_a_restore() {
    simulate(async {
        let restored_at = Instant::now() + seconds(5);
        for port in [1, 2] {
            serve(port, move |_| match Instant::now() < restored_at {
                true => at_once(redirect(1, 7)),
                false => at_once(redirect(2, 1)),
            })
            .await;
        }
        let mut changes = LeaderFinder::new(&masters(&[1, 2]), seams()).changes();
        let (_suspicion, mut suspicions) = mpsc::channel(1);
        assert_eq!(changes.next(&mut suspicions).await, "127.0.0.1:1");
        let next = timeout(seconds(30), changes.next(&mut suspicions)).await;
        assert_eq!(next.ok().as_deref(), Some("127.0.0.1:2"));
    });
}

#[test]
fn a_distant_leader_is_not_left_for_a_deposed_one_nearby() {
    simulate(async {
        serve(1, |_| at_once(redirect(1, 1))).await;
        serve(2, |_| after(Duration::from_millis(400), redirect(2, 2))).await;
        let mut changes = LeaderFinder::new(&masters(&[1, 2]), seams()).changes();
        let (_suspicion, mut suspicions) = mpsc::channel(1);
        assert_eq!(changes.next(&mut suspicions).await, "127.0.0.1:1");
        assert_eq!(changes.next(&mut suspicions).await, "127.0.0.1:2");
        assert_eq!(timeout(seconds(30), changes.next(&mut suspicions)).await.ok(), None);
    });
}

#[test]
fn a_silent_master_does_not_keep_a_snapshot_from_a_slow_one() {
    simulate(async {
        serve(1, |_| after(FOREVER, "")).await;
        serve(2, |_| after(seconds(7), ok(1) + "s")).await;
        let operator = Operator::new(&masters(&[1, 2]), Encoding::Json, seams());
        assert_eq!(operator.snapshot().await.unwrap().master(), "127.0.0.1:2");
    });
}

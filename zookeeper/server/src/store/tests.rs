//! Two servers on a log that the test can interrupt, in paused time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use seams::Seams;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep};
use zookeeper_tree::{Announce, Batch, Code, Command, Operation, Tree};

use super::{AppliedBatch, ENTRY_HEADER, Settings, Store};
use crate::codec::{ConnectReply, ConnectRequest, Reply, take_frame};
use crate::protocol::{Request, Response};

const TIMEOUT: Duration = Duration::from_secs(9);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Ensemble {
    stores: [Store; 2],
    /// The term and the tree.
    log: Arc<Mutex<(u64, Tree)>>,
}

fn server(id: u64, settings: Settings) -> Store {
    let store = Store::new(id, settings, 100, Seams::real());
    let leader = Announce {
        rank: 1,
        path: "/mesos/json.info_1".to_owned(),
        data: Bytes::new(),
    };
    store.set_leader(Some(leader), false);
    tokio::spawn(store.clone().run());
    store
}

impl Ensemble {
    fn start(settings: Settings) -> Ensemble {
        let ensemble = Ensemble {
            stores: [0, 1].map(|id| server(id, settings.clone())),
            log: Arc::default(),
        };
        ensemble.heal();
        ensemble
    }

    /// Connects both servers to the log, which commits each entry twice.
    fn heal(&self) {
        for store in &self.stores {
            let (mut entries, ensemble) = (store.resubmit(), self.clone());
            tokio::spawn(async move {
                while let Some(entry) = entries.recv().await {
                    let batch = Batch::decode(&entry[ENTRY_HEADER.len()..]).unwrap();
                    ensemble.commit(&batch);
                    ensemble.commit(&batch);
                }
            });
        }
    }

    fn commit(&self, batch: &Batch) {
        let (term, tree) = &mut *self.log.lock().unwrap();
        let Some(effects) = tree.apply(*term, batch) else {
            return;
        };
        for store in &self.stores {
            store.deliver(
                *term,
                tree.clone(),
                vec![AppliedBatch {
                    master: batch.master,
                    id: batch.id,
                    effects: effects.clone(),
                }],
            );
        }
    }

    fn cut_off(&self, server: usize) {
        drop(self.stores[server].resubmit());
    }

    async fn sessions_after(&self, time: Duration) -> usize {
        sleep(time).await;
        self.log.lock().unwrap().1.session_count()
    }

    async fn connect(&self, server: usize) -> Client {
        let (mut stream, far) = tokio::io::duplex(1 << 20);
        self.stores[server].accept(Box::new(far), ([10, 0, 0, 1], 1).into(), None);
        let mut out = BytesMut::new();
        let timeout_ms = TIMEOUT.as_millis() as i32;
        ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms,
            session_id: 0,
            password: Vec::new(),
            read_only: None,
        }
        .encode(&mut out);
        stream.write_all(&out).await.unwrap();
        let mut client = Client {
            stream,
            input: BytesMut::new(),
            events: 0,
        };
        assert_eq!(
            ConnectReply::decode(&client.frame().await.unwrap()).unwrap().timeout_ms,
            timeout_ms
        );
        client
    }
}

/// Its methods return `None` once the connection is closed.
struct Client {
    stream: DuplexStream,
    input: BytesMut,
    events: usize,
}

impl Client {
    async fn frame(&mut self) -> Option<Bytes> {
        loop {
            if let Some(frame) = take_frame(&mut self.input, usize::MAX).unwrap() {
                return Some(frame);
            }
            self.stream
                .read_buf(&mut self.input)
                .await
                .ok()
                .filter(|read| *read > 0)?;
        }
    }

    async fn send(&mut self, requests: &[Request]) -> Option<()> {
        let mut out = BytesMut::new();
        requests.iter().for_each(|request| request.encode(1, &mut out));
        self.stream.write_all(&out).await.ok()
    }

    async fn receive(&mut self, request: &Request) -> Option<Response> {
        loop {
            match Reply::decode(&self.frame().await?).unwrap() {
                Reply::Event(_) => self.events += 1,
                Reply::Answer(header, _) if header.error != 0 => return Some(Response::Error(Code(header.error))),
                Reply::Answer(_, body) => return Some(Response::decode(request, body).unwrap()),
            }
        }
    }

    async fn call(&mut self, request: Request) -> Option<Response> {
        self.send(std::slice::from_ref(&request)).await?;
        self.receive(&request).await
    }

    async fn ping_for(&mut self, time: Duration) -> Option<()> {
        for _ in 0..time.as_secs() {
            sleep(SECOND).await;
            self.call(Request::Ping).await?;
        }
        Some(())
    }
}

fn set_root(bytes: usize) -> Request {
    Request::Write(Operation::SetData {
        path: "/".to_owned(),
        data: Some(vec![0; bytes].into()),
        version: -1,
    })
}

fn watch(path: &str) -> Request {
    Request::Exists {
        path: path.to_owned(),
        watch: true,
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipelined_read_sees_exactly_the_writes_and_events_before_it_across_an_outage() {
    let ensemble = Ensemble::start(Settings::default());
    let mut client = ensemble.connect(0).await;
    ensemble.cut_off(0);
    for _ in 0..20 {
        client.send(&[set_root(1), watch("/")]).await.unwrap();
    }
    client.ping_for(TIMEOUT / 3).await.unwrap();
    ensemble.heal();
    for writes in 1..=20 {
        client.receive(&set_root(1)).await.unwrap();
        let Some(Response::Stat(stat)) = client.receive(&watch("/")).await else {
            panic!("no stat")
        };
        assert_eq!((stat.version as usize, client.events), (writes, writes - 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_sync_waits_for_the_log() {
    let ensemble = Ensemble::start(Settings::default());
    let mut client = ensemble.connect(0).await;
    ensemble.cut_off(0);
    let sync = Request::Sync { path: "/".to_owned() };
    assert!(tokio::time::timeout(SECOND, client.call(sync.clone())).await.is_err());
    ensemble.heal();
    assert!(matches!(client.receive(&sync).await, Some(Response::Path(path)) if path == "/"));
}

#[tokio::test(start_paused = true)]
async fn a_session_lives_on_pings_and_expires_a_timeout_after_the_last() {
    let ensemble = Ensemble::start(Settings::default());
    let mut client = ensemble.connect(0).await;
    client.ping_for(5 * TIMEOUT).await.unwrap();
    assert_eq!(ensemble.sessions_after(TIMEOUT).await, 1);
    assert_eq!(ensemble.sessions_after(SECOND).await, 0);
    assert_eq!(client.frame().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_cut_off_falls_silent_so_that_its_client_gives_up_before_the_session_expires() {
    let ensemble = Ensemble::start(Settings::default());
    let mut client = ensemble.connect(0).await;
    ensemble.cut_off(0);
    let (cut_at, mut heard_at) = (Instant::now(), Instant::now());
    while client.call(Request::Ping).await.is_some() {
        heard_at = Instant::now();
        sleep(SECOND / 10).await;
    }
    assert!(heard_at >= cut_at + TIMEOUT / 3);
    // A client that misses the close gives up two thirds of its timeout after the last response.
    let gives_up_in = heard_at + TIMEOUT * 2 / 3 - Instant::now();
    assert_eq!(ensemble.sessions_after(gives_up_in).await, 1);
    let overdue_in = cut_at + TIMEOUT + 2 * SECOND - Instant::now();
    assert_eq!(ensemble.sessions_after(overdue_in).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_responds_again_when_the_quorum_returns() {
    let ensemble = Ensemble::start(Settings::default());
    let mut client = ensemble.connect(0).await;
    (0..2).for_each(|server| ensemble.cut_off(server));
    sleep(TIMEOUT / 2).await;
    client.send(&[Request::Ping]).await.unwrap();
    assert!(tokio::time::timeout(SECOND, client.frame()).await.is_err());
    ensemble.heal();
    client.receive(&Request::Ping).await.unwrap();
    client.ping_for(2 * TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_server_that_restarts_does_not_prolong_its_earlier_sessions() {
    let mut ensemble = Ensemble::start(Settings::default());
    let _dead = ensemble.connect(0).await;
    ensemble.cut_off(0);
    sleep(TIMEOUT - 2 * SECOND).await;
    ensemble.stores[0] = server(0, Settings::default());
    ensemble.stores[0].install(0, ensemble.log.lock().unwrap().1.clone());
    ensemble.heal();
    assert_eq!(ensemble.sessions_after(Duration::from_millis(1)).await, 1);
    let mut alive = ensemble.connect(0).await;
    assert_eq!(ensemble.sessions_after(2 * SECOND).await, 2);
    assert_eq!(ensemble.sessions_after(2 * SECOND).await, 1);
    alive.ping_for(2 * TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn timeouts_count_only_time_with_a_quorum_also_across_an_election() {
    let ensemble = Ensemble::start(Settings::default());
    drop(ensemble.connect(0).await);
    (0..2).for_each(|server| ensemble.cut_off(server));
    sleep(10 * TIMEOUT).await;
    ensemble.heal();
    assert_eq!(ensemble.sessions_after(TIMEOUT / 2).await, 1);
    ensemble.log.lock().unwrap().0 += 1;
    assert_eq!(ensemble.sessions_after(TIMEOUT / 2 - 2 * SECOND).await, 1);
    assert_eq!(ensemble.sessions_after(3 * SECOND).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_late_batch_of_an_earlier_run_disconnects_clients_but_does_not_block_the_server() {
    let ensemble = Ensemble::start(Settings::default());
    let mut client = ensemble.connect(0).await;
    ensemble.cut_off(0);
    client.send(&[set_root(1)]).await.unwrap();
    client.ping_for(SECOND).await.unwrap();
    let previous = ensemble.log.lock().unwrap().1.last_batch(0);
    let limits = Settings::default().limits();
    ensemble.commit(&Batch {
        master: 0,
        previous,
        id: 1,
        time_ms: 0,
        limits,
        commands: Vec::new(),
    });
    ensemble.heal();
    assert_eq!(client.frame().await, None);
    let response = ensemble.connect(0).await.call(watch("/")).await;
    assert!(matches!(response, Some(Response::Stat(stat)) if stat.version == 0));
}

#[tokio::test(start_paused = true)]
async fn writes_are_paced_by_count_and_size_and_yield_to_a_busy_master() {
    for (bytes, other_commands, expected) in [(1, 0, 190..230), (1024, 0, 95..120), (1, 1000, 45..65)] {
        let ensemble = Ensemble::start(Settings {
            write_rate_max: 200,
            busy_write_rate: 50,
            ..Settings::default()
        });
        let mut client = ensemble.connect(0).await;
        (0..other_commands).for_each(|_| ensemble.stores[0].count_other_command());
        sleep(crate::store::expiry::TICK + Duration::from_millis(1)).await;
        let (began, mut writes) = (Instant::now(), 0);
        while began.elapsed() < SECOND && writes < expected.end {
            client.call(set_root(bytes)).await.unwrap();
            writes += 1;
        }
        assert!(expected.contains(&writes), "{writes} instead of {expected:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_takes_turns_with_other_clients() {
    let ensemble = Ensemble::start(Settings {
        write_rate_max: 100,
        ..Settings::default()
    });
    let (mut flood, mut client) = (ensemble.connect(0).await, ensemble.connect(0).await);
    flood.send(&vec![set_root(1); 1000]).await.unwrap();
    for _ in 0..10 {
        client.call(set_root(1)).await.unwrap();
    }
    assert!(matches!(client.call(watch("/")).await, Some(Response::Stat(stat)) if stat.version < 50));
}

#[tokio::test(start_paused = true)]
async fn a_client_with_too_many_watches_is_disconnected_and_cannot_lock_out_agents() {
    let ensemble = Ensemble::start(Settings {
        watches_max: 10,
        ..Settings::default()
    });
    let (mut greedy, mut agent) = (ensemble.connect(0).await, ensemble.connect(0).await);
    for number in 0..10 {
        greedy.call(watch(&format!("/{number}"))).await.unwrap();
    }
    agent.call(watch("/mesos")).await.unwrap();
    assert_eq!(greedy.call(watch("/more")).await, None);
    assert!(ensemble.stores[0].gauges().contains(&("watches", 1)));
}

#[tokio::test(start_paused = true)]
async fn restored_watches_report_only_nodes_that_the_client_may_read() {
    use zookeeper_tree::Acl;
    let ensemble = Ensemble::start(Settings::default());
    for (path, permissions, events) in [("/open", Acl::READ, 3), ("/secret", Acl::ADMIN, 0)] {
        let mut client = ensemble.connect(0).await;
        let create = Operation::Create(zookeeper_tree::Create {
            path: path.to_owned(),
            data: None,
            acl: vec![Acl::world(permissions)],
            mode: 0,
            ttl_ms: None,
            with_stat: false,
        });
        client.call(Request::Write(create)).await.unwrap();
        let watches = crate::protocol::SetWatches {
            data: vec![path.to_owned()],
            exist: vec![path.to_owned()],
            children: vec![path.to_owned()],
            ..Default::default()
        };
        client.call(Request::SetWatches(Box::new(watches))).await.unwrap();
        client.call(watch("/")).await.unwrap();
        assert_eq!(client.events, events, "{path}");
    }
}

/// One transaction yields 640 MB of events.
#[tokio::test(start_paused = true)]
async fn a_large_fan_out_reaches_every_reader_and_disconnects_only_those_that_do_not_read() {
    const NODES: usize = 3_200;
    let ensemble = Ensemble::start(Settings::DEFAULT);
    let watch = Request::AddWatch {
        path: "/".to_owned(),
        recursive: true,
    };
    let mut clients = Vec::new();
    for _ in 0..50 {
        let mut client = ensemble.connect(0).await;
        client.send(std::slice::from_ref(&watch)).await.unwrap();
        client.receive(&watch).await.unwrap();
        clients.push(client);
    }
    let create = |number| {
        Operation::Create(zookeeper_tree::Create {
            path: format!("/{number:04000}"),
            data: None,
            acl: vec![zookeeper_tree::Acl::world(zookeeper_tree::Acl::ALL)],
            mode: 0,
            ttl_ms: None,
            with_stat: false,
        })
    };
    let session = ensemble.log.lock().unwrap().1.sessions().next().unwrap().attachment();
    let mut reader = clients.pop().unwrap();
    ensemble.commit(&Batch {
        master: 9,
        previous: 0,
        id: 1,
        time_ms: 0,
        limits: Settings::DEFAULT.limits(),
        commands: vec![Command::Multi(
            session,
            Default::default(),
            (0..NODES).map(create).collect(),
        )],
    });
    let count = Request::GetAllChildrenNumber { path: "/".to_owned() };
    reader.frame().await.unwrap();
    // In the middle of the delivery: its response has to follow all events, and to show all changes.
    reader.send(std::slice::from_ref(&count)).await.unwrap();
    let Some(Response::Number(nodes)) = reader.receive(&count).await else {
        panic!("the reader was disconnected");
    };
    assert_eq!((reader.events + 1, nodes as usize), (NODES, NODES + 5));
    let hub = ensemble.stores[0].hub();
    let kept: usize = hub.clients.values().map(|client| client.buffered).sum();
    let connected = hub.clients.values().filter(|client| !client.is_closed()).count();
    assert!(
        connected < 40 && kept <= 256 << 20,
        "{connected} clients hold {kept} bytes"
    );
}

//! The port with real sockets.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::codec::{ConnectReply, ConnectRequest, EventKind, FRAME_BYTES_MAX, Reply, error_code, take_frame, xid};
use crate::protocol::Request;
use crate::tree::tree;

async fn server(serving: &watch::Sender<Serving>, sessions_max: usize) -> Server {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let limits = Limits {
        sessions_max,
        watches_per_session_max: 2,
    };
    Server::start(Seams::real(), listen, limits, serving.subscribe(), None)
        .await
        .unwrap()
}

fn leader(term: u64) -> Serving {
    Serving {
        tree: Some(Arc::new(tree(term, 1))),
        leads: true,
    }
}

struct Client {
    stream: TcpStream,
    input: BytesMut,
}

impl Client {
    async fn connect(server: &Server) -> Client {
        Client {
            stream: TcpStream::connect(server.local_addr()).await.unwrap(),
            input: BytesMut::new(),
        }
    }

    /// Sends the first frame; false if the server closes the connection.
    async fn opens(&mut self, last_zxid_seen: i64) -> bool {
        let mut out = BytesMut::new();
        let request = ConnectRequest {
            last_zxid_seen,
            timeout_ms: 4_000,
            session_id: 0,
            password: vec![0; 16],
            read_only: None,
        };
        request.encode(&mut out);
        if self.stream.write_all(&out).await.is_err() {
            return false;
        }
        let frame = self.frame().await;
        frame.is_some_and(|frame| ConnectReply::decode(&frame).unwrap().session_id > 0)
    }

    async fn send(&mut self, xid: i32, operation: Request) {
        let mut out = BytesMut::new();
        operation.encode(xid, &mut out);
        self.stream.write_all(&out).await.unwrap();
    }

    /// The next frame; `None` when the server has closed the connection.
    async fn frame(&mut self) -> Option<Bytes> {
        loop {
            if let Some(frame) = take_frame(&mut self.input, FRAME_BYTES_MAX).unwrap() {
                return Some(frame);
            }
            match self.stream.read_buf(&mut self.input).await {
                Ok(0) | Err(_) => return None,
                Ok(_) => {}
            }
        }
    }

    async fn error(&mut self) -> i32 {
        match Reply::decode(&self.frame().await.unwrap()).unwrap() {
            Reply::Answer(header, _) => header.error,
            Reply::Event(event) => panic!("{event:?}"),
        }
    }
}

fn watch_children() -> Request {
    Request::GetChildren {
        path: "/prod/mesos".to_string(),
        watch: true,
        with_stat: false,
    }
}

fn counter(server: &Server, name: &str) -> u64 {
    let counters = server.statistics().counters();
    counters.into_iter().find(|(known, _)| *known == name).unwrap().1
}

#[tokio::test]
async fn a_watcher_hears_of_the_next_leader_and_loses_its_session_when_there_is_none() {
    let serving = watch::Sender::new(leader(1));
    let server = server(&serving, 10).await;
    let mut client = Client::connect(&server).await;
    assert!(client.opens(0).await);
    client.send(1, watch_children()).await;
    assert_eq!(client.error().await, error_code::OK);
    assert_eq!(server.statistics().gauges(), [("sessions", 1), ("watches", 1)]);

    serving.send_replace(leader(2));
    let event = client.frame().await.unwrap();
    let Reply::Event(Some(event)) = Reply::decode(&event).unwrap() else {
        panic!("{event:?}");
    };
    assert_eq!(
        (event.kind, event.path.as_str()),
        (EventKind::ChildrenChanged, "/prod/mesos")
    );
    client.send(xid::PING, Request::Ping).await;
    assert_eq!(client.error().await, error_code::OK);
    assert_eq!(server.statistics().gauges(), [("sessions", 1), ("watches", 0)]);

    serving.send_replace(Serving::default());
    assert_eq!(client.frame().await, None);
    assert!(!Client::connect(&server).await.opens(0).await);
    serving.send_replace(leader(3));
    // It has seen a newer leader elsewhere.
    assert!(!Client::connect(&server).await.opens(302).await);
    let mut client = Client::connect(&server).await;
    assert!(client.opens(301).await);
    client.send(1, Request::Close).await;
    assert_eq!(client.error().await, error_code::OK);
    assert_eq!(client.frame().await, None);
    assert_eq!(counter(&server, "refused_client_ahead"), 1);
    assert!(counter(&server, "refused_no_leader") >= 1);
    assert_eq!(counter(&server, "events"), 1);

    let mut client = Client::connect(&server).await;
    assert!(client.opens(0).await);
    drop(serving);
    assert_eq!(client.frame().await, None);
    assert!(!Client::connect(&server).await.opens(0).await);
}

#[tokio::test]
async fn beyond_its_limits_the_server_closes_connections() {
    let serving = watch::Sender::new(leader(1));
    let server = server(&serving, 2).await;
    let mut greedy = Client::connect(&server).await;
    assert!(greedy.opens(0).await);
    let mut silent = Client::connect(&server).await;
    assert!(silent.opens(0).await);
    assert!(!Client::connect(&server).await.opens(0).await);
    assert_eq!(counter(&server, "refused_too_many_sessions"), 1);
    for path in ["/1", "/2", "/3"] {
        greedy
            .send(
                1,
                Request::Exists {
                    path: path.to_string(),
                    watch: true,
                },
            )
            .await;
    }
    while greedy.frame().await.is_some() {}
    assert_eq!(counter(&server, "closed_too_many_watches"), 1);

    drop(greedy);
    let mut rude = loop {
        // The place of the one before is free once its end was noticed.
        let mut client = Client::connect(&server).await;
        if client.opens(0).await {
            break client;
        }
    };
    rude.stream.write_all(&[0xff; 8]).await.unwrap();
    assert_eq!(rude.frame().await, None);
}

#[tokio::test]
async fn a_word_is_answered_without_a_session() {
    let serving = watch::Sender::new(leader(5));
    let server = server(&serving, 10).await;
    for (is_serving, word, expected) in [
        (true, "srvr", "Zxid: 0x1f5\nMode: leader\nNode count: 4\n"),
        (true, "stat", "UTC\nLatency"),
        (true, "cons", "not executed"),
        (true, "isro", "rw"),
        (true, "mntr", "zk_watch_count\t0\n"),
        (false, "ruok", "imok"),
        (false, "isro", "null"),
        (false, "srvr", "not currently serving"),
    ] {
        serving.send_replace(if is_serving { leader(5) } else { Serving::default() });
        let mut client = Client::connect(&server).await;
        client.stream.write_all(word.as_bytes()).await.unwrap();
        let mut text = String::new();
        client.stream.read_to_string(&mut text).await.unwrap();
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_is_given_up_after_its_session_timeout_and_a_pinging_one_is_not() {
    let (near, far) = tokio::io::duplex(1 << 16);
    let serving = watch::Sender::new(leader(1));
    let limits = Limits {
        sessions_max: 1,
        watches_per_session_max: 1,
    };
    let mode = ReadOnly::new(serving.subscribe(), None);
    let statistics = mode.statistics.clone();
    let store = Store::read_only(mode, limits, Seams::real());
    store.accept(Box::new(near), (Ipv4Addr::LOCALHOST, 1).into(), None);
    tokio::spawn(store.follow(serving.subscribe()));
    let (mut read, mut write) = tokio::io::split(far);
    let mut out = BytesMut::new();
    let request = ConnectRequest {
        last_zxid_seen: 0,
        timeout_ms: 4_000,
        session_id: 0,
        password: vec![0; 16],
        read_only: None,
    };
    request.encode(&mut out);
    for _ in 0..5 {
        write.write_all(&out).await.unwrap();
        tokio::time::sleep(Duration::from_millis(3_900)).await;
        assert_eq!(statistics.gauges()[0], ("sessions", 1));
        out.clear();
        Request::Ping.encode(xid::PING, &mut out);
    }
    tokio::time::sleep(Duration::from_millis(200)).await;
    let mut received = Vec::new();
    read.read_to_end(&mut received).await.unwrap();
    assert_eq!(statistics.gauges()[0], ("sessions", 0));
}

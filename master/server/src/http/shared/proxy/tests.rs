//! What is passed on, with a scripted leader behind a real port.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use libprocess::{Headers, Limits, Message, PeerClosed, Server, Service};

use super::*;

/// Answers by path: the credentials it was given, two records and an end of either kind, a long body, or that it does not lead.
struct Leader;

impl Service for Leader {
    fn knows_actor(&self, _id: &str) -> bool {
        false
    }

    fn deliver(&self, _message: Message) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn handle(&self, request: HttpRequest) -> BoxFuture<'_, HttpResponse> {
        Box::pin(async move {
            match request.path.as_str() {
                "/credentials" => HttpResponse::text(401, request.headers.get("Authorization").unwrap_or("none"))
                    .header("X-More", "1"),
                "/long" => HttpResponse::ok("application/json", vec![b'x'; 3 * WHOLE_BYTES_MAX]),
                "/follower" if is_forwarded(&request) => misdirected(),
                path => {
                    let (sender, chunks) = mpsc::channel(3);
                    for chunk in ["3\nabc", "2\nde"] {
                        sender.send(StreamItem::Chunk(chunk.into())).await.unwrap();
                    }
                    if path == "/broken" {
                        sender.send(StreamItem::Abort).await.unwrap();
                    }
                    let mut response = HttpResponse::new(200).header("Mesos-Stream-Id", "7");
                    response.body = Body::AbortableStream(chunks);
                    response
                }
            }
        })
    }
}

fn request(method: libprocess::Method, path: &str) -> HttpRequest {
    HttpRequest {
        method,
        path: path.to_owned(),
        query: None,
        headers: Headers::from_pairs([("Authorization", "Basic dTpw")]),
        body: Bytes::new(),
        peer: ([127, 0, 0, 1], 1).into(),
        closed: PeerClosed::new(),
        turn: Default::default(),
    }
}

/// What comes of a body: its chunks, and whether it ended in order.
async fn read(body: Body) -> (Vec<Bytes>, bool) {
    match body {
        Body::Full(whole) => (vec![whole], true),
        Body::AbortableStream(mut items) => {
            let mut chunks = Vec::new();
            while let Some(item) = items.recv().await {
                match item {
                    StreamItem::Chunk(chunk) => chunks.push(chunk),
                    StreamItem::Abort => return (chunks, false),
                }
            }
            (chunks, true)
        }
        other => panic!("{other:?}"),
    }
}

fn elsewhere(address: &str, term: u64) -> LeaderView {
    LeaderView::Elsewhere {
        address: address.to_owned(),
        term,
    }
}

#[tokio::test]
async fn answers_pass_as_they_are_and_refusals_of_a_follower_do_not() {
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    let server = Server::start(Seams::real(), listen, Limits::default(), Arc::new(Leader))
        .await
        .unwrap();
    let leader = server.local_addr().to_string();
    let view = watch::Sender::new(elsewhere(&leader, 1));
    let forwarder = Forwarder::new(3, Seams::real());
    let ask = async |method, path| {
        forwarder
            .forward(&leader, &request(method, path), view.subscribe())
            .await
    };

    let answer = ask("POST", "/credentials").await.unwrap();
    assert_eq!(answer.status, 401);
    assert!(
        answer.headers.contains(&("X-More".into(), "1".to_owned())),
        "{answer:?}"
    );
    assert_eq!(read(answer.body).await, (vec![Bytes::from("Basic dTpw")], true));

    for (path, ends_in_order) in [("/stream", true), ("/broken", false)] {
        let answer = ask("POST", path).await.unwrap();
        assert!(
            answer.headers.contains(&("Mesos-Stream-Id".into(), "7".to_owned())),
            "{answer:?}"
        );
        // One record stays one chunk.
        let records = vec![Bytes::from("3\nabc"), Bytes::from("2\nde")];
        assert_eq!(read(answer.body).await, (records, ends_in_order), "{path}");
    }
    let (chunks, is_whole) = read(ask("GET", "/long").await.unwrap().body).await;
    assert!(is_whole && chunks.len() > 1, "{} chunks", chunks.len());
    assert_eq!(chunks.iter().map(Bytes::len).sum::<usize>(), 3 * WHOLE_BYTES_MAX);

    assert!(ask("POST", "/follower").await.is_none());
    drop(server);
    assert!(ask("GET", "/stream").await.is_none());
}

#[test]
fn credentials_pass_and_what_belongs_to_a_connection_does_not() {
    let request = HttpRequest {
        method: "POST",
        path: "/api/v1/scheduler".to_owned(),
        query: Some("a=%20b".to_owned()),
        headers: Headers::from_pairs([
            ("Host", "m2:5050"),
            ("authorization", "Basic dTpw"),
            ("Mesos-Stream-Id", " 1-2 "),
            ("CONTENT-ENCODING", "gzip"),
            ("Content-Length", "7"),
            ("connection", "keep-alive"),
            ("X-Mesoraft-Forwarded-By", "9"),
            ("mesoraft-forward-to", "m1:5050"),
        ]),
        body: "{}".into(),
        peer: ([127, 0, 0, 1], 1).into(),
        closed: PeerClosed::new(),
        turn: Default::default(),
    };
    assert!(is_forwarded(&request));
    let outbound = outbound(&request);
    assert_eq!(outbound.path, "/api/v1/scheduler?a=%20b");
    let fields: Vec<(&str, &str)> = outbound
        .headers
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    let expected = [
        ("authorization", "Basic dTpw"),
        ("Mesos-Stream-Id", "1-2"),
        ("X-Forwarded-For", "127.0.0.1"),
    ];
    assert_eq!(fields, expected);
}

#[tokio::test(start_paused = true)]
async fn a_leader_counts_as_deposed_once_another_has_led_for_a_while() {
    let view = watch::Sender::new(elsewhere("m1:5050", 1));
    let waiting = tokio::spawn({
        let view = view.subscribe();
        async move { deposed(view, "m1:5050".to_owned()).await }
    });
    for still in [LeaderView::Unknown, elsewhere("m1:5050", 3)] {
        view.send_replace(still);
        tokio::time::sleep(DEPOSED_PATIENCE * 2).await;
        assert!(!waiting.is_finished());
    }
    view.send_replace(LeaderView::Here { term: 4 });
    waiting.await.unwrap();
}

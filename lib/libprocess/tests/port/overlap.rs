//! Requests of one connection that are handled at the same time.

use super::support::{Port, next, status_and_body};

fn request(method: &str, path: &str, body: &str) -> String {
    format!(
        "{method} {path} HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn a_request_begins_when_the_one_before_passes_its_turn_and_is_answered_behind_it() {
    let mut port = Port::start().await;
    let mut raw = port.connect().await;
    raw.send(
        [
            request("POST", "/passing", "a"),
            request("HEAD", "/passing", "b"),
            request("POST", "/echo", "c"),
            request("POST", "/echo", "d"),
        ]
        .concat(),
    )
    .await;
    // None of them is answered yet.
    for body in ["a", "b", "c"] {
        assert_eq!(next(&mut port.requests).await.body, body);
    }
    port.recorder.gate.add_permits(2);
    assert_eq!(raw.answer().await.1, "waited");
    assert!(raw.until("\r\n\r\n").await.contains("Content-Length: 6\r\n"));
    assert_eq!(raw.answer().await.1, "c");
    assert_eq!(raw.answer().await.1, "d");
}

#[tokio::test]
async fn a_request_can_wait_until_everything_before_it_is_answered() {
    let mut port = Port::start().await;
    let mut raw = port.connect().await;
    let requests = [request("POST", "/passing", "a"), request("POST", "/first", "b")].concat();
    raw.send(requests).await;
    assert_eq!(next(&mut port.requests).await.body, "a");
    assert!(port.requests.try_recv().is_err());
    port.recorder.gate.add_permits(1);
    assert_eq!(raw.answer().await.1, "waited");
    assert_eq!(next(&mut port.requests).await.body, "b");
    assert_eq!(raw.answer().await.1, "b");
}

#[tokio::test]
async fn what_a_closed_peer_has_sent_is_carried_out_and_answered() {
    let mut port = Port::start().await;
    let mut raw = port.connect().await;
    let requests = [request("POST", "/passing", "a"), request("POST", "/passing", "b")].concat();
    raw.send(requests + "no request\r\n\r\n").await;
    tokio::io::AsyncWriteExt::shutdown(&mut raw.0).await.unwrap();
    for body in ["a", "b"] {
        let request = next(&mut port.requests).await;
        assert_eq!(request.body, body);
        super::support::bounded(request.closed.closed()).await;
    }
    port.recorder.gate.add_permits(2);
    let answers = raw.rest().await;
    assert_eq!(answers.matches("waited").count(), 2, "{answers}");
}

#[tokio::test]
async fn nothing_overlaps_a_request_that_ends_its_connection() {
    let mut port = Port::start().await;
    let mut raw = port.connect().await;
    let last = "POST /passing HTTP/1.1\r\nConnection: close\r\nContent-Length: 1\r\n\r\na";
    raw.send(last.to_owned() + &request("POST", "/echo", "b")).await;
    assert_eq!(next(&mut port.requests).await.body, "a");
    port.recorder.gate.add_permits(1);
    assert_eq!(status_and_body(&raw.rest().await), ("200 OK", "waited"));
    assert!(port.requests.try_recv().is_err());
}

#[tokio::test]
async fn a_server_that_stops_answers_what_has_begun() {
    let mut port = Port::start().await;
    let mut raw = port.connect().await;
    let requests = [request("POST", "/passing", "a"), request("POST", "/passing", "b")].concat();
    raw.send(requests).await;
    next(&mut port.requests).await;
    next(&mut port.requests).await;
    let (recorder, server) = (port.recorder.clone(), port.server);
    let stopping = tokio::spawn(server.stop(super::support::PATIENCE));
    recorder.gate.add_permits(2);
    let answers = raw.rest().await;
    assert_eq!(answers.matches("waited").count(), 2, "{answers}");
    stopping.await.unwrap();
}

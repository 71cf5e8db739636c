//! Requests whose bodies are taken as they arrive.

use bytes::Bytes;
use libprocess::{HttpClient, Request};
use seams::Seams;
use tokio::sync::mpsc;

use crate::support::{Port, bounded, field, next, status_and_body};

const HEAD: &str = "POST /upload HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";

#[tokio::test]
async fn pieces_are_handed_on_before_the_body_ends_and_another_request_may_follow() {
    let mut port = Port::start().await;
    let mut raw = port.connect().await;
    raw.send(format!("{HEAD}5\r\nfirst\r\n")).await;
    assert_eq!(next(&mut port.uploaded).await, "first");
    // Large chunks come in parts, also before their end.
    let large = "x".repeat(100_000);
    raw.send(format!("{:x}\r\n{large}", large.len())).await;
    assert_eq!(next(&mut port.uploaded).await.len(), 64 * 1024);
    raw.send("\r\n0\r\n\r\nPOST /upload HTTP/1.1\r\nContent-Length: 2\r\n\r\nhi")
        .await;
    for _ in 0..2 {
        let (head, body) = raw.answer().await;
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
        assert_eq!((field(&head, "Connection"), body.as_str()), (None, "complete"));
    }
    let rest = next(&mut port.uploaded).await.len() + next(&mut port.uploaded).await.len();
    assert_eq!(rest, large.len() - 64 * 1024 + 2);
    raw.send("POST /echo HTTP/1.1\r\nContent-Length: 4\r\n\r\necho").await;
    assert_eq!(raw.answer().await.1, "echo", "other bodies are collected as ever");
}

#[tokio::test]
async fn a_body_that_breaks_off_is_told_apart_from_one_that_ends() {
    let port = Port::start().await;
    for body in ["5\r\nfirst\r\n", "5\r\nfi", "xyz\r\n"] {
        let answer = port.exchange(format!("{HEAD}{body}")).await;
        assert_eq!(
            status_and_body(&answer),
            ("400 Bad Request", "the request body is incomplete"),
            "{body}"
        );
        assert!(answer.contains("\r\nConnection: close\r\n"), "{answer}");
    }
}

#[tokio::test]
async fn an_answer_that_does_not_wait_for_the_body_ends_the_connection() {
    let port = Port::start().await;
    let mut raw = port.connect().await;
    raw.send(HEAD.replace("/upload", "/upload/unread")).await;
    let answer = raw.rest().await;
    assert_eq!(status_and_body(&answer), ("409 Conflict", "not now"));
    let answer = port
        .exchange(HEAD.replace("\r\n\r\n", "\r\nContent-Encoding: gzip\r\n\r\n"))
        .await;
    assert!(answer.starts_with("HTTP/1.1 415 "), "{answer}");
}

#[tokio::test]
async fn the_client_sends_each_item_at_once_and_takes_an_answer_at_any_time() {
    let mut port = Port::start().await;
    let client = HttpClient::new(Seams::real());
    let address = port.address.to_string();
    let (items, body) = mpsc::channel(1);
    let request = Request::new("POST", "/upload");
    let uploading = tokio::spawn({
        let (client, address) = (client.clone(), address.clone());
        async move { client.upload(&address, request, body).await }
    });
    for item in ["one", "two"] {
        items.send(Bytes::from_static(item.as_bytes())).await.unwrap();
        assert_eq!(next(&mut port.uploaded).await, item);
    }
    drop(items);
    let response = bounded(uploading).await.unwrap().unwrap();
    assert_eq!(
        (response.status, &response.body.collect(100).await.unwrap()[..]),
        (200, &b"complete"[..])
    );

    let (_items, body) = mpsc::channel(1);
    let response = bounded(client.upload(&address, Request::new("POST", "/upload/unread"), body)).await;
    assert_eq!(response.unwrap().status, 409);
}

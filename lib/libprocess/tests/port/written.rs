//! Bodies that are written while they are sent.

use std::io::{self, Read, Write};

use libprocess::{ClientError, HttpClient, HttpResponse, Request, Response};
use seams::Seams;
use tokio::sync::oneshot;

use crate::support::{Port, bounded, field};

/// Lines that make a body too long to be sent whole.
const MANY: usize = 6_000;

fn lines(count: usize, out: &mut dyn Write) -> io::Result<()> {
    (0..count).try_for_each(|number| out.write_all(format!("{number:9}\n").repeat(100).as_bytes()))
}

async fn prepare(port: &Port, write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + Sync + 'static) {
    *port.recorder.prepared.lock().await = Some(HttpResponse::written("text/plain", write));
}

async fn get(port: &Port, coding: &str) -> Response {
    let request = Request::get("/prepared").header("Accept-Encoding", coding);
    bounded(HttpClient::new(Seams::real()).request(&port.address.to_string(), request))
        .await
        .unwrap()
}

#[tokio::test]
async fn a_short_body_has_its_length_a_long_one_comes_in_chunks_and_both_may_be_compressed() {
    let port = Port::start().await;
    for (count, coding) in [(10, "identity"), (10, "gzip"), (MANY, "identity"), (MANY, "gzip")] {
        prepare(&port, move |out| lines(count, out)).await;
        let response = get(&port, coding).await;
        assert_eq!(response.headers.contains("Content-Length"), count < MANY);
        assert_eq!(response.headers.get("Content-Encoding").unwrap_or("identity"), coding);
        let mut body = bounded(response.body.collect(usize::MAX)).await.unwrap().to_vec();
        if coding == "gzip" {
            flate2::read::GzDecoder::new(&*std::mem::take(&mut body))
                .read_to_end(&mut body)
                .unwrap();
        }
        let mut expected = Vec::new();
        lines(count, &mut expected).unwrap();
        assert!(body == expected, "{count} lines, {coding}");
    }
}

#[tokio::test]
async fn peers_that_half_close_or_know_no_chunks_get_all_of_a_long_body() {
    let port = Port::start().await;
    for (method, version, length, end) in [
        ("GET", "1.1", None, "5999\n\r\n0\r\n\r\n"),
        ("GET", "1.0", Some("6000000"), "5999\n"),
        ("HEAD", "1.1", Some("6000000"), "6000000\r\n\r\n"),
    ] {
        prepare(&port, |out| lines(MANY, out)).await;
        let answer = port
            .exchange(format!("{method} /prepared HTTP/{version}\r\n\r\n"))
            .await;
        assert_eq!(field(&answer, "Content-Length"), length);
        assert!(answer.ends_with(end), "{method} {version}");
    }
}

#[tokio::test]
async fn a_body_whose_writer_fails_never_looks_whole() {
    let port = Port::start().await;
    prepare(&port, |out| lines(10, out).and(Err(io::Error::other("broken")))).await;
    assert_eq!(get(&port, "identity").await.status, 500);
    prepare(&port, |out| lines(MANY, out).and(Err(io::Error::other("broken")))).await;
    let body = bounded(get(&port, "identity").await.body.collect(usize::MAX)).await;
    assert!(matches!(body, Err(ClientError::ClosedEarly { .. })));
}

#[tokio::test]
async fn an_endless_body_is_written_only_while_somebody_reads() {
    let (port, (ended, end)) = (Port::start().await, oneshot::channel());
    prepare(&port, |out| {
        let error = lines(usize::MAX, out).unwrap_err();
        ended.send(error.kind()).unwrap();
        Err(error)
    })
    .await;
    assert_eq!(get(&port, "identity").await.status, 200);
    assert_eq!(bounded(end).await.unwrap(), io::ErrorKind::BrokenPipe);
}

#[tokio::test]
async fn a_guard_is_held_while_the_body_is_written_but_not_for_a_client_that_does_not_read() {
    let (port, (guard, mut released)) = (Port::start().await, oneshot::channel::<()>());
    let (resume, resumed) = std::sync::mpsc::sync_channel::<()>(1);
    let (began, has_begun) = oneshot::channel();
    let resumed = std::sync::Mutex::new(resumed);
    let endless = HttpResponse::written_holding("text/plain", guard, move |out| {
        began.send(()).unwrap();
        resumed.lock().unwrap().recv().unwrap();
        lines(usize::MAX, out)
    });
    *port.recorder.prepared.lock().await = Some(endless);
    let (unread, ()) = tokio::join!(get(&port, "identity"), async {
        bounded(has_begun).await.unwrap();
        assert_eq!(released.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        resume.send(()).unwrap();
    });
    assert!(bounded(released).await.is_err());
    assert_eq!(unread.status, 200);
}

//! A master's port, whose handshakes take turns on their own threads.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, try_join, try_join_all};
use seams::{BoxStream, Listener};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

use super::*;
use crate::admission::{Admissions, ClientKind};
use crate::listener::TlsListener;
use crate::reload::Current;
use crate::stream::Connection;
use crate::threads::Threads;

fn with_one_thread(pki: &Pki) -> Settings {
    changed(&pki.api("a", "127.0.0.1"), |own| {
        own.handshake_threads = Some(NonZeroUsize::MIN);
    })
}

#[tokio::test]
async fn a_burst_does_not_wait_for_clients_that_stall_or_leave() {
    let pki = Pki::new();
    let both = network(&with_one_thread(&pki));
    let (address, mut stalled) = (echo(&both).await, Vec::new());
    for number in 0..20 {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(&[0x16, 3, 1]).await.unwrap();
        stalled.extend((number % 2 == 0).then_some(stream));
    }
    let responses = try_join_all((0..20).map(|_| ask(&both, &address, "hello"))).await;
    assert_eq!(responses.unwrap(), ["hello"; 20]);
    for stream in stalled {
        let error = stream.try_read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock, "it has timed out first");
    }
}

#[tokio::test]
async fn watching_for_the_end_of_a_connection_loses_no_bytes() {
    for (length, is_noticed) in [(500, true), (10_000, false)] {
        let (mut client, server) = tokio::io::duplex(length);
        let (mut connection, sent) = (
            Connection::new(0, server),
            Vec::from_iter((0..=u8::MAX).cycle().take(length)),
        );
        client.write_all(&sent[1..]).await.unwrap();
        assert!(connection.closed().now_or_never().is_none());
        drop(client);
        assert_eq!(connection.closed().now_or_never().is_some(), is_noticed);
        let mut received = Vec::new();
        connection.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, sent);
    }
}

/// Records the name of each thread that reads from its connections.
#[derive(Clone, Debug, Default)]
struct Readers(Arc<Mutex<Vec<String>>>);

struct Watched(Readers, tokio::io::ReadHalf<BoxStream>);

impl AsyncRead for Watched {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let name = std::thread::current().name().unwrap().to_owned();
        self.0.0.lock().unwrap().push(name);
        Pin::new(&mut self.1).poll_read(context, out)
    }
}

impl Network for Readers {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        TokioNetwork.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let (reader, writer) = tokio::io::split(TokioNetwork.connect(address).await?);
            Ok(Box::new(tokio::io::join(Watched(self.clone(), reader), writer)) as BoxStream)
        })
    }
}

#[tokio::test]
async fn an_outgoing_handshake_leaves_the_thread_of_its_caller() {
    let (pki, readers) = (Pki::new(), Readers::default());
    let settings = with_one_thread(&pki);
    let (server, client) = (network(&settings), TlsNetwork::new(Arc::new(readers.clone()), settings));
    client.unwrap().connect(&echo(&server).await).await.unwrap();
    let mut names = readers.0.lock().unwrap().clone();
    names.dedup();
    assert_eq!(names, ["handshakes"]);
}

#[tokio::test]
async fn a_client_is_taken_for_the_kind_that_it_has_declared_and_its_handshake_succeeds() {
    let pki = Pki::new();
    let settings = with_one_thread(&pki);
    let (server, client) = (network(&settings), network(&settings));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = listener.local_addr().unwrap().to_string();
    let target = echo(&server).await;
    for kind in [ClientKind::Other, ClientKind::Http, ClientKind::Agent] {
        match kind {
            ClientKind::Other => {}
            ClientKind::Http => client.declare_http_client(),
            ClientKind::Agent => client.declare_agent(),
        }
        let hello = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut connection = Connection::new(stream.read_u8().await.unwrap(), stream);
            ClientKind::of(connection.peek())
        };
        assert_eq!(tokio::join!(client.connect(&silent), hello).1, kind);
        assert_eq!(ask(&client, &target, "hello").await.unwrap(), "hello");
    }
}

#[tokio::test]
async fn an_http_client_is_served_while_the_threads_of_the_fleet_are_busy() {
    let pki = Pki::new();
    let (settings, threads) = (pki.api("a", "127.0.0.1"), Threads::new(Some(NonZeroUsize::MIN)));
    let (agent, operator) = (network(&settings), network(&settings));
    operator.declare_http_client();
    let (release, released) = std::sync::mpsc::sync_channel(1);
    threads.handle().unwrap().unwrap().spawn(async move { released.recv() });
    let below = TokioNetwork.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let address = below.local_addr().unwrap().to_string();
    let (current, admissions) = (Current::load(settings).unwrap(), Admissions::new(NonZeroUsize::MIN));
    let mut port = TlsListener::new(below, current, Arc::default(), Some(admissions), threads.into(), None).unwrap();
    let mut waiting = agent.connect(&address);
    tokio::select! {
        biased;
        _ = &mut waiting => panic!("the agent's handshake has left its threads"),
        served = try_join(operator.connect(&address), port.accept()) => drop(served.unwrap()),
    }
    release.send(()).unwrap();
    try_join(waiting, port.accept()).await.unwrap();
}

#[tokio::test]
async fn an_agent_continues_the_handshake_that_it_has_stopped_waiting_for() {
    let pki = Pki::new();
    let settings = with_one_thread(&pki);
    let (server, client) = (network(&settings), network(&settings));
    client.declare_agent();
    let (target, proxy) = (
        echo(&server).await,
        tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let address = proxy.local_addr().unwrap().to_string();
    let hello = async {
        let (stream, _) = proxy.accept().await.unwrap();
        // `readable` may return before any byte has arrived.
        stream.peek(&mut [0]).await.unwrap();
        stream
    };
    let mut stream = tokio::select! {
        stream = hello => stream,
        _ = client.connect(&address) => panic!("nobody has responded"),
    };
    drop(proxy);
    let mut upstream = TcpStream::connect(&target).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut stream, &mut upstream).await });
    assert_eq!(ask(&client, &address, "hello").await.unwrap(), "hello");
}

#[tokio::test]
async fn more_stalled_agents_than_may_be_unfinished_do_not_keep_another_out() {
    let pki = Pki::new();
    let both = network(&with_one_thread(&pki));
    both.declare_agent();
    let (address, mut stalled) = (echo(&both).await, Vec::new());
    let hello = [&[0x16, 3, 1, 1, 0], ClientKind::Agent.protocols().unwrap()].concat();
    for _ in 0..300 {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(&hello).await.unwrap();
        stalled.push(stream);
    }
    assert_eq!(ask(&both, &address, "hello").await.unwrap(), "hello");
    let error = stalled[0].try_read(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock, "it has timed out first");
}

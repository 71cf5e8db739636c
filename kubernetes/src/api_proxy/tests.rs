use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use openssl::ssl::SslAcceptor;
use tokio::io::AsyncReadExt;

use super::*;

const TLS_HANDSHAKE: u8 = 22;

/// Responds to TLS with an HTTP status, and to each other byte with its own name.
async fn server(name: u8) -> (SocketAddr, Arc<AtomicU16>) {
    let (tls, _) = crate::server_tls::settings(([127, 0, 0, 1], 0).into(), &Default::default()).unwrap();
    let status = Arc::new(AtomicU16::new(200));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let handle = (listener.local_addr().unwrap(), Arc::clone(&status));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond(stream, name, tls.clone(), Arc::clone(&status)));
        }
    });
    handle
}

async fn respond(mut stream: TcpStream, name: u8, tls: SslAcceptor, status: Arc<AtomicU16>) -> io::Result<()> {
    let mut buffer = [0; 1024];
    while stream.peek(&mut buffer).await? > 0 && buffer[0] != TLS_HANDSHAKE {
        stream.read_u8().await?;
        stream.write_u8(name).await?;
    }
    let mut stream = crate::server_tls::handshake(&tls, stream).await?;
    while stream.read(&mut buffer).await? > 0 {
        let response = format!(
            "HTTP/1.1 {} X\r\nContent-Length: 0\r\n\r\n",
            status.load(Ordering::Relaxed)
        );
        stream.write_all(response.as_bytes()).await?;
    }
    Ok(())
}

async fn open(proxy: SocketAddr, expected: u8) -> TcpStream {
    let mut stream = TcpStream::connect(proxy).await.unwrap();
    stream.write_u8(0).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), expected);
    stream
}

async fn expect_closed(mut stream: TcpStream) {
    timeout(Duration::from_secs(60), stream.read_u8())
        .await
        .unwrap()
        .unwrap_err();
}

#[tokio::test]
async fn clients_leave_a_server_that_fails_or_is_removed() {
    let ((first, status), (second, _)) = (server(1).await, server(2).await);
    let refusing = tokio::net::TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (servers, receiver) = watch::channel(vec![refusing.local_addr().unwrap(), first]);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = listener.local_addr().unwrap();
    status.store(500, Ordering::Relaxed);
    tokio::spawn(serve_with(
        listener,
        receiver,
        Duration::from_millis(10),
        Arc::new(|| None),
    ));

    let last_resort = open(proxy, 1).await;
    servers.send_modify(|servers| servers.push(second));
    expect_closed(last_resort).await;
    for _ in 0..20 {
        open(proxy, 2).await;
    }

    let outdated = open(proxy, 2).await;
    status.store(200, Ordering::Relaxed);
    servers.send_replace(vec![first]);
    expect_closed(outdated).await;
    open(proxy, 1).await;
}

//! The proxy through which the machines' runtimes reach registries. A route would take changes to the host's firewall.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::NETWORK;

/// As in `machines.sh`.
pub(super) const PORT: u16 = 4999;
const HEAD_BYTES_MAX: u64 = 8192;
const PATIENCE: Duration = Duration::from_secs(20);

/// Serves the machines, and neither pods nor other hosts.
pub(super) async fn serve(listener: TcpListener) {
    while let Ok((near, peer)) = listener.accept().await {
        if peer.ip().to_string().starts_with(&format!("{NETWORK}.")) {
            seams::spawn(tunnel(BufReader::new(near)));
        }
    }
}

async fn tunnel(mut near: BufReader<TcpStream>) -> io::Result<()> {
    match timeout(PATIENCE, connect(&mut near))
        .await
        .unwrap_or_else(|late| Err(late.into()))
    {
        Ok(mut far) => {
            near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            copy_bidirectional(&mut near, &mut far).await.map(drop)
        }
        // The reason phrase is what appears in the pod's events.
        Err(error) => near.write_all(format!("HTTP/1.1 502 {error}\r\n\r\n").as_bytes()).await,
    }
}

async fn connect(near: &mut BufReader<TcpStream>) -> io::Result<TcpStream> {
    let mut head = near.take(HEAD_BYTES_MAX).lines();
    let request = head.next_line().await?.unwrap_or_default();
    while head.next_line().await?.is_some_and(|field| !field.is_empty()) {}
    match request.split(' ').collect::<Vec<_>>()[..] {
        ["CONNECT", target, _] if target.ends_with(":443") => TcpStream::connect(target).await,
        _ => Err(io::Error::other("local machines reach registries on port 443 only")),
    }
}

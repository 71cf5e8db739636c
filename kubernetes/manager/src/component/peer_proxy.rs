//! An HTTP proxy that takes etcd's connections for a member's former address to its current one. TLS stays end to end.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::protocol::Settings;
use crate::cluster::etcd::CLIENT_PORT;
use crate::peer_address::{PEER_PORT, PeerAddress, Routes};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
const REQUEST_BYTES_MAX: usize = 1024;
const CONNECTIONS_MAX: usize = 256;

/// Points the program to a proxy, if it has routes. That runs until the result is dropped.
pub(super) async fn start(settings: &mut Settings) -> Result<JoinSet<()>> {
    if settings.routes.is_empty() {
        return Ok(JoinSet::new());
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    settings.environment.insert("HTTPS_PROXY".to_owned(), url);
    Ok(JoinSet::from_iter([serve(listener, settings.routes.clone())]))
}

async fn serve(listener: TcpListener, routes: Routes) {
    let (mut connections, gate) = (JoinSet::new(), seams::Gate::default());
    loop {
        tokio::select! {
            Some(ended) = connections.join_next() => tracing::debug!(?ended, "a connection to an etcd member has ended"),
            accepted = gate.accept(&listener), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((client, _)) => drop(connections.spawn(forward(client, routes.clone()))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection from etcd");
                    sleep(ACCEPT_RETRY).await;
                }
            },
        }
    }
}

/// etcd's gateway also connects through it, to its own client port.
fn destination(request: &str, routes: &Routes) -> Option<SocketAddr> {
    let (target, _) = request.strip_prefix("CONNECT ")?.split_once(' ')?;
    let (address, peer) = (target.parse::<SocketAddr>().ok()?, PeerAddress::parse(target)?);
    match (address.port(), routes.iter().find(|(former, _)| *former == peer)) {
        (PEER_PORT, Some((_, ip))) => Some((*ip, PEER_PORT).into()),
        (PEER_PORT | CLIENT_PORT, _) => Some(address),
        _ => None,
    }
}

async fn forward(mut client: TcpStream, routes: Routes) -> Result<()> {
    let connect = async {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            ensure!(request.len() < REQUEST_BYTES_MAX, "the request is too long");
            request.push(client.read_u8().await?.into());
        }
        let address = destination(&request, &routes).context("the request is not for a port of etcd")?;
        Ok(TcpStream::connect(address).await?)
    };
    let mut server = timeout(CONNECT_TIMEOUT, connect).await??;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    Ok(copy_bidirectional(&mut client, &mut server).await.map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_former_spelling_of_a_peer_address_is_redirected() {
        let routes = vec![(PeerAddress::parse("10.0.0.1:2380").unwrap(), Ipv4Addr::new(10, 0, 0, 2))];
        for (target, expected) in [
            ("10.0.0.1:2380", "10.0.0.2:2380"),
            ("10.0.0.1:02380", "10.0.0.1:2380"),
            ("10.0.0.1:2379", "10.0.0.1:2379"),
            ("10.0.0.1:22", "rejected"),
            ("example.com:2380", "rejected"),
        ] {
            assert_eq!(
                destination(&format!("CONNECT {target} HTTP/1.1"), &routes),
                expected.parse().ok()
            );
        }
    }
}

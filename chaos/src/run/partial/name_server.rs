//! Two name servers inside the run's network, which know the masters as `HOST.test`. Source: RFC 1035, 4.1.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use local_cluster::network;
use nix::mount::{MsFlags, mount};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use crate::run::network::wires::NAME_SERVERS;

pub(super) const PORT: u16 = 53;
pub(super) const RESOLV_CONF: &str = "/etc/resolv.conf";
const HEADER_BYTES: usize = 12;
/// Type A, class IN.
const ADDRESS_QUERY: [u8; 4] = [0, 1, 0, 1];

pub(crate) fn name_of(address: Ipv4Addr) -> String {
    format!("h{}.test", address.octets()[3])
}

/// Makes them the name servers of this process and its children. They run until the result is dropped.
pub(super) async fn start(directory: &Path) -> Result<JoinSet<io::Result<()>>> {
    let (mut servers, mut settings) = (JoinSet::new(), String::new());
    for address in NAME_SERVERS {
        servers.spawn(serve(UdpSocket::bind((address, PORT)).await?));
        settings += &format!("nameserver {address}\n");
    }
    ensure!(
        crate::run::machine::has_own_mounts(),
        "this process has no mount namespace of its own and must not change the host's name servers"
    );
    let (file, none) = (directory.join("resolv.conf"), None::<&str>);
    std::fs::write(&file, settings)?;
    mount(Some(&file), RESOLV_CONF, none, MsFlags::MS_BIND, none).context("cannot set the name servers")?;
    Ok(servers)
}

async fn serve(socket: UdpSocket) -> io::Result<()> {
    let mut query = [0; 512];
    loop {
        let (bytes, client) = socket.recv_from(&mut query).await?;
        if let Some(response) = respond(&query[..bytes]) {
            socket.send_to(&response, client).await?;
        }
    }
}

/// Anything but the address of a host gets an empty answer.
fn respond(query: &[u8]) -> Option<Vec<u8>> {
    let rest = query.get(HEADER_BYTES..)?;
    let question = rest.get(..rest.iter().position(|byte| *byte == 0)? + 1 + ADDRESS_QUERY.len())?;
    let label = str::from_utf8(question.get(1..=usize::from(question[0]))?).ok()?;
    let host = label.strip_prefix('h').and_then(|number| number.parse().ok());
    let host = host.filter(|_| question.ends_with(&ADDRESS_QUERY));
    // A recursive response without an error, with one question and at most one answer.
    let header = [0x81, 0x80, 0, 1, 0, u8::from(host.is_some()), 0, 0, 0, 0];
    let mut response = [&query[..2], &header, question].concat();
    if let Some(address) = host.map(network::address) {
        // A pointer to the name in the question, the type, a TTL of 0 and the length.
        response.extend(
            [
                &[0xc0, HEADER_BYTES as u8][..],
                &ADDRESS_QUERY,
                &[0, 0, 0, 0, 0, 4],
                &address.octets(),
            ]
            .concat(),
        );
    }
    Some(response)
}

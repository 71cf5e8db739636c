//! Stops a command early if its addresses or TLS flags cannot work.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use anyhow::bail;
use cli_status::ports::{Found, Port, recognize};
use client::{LeaderFinder, MasterList};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::output::complain;

/// How long a zk:// URL may name no master.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a search for the leader runs before the ports are examined.
const EXAMINE_AFTER: Duration = Duration::from_millis(200);

/// Asks the routing table; no packet is sent.
pub(crate) fn source_towards(master: &str) -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(master).ok()?;
    match socket.local_addr().ok()?.ip() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Fails if retrying cannot help, because the TLS flags or the ports are wrong. An election or an outage is no failure.
pub(crate) async fn check_masters(masters: &MasterList) -> anyhow::Result<()> {
    let seams = masters.seams();
    let finder = LeaderFinder::new(masters, seams.clone());
    let examined = async {
        let started = Instant::now();
        sleep(EXAMINE_AFTER).await;
        // A zk:// URL has to name a master first.
        while finder.known().is_empty() && started.elapsed() < PATIENCE {
            sleep(EXAMINE_AFTER).await;
        }
        join_all(
            finder
                .known()
                .into_iter()
                .map(async |address| (recognize(&address, &seams).await, address)),
        )
        .await
    };
    let found = tokio::select! {
        _ = finder.find(None) => return Ok(()),
        found = examined => found,
    };
    if found.iter().any(|(found, _)| matches!(found, Found::Port(Port::Http))) {
        return Ok(());
    }
    for (found, address) in found {
        match found {
            Found::TlsMismatch(problem) => bail!("{address}: {problem}"),
            Found::Port(port) => bail!("{address}: {}", port.instead_of("this command")),
            _ => complain(&format!("{address} is unreachable")),
        }
    }
    Ok(())
}

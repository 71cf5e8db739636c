//! From a host name to its addresses.

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use crate::NameCache;

/// The lookup continues in the background, so a later call gets its result.
const ENDPOINTS_TIMEOUT: Duration = Duration::from_secs(1);

/// The addresses of `host:port`.
pub(super) async fn addresses(address: &str) -> io::Result<Vec<SocketAddr>> {
    static HOSTS: NameCache<Vec<SocketAddr>> = NameCache::new();
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected host:port"))?;
    let query = (host.to_owned(), port);
    let mut addresses = HOSTS
        .get_blocking(host, move || Ok(query.to_socket_addrs()?.collect()))
        .await?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// See [`Network::endpoints`](crate::Network::endpoints). Masters listen on IPv4, so those addresses tell the hosts apart.
pub(super) async fn endpoints(address: &str) -> Vec<String> {
    // A connection attempt reports a failed lookup.
    let found = tokio::time::timeout(ENDPOINTS_TIMEOUT, addresses(crate::address::target(address))).await;
    let mut hosts = BTreeSet::from_iter(found.into_iter().flatten().flatten().filter(SocketAddr::is_ipv4));
    if !hosts.iter().all(|it| it.ip().is_loopback()) {
        hosts.retain(|it| !it.ip().is_loopback());
    }
    let name = crate::address::host(address);
    match hosts.len() {
        0 | 1 => vec![address.to_owned()],
        _ => hosts.iter().map(|host| format!("{name}@{host}")).collect(),
    }
}

/// This host's other addresses, if `address` has its own name. Debian resolves that to 127.0.1.1, where a server with `--ip`
/// does not listen.
pub(super) fn own_addresses(address: &str, resolved: &[SocketAddr]) -> Vec<SocketAddr> {
    let means_loopback = address.parse::<SocketAddr>().is_ok() || address.to_ascii_lowercase().contains("localhost");
    let is_own_name = !means_loopback && resolved.iter().all(|it| it.ip().is_loopback());
    let Some(port) = resolved.first().map(SocketAddr::port).filter(|_| is_own_name) else {
        return Vec::new();
    };
    // Without the list, the refusal at the loopback address stands.
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let own = interfaces.filter_map(|it| Some(it.address?.as_sockaddr_in()?.ip()));
    own.filter(|ip| !ip.is_loopback()).map(|ip| (ip, port).into()).collect()
}

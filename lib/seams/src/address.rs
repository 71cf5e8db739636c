//! The addresses that [`Network::connect`] takes: `host:port`, or `name@host:port` for a peer that is reached at `host` and is
//! verified as `name`.

use std::net::{Ipv4Addr, SocketAddrV4};

use futures_util::future::join_all;

use crate::Network;

const PORT_NAME_SUFFIX: &str = ".mesoraft.invalid";
const DRIVER_NAME_PREFIX: &str = "driver.";

/// The `host:port` to connect to.
pub fn target(address: &str) -> &str {
    address.split_once('@').map_or(address, |(_, target)| target)
}

/// The name or IP address that the peer's certificate needs.
pub fn host(address: &str) -> &str {
    let parts = address.split_once('@').or_else(|| address.rsplit_once(':'));
    parts.map_or(address, |(host, _)| host)
}

/// The name in a certificate that is valid for one port of an address, and only to our own programs. It never resolves.
pub fn port_name(address: SocketAddrV4) -> String {
    let ip = address.ip().to_string().replace('.', "-");
    format!("port-{}.{ip}{PORT_NAME_SUFFIX}", address.port())
}

/// Whether [`port_name`] has made it.
pub fn is_port_name(name: &str) -> bool {
    name.ends_with(PORT_NAME_SUFFIX) && driver_address(name).is_none()
}

/// The name in the certificate of a scheduler driver. Our programs accept such a certificate only from a peer for which this
/// name was [declared](Network::set_peer_name), so never from a master or an agent.
pub fn driver_name(ip: Ipv4Addr) -> String {
    format!(
        "{DRIVER_NAME_PREFIX}{}{PORT_NAME_SUFFIX}",
        ip.to_string().replace('.', "-")
    )
}

/// The inverse of [`driver_name`].
pub fn driver_address(name: &str) -> Option<Ipv4Addr> {
    let ip = name.strip_prefix(DRIVER_NAME_PREFIX)?.strip_suffix(PORT_NAME_SUFFIX)?;
    ip.replace('-', ".").parse().ok()
}

/// [`host`] with the port, as in a `Host` header.
pub fn authority(address: &str) -> std::borrow::Cow<'_, str> {
    match address.split_once('@').zip(address.rsplit_once(':')) {
        Some(((name, _), (_, port))) => format!("{name}:{port}").into(),
        None => address.into(),
    }
}

/// The [endpoints](Network::endpoints) of all these addresses, in order.
pub async fn expand(network: &dyn Network, addresses: &[String]) -> Vec<String> {
    join_all(addresses.iter().map(|it| network.endpoints(it)))
        .await
        .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_before_the_target_is_the_identity_of_the_peer() {
        for (address, expected) in [
            ("m1:5050", ["m1:5050", "m1", "m1:5050"]),
            ("[::1]:5050", ["[::1]:5050", "[::1]", "[::1]:5050"]),
            ("masters@192.0.2.1:5050", ["192.0.2.1:5050", "masters", "masters:5050"]),
        ] {
            assert_eq!([target(address), host(address), &authority(address)], expected);
        }
    }
}

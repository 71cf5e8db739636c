//! The addresses that [`Network::connect`] takes: `host:port`, or `name@host:port` for a peer that is reached at `host` and is
//! verified as `name`.

use futures_util::future::join_all;

use crate::Network;

/// The `host:port` to connect to.
pub fn target(address: &str) -> &str {
    address.split_once('@').map_or(address, |(_, target)| target)
}

/// The name or IP address that the peer's certificate needs.
pub fn host(address: &str) -> &str {
    let parts = address.split_once('@').or_else(|| address.rsplit_once(':'));
    parts.map_or(address, |(host, _)| host)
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

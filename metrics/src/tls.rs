//! What the TLS of the HTTP port counts.

use seams::Network;

use crate::Sample;

/// None without TLS.
pub fn samples(network: &dyn Network) -> Vec<Sample> {
    network.tls_statistics().map_or_else(Vec::new, |tls| {
        vec![
            Sample::counter("tls/handshakes_accepted", tls.handshakes_accepted),
            Sample::counter("tls/handshakes_initiated", tls.handshakes_initiated),
            Sample::gauge("tls/spare_connections", tls.spare_connections as f64),
        ]
    })
}

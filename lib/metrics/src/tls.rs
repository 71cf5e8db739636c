//! What the TLS of the HTTP port counts.

use seams::Network;

use crate::Sample;

/// All zero without TLS.
pub fn samples(network: &dyn Network) -> Vec<Sample> {
    let tls = network.tls_statistics().unwrap_or_default();
    vec![
        Sample::counter("tls/handshakes_accepted", tls.handshakes_accepted),
        Sample::counter("tls/handshakes_initiated", tls.handshakes_initiated),
        Sample::gauge("tls/spare_connections", tls.spare_connections as f64),
    ]
}

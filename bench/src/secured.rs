//! What `--tls` of a benchmark means in its own processes: the networks that `--tls_dir` gives the product.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use client::MasterList;
use cluster_tests::cluster::{Builder, Cluster};
use seams::Seams;
use tls::pki::Authority;
use tls::{Settings, TlsNetwork};

/// A cluster with or without TLS on every port.
pub fn cluster(has_tls: bool) -> Builder {
    if has_tls {
        Cluster::builder().tls()
    } else {
        Cluster::builder()
    }
}

/// The masters of a cluster, with the network that its agents have.
pub fn masters(cluster: &Cluster) -> Result<MasterList> {
    let folder = cluster.pki().map(|pki| pki.path("agent"));
    let seams = seams(folder.as_deref(), Authority::Api)?;
    Ok(cluster.addresses().parse::<MasterList>()?.with_network(seams.network))
}

/// The seams for one kind of port with the certificates in a folder; plain ones without a folder.
pub fn seams(folder: Option<&str>, port: Authority) -> Result<Seams> {
    let real = Seams::real();
    let Some(folder) = folder.map(Path::new) else {
        return Ok(real);
    };
    let (identity, ca_file) = (port.identity(folder), port.ca_file(folder));
    let settings = match port {
        Authority::Api => Settings {
            // The masters inherit it, and it decides most of what a handshake costs.
            ecdh_curves: std::env::var("LIBPROCESS_SSL_ECDH_CURVES")
                .ok()
                .filter(|curves| curves != "auto"),
            ..Settings::api(Some(identity), Some(ca_file))
        },
        Authority::Raft => Settings::raft(identity, ca_file),
    };
    let network = TlsNetwork::new(real.network.clone(), settings)?;
    Ok(real.with_network(Arc::new(network)))
}

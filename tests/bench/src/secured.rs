//! What `--tls` of a benchmark means in its own processes: the networks that `--tls_dir` gives the product.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use client::MasterList;
use cluster_tests::cluster::{Builder, Cluster};
use cluster_tests::wait::wait_for_slowly;
use seams::Seams;
use tls::pki::Authority;
use tls::{Settings, TlsNetwork};

use crate::masters::metric;

/// Longest wait for spare connections, which a process opens one after the other.
const SPARES_MAX: Duration = Duration::from_secs(300);

/// A cluster with default timers, and with or without TLS on every port.
pub fn cluster(has_tls: bool) -> Builder {
    let builder = Cluster::builder().own_timers();
    if has_tls { builder.tls() } else { builder }
}

/// The masters of a cluster, with the network that its agents have.
pub fn masters(cluster: &Cluster) -> Result<MasterList> {
    let folder = cluster.pki().map(|pki| pki.path("agent"));
    let seams = seams(folder.as_deref(), Authority::Api)?;
    Ok(cluster.addresses().parse::<MasterList>()?.with_network(seams.network))
}

/// Waits until a cluster with TLS is as ready for a failover as one that has run for a while: followers have their spare
/// connections to so many addresses of agents.
pub fn wait_for_spares(cluster: &mut Cluster, addresses: usize) -> Result<()> {
    if cluster.pki().is_none() {
        return Ok(());
    }
    wait_for_slowly("spare connections are open", SPARES_MAX, || {
        let leader = cluster.wait_for_leader()?;
        let followers = (0..cluster.masters.len()).filter(|index| *index != leader);
        for port in followers.map(|index| cluster.port(index)) {
            let open = metric(port, "tls/spare_connections")?;
            ensure!(open >= addresses as f64, "port {port} has {open} of {addresses}");
        }
        Ok(Some(()))
    })
}

/// The seams for one kind of port with the certificates in a folder; plain ones without a folder.
pub fn seams(folder: Option<&str>, port: Authority) -> Result<Seams> {
    over(Seams::real(), folder, port)
}

/// The same over another network.
pub fn over(real: Seams, folder: Option<&str>, port: Authority) -> Result<Seams> {
    let Some(folder) = folder.map(Path::new) else {
        return Ok(real);
    };
    let network = network(&real, folder, port)?;
    Ok(real.with_network(Arc::new(network)))
}

/// The network of [`over`].
pub fn network(real: &Seams, folder: &Path, port: Authority) -> Result<TlsNetwork> {
    let (identity, ca_file) = (port.identity(folder), port.ca_file(folder));
    let settings = match port {
        Authority::Api => {
            let mut settings = Settings::api(Some(identity), Some(ca_file));
            // The masters inherit it, and it decides most of what a handshake costs.
            if let Ok(curves) = std::env::var("LIBPROCESS_SSL_ECDH_CURVES") {
                settings.ecdh_curves = (curves != "auto").then_some(curves);
            }
            settings
        }
        Authority::Raft => Settings::raft(identity, ca_file),
    };
    Ok(TlsNetwork::new(real.network.clone(), settings)?)
}

//! Mutual TLS for the etcd of a control plane without a manager. Any client of etcd can create pods.

use std::path::Path;

use anyhow::Result;

use crate::commands::local::machines::files;

/// The flags of etcd, and those with which kube-apiserver reaches it. All use one certificate, which is new at each start.
pub(super) fn flags(data: &Path, client_port: u16, peer_port: u16) -> Result<[Vec<String>; 2]> {
    let (own, key) = kubernetes::certificates::self_signed([127, 0, 0, 1].into())?;
    files::write(data, "etcd.crt", &String::from_utf8(own.to_pem()?)?)?;
    files::write(data, "etcd.key", &String::from_utf8(key.private_key_to_pem_pkcs8()?)?)?;
    let [certificate, key] = ["etcd.crt", "etcd.key"].map(|name| data.join(name).display().to_string());
    let [clients, peers] = [client_port, peer_port].map(|port| format!("https://127.0.0.1:{port}"));
    let mut server = vec![
        format!("--listen-client-urls={clients}"),
        format!("--advertise-client-urls={clients}"),
        format!("--listen-peer-urls={peers}"),
        format!("--initial-advertise-peer-urls={peers}"),
        format!("--initial-cluster=default={peers}"),
    ];
    for prefix in ["--", "--peer-"] {
        server.extend([
            format!("{prefix}client-cert-auth"),
            format!("{prefix}trusted-ca-file={certificate}"),
            format!("{prefix}cert-file={certificate}"),
            format!("{prefix}key-file={key}"),
        ]);
    }
    let client = vec![
        format!("--etcd-servers={clients}"),
        format!("--etcd-cafile={certificate}"),
        format!("--etcd-certfile={certificate}"),
        format!("--etcd-keyfile={key}"),
    ];
    Ok([server, client])
}

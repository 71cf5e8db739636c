//! The ports of a master that its flags leave without authentication.

use super::{Args, parse_members};
use crate::exposure::OpenPorts;

impl Args {
    pub(super) fn open_ports(&self) -> anyhow::Result<OpenPorts> {
        let (mut open, store) = (OpenPorts::default(), &self.store);
        let [is_api_mutual, is_raft_mutual] = self.encryption.are_mutual()?;
        let (zk_port, relay_zk_port) = (self.detection.zk_port, self.relay.relay_zk_port);
        if !is_api_mutual {
            let ports = [Some(self.port), zk_port, relay_zk_port];
            open.require(ports.into_iter().flatten(), self.authentication.switches());
        }
        if !is_raft_mutual {
            let lack = "does not require TLS on its Raft port (--tls_dir, without --raft_support_downgrade)";
            open.add([self.raft_port], lack);
        }
        if store.zk_store {
            let ports = [zk_port, relay_zk_port.filter(|_| self.relay.relay_zk_store)];
            let lack = "serves the ZooKeeper store";
            if !store.zk_tls_only {
                open.add(ports.into_iter().flatten(), format!("{lack} without --zk_tls_only"));
            }
            if !store.zk_require_client_cert && !is_api_mutual {
                open.add(store.zk_tls_port, format!("{lack} without --zk_require_client_cert"));
            }
        }
        // `into_config` reports a mistake in the members.
        let own_entry = parse_members(&self.initial_cluster).ok();
        let own_entry = own_entry.and_then(|mut members| members.remove(&self.node_id));
        let addresses = own_entry.iter().chain(&self.raft_advertise);
        let names = addresses.map(|it| seams::address::host(it).to_owned());
        open.host_names = names.chain(self.hostname.clone()).collect();
        Ok(open)
    }
}

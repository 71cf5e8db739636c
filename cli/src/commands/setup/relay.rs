//! `mesoraft join --relay`: a master that serves the schedulers on its own machine.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use enrollment::{Bundle, Role};

use super::service::Service;
use crate::output::say;

const STORE_PORT: u16 = 2181;
const DETECTION_PORT: u16 = 2182;
const SETTINGS: [&str; 5] = [
    "follower_mode",
    "relay_local",
    "relay_credential",
    "relay_zk_port",
    "relay_zk_store",
];

impl Service<'_> {
    /// Whether this master is a relay from `join --relay`, or is to become one.
    pub(super) fn is_relay(&self) -> bool {
        self.role == Role::Master && (self.machine.relay || self.is_set("relay_local"))
    }

    /// By flag. Either may have been given the other's usual number.
    pub(super) fn relay_ports(&self) -> Result<[(&'static str, u16); 2]> {
        let (store, detection) = (self.settings.parsed("zk_port")?, self.settings.parsed("relay_zk_port")?);
        let is_swapped = store == Some(DETECTION_PORT) || detection == Some(STORE_PORT);
        let defaults = match is_swapped {
            true => (DETECTION_PORT, STORE_PORT),
            false => (STORE_PORT, DETECTION_PORT),
        };
        Ok([
            ("zk_port", store.unwrap_or(defaults.0)),
            ("relay_zk_port", detection.unwrap_or(defaults.1)),
        ])
    }

    /// A new member becomes a learner. A voter or a spare stays one.
    pub(super) fn configure_relay(&mut self, bundle: &Bundle, is_first_time: bool) -> Result<()> {
        let has_agent = self.machine.identity(&Role::Agent).has_identity();
        ensure!(
            !(self.machine.relay && has_agent) || master_server::relay_recognizes_tasks(),
            "a relay could not tell this machine's tasks from its schedulers. Start the agent as root on a host with cgroups \
             v2, or remove it with `mesoraft leave --agent_only`"
        );
        let is_voter = bundle
            .identity
            .node_id
            .is_some_and(|it| bundle.voters.contains_key(&it));
        if is_first_time && !is_voter && !self.is_set("spare") {
            self.settings.set("learner", true);
        }
        self.settings.set("follower_mode", "relay");
        self.settings.set("relay_local", true);
        for (flag, port) in self.relay_ports()? {
            self.settings.set(flag, port);
        }
        Ok(())
    }

    /// Otherwise the machine would open its next cluster to its users without being asked to.
    pub(super) fn unconfigure_relay(&mut self) {
        if self.is_relay() {
            SETTINGS.iter().for_each(|flag| self.settings.unset(flag));
        }
    }

    pub(super) fn describe_relay(&self, address: Ipv4Addr) -> Result<()> {
        let [(_, store), (_, detection)] = self.relay_ports()?;
        let path = self.settings.get("zk_path").unwrap_or("/mesos");
        say(&format!(
            "schedulers on this machine use {address}:{} or zk://{address}:{detection}{path}, and {address}:{store} as \
             their ZooKeeper",
            self.advertised_port()?
        ));
        Ok(())
    }
}

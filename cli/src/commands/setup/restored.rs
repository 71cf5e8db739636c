//! The services that `init --restore` brings back. A backup has no settings, so they follow from its contents.

use anyhow::Result;
use enrollment::Role;
use master_core::Registry;

use super::machine::Machine;
use crate::output::{complain, say};

pub(super) struct Services {
    has_managers: bool,
    has_store: bool,
}

impl Services {
    pub(super) fn of(backup: &Registry) -> Services {
        let mut identities = backup.enrollment().identities();
        Services {
            has_managers: identities.any(|it| it.is_live() && it.role == Role::Manager),
            has_store: backup.zookeeper().children("/").any(|(name, _)| name != "zookeeper"),
        }
    }

    /// The other masters take the store's settings from this one.
    pub(super) fn add_to(self, machine: &mut Machine) -> Result<()> {
        if self.has_managers && !machine.kubernetes {
            machine.kubernetes = cfg!(feature = "kubernetes");
            match machine.kubernetes {
                true => say("the backup's cluster has Kubernetes managers, so this implies --kubernetes"),
                false => complain("warning: the backup's cluster has Kubernetes managers, which this binary lacks"),
            }
        }
        let settings = machine.service(Role::Master)?.settings;
        if !self.has_store || machine.kubernetes || settings.get("zk_store").is_some() {
            return Ok(());
        }
        // A port for leader detection has clients without certificates.
        machine.store = ["zk_port", "zk_tls_port"].iter().all(|it| settings.get(it).is_none());
        say(match machine.store {
            true => {
                "the backup has data in the ZooKeeper store, which the masters will serve with TLS on port 2281; relays \
                     have to join again. See docs/operating/zookeeper-store.md"
            }
            false => {
                "the backup has data in the ZooKeeper store, which only a relay serves with these settings; see \
                      docs/operating/zookeeper-store.md"
            }
        });
        Ok(())
    }
}

//! Tells TLS the host names of the agents, for those whose certificates have no IP address.

use libprocess::Upid;
use master_core::Registry;
use seams::Network;

/// Whether the agent at `pid` may be verified by this name. An admitted agent's address belongs to its name alone.
pub(crate) fn may_claim(registry: &Registry, pid: &Upid, hostname: &str) -> bool {
    let pid = pid.to_string().into();
    registry.agents_at(&pid).all(|agent| agent.info.hostname == hostname)
}

/// For an agent that is allowed to register. It needs the response even if it is not admitted.
pub(crate) fn declare(network: &dyn Network, registry: &Registry, pid: &Upid, hostname: &str) {
    if network.unencrypted().is_some() && may_claim(registry, pid, hostname) {
        network.set_peer_name(&pid.address.to_string(), hostname);
    }
}

pub(crate) fn declare_admitted(network: &dyn Network, registry: &Registry) {
    for agent in registry.agents() {
        if let Some((_, address)) = agent.pid.rsplit_once('@') {
            network.set_peer_name(address, &agent.info.hostname);
        }
    }
}

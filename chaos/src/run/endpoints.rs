//! The networks and addresses of the hosts that are part of this process.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use anyhow::{Context, Result};
use client::MasterList;
use seams::{Network, Seams};

use super::arena::Arena;
use super::network::{Host, HostNetwork, NetworkKind, WiredNetwork, wires};

/// The network of a host that also listens, and the address that it advertises.
pub(super) fn of(arena: &Arena, host: Host) -> Result<(Seams, Ipv4Addr)> {
    if let Some(given) = &arena.config.cluster {
        let masters = arena
            .config
            .cluster_for_agents
            .as_ref()
            .filter(|_| host == Host::Hollow);
        return Ok((masters.unwrap_or(given).seams(), address_towards(given)?));
    }
    let (network, ip): (Arc<dyn Network>, _) = match arena.config.network {
        NetworkKind::Proxies => {
            let network = HostNetwork::new(Arc::clone(&arena.switchboard), host);
            (Arc::new(network), Ipv4Addr::LOCALHOST)
        }
        NetworkKind::NameSpaces => {
            let ip = wires::address(host);
            (Arc::new(WiredNetwork(ip)), ip)
        }
    };
    let seams = Seams::real().with_network(network);
    match &arena.cluster.security {
        Some(security) => Ok((security.secure(seams)?, ip)),
        None => Ok((seams, ip)),
    }
}

/// The source address of the route to the masters. Connecting a UDP socket sends nothing.
fn address_towards(masters: &MasterList) -> Result<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    let source = |master| match socket.connect(master).and_then(|()| socket.local_addr()) {
        Ok(SocketAddr::V4(own)) => Some(*own.ip()),
        _ => None,
    };
    masters
        .addresses()
        .iter()
        .find_map(source)
        .context("there is no IPv4 route to any master")
}

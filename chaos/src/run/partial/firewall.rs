//! The packets that a partial failure drops.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use local_cluster::network::{Filter, Packet};

use super::name_server;
use crate::fault::FaultKind;
use crate::partial::{Fault, Node, SMALL_PACKET_BYTES};
use crate::run::cluster::layout::OWN_PORTS;
use crate::run::network::wires::NAME_SERVERS;

/// Hosts that are not among `nodes` are unaffected.
pub(super) fn filter(fault: Fault, nodes: BTreeMap<Ipv4Addr, Node>) -> Filter {
    let mut opened = BTreeSet::new();
    Filter::new(move |packet| {
        let (from, to) = (packet.from, packet.to);
        let Some(&sender) = nodes.get(from.ip()) else {
            return false;
        };
        let is_covered = nodes
            .get(to.ip())
            .is_some_and(|it| fault.covers(sender, *it, default_port(*it, packet)));
        let is_lookup = fault.hits(sender) && to.port() == name_server::PORT;
        match fault.kind() {
            FaultKind::FirstNameServer => is_lookup && *to.ip() == NAME_SERVERS[0],
            FaultKind::AllNameServers => is_lookup,
            FaultKind::LargePackets => is_covered && packet.bytes > SMALL_PACKET_BYTES,
            FaultKind::Forgotten => {
                opened.extend(packet.is_syn.then_some((from, to)));
                is_covered && !opened.contains(&(from, to))
            }
            _ => is_covered,
        }
    })
}

/// A fault names a service by its default port.
fn default_port(receiver: Node, packet: &Packet) -> u16 {
    match receiver {
        // Whatever a master sends an agent, apart from responses, goes to the agent's port.
        Node::Agent(_) if packet.from.port() != OWN_PORTS.master => OWN_PORTS.agent,
        Node::Master(_) if packet.to.port() == OWN_PORTS.zk_tls => OWN_PORTS.zk,
        _ => packet.to.port(),
    }
}

//! Partial failures on the simulated network, and the timeouts of silent connections.

use std::collections::BTreeSet;

use chaos::fault::FaultKind;
use chaos::partial::{Fault, Node, SMALL_PACKET_BYTES};

use super::listener::FIRST_EPHEMERAL_PORT;
use super::{End, HostId, Net, State};
use crate::time::now_micros;

/// As in `seams`, in microseconds: of a client or a sender, and of an idle server.
const SILENCE_MAX: u64 = 25_000_000;
const IDLE_SERVER_SILENCE_MAX: u64 = 60_000_000;

/// A host and a port.
pub(super) type Socket = (HostId, u16);

#[derive(Debug)]
pub(super) struct Firewall {
    fault: Fault,
    /// By host.
    nodes: Vec<Option<Node>>,
    /// Senders and receivers of connections that are forgotten, or wait behind a large packet.
    stalled: BTreeSet<(Socket, Socket)>,
}

impl Firewall {
    fn covers(&self, (from, _): Socket, (to, port): Socket) -> bool {
        let nodes = self.nodes[from].zip(self.nodes[to]);
        nodes.is_some_and(|(from, to)| self.fault.covers(from, to, port))
    }

    fn drops(&self, from: Socket, to: Socket) -> bool {
        match self.fault.kind() {
            FaultKind::Forgotten | FaultKind::LargePackets => self.stalled.contains(&(from, to)),
            _ => self.covers(from, to),
        }
    }
}

impl End {
    /// The own socket and the peer's.
    pub(super) fn sockets(&self) -> (Socket, Socket) {
        ((self.me, self.ports.0), (self.peer, self.ports.1))
    }
}

impl Net {
    /// Applies a partial failure until [`Net::remove_partial`] is called with the same number. `nodes` says what each host is.
    pub(crate) fn add_partial(&self, number: u64, fault: Fault, nodes: Vec<Option<Node>>) {
        let (mut state, stalled) = (self.state(), BTreeSet::new());
        let mut firewall = Firewall { fault, nodes, stalled };
        if fault.kind() == FaultKind::Forgotten {
            let established = state.ends.values().map(End::sockets);
            firewall.stalled = established.filter(|(from, to)| firewall.covers(*from, *to)).collect();
        }
        state.firewalls.insert(number, firewall);
    }

    pub(crate) fn remove_partial(&self, number: u64) {
        let mut state = self.state();
        state.firewalls.remove(&number);
        state.wake(false, |_| true);
    }

    /// Whether no fault affects the connections from a host to a port of another.
    pub(crate) fn is_clear(&self, from: HostId, to: HostId, port: u16) -> bool {
        let (state, client, server) = (self.state(), (from, FIRST_EPHEMERAL_PORT), (to, port));
        !state.is_shut(from, to)
            && !state
                .firewalls
                .values()
                .any(|it| it.covers(client, server) || it.covers(server, client))
    }

    /// Fails the ends that have got no acknowledgement for too long.
    pub(crate) fn time_out_connections(&self) {
        let (state, now) = (&mut *self.state(), now_micros());
        for end in state.ends.values_mut() {
            let (own, peer) = end.sockets();
            let drops = |it: &Firewall| {
                it.drops(own, peer) || (it.fault.kind() != FaultKind::LargePackets && it.drops(peer, own))
            };
            let is_cut = [(own.0, peer.0), (peer.0, own.0)]
                .iter()
                .any(|link| state.closed.contains_key(link));
            if is_cut || state.firewalls.values().any(drops) {
                let limit = if end.is_client || end.has_sent {
                    SILENCE_MAX
                } else {
                    IDLE_SERVER_SILENCE_MAX
                };
                end.has_timed_out |= now - *end.silent_since.get_or_insert(now) >= limit;
            } else {
                (end.silent_since, end.has_sent) = (None, false);
            }
        }
        state.wake(true, |end| end.has_timed_out && !end.broken);
    }
}

impl State {
    pub(super) fn drops(&self, from: Socket, to: Socket) -> bool {
        self.firewalls.values().any(|it| it.drops(from, to))
    }

    /// Whether a host has a fault of this kind.
    pub(super) fn suffers(&self, host: HostId, kind: FaultKind) -> bool {
        let has = |it: &Firewall| it.fault.kind() == kind && it.nodes[host].is_some_and(|node| it.fault.hits(node));
        self.firewalls.values().any(has)
    }

    pub(super) fn sent(&mut self, end: u64, bytes: usize) {
        let Some(end) = self.ends.get_mut(&end) else { return };
        let (own, peer) = end.sockets();
        end.has_sent = true;
        for firewall in self.firewalls.values_mut() {
            if firewall.fault.kind() == FaultKind::LargePackets
                && bytes > SMALL_PACKET_BYTES
                && firewall.covers(own, peer)
            {
                firewall.stalled.insert((own, peer));
            }
        }
    }
}

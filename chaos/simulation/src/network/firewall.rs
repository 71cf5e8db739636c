//! A partial failure on the simulated network, and the timeouts with which real connections answer it.

use std::collections::BTreeSet;

use chaos::partial::{Fault, Kind, Node, SMALL_PACKET_BYTES};

use super::{End, HostId, Net, State};

/// As in `seams`, in microseconds: of a client or a sender, and of an idle server.
const SILENCE_MAX: u64 = 25_000_000;
const IDLE_SERVER_SILENCE_MAX: u64 = 60_000_000;
const SWEEP_INTERVAL: u64 = 200_000;

/// A host and a port.
pub(super) type Socket = (HostId, u16);

#[derive(Debug)]
pub(super) struct Firewall {
    fault: Fault,
    /// By host.
    nodes: Vec<Option<Node>>,
    /// Senders and receivers of connections that are forgotten, or wait behind a large packet.
    stalled: BTreeSet<(Socket, Socket)>,
    next_sweep: u64,
}

impl Firewall {
    fn covers(&self, (from, _): Socket, (to, port): Socket) -> bool {
        let nodes = self.nodes[from].zip(self.nodes[to]);
        nodes.is_some_and(|(from, to)| self.fault.covers(from, to, port))
    }

    fn drops(&self, from: Socket, to: Socket) -> bool {
        match self.fault.kind() {
            Kind::Forgotten | Kind::LargePackets => self.stalled.contains(&(from, to)),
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
    /// Replaces the partial failure. `nodes` says what each host is.
    pub(crate) fn set_partial(&self, fault: Option<Fault>, nodes: &[Option<Node>]) {
        let state = &mut *self.state();
        state.firewall = fault.map(|fault| Firewall {
            fault,
            nodes: nodes.to_vec(),
            stalled: BTreeSet::new(),
            next_sweep: 0,
        });
        if let Some(firewall) = state.firewall.as_mut().filter(|it| it.fault.kind() == Kind::Forgotten) {
            let established = state.ends.values().map(End::sockets);
            firewall.stalled = established.filter(|(from, to)| firewall.covers(*from, *to)).collect();
        }
        state.ends.values_mut().for_each(|end| end.silent_since = None);
        state.wake(false, |_| true);
    }
}

impl State {
    pub(super) fn drops(&self, from: Socket, to: Socket) -> bool {
        self.firewall.as_ref().is_some_and(|it| it.drops(from, to))
    }

    /// Whether a host has a fault of this kind.
    pub(super) fn suffers(&self, host: HostId, kind: Kind) -> bool {
        let has = |it: &Firewall| it.fault.kind() == kind && it.nodes[host].is_some_and(|node| it.fault.hits(node));
        self.firewall.as_ref().is_some_and(has)
    }

    pub(super) fn sent(&mut self, end: u64, bytes: usize) {
        let (Some(firewall), Some(end)) = (&mut self.firewall, self.ends.get_mut(&end)) else {
            return;
        };
        let (own, peer) = end.sockets();
        end.has_sent = true;
        if firewall.fault.kind() == Kind::LargePackets && bytes > SMALL_PACKET_BYTES && firewall.covers(own, peer) {
            firewall.stalled.insert((own, peer));
        }
    }

    /// Fails the ends that have got no acknowledgement for too long.
    pub(super) fn time_out_connections(&mut self) {
        let now = self.now;
        let Some(firewall) = self.firewall.as_mut().filter(|it| it.next_sweep <= now) else {
            return;
        };
        firewall.next_sweep = now + SWEEP_INTERVAL;
        let drops_small_packets = firewall.fault.kind() != Kind::LargePackets;
        for end in self.ends.values_mut() {
            let (own, peer) = end.sockets();
            if firewall.drops(own, peer) || (drops_small_packets && firewall.drops(peer, own)) {
                let limit = if end.is_client || end.has_sent {
                    SILENCE_MAX
                } else {
                    IDLE_SERVER_SILENCE_MAX
                };
                end.has_timed_out |= now - *end.silent_since.get_or_insert(now) >= limit;
            }
        }
        self.wake(true, |end| end.has_timed_out && !end.broken);
    }
}

//! TCP between the simulated hosts.
//!
//! A connection across a cut loses nothing for as long as its kernel retransmits. So a cut is a gate: what was sent waits, and
//! is read when the gate opens. A connection that has waited longer than [`PATIENCE`] is reset then.
//!
//! Must never know what the bytes mean.

mod echo;
mod firewall;
mod listener;
mod seam;
mod shaping;
mod stream;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use seams::NameCache;

use self::firewall::{Firewall, Socket};
use self::listener::Backlog;
pub(crate) use self::seam::{NAME_SERVER_TIMEOUT, WallClock, seams};
pub(crate) use self::shaping::{Effect, Shape};
use crate::coverage::Counters;
use crate::random::Random;
use crate::time::{MILLISECOND, now_micros};
use crate::trace::Trace;

/// For how long a kernel repeats what is not acknowledged. Linux takes 15 minutes by default, and keep-alive probes one;
/// a run is shorter than either, so that both sides of the limit are met.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// Bytes of a connection that are kept to be said again.
const REPLAY_BYTES_MAX: usize = 256 << 10;

/// Number of a host.
pub(crate) type HostId = usize;

pub(crate) fn address_of(host: HostId) -> Ipv4Addr {
    Ipv4Addr::new(192, 168, 0, 1 + host as u8)
}

/// The network. Cheap to clone; all clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct Net(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    hosts: Vec<Host>,
    listeners: BTreeMap<Socket, Backlog>,
    /// Closed directions, from and to, with how many faults close them and since when.
    closed: BTreeMap<(HostId, HostId), Closed>,
    /// Distance, loss and bandwidth, by the number of their fault.
    shapes: BTreeMap<u64, Shape>,
    /// Partial failures, by the number of their fault.
    firewalls: BTreeMap<u64, Firewall>,
    ends: BTreeMap<u64, End>,
    next_end: u64,
    /// The port whose connections are kept to be said again, while that is asked for.
    recorded_port: Option<u16>,
    recordings: Vec<Recording>,
    /// See [`Net::use_tickets`].
    has_tickets: bool,
    counters: Counters,
    trace: Trace,
    /// Of a packet without faults, in microseconds.
    latency_max: u64,
    random: Random,
}

#[derive(Debug)]
struct Host {
    name: String,
    last_port: u16,
    /// When which of its ends receives a packet.
    arrivals: BinaryHeap<Reverse<(u64, u64)>>,
    /// Of its present process.
    names: Arc<NameCache<IpAddr>>,
}

#[derive(Clone, Copy, Debug)]
struct Closed {
    faults: u32,
    since: u64,
}

#[derive(Debug)]
enum Packet {
    Data(Bytes),
    Fin,
    Reset,
}

/// One end of a connection.
#[derive(Debug, Default)]
struct End {
    me: HostId,
    peer: HostId,
    /// The own one and the peer's.
    ports: (u16, u16),
    is_client: bool,
    /// Each with the time of its arrival.
    inbox: VecDeque<(u64, Packet)>,
    /// Bytes in it.
    unread: usize,
    /// No further packet arrives before this time.
    held_until: u64,
    /// Under a partial failure.
    has_sent: bool,
    silent_since: Option<u64>,
    has_timed_out: bool,
    broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// Place in `recordings`, if what is written is kept.
    recording: Option<usize>,
}

/// What one host has said to another on one connection, from its beginning.
#[derive(Clone, Debug)]
pub(crate) struct Recording {
    /// Who spoke.
    pub(crate) from: HostId,
    /// To whom.
    pub(crate) to: SocketAddr,
    /// What, from the first byte on.
    pub(crate) bytes: Vec<u8>,
    full: bool,
}

impl Net {
    /// A network of hosts with these names, whose numbers are their places.
    pub(crate) fn new(names: Vec<String>, latency_max: u64, random: Random, counters: Counters, trace: Trace) -> Self {
        let host = |name| Host {
            name,
            last_port: 0,
            arrivals: BinaryHeap::new(),
            names: Arc::new(NameCache::new()),
        };
        Net(Arc::new(Mutex::new(State {
            hosts: names.into_iter().map(host).collect(),
            listeners: BTreeMap::new(),
            closed: BTreeMap::new(),
            shapes: BTreeMap::new(),
            firewalls: BTreeMap::new(),
            ends: BTreeMap::new(),
            next_end: 0,
            recorded_port: None,
            recordings: Vec::new(),
            has_tickets: false,
            counters,
            trace,
            latency_max,
            random,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn hosts(&self) -> Range<HostId> {
        0..self.state().hosts.len()
    }

    pub(crate) fn name(&self, host: HostId) -> String {
        self.state().hosts[host].name.clone()
    }

    /// Wakes the readers of the packets that have arrived at a host. Returns whether there were any, and when the next one is due.
    pub(crate) fn deliver(&self, host: HostId) -> (bool, Option<u64>) {
        let (state, mut has_input) = (&mut *self.state(), false);
        let arrivals = &mut state.hosts[host].arrivals;
        while let Some(&Reverse((due, id))) = arrivals.peek() {
            if due > now_micros() {
                return (has_input, Some(due));
            }
            arrivals.pop();
            if let Some(reader) = state.ends.get_mut(&id).and_then(|end| end.reader.take()) {
                has_input = true;
                reader.wake();
            }
        }
        (has_input, None)
    }

    /// Closes the direction from one host to another; counted, so that faults may overlap.
    pub(crate) fn close(&self, from: HostId, to: HostId) {
        let mut state = self.state();
        let since = now_micros();
        state
            .closed
            .entry((from, to))
            .or_insert(Closed { faults: 0, since })
            .faults += 1;
    }

    /// Takes one closing back. Connections that waited too long are reset.
    pub(crate) fn open(&self, from: HostId, to: HostId) {
        let mut state = self.state();
        let now = now_micros();
        let Some(closed) = state.closed.get_mut(&(from, to)) else {
            return;
        };
        closed.faults -= 1;
        if closed.faults > 0 {
            return;
        }
        let waited = now - closed.since;
        state.closed.remove(&(from, to));
        let given_up = waited > u64::try_from(PATIENCE.as_micros()).unwrap_or(u64::MAX);
        state.wake(given_up, |end| {
            (end.peer, end.me) == (from, to) || (end.me, end.peer) == (from, to)
        });
    }

    /// Applies a shape until [`Net::unshape`] is called with the same number.
    pub(crate) fn shape(&self, number: u64, shape: Shape) {
        self.state().shapes.insert(number, shape);
    }

    /// Removes a shape. Packets in flight stay late.
    pub(crate) fn unshape(&self, number: u64) {
        self.state().shapes.remove(&number);
    }

    pub(crate) fn clear_name_cache(&self, host: HostId) {
        self.state().hosts[host].names = Arc::new(NameCache::new());
    }

    /// Delays what arrives on the connections that `from` has opened to `to`, until that time has passed.
    pub(crate) fn hold(&self, from: HostId, to: HostId, time: std::time::Duration) {
        let until = now_micros() + time.as_micros() as u64;
        for end in self
            .state()
            .ends
            .values_mut()
            .filter(|end| (end.peer, end.me, end.is_client) == (from, to, false))
        {
            end.held_until = end.held_until.max(until);
        }
    }

    /// Resets every connection between hosts for which `which` holds; returns how many ends there were.
    pub(crate) fn reset(&self, which: impl Fn(HostId, HostId) -> bool) -> usize {
        self.state().wake(true, |end| which(end.me, end.peer))
    }

    /// From now on, a host has a spare connection to each host that it reaches, and calls and tickets are [repeated](echo).
    pub(crate) fn use_tickets(&self) {
        self.state().has_tickets = true;
    }

    /// Keeps what is said on connections opened from now on to `port`, until it is taken.
    pub(crate) fn record(&self, port: u16) {
        self.state().recorded_port = Some(port);
    }

    /// What was kept.
    pub(crate) fn take_recordings(&self) -> Vec<Recording> {
        let mut state = self.state();
        state.recorded_port = None;
        for end in state.ends.values_mut() {
            end.recording = None;
        }
        std::mem::take(&mut state.recordings)
    }
}

impl State {
    /// Wakes the ends for which `which` holds, and breaks them if they are to be broken.
    fn wake(&mut self, break_them: bool, which: impl Fn(&End) -> bool) -> usize {
        let mut woken = 0;
        for end in self.ends.values_mut().filter(|end| which(end)) {
            woken += 1;
            end.broken |= break_them;
            for waker in [end.reader.take(), end.writer.take()].into_iter().flatten() {
                waker.wake();
            }
        }
        if break_them && woken > 0 {
            self.counters.add("network/reset", 1);
        }
        woken
    }

    /// Microseconds that so many bytes take if they are sent now. Most take the least.
    fn latency(&mut self, from: HostId, to: HostId, bytes: usize) -> u64 {
        let usual = (0..3)
            .map(|_| self.random.between(1, self.latency_max))
            .fold(u64::MAX, u64::min);
        let shaped: u64 = self
            .shapes
            .values_mut()
            .map(|shape| shape.lateness((from, to), bytes, now_micros()))
            .sum();
        (usual + shaped).next_multiple_of(MILLISECOND)
    }

    /// Sends a packet to an end, if that still exists.
    fn send(&mut self, id: u64, mut packet: Packet) {
        let Some((from, to)) = self.ends.get(&id).map(|end| (end.peer, end.me)) else {
            return;
        };
        let mut length = 0;
        if let Packet::Data(bytes) = &mut packet {
            while bytes.len() > shaping::PACKET_BYTES && self.shapes.values().any(|shape| shape.covers((from, to))) {
                self.send(id, Packet::Data(bytes.split_to(shaping::PACKET_BYTES)));
            }
            length = bytes.len();
        }
        let due = now_micros() + self.latency(from, to, length);
        if let Some(end) = self.ends.get_mut(&id) {
            end.held_until = end.held_until.max(due);
            end.inbox.push_back((end.held_until, packet));
            end.unread += length;
            self.hosts[to].arrivals.push(Reverse((end.held_until, id)));
        }
    }

    /// Whether nothing arrives at this end.
    fn is_deaf(&self, id: u64) -> bool {
        let (own, peer) = self.ends[&id].sockets();
        self.is_closed(peer.0, own.0) || self.drops(peer, own)
    }

    /// Whether a cut keeps two hosts from opening a connection.
    fn is_shut(&self, me: HostId, peer: HostId) -> bool {
        self.is_closed(me, peer) || self.is_closed(peer, me)
    }

    fn is_closed(&self, from: HostId, to: HostId) -> bool {
        from != to && self.closed.contains_key(&(from, to))
    }
}

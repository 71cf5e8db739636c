//! Commands on their way through the log.
//!
//! A batch stays here until this master has applied it, and is sent again whenever it may have been lost. Each batch names
//! its predecessor, so the tree applies them exactly once and in order.

use std::collections::VecDeque;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use zookeeper_tree::{Batch, Command, Limits, Outcome};

use super::client::ClientId;
use super::handle::ENTRY_HEADER;

/// Batches in flight. With the two limits of a batch, this bounds what a Mesos command can find ahead of it in the leader's queue.
const IN_FLIGHT_MAX: usize = 4;
/// The batches in flight may be applied, and make room for others, before their copies are taken from a new route.
pub(crate) const ROUTE_CAPACITY: usize = 2 * IN_FLIGHT_MAX;
/// Commands of one batch: a few milliseconds of apply.
const BATCH_COMMANDS_MAX: usize = 256;
/// Bytes of one batch, unless its only command has more.
const BATCH_BYTES_MAX: usize = 128 << 10;

/// Set in the batch ids of a master that [stops responding](crate::store::expiry) when it cannot commit. Without it,
/// release 0.7.0 lets that master's sessions last a third longer.
const STOPS_RESPONDING: u64 = 1 << 63;

/// Who waits for the outcome of a command.
pub(crate) enum Waiter {
    Client(ClientId),
    Import(oneshot::Sender<Outcome>),
    Expiry(i64),
    Announcement,
    Sweep,
}

pub(crate) struct SentBatch {
    id: u64,
    entry: Bytes,
    /// When it was first sent.
    pub(crate) at: Instant,
    /// One for each command.
    pub(crate) waiters: Vec<Waiter>,
}

pub(crate) struct Outbox {
    master: u64,
    limits: Limits,
    last_id: u64,
    /// Connecting and finding the leader do not wait behind a flood of writes.
    urgent: VecDeque<(Command, Waiter)>,
    queued: VecDeque<(Command, Waiter)>,
    /// Of both queues.
    queued_bytes: usize,
    in_flight: VecDeque<SentBatch>,
    route: Option<mpsc::Sender<Bytes>>,
}

impl Outbox {
    /// `random` keeps the ids apart from those of this master's earlier runs.
    pub(crate) fn new(master: u64, limits: Limits, random: u64) -> Outbox {
        Outbox {
            master,
            limits,
            last_id: STOPS_RESPONDING | (random >> 2),
            urgent: VecDeque::new(),
            queued: VecDeque::new(),
            queued_bytes: 0,
            in_flight: VecDeque::new(),
            route: None,
        }
    }

    pub(crate) fn push(&mut self, command: Command, waiter: Waiter) {
        self.queued_bytes += command.encoded_len();
        match command {
            Command::Announce(_) => self.urgent.push_front((command, waiter)),
            Command::Connect(_) | Command::Expire(_) => self.urgent.push_back((command, waiter)),
            _ => self.queued.push_back((command, waiter)),
        }
    }

    /// Commands without an outcome.
    pub(crate) fn len(&self) -> usize {
        let in_flight: usize = self.in_flight.iter().map(|batch| batch.waiters.len()).sum();
        self.urgent.len() + self.queued.len() + in_flight
    }

    /// Roughly the memory of the commands that are not in a batch yet.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes + (self.urgent.len() + self.queued.len()) * size_of::<(Command, Waiter)>()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(crate) fn can_send(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX && self.queued_bytes > 0
    }

    /// Sends the next batch, which may be empty. `applied` is the tree's last batch of this master.
    pub(crate) fn send(&mut self, applied: u64, time_ms: i64, now: Instant) {
        let (commands, waiters) = self.take_commands();
        self.last_id += 1;
        let batch = Batch {
            master: self.master,
            previous: self.in_flight.back().map_or(applied, |last| last.id),
            id: self.last_id,
            time_ms,
            limits: self.limits,
            commands,
        };
        let entry = batch.encode_behind(&ENTRY_HEADER);
        self.transmit(entry.clone());
        self.in_flight.push_back(SentBatch {
            id: batch.id,
            entry,
            at: now,
            waiters,
        });
    }

    fn take_commands(&mut self) -> (Vec<Command>, Vec<Waiter>) {
        let (mut taken, mut bytes) = ((Vec::new(), Vec::new()), 0);
        for queue in [&mut self.urgent, &mut self.queued] {
            while let Some((command, _)) = queue.front() {
                let with_command = bytes + command.encoded_len();
                if taken.0.len() == BATCH_COMMANDS_MAX || (bytes > 0 && with_command > BATCH_BYTES_MAX) {
                    break;
                }
                bytes = with_command;
                taken.extend(queue.pop_front());
            }
        }
        self.queued_bytes -= bytes;
        taken
    }

    /// A route that cannot take the entry is closed, which makes its owner ask for a new one.
    fn transmit(&mut self, entry: Bytes) {
        self.route.take_if(|route| route.try_send(entry).is_err());
    }

    /// Takes a new route, beginning with the batches in flight.
    pub(crate) fn resubmit(&mut self, route: mpsc::Sender<Bytes>) {
        self.route = Some(route);
        for index in 0..self.in_flight.len() {
            self.transmit(self.in_flight[index].entry.clone());
        }
    }

    /// Takes the oldest batch in flight, if it has this id.
    pub(crate) fn confirm(&mut self, id: u64) -> Option<SentBatch> {
        self.in_flight.pop_front_if(|batch| batch.id == id)
    }

    /// Forgets all commands. Those in flight may still be applied.
    pub(crate) fn clear(&mut self) {
        self.urgent.clear();
        self.queued.clear();
        self.in_flight.clear();
        self.queued_bytes = 0;
    }
}

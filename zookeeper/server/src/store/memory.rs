//! Bounds the memory of all connections, also while one change fans out to many of them.

use bytes::BytesMut;

use super::client::{Client, OUTPUT_BYTES_MAX};
use super::hub::Server;
use super::requests::Buffers;

/// Memory of all connections and queued commands. Beyond it, clients that hold more than their share are disconnected.
const BUFFERED_BYTES_MAX: usize = 512 << 20;
/// The same for clients that fall behind their events. They go first, so that there is room for the responses of others.
const BACKLOG_BYTES_MAX: usize = BUFFERED_BYTES_MAX / 2;
const BUFFERED_SHARE_BYTES: usize = 16 << 10;
/// Events after which a delivery pauses until their connections have had the chance to send them.
const FRESH_EVENT_BYTES_MAX: usize = 4 << 20;

const TOO_MUCH_MEMORY: &str = "its unanswered requests and unread responses take too much memory";

#[derive(Default)]
pub(crate) struct Memory {
    /// The sum of [`Client::buffered`].
    buffered: usize,
    /// The sum of [`Client::fresh_events`].
    fresh_events: usize,
}

impl Memory {
    /// Whether a delivery has to wait for the connections.
    pub(crate) fn is_congested(&self) -> bool {
        self.fresh_events > FRESH_EVENT_BYTES_MAX
    }

    pub(crate) fn has_fresh_events(&self) -> bool {
        self.fresh_events > 0
    }

    pub(crate) fn add_event(&mut self, client: &mut Client, bytes: usize) {
        client.fresh_events += bytes;
        self.fresh_events += bytes;
    }

    /// Records the size of a client's buffers at the end of a turn, or 0 at the end of its connection.
    pub(crate) fn settle(&mut self, client: &mut Client, buffered: usize) {
        self.fresh_events -= std::mem::take(&mut client.fresh_events);
        self.resize(client, buffered);
    }

    fn resize(&mut self, client: &mut Client, buffered: usize) {
        self.buffered = self.buffered + buffered - std::mem::replace(&mut client.buffered, buffered);
    }
}

impl Server {
    /// The writes of closed connections stay queued, so the limits of connections alone do not bound the queue.
    pub(crate) fn is_queue_full(&self) -> bool {
        self.outbox.queued_bytes() > BUFFERED_BYTES_MAX
    }

    fn exceeds_share(&self, client: &Client, limit: usize) -> bool {
        self.memory.buffered + self.outbox.queued_bytes() > limit && client.buffered > BUFFERED_SHARE_BYTES
    }

    /// Accounts for a connection at the end of its turn, when `buffers` has all its output.
    pub(crate) fn account(&mut self, client: &mut Client, buffers: &mut Buffers) {
        let unsent = buffers.unsent();
        let is_behind = client.fresh_events > 0 && unsent > client.fresh_events + BUFFERED_SHARE_BYTES;
        let limit = if is_behind {
            BACKLOG_BYTES_MAX
        } else {
            BUFFERED_BYTES_MAX
        };
        let output = buffers.output.capacity() + buffers.withheld.capacity();
        self.memory
            .settle(client, buffers.input.len() + output + client.pending_bytes);
        if unsent > OUTPUT_BYTES_MAX || self.exceeds_share(client, limit) {
            self.reject(client, TOO_MUCH_MEMORY);
            *buffers = Buffers::default();
            self.memory.resize(client, 0);
        }
    }

    /// Accounts for the responses that a client has been given between two turns, since its output had `capacity`.
    pub(crate) fn account_responses(&mut self, client: &mut Client, capacity: usize) {
        let without_output = client.buffered.saturating_sub(capacity);
        self.memory.resize(client, without_output + client.output.capacity());
        if self.exceeds_share(client, BUFFERED_BYTES_MAX) {
            self.reject(client, TOO_MUCH_MEMORY);
            client.output = BytesMut::new();
            self.memory.resize(client, without_output);
        }
    }
}

//! The event stream of one subscribed framework.

pub(crate) mod ending;
mod held_back;

use std::sync::Arc;

use bytes::Bytes;
use libprocess::StreamItem;
use proto::v1::scheduler::{self, Event, event};
use tokio::sync::{Notify, mpsc};
use uuid::Uuid;

use self::held_back::HeldBack;

/// Events a slow framework may lag behind before its stream is closed; it resubscribes and reconciles. Updates of tasks do not
/// count: of those only `MasterConfig::updates_ahead` are sent ahead.
const EVENTS_QUEUED: usize = 65_536;

/// How bodies are encoded on this connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MediaType {
    /// `application/json`
    Json,
    /// `application/x-protobuf`
    Protobuf,
}

impl MediaType {
    /// The header value.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            MediaType::Json => "application/json",
            MediaType::Protobuf => "application/x-protobuf",
        }
    }

    /// Encodes one message.
    pub(crate) fn encode<M: prost::Message + proto::json::JsonMessage>(self, message: &M) -> Vec<u8> {
        match self {
            MediaType::Json => proto::json::to_vec(message),
            MediaType::Protobuf => message.encode_to_vec(),
        }
    }
}

/// The master's end of an event stream. Dropping it interrupts the stream ([`ending`]), so that the scheduler
/// resubscribes; [`EventStream::finish`] ends it for good.
///
/// Updates are as many as a framework has tasks: all of them at once when it reconciles, or when its agents hear that it is
/// back. One that reads more slowly than they come is no reason to close its stream, after which all of them would come again.
/// Those that find many events before them are therefore held back until the framework has read on.
#[derive(Debug)]
pub(crate) struct EventStream {
    /// `Mesos-Stream-Id`.
    pub(crate) id: Uuid,
    /// The id as the peer must repeat it.
    pub(crate) id_text: String,
    media_type: MediaType,
    events: mpsc::Sender<StreamItem>,
    /// Room for [`StreamItem::Abort`], reserved because the queue may be full by then.
    abort: Option<mpsc::OwnedPermit<StreamItem>>,
    /// From so many queued events on updates are held back.
    updates_ahead: usize,
    held_back: HeldBack,
    room: Arc<Notify>,
}

/// The framework does not read: its queue is full, or its connection is gone.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NotReading;

/// What became of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    /// It is on its way.
    Now,
    /// It follows once the framework has read on.
    HeldBack,
}

/// A record that tells when it has left the queue, and everything before it.
struct Marked {
    record: Bytes,
    room: Arc<Notify>,
}

impl AsRef<[u8]> for Marked {
    fn as_ref(&self) -> &[u8] {
        &self.record
    }
}

impl Drop for Marked {
    fn drop(&mut self) {
        self.room.notify_one();
    }
}

impl Drop for EventStream {
    fn drop(&mut self) {
        if let Some(abort) = self.abort.take() {
            abort.send(StreamItem::Abort);
        }
    }
}

impl EventStream {
    /// A stream and the receiving end that becomes the response's body, one record per chunk.
    pub(crate) fn new(
        id: Uuid,
        media_type: MediaType,
        updates_ahead: usize,
    ) -> (EventStream, mpsc::Receiver<StreamItem>) {
        let (events, body) = mpsc::channel(EVENTS_QUEUED);
        let abort = ending::is_aborted(media_type.as_str()).then(|| events.clone());
        (
            EventStream {
                id,
                id_text: id.to_string(),
                media_type,
                events,
                abort: abort.and_then(|events| events.try_reserve_owned().ok()),
                updates_ahead,
                held_back: HeldBack::default(),
                room: Arc::default(),
            },
            body,
        )
    }

    /// Ends the stream with its final chunk: the scheduler is not expected back.
    pub(crate) fn finish(mut self) {
        self.end_for_good();
    }

    /// Makes dropping the stream [finish](EventStream::finish) it.
    pub(crate) fn end_for_good(&mut self) {
        self.abort = None;
    }

    /// Queues one event.
    ///
    /// Errors: [`NotReading`]; the caller disconnects the framework.
    pub(crate) fn send(&mut self, event: &Event) -> Result<Sent, NotReading> {
        let record = proto::recordio::encode(&self.media_type.encode(event));
        match &event.update {
            Some(update) if !self.has_room() => {
                let uuid = update.status.uuid.as_ref();
                self.held_back
                    .push(uuid.and_then(|uuid| Uuid::from_slice(uuid).ok()), record)?;
                Ok(Sent::HeldBack)
            }
            _ => self.queue(record).map(|()| Sent::Now),
        }
    }

    /// Whether an update would be sent at once.
    pub(crate) fn has_room(&self) -> bool {
        self.held_back.is_empty() && self.queued() < self.updates_ahead
    }

    /// Whether this update of an agent, which repeats it until it is acknowledged, waits here already.
    pub(crate) fn holds(&self, uuid: &Uuid) -> bool {
        self.held_back.holds(uuid)
    }

    /// Notified when the framework has read on after [`EventStream::has_room`] was false; then [`EventStream::resume`] is due.
    pub(crate) fn room(&self) -> Arc<Notify> {
        Arc::clone(&self.room)
    }

    /// Sends what was held back, as far as there is room.
    ///
    /// Errors: as [`EventStream::send`].
    pub(crate) fn resume(&mut self) -> Result<(), NotReading> {
        while self.queued() < self.updates_ahead
            && let Some(record) = self.held_back.pop()
        {
            self.queue(record)?;
        }
        Ok(())
    }

    fn queued(&self) -> usize {
        self.events.max_capacity() - self.events.capacity() - usize::from(self.abort.is_some())
    }

    /// Whoever finds no room finds a marked record in the queue: the last one at least, since it made the queue that long.
    fn queue(&self, record: Bytes) -> Result<(), NotReading> {
        let record = if self.queued() + 1 >= self.updates_ahead {
            let room = self.room();
            Bytes::from_owner(Marked { record, room })
        } else {
            record
        };
        self.events.try_send(StreamItem::Chunk(record)).map_err(|_| NotReading)
    }
}

/// An event with its sub-message left to the caller.
pub(crate) fn event(r#type: event::Type) -> Event {
    Event {
        r#type: Some(r#type as i32),
        ..Event::default()
    }
}

/// `ERROR` with a text.
pub(crate) fn error_event(message: &str) -> Event {
    Event {
        error: Some(scheduler::event::Error {
            message: message.to_owned(),
        }),
        ..event(event::Type::Error)
    }
}

#[cfg(test)]
mod tests;

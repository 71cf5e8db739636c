//! The scheduler of a subscribed framework, however it is connected.
//!
//! The rest of the leadership sends events and does not ask which of the two it is.

use std::net::SocketAddrV4;

use libprocess::{Exited, Upid};
use master_core::Registry;
use proto::v1::scheduler::Event;
use uuid::Uuid;

use super::drivers::Driver;
use super::stream::{EventStream, NotReading, Sent};

/// Where the events of a framework go.
#[derive(Debug)]
pub(crate) enum Subscriber {
    /// A scheduler of the HTTP API.
    Stream(EventStream),
    /// A v0 driver, which is sent libprocess messages.
    Driver(Driver),
}

impl Subscriber {
    /// Names this subscription.
    pub(crate) fn id(&self) -> Uuid {
        match self {
            Subscriber::Stream(stream) => stream.id,
            Subscriber::Driver(driver) => driver.id,
        }
    }

    /// What every call must name, if calls come over HTTP.
    pub(crate) fn stream_id(&self) -> Option<&str> {
        match self {
            Subscriber::Stream(stream) => Some(&stream.id_text),
            Subscriber::Driver(_) => None,
        }
    }

    /// The address of a driver, from which its calls come and which executors may write to.
    pub(crate) fn pid(&self) -> Option<&Upid> {
        match self {
            Subscriber::Stream(_) => None,
            Subscriber::Driver(driver) => Some(&driver.pid),
        }
    }

    /// Where the link of this leadership goes that tells of the scheduler's end.
    pub(super) fn linked_address(&self) -> Option<SocketAddrV4> {
        self.pid().map(|pid| pid.address)
    }

    /// Ends a subscription whose scheduler is not expected back. Returns [`Subscriber::linked_address`].
    pub(super) fn finish(self) -> Option<SocketAddrV4> {
        let address = self.linked_address();
        if let Subscriber::Stream(stream) = self {
            stream.finish();
        }
        address
    }

    /// Whether the scheduler was behind this link.
    pub(super) fn has_exited(&self, exited: &Exited) -> bool {
        match self {
            Subscriber::Stream(_) => false,
            Subscriber::Driver(driver) => driver.link == exited.generation,
        }
    }

    /// Queues one event; `registry` is the one that the event is about.
    ///
    /// Errors: [`NotReading`]; the caller disconnects the framework. A driver that does not read is noticed by its link.
    pub(crate) fn send(&mut self, event: &Event, registry: &Registry) -> Result<Sent, NotReading> {
        match self {
            Subscriber::Stream(stream) => stream.send(event),
            Subscriber::Driver(driver) => {
                driver.send(event, registry);
                Ok(Sent::Now)
            }
        }
    }

    /// Whether it reads as fast as it is told of its tasks. What is sent to a driver waits in its link, which is bounded by bytes.
    pub(super) fn has_room(&self) -> bool {
        match self {
            Subscriber::Stream(stream) => stream.has_room(),
            Subscriber::Driver(_) => true,
        }
    }

    /// Whether this update waits for it already.
    pub(crate) fn holds(&self, uuid: &Uuid) -> bool {
        match self {
            Subscriber::Stream(stream) => stream.holds(uuid),
            Subscriber::Driver(_) => false,
        }
    }

    /// It has read on: sends what was held back, as far as there is room.
    ///
    /// Errors: as [`Subscriber::send`].
    pub(crate) fn resume(&mut self) -> Result<(), NotReading> {
        match self {
            Subscriber::Stream(stream) => stream.resume(),
            Subscriber::Driver(_) => Ok(()),
        }
    }
}

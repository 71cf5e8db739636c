//! Handshakes of an agent whose callers have stopped waiting. They continue, and the next caller takes them over.
//!
//! Callers give up within seconds, because a master may be dead. One that has accepted the connection is more likely busy with a
//! fleet, and starting again would lose the agent's place in its line, or waste the work that it has done.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use seams::BoxStream;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::task::AbortOnDropHandle;

/// From the beginning of a handshake, until it is finished and taken over.
const LIFETIME: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Handshake {
    task: AbortOnDropHandle<io::Result<BoxStream>>,
    deadline: Instant,
}

/// The latest one to each address.
#[derive(Debug, Default)]
pub(crate) struct Abandoned(Mutex<BTreeMap<String, Handshake>>);

/// Keeps the handshake if it is dropped with it.
struct Waiting<'a> {
    abandoned: &'a Arc<Abandoned>,
    address: &'a str,
    handshake: Option<Handshake>,
}

impl Abandoned {
    fn handshakes(&self) -> MutexGuard<'_, BTreeMap<String, Handshake>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if there is none, or it yields no open connection.
    pub(crate) async fn take_over(self: &Arc<Self>, address: &str) -> Option<BoxStream> {
        let handshake = self.handshakes().remove(address)?;
        let mut stream = self.wait(address, handshake).await.ok()?;
        let is_open = stream.read_u8().now_or_never().is_none();
        is_open.then_some(stream)
    }

    pub(crate) async fn run(
        self: &Arc<Self>,
        address: &str,
        handshake: impl Future<Output = io::Result<BoxStream>> + Send + 'static,
    ) -> io::Result<BoxStream> {
        let deadline = Instant::now() + LIFETIME;
        let task = AbortOnDropHandle::new(seams::spawn(async move { timeout_at(deadline, handshake).await? }));
        self.wait(address, Handshake { task, deadline }).await
    }

    async fn wait(self: &Arc<Self>, address: &str, handshake: Handshake) -> io::Result<BoxStream> {
        let mut waiting = Waiting {
            abandoned: self,
            address,
            handshake: None,
        };
        let outcome = (&mut waiting.handshake.insert(handshake).task).await;
        waiting.handshake = None;
        outcome?
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let (Some(handshake), Ok(runtime)) = (self.handshake.take(), tokio::runtime::Handle::try_current()) else {
            return;
        };
        let (abandoned, deadline) = (self.abandoned.clone(), handshake.deadline);
        abandoned.handshakes().insert(self.address.to_owned(), handshake);
        runtime.spawn(async move {
            sleep_until(deadline).await;
            abandoned.handshakes().retain(|_, it| it.deadline > deadline);
        });
    }
}

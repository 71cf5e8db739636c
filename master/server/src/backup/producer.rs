//! Blocking work whose results are consumed while it runs, such as the parts of a snapshot.

use std::io;

use seams::Blocking;
use tokio::sync::{Semaphore, mpsc};

/// Passes an item on. Errors: the consumer has gone.
pub(crate) type Emit<'a, T> = &'a dyn Fn(T) -> io::Result<()>;

/// Runs `produce` on a thread, at most `ahead` items ahead of the receiver. Inline work cannot wait, so it runs to its end.
pub(crate) fn spawn<T: Send + 'static>(
    blocking: Blocking,
    ahead: usize,
    produce: impl FnOnce(Emit<'_, T>) + Send + 'static,
) -> mpsc::Receiver<T> {
    let closed = || io::Error::from(io::ErrorKind::BrokenPipe);
    match blocking {
        Blocking::Threads => {
            let (sender, receiver) = mpsc::channel(ahead);
            tokio::task::spawn_blocking(move || produce(&|item| sender.blocking_send(item).map_err(|_| closed())));
            receiver
        }
        Blocking::Inline => {
            let (sender, receiver) = mpsc::channel(Semaphore::MAX_PERMITS);
            produce(&|item| sender.try_send(item).map_err(|_| closed()));
            receiver
        }
    }
}

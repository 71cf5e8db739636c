//! The threads of a network's handshakes. Each takes milliseconds of CPU time, so a fleet that connects at once would otherwise
//! hold up the connections that are already open.

use std::io;
use std::num::NonZeroUsize;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// They start when they are first needed.
#[derive(Debug)]
pub(crate) struct Threads {
    count: Option<NonZeroUsize>,
    runtime: Mutex<Option<Runtime>>,
    /// An empty task, and when it was queued.
    probe: Mutex<Option<(JoinHandle<()>, Instant)>>,
}

impl Threads {
    pub(crate) fn new(count: Option<NonZeroUsize>) -> Threads {
        Threads {
            count,
            runtime: Mutex::default(),
            probe: Mutex::default(),
        }
    }

    /// `None` if handshakes stay with their callers.
    pub(crate) fn handle(&self) -> io::Result<Option<Handle>> {
        let mut runtime = self.runtime.lock().unwrap_or_else(PoisonError::into_inner);
        if let (None, Some(count)) = (&*runtime, self.count) {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(count.get()).thread_name("handshakes");
            *runtime = Some(builder.enable_time().build()?);
        }
        Ok(runtime.as_ref().map(|it| it.handle().clone()))
    }

    /// How long the threads have been behind with the steps of handshakes. It shows from the second call on.
    pub(crate) fn delay(&self) -> Duration {
        let mut probe = self.probe.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, queued_at)) = probe.as_ref().filter(|(task, _)| !task.is_finished()) {
            return queued_at.elapsed();
        }
        let runtime = self.runtime.lock().unwrap_or_else(PoisonError::into_inner);
        *probe = runtime.as_ref().map(|it| (it.spawn(async {}), Instant::now()));
        Duration::ZERO
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.get_mut().unwrap_or_else(PoisonError::into_inner).take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_delay_grows_while_the_threads_are_busy() {
        let (threads, second) = (Threads::new(Some(NonZeroUsize::MIN)), Duration::from_secs(1));
        let handle = threads.handle().unwrap().unwrap();
        let (release, released) = std::sync::mpsc::sync_channel(1);
        handle.spawn(async move { released.recv() });
        for seconds in 0..3 {
            assert_eq!(threads.delay(), seconds * second);
            tokio::time::advance(second).await;
        }
        release.send(()).unwrap();
        handle.spawn(async {}).await.unwrap();
        assert_eq!(threads.delay(), Duration::ZERO);
    }
}

//! The threads of a network's handshakes. Each takes milliseconds of CPU time, so a fleet that connects at once would otherwise
//! hold up the connections that are already open.

use std::io;
use std::num::NonZeroUsize;
use std::sync::{Mutex, PoisonError};

use tokio::runtime::{Builder, Handle, Runtime};

/// They start when they are first needed.
#[derive(Debug)]
pub(crate) struct Threads {
    count: Option<NonZeroUsize>,
    runtime: Mutex<Option<Runtime>>,
}

impl Threads {
    pub(crate) fn new(count: Option<NonZeroUsize>) -> Threads {
        Threads {
            count,
            runtime: Mutex::default(),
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
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.get_mut().unwrap_or_else(PoisonError::into_inner).take() {
            runtime.shutdown_background();
        }
    }
}

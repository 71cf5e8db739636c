//! Checks in the background whether containerd responds.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;

use super::containerd::{Client, RESTART_TIMEOUT};

const INTERVAL: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const VERSION: &str = "containerd.services.version.v1.Version";

/// The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Monitor(Arc<ArcSwapOption<String>>);

impl Monitor {
    pub(crate) fn start(socket: PathBuf) -> Monitor {
        let monitor = Monitor(Arc::default());
        let shared = Arc::downgrade(&monitor.0);
        std::thread::spawn(move || {
            let client = Client::new(&socket).with_timeout(RESPONSE_TIMEOUT);
            let (mut is_installed, mut failing_since) = (false, None);
            while let Some(outage) = shared.upgrade() {
                // Hosts that have the flags of an Apache Mesos agent but no containerd still run other tasks.
                is_installed |= socket.exists();
                let began = Instant::now();
                let error = client.call::<()>(VERSION, "Version", ()).err();
                let error = error.filter(|error| is_installed && error.is_outage());
                failing_since = error.as_ref().map(|_| failing_since.unwrap_or(began));
                // Launches wait for a restart.
                let is_lasting = failing_since.is_some_and(|since| since.elapsed() >= RESTART_TIMEOUT);
                outage.store(error.filter(|_| is_lasting).map(|error| Arc::new(error.to_string())));
                std::thread::sleep(INTERVAL);
            }
        });
        monitor
    }

    /// Why no container can be started.
    pub(crate) fn outage(&self) -> Option<String> {
        self.0.load().as_deref().cloned()
    }
}

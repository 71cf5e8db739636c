//! What the application says about each member's ability to do its job as the leader.
//!
//! The log cannot judge that. It passes the evidence between the members with the replies to its probes, and avoids electing a
//! member that is unfit.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

/// Of this replica.
#[derive(Debug, Default)]
pub(crate) struct Standing {
    evidence: watch::Sender<String>,
    is_unfit: AtomicBool,
}

impl Standing {
    pub(crate) fn set(&self, evidence: String, is_unfit: bool) {
        self.is_unfit.store(is_unfit, Ordering::Relaxed);
        self.evidence
            .send_if_modified(|known| std::mem::replace(known, evidence) != *known);
    }

    pub(crate) fn watch_evidence(&self) -> watch::Receiver<String> {
        self.evidence.subscribe()
    }

    pub(crate) fn is_unfit(&self) -> bool {
        self.is_unfit.load(Ordering::Relaxed)
    }
}

//! The progress of a repair, which the application can read before the replica has started.

use seams::Peek;
use tokio::sync::watch;

/// Enables automatic repair, and reports on it. Clones share their state.
///
/// With it, a start does not return before the data directory is repaired, which may need the other members.
#[derive(Clone, Debug, Default)]
pub struct Repair {
    progress: watch::Sender<Option<String>>,
    needs_restart: watch::Sender<bool>,
}

impl Repair {
    /// How [`Repair::progress`] begins. The other members give that text as their reason in [`crate::Health::unreachable`].
    pub const PREFIX: &str = "needs repair: ";

    /// The damage and the current step, from the moment the damage is found until it is repaired. Meanwhile the
    /// application must not serve this replica's state.
    pub fn progress(&self) -> Option<String> {
        self.progress.peek().clone()
    }

    /// Whether the replica has failed, or its start has, only so that the next start can repair it.
    pub fn needs_restart(&self) -> bool {
        *self.needs_restart.peek()
    }

    pub(crate) fn show(&self, reason: &str, step: &str) {
        self.progress
            .send_replace(Some(format!("{}{reason}; {step}", Self::PREFIX)));
    }

    pub(crate) fn clear(&self) {
        self.progress.send_replace(None);
    }

    pub(crate) fn request_restart(&self) {
        self.needs_restart.send_replace(true);
    }
}

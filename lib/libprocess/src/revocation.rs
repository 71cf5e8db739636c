//! Ends the streams of a peer whose authentication is no longer valid. A request is checked once, but its stream lasts.

use std::fmt;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use crate::PeerClosed;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) enum Validity {
    #[default]
    Unconditional,
    While(Box<dyn Fn() -> bool + Send>),
    Revoked,
}

impl fmt::Debug for Validity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Validity").finish_non_exhaustive()
    }
}

impl PeerClosed {
    /// Makes the current request depend on a condition. Within a second of its failure, the server breaks off a streamed
    /// request or response. `is_valid` must not block.
    pub fn valid_while(&self, is_valid: impl Fn() -> bool + Send + 'static) {
        *self.validity() = Validity::While(Box::new(is_valid));
    }

    /// Has the same effect as the failure of that condition.
    pub fn revoke(&self) {
        *self.validity() = Validity::Revoked;
    }

    /// Whether the condition fails now, or has failed before. It can be asked after the connection has ended.
    pub fn is_revoked(&self) -> bool {
        let mut validity = self.validity();
        if matches!(&*validity, Validity::While(is_valid) if !is_valid()) {
            *validity = Validity::Revoked;
        }
        matches!(*validity, Validity::Revoked)
    }

    /// Behind a proxy, the next request may be another client's.
    pub(crate) fn begin_request(&self) {
        *self.validity() = Validity::Unconditional;
    }

    /// Resolves once the current request is revoked.
    pub(crate) async fn revoked(self) {
        if matches!(*self.validity(), Validity::Unconditional) {
            return std::future::pending().await;
        }
        while !self.is_revoked() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn validity(&self) -> MutexGuard<'_, Validity> {
        self.inner.validity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! Waiting for a moment that there may not be.

use tokio::time::{Instant, sleep_until};

/// Waits until then; for ever without a deadline.
pub(crate) async fn reached(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

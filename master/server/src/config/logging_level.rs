//! How much this process logs, and changing that for a while: SET_LOGGING_LEVEL and `/logging/toggle`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// Sets how much is logged: 0 as the process was started, 1 more, 2 and above everything.
#[derive(Clone)]
pub struct LogControl {
    set: Arc<dyn Fn(u32) + Send + Sync>,
    pub(crate) recent: Option<fn() -> String>,
}

impl LogControl {
    /// `set` is called with each new level.
    pub fn new(set: impl Fn(u32) + Send + Sync + 'static) -> Self {
        Self {
            set: Arc::new(set),
            recent: None,
        }
    }

    /// Serves the latest lines of the log, which `recent` gives, at `/logging/recent`.
    #[must_use]
    pub fn with_recent(self, recent: fn() -> String) -> Self {
        Self {
            recent: Some(recent),
            ..self
        }
    }
}

impl fmt::Debug for LogControl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("LogControl")
    }
}

/// The level, and who changed it last.
#[derive(Debug, Default)]
pub(crate) struct LoggingLevel {
    level: AtomicU32,
    changes: AtomicU64,
}

impl LoggingLevel {
    /// The level now.
    pub(crate) fn get(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// Sets the level for a while; then it is 0 again, unless it was changed meanwhile.
    pub(crate) fn set(self: &Arc<Self>, control: &LogControl, level: u32, duration: Duration) {
        let change = self.changes.fetch_add(1, Ordering::Relaxed) + 1;
        self.level.store(level, Ordering::Relaxed);
        (control.set)(level);
        tracing::info!(level, ?duration, "the logging level was changed");
        let (this, control) = (Arc::clone(self), control.clone());
        seams::spawn(async move {
            tokio::time::sleep(duration).await;
            if this.changes.load(Ordering::Relaxed) == change {
                this.level.store(0, Ordering::Relaxed);
                (control.set)(0);
                tracing::info!("the logging level was restored");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_level_lasts_as_long_as_the_last_change_says() {
        let set = Arc::new(AtomicU32::new(9));
        let seen = Arc::clone(&set);
        let control = LogControl::new(move |level| seen.store(level, Ordering::Relaxed));
        let level = Arc::new(LoggingLevel::default());
        level.set(&control, 1, Duration::from_secs(1));
        level.set(&control, 2, Duration::from_secs(3));
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!((level.get(), set.load(Ordering::Relaxed)), (2, 2));
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!((level.get(), set.load(Ordering::Relaxed)), (0, 0));
    }
}

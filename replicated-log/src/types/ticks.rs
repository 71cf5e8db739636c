//! Aligned timers. Periodic work that waits for these shares its wake-ups, which cost an idle replica more than the work.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// The start of a replica, from which all its periods are counted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticks(pub(crate) Instant);

impl Ticks {
    /// The next multiple of `period` since the start.
    pub(crate) fn next(self, period: Duration) -> Instant {
        let now = Instant::now();
        now + period - Duration::from_nanos_u128((now - self.0).as_nanos() % period.as_nanos())
    }

    /// Sleeps until [`Ticks::next`].
    pub(crate) fn tick(self, period: Duration) -> Sleep {
        sleep_until(self.next(period))
    }
}

//! Which leadership this is, since when, and how sure it is that it still leads.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::peers::names;

/// For how long a leadership whose command was refused waits for its end. Meanwhile calls are held for the next leader; a
/// leadership that lasts longer was refused in error and goes on.
const REFUSED_MAX: Duration = Duration::from_secs(2);

/// The identity and the standing of one leadership.
#[derive(Debug)]
pub(crate) struct Tenure {
    term: u64,
    master_id: String,
    pid: Arc<str>,
    started: Instant,
    elected_at: u64,
    led_at: Instant,
    /// Since when the log refuses this leadership's commands: another replica leads, or is about to.
    refused_since: Option<Instant>,
    ends: watch::Sender<()>,
}

impl Tenure {
    /// The allocator's clock.
    pub(crate) fn age_micros(&self) -> u64 {
        crate::leadership::micros(self.started().elapsed())
    }

    /// Begins now, which is `elected_at` in microseconds of the wall clock.
    pub(crate) fn begin(term: u64, master_id: String, address: SocketAddrV4, elected_at: u64) -> Tenure {
        let now = Instant::now();
        Tenure {
            term,
            master_id,
            pid: names::pid_of_term(term, address).into(),
            started: now,
            elected_at,
            led_at: now,
            refused_since: None,
            ends: watch::Sender::new(()),
        }
    }

    /// Of Raft.
    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    /// `MasterInfo.id`: fresh for each leadership.
    pub(crate) fn master_id(&self) -> &str {
        &self.master_id
    }

    /// The pid that no other leadership has: on record with each launch.
    pub(crate) fn pid(&self) -> Arc<str> {
        Arc::clone(&self.pid)
    }

    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    /// When it began, in microseconds of the wall clock.
    pub(crate) fn elected_at(&self) -> u64 {
        self.elected_at
    }

    /// Closed when the leadership is over.
    pub(crate) fn watch_end(&self) -> watch::Receiver<()> {
        self.ends.subscribe()
    }

    /// The last moment at which a quorum is known to have followed: something was proposed then that it committed, or asked that
    /// it confirmed.
    pub(crate) fn led_at(&self) -> Instant {
        self.led_at
    }

    /// A quorum followed at that moment.
    pub(crate) fn confirm(&mut self, moment: Instant) {
        self.led_at = self.led_at.max(moment);
    }

    /// The log has refused a command because another replica shall lead.
    pub(crate) fn refuse(&mut self, now: Instant) {
        self.refused_since.get_or_insert(now);
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.refused_since.is_some()
    }

    /// Forgets a refusal that the end of the leadership has not followed in time.
    pub(crate) fn expire_refusal(&mut self, now: Instant) {
        self.refused_since.take_if(|since| now - *since >= REFUSED_MAX);
    }
}

//! When the next entry leaves.
//!
//! * With nothing in flight, at once: a lone write waits for nothing.
//! * On slow links, entries are pipelined, one sync apart. Closer ones would only wait at the disks.
//! * Otherwise there is one in flight, and the next takes all that has arrived meanwhile, which costs the least CPU time.
//! * On slow disks, that next one briefly waits for the proposers who were just answered (group commit). Without them it would
//!   make them wait for its whole sync, and the two halves would keep doubling each other's latency. It counts their
//!   bytes, because a proposer may pack the same requests into any number of commands.

use std::time::Duration;

use tokio::time::Instant;

/// Bytes of one entry, unless a single command has more: one entry must not hold up heartbeats.
const BYTES_MAX: usize = 1 << 20;
/// The same on a link so slow that full entries would not be committed before their proposers time out.
const BYTES_MIN: usize = 16 << 10;
/// The resolution of timers. Links and disks that are faster gain nothing from waiting.
const TICK: Duration = Duration::from_millis(1);
/// Entries in one round trip at most.
const PIPELINE_DEPTH: u32 = 32;
/// A group commit waits for at most this part of the last commit's time.
const WAIT_DIVISOR: u32 = 16;
/// This part of the answered bytes need not return, since packing them differently changes their size.
const SLACK_DIVISOR: usize = 16;
/// Commits without that wait after one that was in vain, because the proposers do not write in a loop.
const WAITS_SKIPPED: u32 = 8;

/// What a commit waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delays {
    pub(super) round_trip: Duration,
    pub(super) sync: Duration,
}

impl Delays {
    /// The time between two entries, if they are pipelined.
    fn spacing(self) -> Option<Duration> {
        let is_distant = self.round_trip > self.sync.max(2 * TICK);
        is_distant.then(|| self.sync.max(self.round_trip / PIPELINE_DEPTH))
    }
}

/// An entry in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flight {
    sent: Instant,
    commands: usize,
    bytes: usize,
    /// With the entries ahead of it.
    backlog: usize,
}

#[derive(Clone, Copy, Debug)]
struct GroupCommit {
    /// The queue's bytes once nearly all answered proposers are back.
    expected: usize,
    answered: usize,
    until: Instant,
}

#[derive(Debug)]
pub(super) struct Pacing {
    /// Of a proposal.
    timeout: Duration,
    /// Of one entry, and of those in flight before another follows.
    byte_limit: usize,
    entries: usize,
    bytes: usize,
    last_sent: Instant,
    group_commit: Option<GroupCommit>,
    waits_to_skip: u32,
}

impl Pacing {
    pub(super) fn new(timeout: Duration) -> Self {
        Pacing {
            timeout,
            byte_limit: BYTES_MAX,
            entries: 0,
            bytes: 0,
            last_sent: Instant::now(),
            group_commit: None,
            waits_to_skip: 0,
        }
    }

    pub(super) fn byte_limit(&self) -> usize {
        self.byte_limit
    }

    /// The queue's bytes beyond which further proposals do not change [`Pacing::due`].
    pub(super) fn awaited(&self) -> usize {
        self.group_commit.map_or(1, |it| it.expected)
    }

    /// When an entry with the `queued` bytes may leave. `None`: not before the next commit.
    pub(super) fn due(&self, queued: usize, delays: impl FnOnce() -> Delays) -> Option<Instant> {
        if self.entries > 0 {
            let spacing = delays().spacing().filter(|_| self.bytes < self.byte_limit);
            return spacing.map(|spacing| self.last_sent + spacing);
        }
        let waiting = self.group_commit.filter(|it| queued < it.expected);
        Some(waiting.map_or(self.last_sent, |it| it.until))
    }

    /// An entry leaves, out of `queued` bytes.
    pub(super) fn send(&mut self, queued: usize, commands: usize, bytes: usize) -> Flight {
        if let Some(GroupCommit { expected, answered, .. }) = self.group_commit.take() {
            let is_in_vain = queued + answered / 2 < expected;
            tracing::debug!(queued, expected, is_in_vain, "waited for a group commit");
            self.waits_to_skip = if is_in_vain { WAITS_SKIPPED } else { 0 };
        }
        (self.entries, self.bytes, self.last_sent) = (self.entries + 1, self.bytes + bytes, Instant::now());
        Flight {
            sent: self.last_sent,
            commands,
            bytes,
            backlog: self.bytes,
        }
    }

    /// An entry was applied or has failed, and `queued` proposals wait with `queued_bytes`.
    pub(super) fn finish(
        &mut self,
        flight: Flight,
        queued: usize,
        queued_bytes: usize,
        delays: impl FnOnce() -> Delays,
    ) {
        (self.entries, self.bytes) = (self.entries - 1, self.bytes - flight.bytes);
        let time = flight.sent.elapsed();
        // A proposer waits for the entries ahead and for its own, and all have to fit into its timeout.
        let limit = match time > self.timeout / 4 {
            true => flight.backlog.min(self.byte_limit) / 2,
            false => self.byte_limit * 2,
        };
        self.byte_limit = limit.clamp(BYTES_MIN, BYTES_MAX);
        let (commands, has_room) = (queued + flight.commands, 2 * flight.bytes < self.byte_limit);
        if self.entries > 0 || !(2..=super::GROUP_COMMANDS_MAX).contains(&commands) || !has_room {
            return;
        }
        if self.waits_to_skip > 0 {
            self.waits_to_skip -= 1;
            return;
        }
        let delays = delays();
        if delays.sync > TICK && delays.spacing().is_none() {
            self.group_commit = Some(GroupCommit {
                expected: queued_bytes + flight.bytes - flight.bytes / SLACK_DIVISOR,
                answered: flight.bytes,
                until: Instant::now() + TICK.max(time / WAIT_DIVISOR),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn millis(round_trip: u64, sync: u64) -> impl Fn() -> Delays + Copy {
        move || Delays {
            round_trip: Duration::from_millis(round_trip),
            sync: Duration::from_millis(sync),
        }
    }

    fn wait(pacing: &Pacing, queued: usize, delays: impl Fn() -> Delays) -> Option<u128> {
        let due = pacing.due(queued, delays)?;
        Some(due.saturating_duration_since(Instant::now()).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn entries_are_pipelined_only_on_slow_links_and_up_to_the_byte_limit() {
        let mut pacing = Pacing::new(TIMEOUT);
        assert_eq!(wait(&pacing, 1, millis(30, 2)), Some(0));
        pacing.send(1, 1, 100);
        let waits = [(30, 2), (320, 2), (0, 0), (30, 80)].map(|(link, disk)| wait(&pacing, 1, millis(link, disk)));
        assert_eq!(waits, [Some(2), Some(10), None, None]);
        pacing.send(1, 1, BYTES_MAX);
        assert_eq!(wait(&pacing, 1, millis(30, 2)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_waits_for_answered_proposers_unless_they_did_not_return_last_time() {
        let (mut pacing, disk) = (Pacing::new(TIMEOUT), millis(1, 80));
        let commit = async |pacing: &mut Pacing, commands, queued| {
            let flight = pacing.send(10 * commands, commands, 10 * commands);
            advance(Duration::from_millis(80)).await;
            pacing.finish(flight, queued, 10 * queued, disk);
        };
        commit(&mut pacing, 1, 0).await;
        assert_eq!(wait(&pacing, 1, disk), Some(0));
        commit(&mut pacing, 6, 10).await;
        assert_eq!([100, 157].map(|queued| wait(&pacing, queued, disk)), [Some(5), Some(0)]);
        commit(&mut pacing, 10, 10).await;
        assert_eq!(wait(&pacing, 100, disk), Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_shrink_until_a_slow_link_commits_them_in_time_and_grow_back() {
        let mut pacing = Pacing::new(TIMEOUT);
        for bytes_per_second in [40e3, 100e6] {
            for round in 0..20 {
                let time = Duration::from_secs_f64(pacing.byte_limit() as f64 / bytes_per_second);
                assert!(round < 10 || 2 * time <= TIMEOUT, "{time:?}");
                let flight = pacing.send(1, 1, pacing.byte_limit());
                advance(time).await;
                pacing.finish(flight, 0, 0, Delays::default);
            }
        }
        assert_eq!(pacing.byte_limit(), BYTES_MAX);
    }
}

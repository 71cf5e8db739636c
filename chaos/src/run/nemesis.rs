//! Draws faults from a seed, begins them, ends them, and writes both down.
//!
//! Most faults are over before the liveness check's time to adapt. So once every kind has had its turn, one lasts now and then.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use seams::Peek;
use tokio::sync::{OwnedRwLockReadGuard, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::arena::Arena;
use super::deck::Deck;
use super::faults::{self, Begun, FaultError, Lane};
use crate::fault::FaultKind;
use crate::history::{FaultRecord, Record};
use crate::random::Random;

/// Limit of ending one fault; what needs longer does not end.
const END_LIMIT: Duration = Duration::from_secs(300);
/// As many times the duration asked for, faults go on at most until the leader has been killed as often as was asked for.
const PATIENCE: u32 = 3;
/// Length of a lasting fault.
const LASTING: Duration = Duration::from_secs(30);
/// Time at its begin in which no other fault begins: longer than the liveness check waits for the cluster to adapt.
const UNDISTURBED: Duration = Duration::from_secs(22);
/// Least time from the begin of one lasting fault to the next.
const LASTING_EVERY: Duration = Duration::from_secs(90);
/// Pause when no fault was possible.
const IDLE: Duration = Duration::from_millis(50);

/// What came of all faults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    /// How often each kind began and ended, by its name.
    pub(crate) done: BTreeMap<&'static str, u64>,
    /// How many of the kills hit the leader.
    pub(crate) leader_kills: u64,
    /// What the cluster did that it must not do.
    pub(crate) defects: Vec<String>,
    /// Time limits that were exceeded without enough CPU time.
    pub(crate) inconclusive: Vec<String>,
    /// Failures of this harness.
    pub(crate) failures: Vec<String>,
    /// Why a kind was not possible, the last reason.
    pub(crate) not_possible: BTreeMap<&'static str, String>,
}

impl Tally {
    /// Records the failure of a fault or a procedure.
    pub(crate) fn note(&mut self, name: &str, error: FaultError) {
        match error {
            FaultError::NotNow(reason) => self.failures.push(format!("{name}: {reason}")),
            FaultError::Defect(sentence) => {
                tracing::warn!(name, sentence, "defect");
                self.defects.push(format!("{name}: {sentence}"));
            }
            FaultError::Starved(sentence) => self.inconclusive.push(format!("{name}: {sentence}")),
            FaultError::Harness(error) => {
                tracing::error!(name, error = format!("{error:#}"), "the harness failed");
                self.failures.push(format!("{name}: {error:#}"));
            }
        }
    }
}

/// Faults that are being drawn.
pub(crate) struct Nemesis {
    arena: Arc<Arena>,
    dice: Random,
    deck: Deck,
    kinds: Vec<FaultKind>,
    tally: Arc<Mutex<Tally>>,
    busy: BTreeMap<u64, Lane>,
    running: JoinSet<u64>,
    next: u64,
    /// When the latest lasting fault began.
    lasting_since: Option<Instant>,
}

impl Nemesis {
    pub(crate) fn new(arena: Arc<Arena>, kinds: Vec<FaultKind>, dice: Random) -> Self {
        Nemesis {
            arena,
            dice,
            deck: Deck::default(),
            kinds,
            tally: Arc::default(),
            busy: BTreeMap::new(),
            running: JoinSet::new(),
            next: 0,
            lasting_since: None,
        }
    }

    /// Injects faults until `stop`, or for as long as `duration` and, within [`PATIENCE`], until the leader has been killed
    /// as often as the configuration wants; all have ended when this returns.
    pub(crate) async fn run(mut self, duration: Duration, stop: &watch::Receiver<bool>) -> Tally {
        let begin = Instant::now();
        // Gaps from a half to one and a half of the average.
        let gap = Duration::from_secs_f64(60.0 / self.arena.config.faults_per_minute);
        let mut stop = stop.clone();
        let (ending, hold_no_more) = watch::channel(false);
        while !*stop.peek() {
            let has_killed = lock(&self.tally).leader_kills >= self.arena.config.leader_kills;
            let deadline = begin + if has_killed { duration } else { duration * PATIENCE };
            if Instant::now() >= deadline {
                break;
            }
            let pause = self.dice.duration(gap / 2, gap * 3 / 2);
            let undisturbed = self.lasting_since.map_or(begin, |since| since + UNDISTURBED);
            let next = (Instant::now() + pause).max(undisturbed);
            tokio::select! {
                () = sleep_until(next.min(deadline)) => {}
                _ = stop.wait_for(|stop| *stop) => break,
            }
            self.collect_ended();
            if Instant::now() < deadline {
                self.begin_one(&hold_no_more).await;
            }
        }
        ending.send_replace(true);
        while self.running.join_next().await.is_some() {}
        let tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
        tally.clone()
    }

    fn collect_ended(&mut self) {
        while let Some(ended) = self.running.try_join_next() {
            match ended {
                Ok(number) => {
                    self.busy.remove(&number);
                }
                Err(error) => lock(&self.tally)
                    .failures
                    .push(format!("a fault injection failed: {error}")),
            }
        }
    }

    fn is_free(&self, lane: Lane) -> bool {
        let masters = |lane: Lane| matches!(lane, Lane::Masters | Lane::MastersInCalm);
        !self.busy.values().any(|busy| match (lane, *busy) {
            (Lane::MastersInCalm, Lane::Network) | (Lane::Network | Lane::Partial, Lane::MastersInCalm) => true,
            (wanted, busy) => wanted == busy || (masters(wanted) && masters(busy)),
        })
    }

    /// Begins the first fault of the deck whose lane is free and that is possible now.
    async fn begin_one(&mut self, hold_no_more: &watch::Receiver<bool>) {
        for _ in 0..self.deck.start_turn(&self.kinds, &mut self.dice) {
            let Some(kind) = self.deck.draw() else { return };
            let lane = faults::lane(kind);
            let calm = Arc::clone(&self.arena.calm).try_read_owned().ok();
            if !self.is_free(lane) || (calm.is_none() && lane != Lane::Others) {
                self.deck.postpone(kind);
                continue;
            }
            if lane == Lane::MastersInCalm {
                self.begin_partial_failure(hold_no_more).await;
            }
            match self
                .begin(kind, calm.filter(|_| lane != Lane::Others), hold_no_more)
                .await
            {
                Ok(()) => return,
                Err(FaultError::NotNow(reason)) => {
                    tracing::debug!(%kind, reason, "fault postponed");
                    lock(&self.tally).not_possible.insert(kind.name(), reason);
                    self.deck.reject(kind);
                }
                Err(error) => return note(&self.tally, kind, error),
            }
        }
        sleep(IDLE).await;
    }

    async fn begin(
        &mut self,
        kind: FaultKind,
        calm: Option<OwnedRwLockReadGuard<()>>,
        hold_no_more: &watch::Receiver<bool>,
    ) -> Result<(), FaultError> {
        let mut begun = faults::begin(kind, &self.arena, self.dice.split()).await?;
        let end = begun.end;
        begun.end = Box::pin(async move {
            let _until_it_has_ended = calm;
            end.await
        });
        self.hold(kind, faults::lane(kind), begun, hold_no_more.clone());
        Ok(())
    }

    /// Half of the time, begins one outside the deck. Repairs and changes of the membership take longest, so they would
    /// otherwise come after the partial failures of each round, and rarely meet one.
    async fn begin_partial_failure(&mut self, hold_no_more: &watch::Receiver<bool>) {
        let kinds = Vec::from_iter(
            self.kinds
                .iter()
                .copied()
                .filter(|it| faults::lane(*it) == Lane::Partial),
        );
        if !kinds.is_empty()
            && self.is_free(Lane::Partial)
            && self.dice.coin()
            && let Some(kind) = self.dice.pick(&kinds).cloned()
            && let Ok(calm) = Arc::clone(&self.arena.calm).try_read_owned()
            && let Err(error) = self.begin(kind, Some(calm), hold_no_more).await
        {
            note(&self.tally, kind, error);
        }
    }

    /// Explicit timers need not tolerate a lasting fault, and nothing is known of those of a hook.
    fn is_time_to_last(&self) -> bool {
        let (config, tally) = (&self.arena.config, lock(&self.tally));
        config.cluster.is_none()
            && !config.has_explicit_timers()
            && self.kinds.iter().all(|kind| tally.done.contains_key(kind.name()))
            && self.lasting_since.is_none_or(|since| since.elapsed() >= LASTING_EVERY)
    }

    fn hold(&mut self, kind: FaultKind, lane: Lane, mut begun: Begun, mut hold_no_more: watch::Receiver<bool>) {
        if self.is_time_to_last() && faults::may_last(kind, &begun) {
            begun.hold = LASTING;
            self.lasting_since = Some(Instant::now());
        }
        let number = self.next;
        self.next += 1;
        self.busy.insert(number, lane);
        if kind == FaultKind::Kill && begun.detail == faults::whether_leads(true) {
            lock(&self.tally).leader_kills += 1;
        }
        tracing::info!(%kind, targets = ?begun.targets, detail = begun.detail, hold = ?begun.hold, "fault");
        let recorder = self.arena.recorder.clone();
        let record = FaultRecord {
            at: recorder.now(),
            number,
            kind,
            targets: begun.targets,
            detail: begun.detail,
            ended: false,
        };
        recorder.record(Record::Fault(record.clone()));
        let tally = Arc::clone(&self.tally);
        self.running.spawn(async move {
            tokio::select! {
                () = sleep(begun.hold) => {}
                _ = hold_no_more.wait_for(|enough| *enough) => {}
            }
            match timeout(END_LIMIT, begun.end).await {
                Ok(Ok(())) => *lock(&tally).done.entry(kind.name()).or_default() += 1,
                Ok(Err(error)) => note(&tally, kind, error),
                Err(_) => note(
                    &tally,
                    kind,
                    FaultError::Harness(anyhow::anyhow!("did not end within {END_LIMIT:?}")),
                ),
            }
            let ended = FaultRecord {
                at: recorder.now(),
                ended: true,
                ..record
            };
            recorder.record(Record::Fault(ended));
            number
        });
    }
}

fn note(tally: &Mutex<Tally>, kind: FaultKind, error: FaultError) {
    let mut tally = lock(tally);
    match error {
        FaultError::NotNow(reason) => drop(tally.not_possible.insert(kind.name(), reason)),
        error => tally.note(kind.name(), error),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

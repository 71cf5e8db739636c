//! Moves the leadership and swaps voters. `docs/operating/autopilot.md` has the rules.
//!
//! The leader makes an `observation`, the `planner` chooses at most one step without I/O, and this module carries it out. `speed`
//! estimates what a commit would take with each voter in the lead. The `board` has what the loop exchanges with the application and the
//! other members.

mod board;
mod observation;
mod planner;
mod speed;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture};
use seams::Peek;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub(crate) use self::board::Board;
pub(crate) use self::observation::Observer;
use self::planner::{Action, Plan, Planner, Step};
pub(crate) use self::speed::fastest_of;
use self::speed::{FACTOR, Voters};
use crate::NodeId;
use crate::controls::OPERATOR;
use crate::handover::Handover;
use crate::membership::changes;
use crate::status::Status;
use crate::status::counters::Event;
use crate::storage::log_store::LogStore;
use crate::transport::proto;

const INTERVAL: Duration = Duration::from_millis(250);
/// While the leader is about to hand over for slowness.
const SLOW_INTERVAL: Duration = Duration::from_millis(50);
/// After a failed change of the voters.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time after a handover until the successor's speed shows: its clients have to come back, and the measurements lag.
const SETTLING_TIME: Duration = Duration::from_secs(8);

/// How sure the application is of a [`Defect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// It is not ruled out, which counts against a successor.
    Possible,
    /// The member has it now.
    Observed,
    /// It has lasted long enough for a leader to hand over.
    Confirmed,
}

/// Something that makes a voter a worse leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defect {
    rank: u8,
    certainty: Certainty,
    reason: &'static str,
}

impl Defect {
    /// The highest rank: the member cannot serve at all, so it hands over even if an operator chose it.
    pub const FATAL: u8 = u8::MAX - 1;

    /// A defect outweighs all those of lower ranks together, and slowness. Ranks begin with 1.
    pub fn new(rank: u8, certainty: Certainty, reason: &'static str) -> Defect {
        let rank = rank.clamp(1, Self::FATAL);
        Defect {
            rank,
            certainty,
            reason,
        }
    }
}

/// An automatic action, or an operator's intervention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AutopilotEvent {
    /// Microseconds since the Unix epoch.
    pub at: u64,
    /// The member that acted; `None` for an operator.
    pub node_id: Option<NodeId>,
    /// Such as `transfer the leadership to node 2`.
    pub action: String,
    /// Empty for an operator.
    pub reason: String,
}

impl From<proto::Event> for AutopilotEvent {
    fn from(event: proto::Event) -> Self {
        AutopilotEvent {
            at: event.at,
            node_id: Some(event.node_id).filter(|id| *id != OPERATOR),
            action: event.action,
            reason: event.reason,
        }
    }
}

/// What the autopilot has done, and what it would do next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AutopilotStatus {
    /// Whether handovers, swaps and repairs are suspended.
    pub paused: bool,
    /// The next actions, or why there are none despite a fault; a sentence each.
    pub plan: Vec<String>,
    /// The latest, oldest first.
    pub events: Vec<AutopilotEvent>,
}

impl AutopilotStatus {
    pub(crate) fn new(controls: proto::Controls, mut plan: Vec<String>, has_leader: bool) -> Self {
        plan.extend((!has_leader).then(|| "no handover or swap: no leader reports a plan".to_owned()));
        AutopilotStatus {
            paused: controls.is_paused(),
            plan,
            events: controls.events.into_iter().map(AutopilotEvent::from).collect(),
        }
    }
}

/// Carries out the planner's steps.
pub(crate) struct Autopilot {
    pub(crate) observer: Arc<Observer>,
    pub(crate) handover: Arc<Handover>,
    pub(crate) store: LogStore,
    pub(crate) status: watch::Receiver<Status>,
}

impl Autopilot {
    /// Runs on every replica; acts while it leads.
    pub(crate) async fn run(self) {
        let (mut status, mut last_term) = (self.status.clone(), 0);
        let mut review = std::pin::pin!(Fuse::terminated());
        loop {
            let elected = status.wait_for(|status| status.is_leader() && status.term > last_term);
            let term = tokio::select! {
                biased;
                () = &mut review => continue,
                term = elected.map(|status| status.map(|status| status.term)) => term,
            };
            let Ok(term) = term else { return };
            if let Some(handicap) = self.lead(term).await {
                review.set(self.review_handicap(handicap, Instant::now()).fuse());
            }
            self.observer.board.plan.send_replace(Plan::default());
            last_term = term;
        }
    }

    /// Returns when the leadership of this term ends: with its commit time, if it was too slow.
    async fn lead(&self, term: u64) -> Option<Duration> {
        let (Observer { board, monitor, .. }, mut planner) = (&*self.observer, Planner::default());
        let (mut defects, mut interval) = (board.defects.subscribe(), INTERVAL);
        // Planning continues during a change of the voters, which waits for ever if the leader's disk hangs.
        let mut change = std::pin::pin!(Fuse::terminated());
        loop {
            tokio::select! {
                biased;
                () = &mut change => {}
                () = monitor.ticks().tick(interval) => {}
                Ok(()) = defects.changed() => {}
            }
            let status = self.status.peek().clone();
            if status.term != term || !status.running {
                return None;
            }
            if !status.is_leader() {
                continue;
            }
            let mut plan = planner.plan(&self.observer.observe(&status, !change.is_terminated()));
            let (step, measures) = (plan.step.take(), plan.measures_speed);
            board.plan.send_replace(plan);
            interval = if measures { SLOW_INTERVAL } else { INTERVAL };
            match step {
                Some(Step {
                    action: action @ Action::HandOver { successor, handicap },
                    reason,
                }) => {
                    let better = if handicap.is_some() { "faster" } else { "healthier" };
                    tracing::warn!(
                        node_id = status.node_id,
                        term,
                        successor,
                        reason,
                        "transferring leadership to a {better} member"
                    );
                    self.record(action, &reason);
                    handicap.inspect(|time| monitor.set_handicap(*time));
                    self.handover.force(&status, successor, &reason).await;
                    return handicap;
                }
                Some(step) => change.set(self.change_voters(step).fuse()),
                // A handover must not rest on old samples of an idle disk.
                None if measures => self.store.sample_disk().await,
                None => {}
            }
        }
    }

    async fn change_voters(&self, Step { action, reason }: Step) {
        let (observer, node_id) = (&self.observer, self.observer.config.node_id);
        let changed = match action {
            Action::Swap { voter, spare } => {
                let at = observer.clock.now_micros();
                observer
                    .controls
                    .update(|controls| controls.swap = Some(proto::Swap { at, voter, spare }));
                observer.changes.swap(voter, spare).await.map(|()| true)
            }
            Action::Demote(voter) => observer.changes.demote(voter).await.map(|()| true),
            _ => changes::finish_change(&observer.changes.raft).await,
        };
        match changed {
            // Its initiator was only slow.
            Ok(false) => {}
            Ok(true) => {
                if action == Action::FinishChange {
                    self.store.counters().count(Event::MembershipChangesFinished);
                }
                tracing::warn!(node_id, %action, reason, "the autopilot has changed the voters");
                self.record(action, &reason);
            }
            Err(error) => {
                tracing::warn!(node_id, %action, %error, "the autopilot cannot change the voters yet");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn record(&self, action: Action, reason: &str) {
        let now = self.observer.clock.now_micros();
        self.observer.controls.record_action(now, &action.to_string(), reason);
    }

    /// Withdraws the handicap if the successor is fast, so leading was not what made this member slow.
    async fn review_handicap(&self, handicap: Duration, handed_over: Instant) {
        tokio::time::sleep_until(handed_over + SETTLING_TIME).await;
        let (monitor, status) = (&self.observer.monitor, self.status.peek().clone());
        let commit_time = status
            .leader
            .and_then(|leader| Voters::survey(monitor, &status).commit_time(leader));
        if commit_time.is_some_and(|time| FACTOR * time < handicap) {
            monitor.set_handicap(Duration::ZERO);
        }
    }
}

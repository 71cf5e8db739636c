//! Moves the leadership and swaps voters. `docs/operating/autopilot.md` has the rules.
//!
//! The leader makes an `observation`, the `planner` chooses at most one step without I/O, and this module carries it out. `speed`
//! estimates what a commit would take with each voter in the lead.

pub(crate) mod controls;
mod observation;
mod planner;
mod speed;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture};
use seams::Peek;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::controls::OPERATOR;
pub(crate) use self::observation::spares;
pub(crate) use self::planner::voters::check_change;
use self::planner::{Action, Plan, Planner, Step};
pub(crate) use self::speed::fastest_of;
use self::speed::{FACTOR, Voters};
use crate::NodeId;
use crate::liveness::handover;
use crate::membership::changes;
use crate::network::proto;
use crate::network::server::Context;
use crate::status::counters::Event;

const INTERVAL: Duration = Duration::from_millis(250);
/// While the leader is about to hand over for slowness.
const SLOW_INTERVAL: Duration = Duration::from_millis(50);
/// After a failed change of the voters.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time after a handover until the successor's speed shows: its clients have to come back, and the measurements lag.
const SETTLING_TIME: Duration = Duration::from_secs(8);

/// How sure the application is of a [`Defect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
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

/// What the loop shares with the rest of the replica.
#[derive(Default)]
pub(crate) struct Autopilot {
    defects: watch::Sender<BTreeMap<NodeId, Vec<Defect>>>,
    plan: watch::Sender<Plan>,
}

impl Autopilot {
    pub(crate) fn set_defects(&self, defects: BTreeMap<NodeId, Vec<Defect>>) {
        self.defects
            .send_if_modified(|known| std::mem::replace(known, defects) != *known);
    }

    /// Empty unless this replica leads.
    pub(crate) fn plan(&self) -> Vec<String> {
        self.plan.peek().notes.clone()
    }

    pub(crate) fn seeks_successor(&self) -> bool {
        self.plan.peek().seeks_successor
    }
}

/// Runs on every replica; acts while it leads.
pub(crate) async fn run(context: Context) {
    let (mut status, mut last_term) = (context.status.clone(), 0);
    let mut review = std::pin::pin!(Fuse::terminated());
    loop {
        let elected = status.wait_for(|status| status.is_leader() && status.term > last_term);
        let term = tokio::select! {
            biased;
            () = &mut review => continue,
            term = elected.map(|status| status.map(|status| status.term)) => term,
        };
        let Ok(term) = term else { return };
        if let Some(handicap) = lead(&context, term).await {
            review.set(review_handicap(&context, handicap, Instant::now()).fuse());
        }
        context.peers.autopilot().plan.send_replace(Plan::default());
        last_term = term;
    }
}

/// Returns when the leadership of this term ends: with its commit time, if it was too slow.
async fn lead(context: &Context, term: u64) -> Option<Duration> {
    let (peers, mut planner) = (&context.peers, Planner::default());
    let (mut defects, mut interval) = (peers.autopilot().defects.subscribe(), INTERVAL);
    // Planning continues during a change of the voters, which waits for ever if the leader's disk hangs.
    let mut change = std::pin::pin!(Fuse::terminated());
    loop {
        tokio::select! {
            biased;
            () = &mut change => {}
            () = peers.tick(interval) => {}
            Ok(()) = defects.changed() => {}
        }
        let status = peers.status();
        if status.term != term || !status.running {
            return None;
        }
        if !status.is_leader() {
            continue;
        }
        let mut plan = planner.plan(&observation::observe(context, &status, !change.is_terminated()));
        let (step, measures) = (plan.step.take(), plan.measures_speed);
        peers.autopilot().plan.send_replace(plan);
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
                peers.record_action(&action.to_string(), &reason);
                handicap.inspect(|time| peers.handover().set_handicap(*time));
                handover::transfer(&context.raft, &context.pause, peers, &status, successor, &reason).await;
                return handicap;
            }
            Some(step) => change.set(change_voters(context, step).fuse()),
            // A handover must not rest on old samples of an idle disk.
            None if measures => context.store.sample_disk().await,
            None => {}
        }
    }
}

async fn change_voters(context: &Context, Step { action, reason }: Step) {
    let (Context { raft, peers, .. }, node_id) = (context, context.config.node_id);
    let changed = match action {
        Action::Swap { voter, spare } => {
            let at = peers.seams().clock.now_micros();
            peers
                .controls()
                .update(|controls| controls.swap = Some(proto::Swap { at, voter, spare }));
            changes::swap(raft, peers, voter, spare).await.map(|()| true)
        }
        Action::Demote(voter) => changes::demote(raft, peers, voter).await.map(|()| true),
        _ => changes::finish_change(raft).await,
    };
    match changed {
        // Its initiator was only slow.
        Ok(false) => {}
        Ok(true) => {
            if action == Action::FinishChange {
                context.store.counters().count(Event::MembershipChangesFinished);
            }
            tracing::warn!(node_id, %action, reason, "the autopilot has changed the voters");
            peers.record_action(&action.to_string(), &reason);
        }
        Err(error) => {
            tracing::warn!(node_id, %action, %error, "the autopilot cannot change the voters yet");
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Withdraws the handicap if the successor is fast, so leading was not what made this member slow.
async fn review_handicap(context: &Context, handicap: Duration, handed_over: Instant) {
    tokio::time::sleep_until(handed_over + SETTLING_TIME).await;
    let (peers, status) = (&context.peers, context.peers.status());
    let commit_time = status
        .leader
        .and_then(|leader| Voters::survey(peers, &status).commit_time(leader));
    if commit_time.is_some_and(|time| FACTOR * time < handicap) {
        peers.handover().set_handicap(Duration::ZERO);
    }
}

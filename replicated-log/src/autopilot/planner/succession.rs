//! Whether another voter would lead better as a whole.
//!
//! Members are compared by their worst defect, then by the next, and a successor is charged with every defect that is not ruled
//! out. A transfer that made things worse is thus reversed by the same rule, and no transfer is repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Action, Plan, Proposal, Step};
use crate::NodeId;
use crate::autopilot::observation::Observation;
use crate::autopilot::speed::FACTOR;
use crate::autopilot::{Certainty, Defect};

/// The rank of slowness, below all of the application's.
const SLOW: u8 = 0;
/// The same once the leader's disk has stopped altogether.
const STALLED: u8 = u8::MAX;
/// How long a leader has to be slow without a break, unless the election timers are longer.
const PERSISTENCE: Duration = Duration::from_secs(3);
/// A write that is late by so many election timeouts hangs, and the leader does not wait for [`PERSISTENCE`].
const HANG_TIMEOUTS: u32 = 4;
/// A defect that returns after this is a new one.
const RECURRENCE_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Succession {
    slow_since: Option<Instant>,
    /// The ranks of the defects that this leadership may have had from its start, with the time when each was last observed.
    initial: Option<BTreeMap<u8, Option<Instant>>>,
}

/// The leader's, compared with another voter.
struct Slowness {
    defect: Defect,
    commit_time: Duration,
    /// The voters that would be much faster.
    faster: Vec<NodeId>,
    hangs: bool,
}

/// Sorted so that the greater list is the worse.
fn ranks<'a>(defects: impl IntoIterator<Item = &'a Defect>, least: Certainty) -> Vec<u8> {
    let mut ranks = Vec::from_iter(defects.into_iter().filter(|it| it.certainty >= least).map(|it| it.rank));
    ranks.sort_unstable_by(|one, other| other.cmp(one));
    ranks.dedup();
    ranks
}

impl Succession {
    pub(super) fn propose(&mut self, seen: &Observation, plan: &mut Plan) -> Option<Proposal> {
        let slowness = self.slowness(seen);
        let mut own = seen.members.get(&seen.leader)?.defects.clone();
        own.extend(slowness.as_ref().map(|it| it.defect));
        let accepted = self.accepted(seen, &own);
        own.retain(|it| it.certainty >= Certainty::Observed);
        let worst = own.iter().max_by_key(|it| it.rank)?.reason;
        let keep = |why| {
            Proposal::Blocked(format!(
                "node {} keeps the leadership although {worst}: {why}",
                seen.leader
            ))
        };
        let counting = |least| ranks(own.iter().filter(|it| !accepted.contains(&it.rank)), least);
        if counting(Certainty::Observed).is_empty() {
            return Some(keep("an operator chose it"));
        }
        plan.seeks_successor = true;
        plan.measures_speed = slowness
            .as_ref()
            .is_some_and(|it| it.defect.certainty == Certainty::Observed);
        let hand_over = |least| hand_over(seen, &own, &counting(least), slowness.as_ref());
        Some(
            match (hand_over(Certainty::Confirmed), hand_over(Certainty::Observed)) {
                (Some((Defect::FATAL.., step)), _) => Proposal::Urgent(step),
                (Some((_, step)), _) => Proposal::Due(step),
                (None, Some((_, step))) => Proposal::Pending(step),
                (None, None) => keep("no other voter is known to be better"),
            },
        )
    }

    fn slowness(&mut self, seen: &Observation) -> Option<Slowness> {
        let (since, speeds) = (self.slow_since.take(), &seen.speeds);
        let (commit_time, disk) = (speeds.commit_time(seen.leader)?, speeds.reports.get(&seen.leader)?.disk);
        let is_far_below = |time: Duration| FACTOR * time + seen.timers.heartbeat * 2 / 3 < commit_time;
        let faster = speeds
            .reports
            .keys()
            .filter(|id| speeds.commit_time(**id).is_some_and(is_far_below));
        let faster = Some(Vec::from_iter(faster.copied())).filter(|it| !it.is_empty())?;
        let (is_disk, election_timeout) = (
            commit_time == disk.current(),
            seen.timers.election_max + seen.timers.election_min,
        );
        let hangs = is_disk && disk.is_late_by(HANG_TIMEOUTS * election_timeout);
        // A snapshot may fill the uplink, and a wave of clients the CPUs. The next leader would have to begin either again.
        let has_passing_load = seen.is_sending_snapshot || seen.is_admitting;
        let is_excused = !is_far_below(speeds.handicap()) || (!is_disk && has_passing_load);
        self.slow_since = (!is_excused).then(|| since.unwrap_or(seen.now));
        let defect = Defect {
            rank: if disk.is_stalled() { STALLED } else { SLOW },
            certainty: match self.slow_since {
                None => Certainty::Possible,
                Some(since) if hangs || seen.now - since >= PERSISTENCE.max(election_timeout) => Certainty::Confirmed,
                Some(_) => Certainty::Observed,
            },
            reason: if is_disk {
                "its disk was slow"
            } else {
                "its network or CPU was slow"
            },
        };
        Some(Slowness {
            defect,
            commit_time,
            faster,
            hangs,
        })
    }

    /// The ranks of the defects that an operator has accepted by choosing this leader. Later faults are handled as usual.
    fn accepted(&mut self, seen: &Observation, own: &[Defect]) -> Vec<u8> {
        let initial = self
            .initial
            .get_or_insert_with(|| own.iter().map(|it| (it.rank, None)).collect());
        initial.retain(|rank, observed| {
            let certainty = own.iter().filter(|it| it.rank == *rank).map(|it| it.certainty).max();
            if certainty >= Some(Certainty::Observed) {
                *observed = Some(seen.now);
            }
            certainty.is_some() || observed.is_some_and(|at| seen.now - at < RECURRENCE_TIME)
        });
        initial
            .keys()
            .copied()
            .filter(|rank| seen.is_chosen && *rank < Defect::FATAL)
            .collect()
    }
}

/// The best transfer that ends one of the leader's `counting` defects, with the rank of that defect.
fn hand_over(seen: &Observation, own: &[Defect], counting: &[u8], slowness: Option<&Slowness>) -> Option<(u8, Step)> {
    // While no write completes, there is no time to rule anything out.
    let least = if slowness.is_some_and(|it| it.hangs) {
        Certainty::Observed
    } else {
        Certainty::Possible
    };
    let candidate = |(commit_time, id): (Duration, NodeId)| {
        let member = seen.members.get(&id).filter(|it| !it.is_replaced)?;
        let as_slow = slowness.filter(|it| !it.faster.contains(&id)).map(|it| &it.defect);
        let mut charged = ranks(member.defects.iter().chain(as_slow), least);
        // A defect that the leader has too makes no difference.
        charged.retain(|rank| counting.contains(rank) || own.iter().all(|it| it.rank != *rank));
        (charged[..] < *counting).then(|| (ranks(&member.defects, Certainty::Observed), charged, commit_time, id))
    };
    let (_, charged, best, successor) = seen.speeds.candidates().filter_map(candidate).min()?;
    let rank = *counting.iter().find(|rank| !charged.contains(rank))?;
    let cause = own.iter().find(|it| it.rank == rank)?.reason;
    let handicap = slowness.filter(|it| it.defect.rank == rank).map(|it| it.commit_time);
    let reason = handicap.map_or(cause.to_owned(), |time| {
        let (time, best) = (time.as_millis(), best.as_millis().max(1));
        format!("{cause}: a commit took {time} ms, and would take {best} ms on member {successor}")
    });
    let action = Action::HandOver { successor, handicap };
    Some((rank, Step { action, reason }))
}

//! Whether a spare should take a voter's place.

use std::time::Duration;

use tokio::time::Instant;

use super::{Action, Proposal, Step};
use crate::autopilot::observation::{Member, Observation};

/// After a long outage of the network, a voter may reconnect this much later than a spare.
const RECONNECT_TIME: Duration = Duration::from_secs(4);
/// How long all have to be healthy before a working voter is replaced, unless a dead one is replaced sooner.
const STABLE_TIME: Duration = Duration::from_secs(60);
/// After this, a joint membership counts as left behind. The leader that began it leaves it one entry later.
const JOINT_TIME: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Spares {
    /// The action that has been the right one since then.
    wanted: Option<(Action, Instant)>,
}

/// A step, and how long it has to be the right one before it is taken. `None`: its time has not begun.
type Wanted = (Step, Option<Duration>);

impl Spares {
    pub(super) fn propose(&mut self, seen: &Observation) -> Option<Proposal> {
        let before = self.wanted.take();
        let Some((step, delay)) = unfinished(seen).or_else(|| replace_dead(seen)).or_else(|| spread(seen)) else {
            let (dead, _) = seen.voters().find(|(_, it)| it.dead_for.is_some())?;
            return Some(Proposal::Blocked(format!(
                "voter {dead} does not respond, and no spare is ready to replace it"
            )));
        };
        let since = before
            .filter(|(action, _)| *action == step.action)
            .map_or(seen.now, |(_, since)| since);
        self.wanted = delay.map(|_| (step.action, since));
        Some(match delay.is_some_and(|delay| seen.now - since >= delay) {
            true => Proposal::Due(step),
            false => Proposal::Pending(step),
        })
    }
}

fn unfinished(seen: &Observation) -> Option<Wanted> {
    let action = match seen.voters().find(|(_, it)| it.is_replaced) {
        _ if seen.is_joint => Action::FinishChange,
        // The replaced voter has returned and leads, so the spare goes back.
        Some((voter, _)) if voter == seen.leader => {
            let others = seen.voters().filter(|(id, _)| *id != voter);
            Action::Demote(others.max_by_key(|(_, it)| (!it.is_ready, it.is_spare))?.0)
        }
        replaced => Action::Demote(replaced?.0),
    };
    let reason = "a change of the voters is incomplete".to_owned();
    Some((Step { action, reason }, Some(JOINT_TIME)))
}

fn voters_beside(seen: &Observation, member: &Member) -> usize {
    seen.voters().filter(|(_, it)| it.zone == member.zone).count()
}

fn replace_dead(seen: &Observation) -> Option<Wanted> {
    let ready = || seen.spares().filter(|(_, it)| it.is_ready);
    let dead = || seen.voters().filter(|(_, it)| it.dead_for.is_some());
    // Without the last swap, the cluster would be whole now.
    if let Some((spare, voter)) = seen.recent_swap
        && ready().any(|(id, _)| id == spare)
        && dead().any(|(id, _)| id == voter)
    {
        let reason = format!("node {voter} has failed after replacing node {spare}, which works");
        let action = Action::Swap { voter, spare };
        return Some((Step { action, reason }, Some(RECONNECT_TIME)));
    }
    let is_overdue = |member: &Member| member.dead_for > Some(seen.replace_voter_after);
    let (voter, member) = dead().min_by_key(|(_, it)| !is_overdue(it))?;
    // A leader that started after the voter's death does not know its zone, and spreads the voters instead.
    let (spare, _) = ready().min_by_key(|(_, it)| (it.zone != member.zone, voters_beside(seen, it)))?;
    let reason = format!(
        "no member has reached node {voter} for {} s (the limit is {} s)",
        member.dead_for?.as_secs(),
        seen.replace_voter_after.as_secs()
    );
    let action = Action::Swap { voter, spare };
    Some((Step { action, reason }, is_overdue(member).then_some(RECONNECT_TIME)))
}

/// Only former voters return, because the operator may have put a spare far away on purpose.
fn spread(seen: &Observation) -> Option<Wanted> {
    // With a voter down, the joint membership would need both of the swapped members.
    if !seen.voters().all(|(_, it)| it.is_ready && it.zone.is_some()) {
        return None;
    }
    let followers = seen.voters().filter(|(id, _)| *id != seen.leader);
    let (voter, member) = followers.max_by_key(|(_, it)| (voters_beside(seen, it), it.is_spare))?;
    let returned = seen
        .spares()
        .filter(|(_, it)| it.is_ready && it.is_replaced && it.zone.is_some());
    let (there, spare) = returned.map(|(id, it)| (voters_beside(seen, it), id)).min()?;
    let (crowd, all) = (voters_beside(seen, member), seen.voters().count());
    let reason = format!("zone {} holds {crowd} of {all} voters", member.zone.as_ref()?);
    let action = Action::Swap { voter, spare };
    let delay = STABLE_TIME.min(seen.replace_voter_after);
    (2 * crowd >= all && there + 1 < crowd).then_some((Step { action, reason }, Some(delay)))
}

//! Draws the faults of a run. Most seeds repeat a few kinds (Groce et al. 2012, "Swarm testing").

use std::fmt::{self, Display, Formatter};

use chaos::fault::FaultKind as K;
use serde::{Deserialize, Serialize};

use super::{Plan, RealAgents, Topology};
use crate::mechanisms::{Mechanism, TRIGGERS};
use crate::random::{self, Random};

/// Milliseconds after a change from which the liveness check expects the cluster to have adapted.
const ADAPTED: u64 = 10_500;
/// Long enough for the autopilot to act, and for the checks of quorums and launches to apply afterwards.
const UNATTENDED_PHASE: u64 = 34_000;
/// Conditions under which a cluster may bootstrap, with how many lasting seeds of a hundred do.
const THROUGHOUT: [(K, usize); 3] = [(K::Delay, 50), (K::DiskSlow, 30), (K::Loss, 15)];
/// Most seeds draw at most so many kinds, and add some of those that their topology is sensitive to.
const KINDS_MAX: u64 = 6;
/// Of a hundred faults, so many wait for a step of a mechanism, and twice as many if there are few.
const TRIGGERED_PERCENT: usize = 25;

/// The kinds that were asked for; all if none was. A simulation has no thread that writes the log, and its CPU time is free.
pub(crate) fn kinds_or_all(asked: &[K]) -> Vec<K> {
    let is_simulated = |kind: &K| !matches!(kind, K::StalledLog | K::Overload);
    let is_drawn = |kind: &K| is_simulated(kind) && (asked.is_empty() || asked.contains(kind));
    K::ALL.iter().copied().filter(is_drawn).collect()
}

/// How the faults of a run are spread over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tempo {
    /// Many brief ones in a few seconds.
    Brief,
    /// Brief and lasting ones over a longer time.
    Mixed,
    /// One or two, which each outlast the time to adapt, so that the tightest bounds on liveness apply.
    Lasting,
    /// Two or three that add up, because nobody repairs them before the end.
    Unattended,
}

impl Tempo {
    pub(super) fn draw(random: &mut Random, topology: &Topology, agents: &RealAgents) -> Tempo {
        match (agents, random.between(1, 100)) {
            (RealAgents::Canary(Some(_)), _) => Tempo::Brief,
            (RealAgents::Canary(None), 60..) | (RealAgents::None, 97..) => Tempo::Unattended,
            (RealAgents::None, 45..=70) if topology.spares > 0 => Tempo::Unattended,
            (RealAgents::Canary(None), _) | (_, 1..=12) => Tempo::Mixed,
            (RealAgents::None, 13..=24) => Tempo::Lasting,
            (_, ..=70) if topology.spares > 0 => Tempo::Mixed,
            _ => Tempo::Brief,
        }
    }
}

/// How long a fault is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Span {
    /// From before the bootstrap until everything is repaired.
    Throughout,
    /// Longer than the cluster may take to adapt.
    Lasting,
    /// A few seconds at most.
    Brief,
}

/// One fault. Its targets and amounts follow from `entropy` when it begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fault {
    pub(crate) number: u64,
    pub(crate) kind: K,
    /// When it is due, in milliseconds after the phase began.
    pub(crate) at: u64,
    /// From then on it waits for a step of this mechanism, and usually hits the master that has taken it.
    pub(crate) trigger: Option<Mechanism>,
    /// In milliseconds.
    pub(crate) lasts: u64,
    pub(crate) span: Span,
    pub(crate) entropy: u64,
}

impl Display for Fault {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let Fault {
            number,
            kind,
            at,
            lasts,
            ..
        } = self;
        write!(formatter, "fault {number:>2} at {at:>6} ms for {lasts:>6} ms: {kind}")?;
        self.trigger
            .iter()
            .try_for_each(|it| write!(formatter, ", in the next {}", it.name()))
    }
}

/// The faults in the order in which they are due, and the length of their phase in milliseconds.
pub(super) fn draw(plan: &Plan, allowed: &[K]) -> (Vec<Fault>, u64) {
    let mut random = random::stream(plan.seed, "faults");
    let kinds = subset(plan, allowed, &mut random);
    let (window, count) = match plan.tempo {
        _ if kinds.is_empty() => (ADAPTED, 0),
        Tempo::Lasting => return lasting(&kinds, allowed, &mut random),
        Tempo::Unattended => return unattended(plan, &kinds, &mut random),
        Tempo::Mixed => (*random.one_of(&[10_000, 20_000]), random.between(4, 14)),
        Tempo::Brief if plan.operations().is_some() => {
            (*random.one_of(&[6_000, 10_000, 16_000]), random.between(2, 12))
        }
        Tempo::Brief => (*random.one_of(&[2_000, 3_500, 6_500]), random.between(5, 15)),
    };
    let mut faults = Vec::from_iter((0..count).map(|number| fault(plan, number, &kinds, window)));
    faults.sort_by_key(|fault| (fault.at, fault.number));
    let ends = faults
        .iter()
        .filter(|fault| fault.span == Span::Lasting)
        .map(|fault| fault.at + fault.lasts);
    let phase = ends.fold(window + 500, u64::max);
    (faults, phase)
}

fn subset(plan: &Plan, allowed: &[K], random: &mut Random) -> Vec<K> {
    if allowed.len() as u64 <= KINDS_MAX || random.percent(20) {
        return allowed.to_vec();
    }
    let mut kinds = Vec::from_iter((0..random.between(1, KINDS_MAX)).map(|_| *random.one_of(allowed)));
    let (topology, has_canary) = (&plan.topology, matches!(plan.real_agents, RealAgents::Canary(_)));
    let relevant: [(bool, &[K]); 7] = [
        (topology.learners > 0, &[K::AddMember]),
        (true, &[K::Kill, K::Partition]),
        (
            plan.tempo == Tempo::Lasting,
            &[K::Delay, K::DiskSlow, K::Pause, K::PartitionOneWay],
        ),
        (topology.spares > 0, &[K::HostOutage, K::HostOutage, K::Delay]),
        (topology.founders < topology.voters, &[K::Wipe, K::OldImage]),
        (topology.is_outdated, &[K::Upgrade, K::Upgrade, K::ReplaceMember]),
        (has_canary, &[K::OnePort, K::OnePort, K::OneWay, K::IsolatedMasters]),
    ];
    let relevant = relevant
        .into_iter()
        .filter(|(applies, _)| *applies)
        .flat_map(|(_, kinds)| kinds);
    kinds.extend(relevant.filter(|kind| allowed.contains(kind) && random.percent(45)));
    kinds
}

/// Each fault has a stream of its own, so that leaving one out changes no other.
fn fault(plan: &Plan, number: u64, kinds: &[K], window: u64) -> Fault {
    let mut random = random::stream(plan.seed, &format!("fault/{number}"));
    let (kind, has_canary) = (*random.one_of(kinds), matches!(plan.real_agents, RealAgents::Canary(_)));
    let (least, most) = match (plan.tempo, kind, random.between(1, 100)) {
        (Tempo::Mixed, K::IsolatedMasters, ..=40) if has_canary => (90_000, 130_000),
        (Tempo::Mixed, _, ..=70) if has_canary && kind.is_partial() => (30_000, 45_000),
        (Tempo::Mixed, K::HostOutage, ..=70) => (12_000, 40_000),
        (Tempo::Mixed, _, ..=15) => (ADAPTED, 25_000),
        _ => *random.one_of(&[(20, 200), (200, 1_200), (200, 1_200), (1_200, 4_000)]),
    };
    let triggers = Vec::from_iter(TRIGGERS.into_iter().filter(|trigger| trigger.may_follow(plan, kinds)));
    let trigger = random
        .percent(TRIGGERED_PERCENT * if plan.tempo == Tempo::Unattended { 2 } else { 1 })
        .then(|| *random.one_of(&triggers));
    Fault {
        number,
        kind,
        at: random.between(0, if trigger.is_some() { window / 2 } else { window }),
        trigger,
        lasts: random.between(least, most),
        span: if least < ADAPTED { Span::Brief } else { Span::Lasting },
        entropy: random.next_u64(),
    }
}

/// In half of the seeds they are of one kind, as faults with a common cause are.
fn unattended(plan: &Plan, kinds: &[K], random: &mut Random) -> (Vec<Fault>, u64) {
    let common = [*random.one_of(kinds)];
    let kinds = if random.percent(50) { &common } else { kinds };
    let fault = |number| {
        let drawn = fault(plan, number, kinds, 2_000);
        Fault {
            at: drawn.at + 2_000 * number,
            trigger: drawn.trigger.filter(|_| number > 0),
            lasts: UNATTENDED_PHASE,
            span: Span::Lasting,
            ..drawn
        }
    };
    ((0..random.between(2, 3)).map(fault).collect(), UNATTENDED_PHASE)
}

/// Conditions from the start, then one or two faults that last.
fn lasting(kinds: &[K], allowed: &[K], random: &mut Random) -> (Vec<Fault>, u64) {
    let conditions = THROUGHOUT
        .into_iter()
        .filter(|(kind, percent)| allowed.contains(kind) && random.percent(*percent));
    let mut drawn = Vec::from_iter(conditions.map(|(kind, _)| (kind, Span::Throughout, 0, 0)));
    let mut at = random.between(0, 1_000) + if random.percent(60) { ADAPTED } else { 0 };
    for _ in 0..random.between(1, 2) {
        drawn.push((
            *random.one_of(kinds),
            Span::Lasting,
            at,
            ADAPTED + random.between(1_500, 8_000),
        ));
        // The next one begins once the cluster has adapted to this one, and outlasts it.
        at += ADAPTED + random.between(0, 1_000);
    }
    let phase = drawn.iter().map(|(_, _, at, lasts)| at + lasts).max().unwrap_or(0);
    let fault = |((kind, span, at, lasts), number)| Fault {
        number,
        kind,
        at,
        trigger: None,
        lasts: if span == Span::Throughout { phase } else { lasts },
        span,
        entropy: random.next_u64(),
    };
    (drawn.into_iter().zip(0..).map(fault).collect(), phase)
}

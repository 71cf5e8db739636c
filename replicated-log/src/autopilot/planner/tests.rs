use std::collections::BTreeSet;

use tokio::time::Instant;

use super::*;
use crate::autopilot::Certainty::{self, Confirmed, Observed, Possible};
use crate::autopilot::Defect;
use crate::autopilot::observation::Member;
use crate::autopilot::speed::Voters;
use crate::config::ReplicaConfig;
use crate::liveness::report::Report;
use crate::storage::log_store::DiskSpeed;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const FAST: (u64, u64) = (1, 0);
const SLOW_LEADER: [(u64, u64); 3] = [(80, 0), FAST, (2, 0)];

/// Member 1 leads. Each voter has a sync time, and a delay that it adds to each of its links, in milliseconds.
fn cluster(voters: &[(u64, u64)]) -> Observation {
    let all = || (1..).zip(voters.iter().copied());
    let report = |id: NodeId, (sync, delay): (u64, u64)| Report {
        can_lead: id != 1,
        disk: DiskSpeed {
            typical: Some(Duration::from_millis(sync)),
            pending: Duration::ZERO,
        },
        round_trips: all()
            .filter(|(other, _)| *other != id)
            .map(|(other, (_, theirs))| (other, Duration::from_millis(delay + theirs)))
            .collect(),
        ..Report::default()
    };
    let voter = Member {
        votes: true,
        is_ready: true,
        ..Member::default()
    };
    Observation {
        now: Instant::now(),
        leader: 1,
        members: all().map(|(id, _)| (id, voter.clone())).collect(),
        speeds: Voters {
            count: voters.len(),
            reports: all().map(|(id, member)| (id, report(id, member))).collect(),
        },
        timers: Default::default(),
        replace_voter_after: ReplicaConfig::REPLACE_VOTER_AFTER,
        is_paused: false,
        is_chosen: false,
        is_busy: false,
        is_joint: false,
        is_sending_snapshot: false,
        is_admitting: false,
        recent_swap: None,
    }
}

/// A letter for each member's zone, in upper case if it is dead. The members after the voters are former voters.
fn placed(voters: usize, zones: &str) -> Observation {
    let mut seen = cluster(&vec![FAST; voters]);
    for (id, zone) in (1..).zip(zones.chars()) {
        let member = seen.members.entry(id).or_default();
        (member.zone, member.is_replaced) = (Some(zone.to_lowercase().collect()), !member.votes);
        (member.is_ready, member.dead_for) = (zone.is_lowercase(), zone.is_uppercase().then_some(HOUR));
    }
    seen
}

impl Observation {
    fn member(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).unwrap()
    }

    fn report(&mut self, id: NodeId) -> &mut Report {
        self.speeds.reports.get_mut(&id).unwrap()
    }

    fn with(mut self, id: NodeId, rank: u8, certainty: Certainty) -> Self {
        self.member(id)
            .defects
            .push(Defect::new(rank, certainty, "it is broken"));
        self
    }

    /// The plan once this has lasted so long.
    fn after(&self, time: Duration) -> Plan {
        let (mut planner, now) = (Planner::default(), self.now + time);
        planner.plan(self);
        planner.plan(&Observation { now, ..self.clone() })
    }

    fn action(&self) -> Option<Action> {
        self.after(HOUR).step.map(|step| step.action)
    }

    fn successor(&self) -> Option<NodeId> {
        self.action().map(|action| match action {
            Action::HandOver { successor, .. } => successor,
            other => panic!("{other}"),
        })
    }
}

#[test]
fn a_leader_hands_over_only_if_another_member_would_be_much_faster() {
    let stays: [&[(u64, u64)]; 5] = [
        &[(500, 150); 3],
        &[FAST, FAST, (500, 300)],
        &[(1, 5), FAST, FAST],
        // Every quorum includes one of the slow disks.
        &[(500, 0), (500, 0), FAST],
        &[(500, 0)],
    ];
    for members in stays {
        assert_eq!(cluster(members).action(), None, "{members:?}");
    }
    let reason = |members: &[_]| cluster(members).after(3 * SECOND).step.unwrap().reason;
    assert_eq!(
        reason(&[(1, 16), FAST, FAST]),
        "its network or CPU was slow: a commit took 17 ms, and would take 1 ms on member 2"
    );
    assert_eq!(
        reason(&[(80, 0), (1, 300), (2, 0), FAST, (2, 0)]),
        "its disk was slow: a commit took 80 ms, and would take 2 ms on member 3"
    );
    assert!(cluster(&SLOW_LEADER).after(2 * SECOND).step.is_none());
}

#[test]
fn a_wave_of_clients_excuses_a_slow_cpu_but_no_slow_disk() {
    for (members, successor) in [([(1, 60), FAST, FAST], None), (SLOW_LEADER, Some(2))] {
        let mut seen = cluster(&members);
        assert_eq!(seen.successor(), Some(2));
        seen.is_admitting = true;
        assert_eq!(seen.successor(), successor);
    }
}

#[test]
fn a_leader_that_is_about_as_slow_as_its_predecessor_stays() {
    for (handicap, successor) in [(20, Some(2)), (90, None)] {
        let mut seen = cluster(&[(1, 100), FAST, FAST]);
        seen.report(2).handicap = Duration::from_millis(handicap);
        assert_eq!(seen.successor(), successor);
    }
}

#[test]
fn a_slow_leader_accepts_a_doubtful_successor_only_when_its_disk_hangs() {
    assert_eq!(cluster(&SLOW_LEADER).with(2, 1, Observed).successor(), Some(3));
    for (certainty, pending, successor) in [
        (Possible, 0, None),
        (Possible, 900, Some(2)),
        (Observed, 900, None),
        (Observed, 2_000, Some(2)),
    ] {
        let mut seen = cluster(&SLOW_LEADER).with(2, 1, certainty).with(3, 1, certainty);
        seen.report(1).disk.pending = Duration::from_millis(pending);
        assert_eq!(seen.successor(), successor, "{certainty:?} {pending}");
    }
}

/// Each number is a set of three ranked defects, so the smaller number is the better leader.
#[test]
fn the_best_voter_takes_over_if_and_only_if_it_is_better_as_a_whole() {
    for (sets, certainty) in (0..512_u64).flat_map(|sets| [(sets, Possible), (sets, Observed)]) {
        let (set, mut seen) = (|id: NodeId| (sets >> (3 * (id - 1))) & 7, cluster(&[FAST; 3]));
        for (id, bit) in (1..=3).flat_map(|id| (0..3).map(move |bit| (id, bit))) {
            if set(id) & (1 << bit) != 0 {
                seen = seen.with(id, bit + 1, if id == 1 { Confirmed } else { certainty });
            }
        }
        assert_eq!(
            seen.successor().unwrap_or(1),
            (1..=3).min_by_key(|id| set(*id)).unwrap(),
            "{sets:o}"
        );
    }
}

#[test]
fn an_operators_choice_stands_until_a_new_or_fatal_defect() {
    let chosen = || Observation {
        is_chosen: true,
        ..cluster(&SLOW_LEADER)
    };
    let hands_over = |sequence: &[Observation]| {
        let mut planner = Planner::default();
        (0..).zip(sequence).any(|(hours, seen)| {
            let now = seen.now + hours * HOUR;
            planner.plan(&Observation { now, ..seen.clone() }).step.is_some()
        })
    };
    let [possible, confirmed] = [Possible, Confirmed].map(|certainty| chosen().with(1, 3, certainty));
    assert!(confirmed.after(HOUR).notes[0].ends_with("an operator chose it"));
    assert!(!hands_over(&[possible.clone(), confirmed.clone(), confirmed.clone()]));
    assert!(hands_over(&[possible, chosen(), confirmed.clone()]));
    assert!(hands_over(&[confirmed.clone(), chosen(), confirmed]));
    assert!(hands_over(&[chosen().with(1, Defect::FATAL, Confirmed)]));
}

#[test]
fn one_action_is_taken_at_a_time_and_none_begins_during_a_pause() {
    let seen = placed(3, "abCa").with(1, 1, Confirmed);
    assert_eq!(seen.successor(), Some(2));
    assert!(seen.after(HOUR).notes[1].starts_with("replace voter 3 by node 4 after the current action"));
    let busy = Observation {
        is_busy: true,
        ..seen.clone()
    };
    assert_eq!(busy.action(), None);
    assert_eq!(busy.with(1, Defect::FATAL, Confirmed).successor(), Some(2));
    let mut paused = Observation {
        is_paused: true,
        ..seen
    };
    assert_eq!(paused.action(), None);
    assert_eq!(
        paused.after(HOUR).notes[0],
        "transfer the leadership to node 2 when resumed: it is broken"
    );
    paused.is_joint = true;
    assert_eq!(paused.action(), Some(Action::FinishChange));
}

#[test]
fn voters_are_replaced_when_dead_and_return_when_their_zone_does() {
    let swap = |voter, spare| Some(Action::Swap { voter, spare });
    for (zones, action) in [
        ("abCac", swap(3, 5)),
        ("abCA", None),
        ("abac", swap(3, 4)),
        ("abab", None),
        ("abcd", None),
    ] {
        assert_eq!(placed(3, zones).action(), action, "{zones}");
        assert!(placed(3, zones).after(SECOND).step.is_none());
    }
    let mut seen = placed(3, "abCa");
    seen.member(3).dead_for = Some(SECOND);
    assert_eq!(seen.action(), None);
    seen.recent_swap = Some((4, 3));
    assert_eq!(seen.action(), swap(3, 4));
    let mut distant = placed(3, "aaab");
    (distant.member(4).is_replaced, distant.member(4).is_spare) = (false, true);
    assert_eq!(distant.action(), None);
}

#[test]
fn a_swap_that_an_earlier_release_began_is_completed_without_a_transfer() {
    for (replaced, demoted) in [(2, 2), (1, 3)] {
        let mut seen = cluster(&[FAST; 4]);
        (seen.member(replaced).is_replaced, seen.member(3).is_spare) = (true, true);
        assert_eq!(seen.action(), Some(Action::Demote(demoted)));
    }
}

#[test]
fn neither_step_of_any_swap_reduces_the_failures_that_are_tolerated() {
    let mut swaps = 0;
    for (voters, number) in [3, 5]
        .into_iter()
        .flat_map(|it| (0..6_usize.pow(it)).map(move |number| (it, number)))
    {
        let zones = String::from_iter((0..voters).map(|digit| char::from(b"abcABC"[number / 6_usize.pow(digit) % 6])));
        let mut seen = placed(voters as usize, &format!("a{zones}"));
        // This one is not due for its replacement yet.
        seen.member(2).dead_for = seen.member(2).dead_for.map(|_| SECOND);
        let Some(Action::Swap { voter, spare }) = seen.action() else {
            continue;
        };
        let old = BTreeSet::from_iter(seen.voters().map(|(id, _)| id));
        let new = &old ^ &[voter, spare].into();
        let alive = |set: &BTreeSet<NodeId>, lost: &str| {
            let members = set.iter().map(|id| &seen.members[id]);
            members
                .filter(|it| it.is_ready && it.zone.as_deref() != Some(lost))
                .count()
        };
        // A joint membership survives what both of its sets survive.
        assert!(alive(&new, "") >= alive(&old, ""), "a{zones}");
        for lost in ["a", "b", "c"] {
            assert!(
                2 * alive(&new, lost) > new.len() || 2 * alive(&old, lost) <= old.len(),
                "a{zones} without {lost}"
            );
        }
        swaps += 1;
    }
    assert!(swaps > 1_000);
}

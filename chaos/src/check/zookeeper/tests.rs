use Observation::*;

use super::*;
use crate::check::fixture::Story;
use crate::check::{Finding, Rule};
use crate::history::Phase;

/// Whether one session's observations, at the times 10, 20, 30 and so on, satisfy the rule.
fn holds(rule: &Rule, observations: &[Observation]) -> bool {
    let mut story = Story::default();
    story.phase(Phase::Healed);
    for (observation, number) in observations.iter().zip(1..) {
        story.now = 10 * number - 1;
        story.saw(
            "client",
            crate::history::Sight::ZooKeeper {
                session: "s".into(),
                zxid: 0,
                what: observation.clone(),
            },
        );
    }
    match story.judge(rule) {
        Finding::Held { .. } => true,
        Finding::Violated { .. } => false,
        other => panic!("{other:?}"),
    }
}

fn read(version: i32, watch: bool) -> Observation {
    let path = "/n".into();
    Read { path, version, watch }
}

#[test]
fn a_session_sees_its_requests_in_order() {
    let holds = |observations: &[Observation]| holds(&order::RULE, observations);
    let wrote = |version, expected| Wrote {
        path: "/n".into(),
        version,
        expected,
    };
    assert!(holds(&[
        read(1, false),
        wrote(2, Some(1)),
        wrote(5, None),
        read(5, false)
    ]));
    assert!(!holds(&[wrote(2, None), Disconnected, read(1, false)]));
    assert!(!holds(&[wrote(2, None), wrote(2, None)]));
    assert!(!holds(&[wrote(3, Some(1))]));
    assert!(!holds(&[Unexpected("NoNode".into())]));
    assert_eq!(
        [1, 2, 3].map(|read| holds(&[ReadBack { written: 2, read }])),
        [false, true, false]
    );
}

#[test]
fn lock_holders_exclude_each_other_and_take_turns() {
    let holds = |observations: &[Observation]| holds(&locks::RULE, observations);
    let held = |ticket, read, written| Held { ticket, read, written };
    // A reply may be late or lost.
    assert!(holds(&[Queued(1), Queued(3), held(3, 2, 3), held(1, 0, 1)]));
    assert!(!holds(&[Queued(1), Queued(1)]));
    assert!(!holds(&[held(1, 0, 1), held(2, 0, 2)]));
    assert!(!holds(&[held(1, 0, 1), held(2, 0, 1)]));
    assert!(!holds(&[held(2, 0, 1), held(1, 1, 2)]));
}

#[test]
fn late_lost_repeated_and_spurious_events_are_found() {
    let holds = |observations: &[Observation]| holds(&watches::RULE, observations);
    let (event, subscribed) = (|| Notified("/n".into()), || Subscribed("/n".into()));
    assert!(holds(&[
        read(0, true),
        read(0, false),
        event(),
        read(2, false),
        read(3, false)
    ]));
    assert!(!holds(&[read(0, true), read(1, false), event()]));
    assert!(!holds(&[read(0, true), Disconnected, read(1, false)]));
    assert!(!holds(&[read(0, true), event(), event(), read(2, false)]));
    assert!(!holds(&[read(0, true), event(), read(0, false)]));
    assert!(holds(&[subscribed(), read(0, false), event(), event(), read(2, false)]));
    assert!(!holds(&[subscribed(), read(0, false), event(), read(2, false)]));
    assert!(holds(&[subscribed(), read(0, false), Disconnected, read(2, false)]));
}

#[test]
fn only_a_session_that_lost_contact_may_expire() {
    let holds = |observations: &[Observation]| holds(&sessions::RULE, observations);
    let (opened, synced) = (|| Opened { sent: 9, timeout: 30 }, |sent| Synced { sent });
    assert!(!holds(&[opened(), synced(19), synced(29), Expired]));
    assert!(holds(&[opened(), synced(19), Disconnected, synced(39), Expired]));
    let mut back = vec![opened(), synced(19), Disconnected];
    back.extend([39, 49, 59, 69, 79].map(synced));
    assert!(holds(&[&back[..6], &[Expired]].concat()));
    assert!(!holds(&[&back[..], &[Expired]].concat()));
    assert!(!holds(&[opened(), opened()]));
}

#[test]
fn an_ephemeral_node_lives_as_long_as_its_session() {
    let holds = |observations: &[Observation]| holds(&ephemerals::RULE, observations);
    let listed = |sent, count| Listed {
        sent,
        sessions: vec!["s".into(); count],
    };
    assert!(holds(&[Joined, listed(15, 1), Alive { sent: 25 }, listed(35, 0)]));
    assert!(!holds(&[Joined, listed(15, 0), Alive { sent: 25 }]));
    assert!(holds(&[Joined, listed(5, 0), Alive { sent: 25 }]));
    assert!(holds(&[Closed, listed(5, 1)]) && !holds(&[Closed, listed(15, 1)]));
    assert!(!holds(&[Expired, listed(15, 1)]));
    assert!(holds(&[Abandoned, listed(15, 1)]) && !holds(&[Abandoned, listed(11_000_000, 1)]));
}

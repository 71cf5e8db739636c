//! The history of leaderships.

use std::time::Duration;

use proto::v1::MasterInfo;

use super::versions::raise_to;
use crate::Encoded;
use crate::command::{AnnounceLeader, RecordRecovery};
use crate::fixture::Fixture;
use crate::registry::{LEADERSHIPS_MAX, Recovery, Registry};
use crate::version::LEADERSHIP_HISTORY;

fn announce(term: u64) -> AnnounceLeader {
    let master = MasterInfo {
        hostname: Some("m2".to_owned()),
        port: 5050,
        ..MasterInfo::default()
    };
    AnnounceLeader {
        node_id: 2,
        term,
        master: Encoded::new(&master),
        cluster_id: String::new(),
    }
}

fn terms(registry: &Registry) -> Vec<u64> {
    registry.leaderships().map(|it| it.term).collect()
}

#[test]
fn the_history_begins_with_the_leader_who_raises_the_version() {
    let mut fixture = Fixture::new();
    fixture.apply(raise_to(LEADERSHIP_HISTORY.since - 1));
    fixture.apply(announce(5));
    assert!(terms(&fixture.registry).is_empty(), "older programs could not read it");
    fixture.apply(raise_to(LEADERSHIP_HISTORY.since));
    fixture.apply(announce(7));
    fixture.apply(announce(6));
    assert_eq!(terms(&fixture.registry), [5, 7]);
}

#[test]
fn the_newest_leaderships_and_their_reports_are_kept_also_in_snapshots() {
    let mut fixture = Fixture::new();
    fixture.apply(raise_to(LEADERSHIP_HISTORY.since));
    fixture.agent(0);
    for term in 2..=150 {
        fixture.apply(announce(term));
    }
    let newest = |registry: &Registry| registry.leaderships().next_back().unwrap().clone();
    let announced = newest(&fixture.registry);
    assert_eq!(
        (&*announced.address, announced.recovery.agents.expected),
        ("m2:5050", 1)
    );
    let recovery = Recovery {
        leaderless: Some(Duration::from_millis(12)),
        ..announced.recovery
    };
    for term in [2, 150, 151] {
        fixture.apply(RecordRecovery { term, recovery });
    }
    fixture.registry.check_invariants().unwrap();
    let mut snapshot = Vec::new();
    fixture.registry.write_to(&mut snapshot).unwrap();
    let read = Registry::read_from(&mut &snapshot[..]).unwrap();
    assert_eq!(read.state_hash(), fixture.registry.state_hash());
    assert_eq!(terms(&read), Vec::from_iter(151 - LEADERSHIPS_MAX as u64..=150));
    assert_eq!(newest(&read).recovery, recovery);
}

//! The version of the cluster: what counts from it on, and what older programs are told.

use crate::command::{RaiseVersion, Rehearse, UpdateWeights};
use crate::fixture::Fixture;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::{Registry, SnapshotError, Weight};
use crate::version::{ClusterVersion, READABLE, REHEARSAL};

pub(super) fn raise_to(number: u32) -> RaiseVersion {
    let raised_by = "9.8.7".into();
    let to = ClusterVersion { number, raised_by };
    RaiseVersion { to }
}

fn weigh(fixture: &mut Fixture) {
    let weight = Weight {
        role: "web".into(),
        weight: 2.0,
    };
    fixture.apply(UpdateWeights { weights: vec![weight] });
}

fn copied(registry: &Registry) -> Result<Registry, SnapshotError> {
    let mut bytes = Vec::new();
    registry.write_to(&mut bytes).unwrap();
    Registry::read_from(&mut &bytes[..])
}

#[test]
fn a_version_only_rises() {
    let mut fixture = Fixture::new();
    assert_eq!(
        (fixture.registry.version(), fixture.registry.cluster_version()),
        (0, None)
    );
    assert_eq!(fixture.apply(raise_to(2)).outcome, Outcome::VersionRaised);
    for to in [0, 1, 2] {
        let refused = fixture.apply(raise_to(to)).outcome;
        assert_eq!(refused, Outcome::Rejected(Rejection::VersionNotAbove { to, now: 2 }));
    }
    assert_eq!(fixture.registry.version(), 2);
}

#[test]
fn a_changed_rule_counts_from_the_version_that_has_it_and_its_records_come_back_from_snapshots() {
    let mut fixture = Fixture::new();
    weigh(&mut fixture);
    assert_eq!(fixture.registry.rehearsal(), None);
    fixture.apply(raise_to(REHEARSAL.since));
    weigh(&mut fixture);
    fixture.apply(Rehearse { term: 7 });
    let rehearsal = fixture.registry.rehearsal().unwrap();
    assert_eq!((&rehearsal.terms[..], rehearsal.weights), (&[7][..], 1));
    let read = copied(&fixture.registry).unwrap();
    assert_eq!(read.rehearsal(), fixture.registry.rehearsal());
    assert_eq!(read.cluster_version(), fixture.registry.cluster_version());
    assert_eq!(read.state_hash(), fixture.registry.state_hash());
    assert_eq!(read.recomputed_state_hash(), read.state_hash());
}

#[test]
fn a_snapshot_of_a_later_cluster_is_not_damaged_but_names_the_program_to_start() {
    let mut fixture = Fixture::new();
    fixture.apply(raise_to(READABLE + 1));
    let error = copied(&fixture.registry).unwrap_err();
    assert!(matches!(error, SnapshotError::TooOld(_)), "{error}");
    let text = error.to_string();
    assert!(
        text.contains(&format!("has version {}", READABLE + 1)) && text.contains("mesoraft 9.8.7"),
        "{text}"
    );
}

//! The version of the cluster: what counts from it on, and what older programs are told.

use crate::command::{MarkAgentGone, RaiseVersion, Rehearse, UpdateWeights};
use crate::fixture::Fixture;
use crate::ids::AgentId;
use crate::machine::{Command, Outcome};
use crate::outcome::Rejection;
use crate::registry::{Entity, Registry, Restoration, RestorationParts, SnapshotError, Weight};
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
fn a_new_field_is_set_from_its_version_on_and_lasts_as_long_as_its_agent() {
    let admitted_by = |registry: &Registry, id: &AgentId| registry.extension(&Entity::Agent(id.clone()))?.admitted_by;
    let mut fixture = Fixture::new();
    let earlier = fixture.agent(1);
    fixture.apply(raise_to(REHEARSAL.since));
    let later = fixture.agent(2);
    let leader = fixture.registry.cluster().leader.as_ref().unwrap().node_id;

    let mut snapshot = Vec::new();
    fixture.registry.write_to(&mut snapshot).unwrap();
    let (mut input, mut restored) = (&snapshot[..], Registry::default());
    let mut parts = RestorationParts::new(&mut input, Restoration::default()).unwrap();
    while let Some(part) = parts.next_part().unwrap() {
        let (proposed_at, kind) = (Default::default(), part.into());
        restored.apply_command(Default::default(), &Command { proposed_at, kind });
    }
    for registry in [&fixture.registry, &copied(&fixture.registry).unwrap(), &restored] {
        assert_eq!(admitted_by(registry, &earlier), None);
        assert_eq!(admitted_by(registry, &later), Some(leader));
        registry.check_invariants().unwrap();
    }

    let agent_id = later.clone();
    fixture.apply(MarkAgentGone { agent_id });
    assert_eq!(admitted_by(&fixture.registry, &later), None);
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

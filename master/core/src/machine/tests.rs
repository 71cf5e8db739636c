use super::*;
use crate::command::{DecodeError, KillTask};

fn kill() -> Command {
    Command::new(
        Timestamp(7),
        KillTask {
            framework_id: "f".into(),
            task_id: "t".into(),
            kill_policy: None,
        },
    )
}

#[test]
fn a_command_survives_the_log() {
    assert_eq!(Command::decode(&kill().encode()).unwrap(), kill());
    assert_eq!(kill().kind.name(), "KillTask");
    assert_eq!(CommandKind::NAMES[kill().kind.number()], "KillTask");
}

#[test]
fn every_cut_and_every_excess_is_an_error() {
    let bytes = kill().encode();
    for length in 0..bytes.len() {
        assert!(Command::decode(&bytes[..length]).is_err(), "{length}");
    }
    let mut longer = bytes.to_vec();
    longer.push(0);
    assert_eq!(Command::decode(&longer), Err(DecodeError::Excess { excess: 1 }));
}

#[test]
fn unknown_versions_and_kinds_are_errors() {
    let mut bytes = kill().encode().to_vec();
    bytes[0] = 9;
    assert_eq!(
        Command::decode(&bytes),
        Err(DecodeError::Version { found: 9, known: 2 })
    );
    // The second byte is the time, the third the kind.
    bytes[0] = 1;
    bytes[2] = 120;
    assert!(matches!(Command::decode(&bytes), Err(DecodeError::Malformed { .. })));
}

#[test]
#[expect(clippy::disallowed_types, reason = "compares with the released encoding")]
fn format_2_has_the_released_bytes_and_outcomes() {
    use crate::command::{ExtendedCommand, ExtendedKind};
    let providers = crate::Encoded::new(&Default::default());
    for (kind, outcome) in [
        (
            ExtendedKind::UpdateSettings(Default::default()),
            crate::Outcome::RecoveryRecorded,
        ),
        (
            ExtendedKind::PruneAgents(Timestamp(300)),
            crate::Outcome::RecoveryRecorded,
        ),
        (
            ExtendedKind::UpdateProviders("a".into(), providers),
            crate::Outcome::Rejected(crate::Rejection::AgentNotAdmitted("a".into())),
        ),
    ] {
        let (old, new) = (
            ExtendedCommand::new(Timestamp(7), kind.clone()),
            Command::new(Timestamp(7), kind),
        );
        assert_eq!(new.encode_behind(b"h"), old.encode_behind(b"h"));
        assert_eq!(Command::decode(&old.encode_behind(&[])), Ok(new));
        assert_eq!(crate::Registry::default().apply_extended(&old).outcome, outcome);
    }
}

#[test]
#[expect(clippy::disallowed_types, reason = "compares with the released encoding")]
fn format_1_has_the_released_tags() {
    for (tag, name) in (0..).zip(crate::CommandKind::NAMES) {
        // Some number of zeros is a payload of each kind.
        let mut candidates = (0..100).map(|zeros| [vec![1, 7, tag], vec![0; zeros]].concat());
        let old = candidates
            .find_map(|bytes| crate::Command::decode(&bytes).ok())
            .expect(name);
        let new = Command::decode(&old.encode()).unwrap();
        assert_eq!((new.kind.name(), new.encode_behind(&[])), (*name, old.encode()));
    }
}

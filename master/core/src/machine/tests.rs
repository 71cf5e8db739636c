use super::*;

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
        Err(DecodeError::Version { found: 9, known: 1 })
    );
    // The second byte is the time, the third the kind.
    bytes[0] = FORMAT_VERSION;
    bytes[2] = 120;
    assert!(matches!(Command::decode(&bytes), Err(DecodeError::Malformed { .. })));
}

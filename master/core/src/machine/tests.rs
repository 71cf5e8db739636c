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
fn format_2_has_the_stored_bytes() {
    let (agent_id, providers) = ("a".into(), crate::Encoded::new(&Default::default()));
    let (settings, before) = (Default::default(), Timestamp(300));
    let stored: [(CommandKind, &[u8]); 3] = [
        (
            command::UpdateSettings { settings }.into(),
            &[2, 7, 0, 0, 50, 232, 7, 232, 7, 128, 160, 6],
        ),
        (command::PruneAgents { before }.into(), &[2, 7, 1, 172, 2]),
        (
            command::UpdateProviders { agent_id, providers }.into(),
            &[2, 7, 2, 1, b'a', 0],
        ),
    ];
    for (kind, bytes) in stored {
        let command = Command::new(Timestamp(7), kind);
        assert_eq!(command.encode(), bytes);
        assert_eq!(Command::decode(bytes), Ok(command));
    }
}

#[test]
fn format_1_has_the_stored_tags() {
    // Each kind in the order of its tag, with the number of zeros that its empty payload has.
    let stored = "AnnounceLeader:4 SubscribeFramework:1 UpdateFramework:1 RemoveFramework:2 AdmitAgent:8 \
        ReregisterAgent:9 MarkAgentUnreachable:2 RemoveAgent:2 MarkAgentGone:1 UpdateAgent:5 LaunchTasks:5 \
        UpdateTaskStatus:2 LoseTasks:6 AcknowledgeStatus:19 KillTask:3 RemoveExecutor:4 UpdateQuota:2 \
        SetQuota:4 RemoveQuota:1 UpdateWeights:1 ApplyOperation:19 UpdateOperationStatus:2 \
        AcknowledgeOperationStatus:18 DeactivateAgent:1 DrainAgent:3 ReactivateAgent:1 \
        UpdateMaintenanceSchedule:1 StartMaintenance:1 StopMaintenance:1 ResizeVolume:19 ImportState:3 \
        RaiseVersion:2 RestoreState:3 RecordRecovery:8";
    let decoded = (0..34).map(|tag| {
        let bytes = |zeros| [vec![1, 7, tag], vec![0; zeros]].concat();
        let (zeros, command) = (0..100)
            .find_map(|it| Some((it, Command::decode(&bytes(it)).ok()?)))
            .unwrap();
        assert_eq!(command.encode(), bytes(zeros));
        format!("{}:{zeros}", command.kind.name())
    });
    assert_eq!(Vec::from_iter(decoded).join(" "), stored);
}

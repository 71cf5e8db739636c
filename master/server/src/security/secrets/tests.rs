use master_core::Timestamp;
use master_core::command::{LaunchTasks, ReregisterAgent, ReturnsFrom};
use master_core::machine::Command;
use proto::v1::{Task, TaskInfo};
use replicated_log::Support;
use serde_json::json;

use super::*;

const OLD: &str = "b2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkISE=";
const NEW: &str = "bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3ISE=";

fn keys(lines: &[&str]) -> SecretsKeys {
    SecretsKeys::parse(&lines.join("\n")).unwrap()
}

/// Has the password "hunter2" in every place there is for one.
fn task() -> TaskInfo {
    let secret = json!({"type": "VALUE", "value": {"data": "aHVudGVyMg=="}});
    let command =
        json!({"environment": {"variables": [{"name": "A", "value": "hunter2 ö"}, {"name": "B", "secret": secret}]}});
    let credential = json!({"principal": "ci", "secret": "hunter2"});
    let image = json!({"type": "DOCKER", "docker": {"name": "web", "config": secret, "credential": credential}});
    let csi = json!({"plugin_name": "nfs", "static_provisioning": {
        "volume_id": "v", "volume_capability": {"access_mode": {"mode": "SINGLE_NODE_WRITER"}},
        "node_stage_secrets": {"a": secret}, "node_publish_secrets": {"a": secret},
    }});
    let volume =
        json!({"container_path": "v", "mode": "RO", "image": image, "source": {"secret": secret, "csi_volume": csi}});
    let container = json!({"type": "MESOS", "mesos": {"image": image}, "volumes": [volume]});
    let task = json!({
        "name": "t", "task_id": {"value": "t"}, "agent_id": {"value": "a"}, "command": command, "container": container,
        "health_check": {"command": command}, "check": {"command": {"command": command}},
        "executor": {"executor_id": {"value": "e"}, "framework_id": {"value": "f"}, "command": command, "container": container},
    });
    proto::json::from_slice(task.to_string().as_bytes(), "TaskInfo").unwrap()
}

fn encrypted(mut command: CommandKind) -> CommandKind {
    let is_readable = |kind: &CommandKind| {
        let stored = Command::new(Timestamp(1), kind.clone()).encode();
        stored.windows(7).any(|bytes| bytes == b"hunter2")
    };
    assert!(is_readable(&command));
    encrypt_command(keys(&[OLD]).iter().next().unwrap(), &Seams::real(), &mut command);
    assert!(!is_readable(&command));
    command
}

#[test]
fn a_launch_is_readable_only_with_its_key_and_for_its_framework() {
    let launch = LaunchTasks {
        framework_id: "f".into(),
        agent_id: "a".into(),
        tasks: vec![Encoded::new(&task()); 2],
        group: task().executor.as_ref().map(Encoded::new),
        master_pid: "master".into(),
    };
    let CommandKind::LaunchTasks(launch) = encrypted(launch.into()) else {
        panic!("another command")
    };
    assert_ne!(launch.tasks[0], launch.tasks[1], "equal secrets cannot be recognised");
    let open = |lines: &[&str], framework: &str| keys(lines).open(&framework.into(), &launch.tasks[0]);
    assert_eq!(open(&[NEW, OLD], "f").unwrap(), task());
    assert!(open(&[NEW], "f").unwrap_err().contains("which --secrets_key lacks"));
    assert!(open(&[OLD], "g").unwrap_err().contains("another framework"));
    assert_eq!(keys(&[NEW]).open(&"f".into(), &Encoded::new(&task())).unwrap(), task());
}

#[test]
fn what_an_agent_reports_is_encrypted_too() {
    let TaskInfo {
        container,
        health_check,
        executor,
        ..
    } = task();
    let report = ReregisterAgent {
        agent_id: "a".into(),
        returns_from: ReturnsFrom::Unknown,
        facts: None,
        frameworks: Vec::new(),
        tasks: vec![Encoded::new(&Task {
            container,
            health_check,
            ..Task::default()
        })],
        executors: executor.iter().map(Encoded::new).collect(),
        executors_gone: Vec::new(),
        resent: Vec::new(),
        master_pid: "master".into(),
    };
    let CommandKind::ReregisterAgent(report) = encrypted(report.into()) else {
        panic!("another command")
    };
    assert_eq!(keys(&[OLD]).open(&"f".into(), &report.executors[0]).ok(), executor);
}

#[test]
fn a_key_is_used_once_no_member_lacks_it() {
    let own = keys(&[NEW, OLD]);
    let chosen = |other: Option<SecretsKeys>| {
        let other = other.map(|keys| Support {
            settings: Some(keys.settings().collect::<Vec<_>>().join(" ")),
            ..Support::default()
        });
        let survey = Survey {
            term: 1,
            members: [(2, other)].into(),
        };
        common_key(&own, &survey).map(Key::setting)
    };
    assert_eq!(chosen(Some(SecretsKeys::default())), None);
    assert_eq!(chosen(Some(keys(&[OLD]))), keys(&[OLD]).settings().next());
    assert_eq!(chosen(Some(keys(&[OLD, NEW]))), keys(&[NEW]).settings().next());
    assert_eq!(
        chosen(None),
        keys(&[NEW]).settings().next(),
        "a master that is down switches nothing off"
    );
}

#[test]
fn a_file_of_keys_is_read_however_it_was_saved_or_refused_without_showing_it() {
    let saved = format!("# keys\r\n\r\n {NEW} # current\r\n{OLD}");
    assert!(keys(&[&saved]).settings().eq(keys(&[NEW, OLD]).settings()));
    for (text, reason) in [
        ("# none", "contains no key"),
        ("\nhunter22", "line 2 is not a key of 32 bytes"),
    ] {
        let refusal = SecretsKeys::parse(text).unwrap_err();
        assert!(refusal.contains(reason) && !refusal.contains("hunter"), "{refusal}");
    }
    assert!(
        SecretsKeys::read("/dev/zero".as_ref())
            .unwrap_err()
            .contains("looks like binary data")
    );
}

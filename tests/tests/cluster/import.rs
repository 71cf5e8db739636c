//! A fleet of Apache Mesos comes over: `mesoraft import` reads the old master, three new ones begin with what it knew, and an
//! agent comes back with its id, its reservation and its tasks. Nobody calls a task lost on the way.
//!
//! The old master answers with bodies of an unmodified one, and the agent sends the captured message of one.

#![allow(clippy::unwrap_used)]

mod readiness;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::replay::capture::{self, Body, Story, What};
use cluster_tests::replay::connection::Connection;
use cluster_tests::replay::names::Names;
use cluster_tests::replay::party::Party;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::{http, master};
use serde_json::{Value, json};

/// What the old master wants to see.
const AUTHORIZATION: &str = "Basic b3BzOnNlY3JldA==";
/// A task of the agent in the captured message.
const TASK: &str = "long-2-caf6f859";

#[test]
fn a_fleet_comes_over_with_its_ids_and_reservations_and_no_task_is_called_lost() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("state.json");
    let old = OldMaster::start()?;
    let import = |arguments: &[&str]| old.import(arguments);
    let to = format!("--to={}", file.display());

    // A dry run writes nothing and says that everything is new; then nothing is.
    let output = import(&[&to, "--dry_run", "-o", "json"])?;
    let differences: Vec<Value> = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    let mut kinds: Vec<&str> = differences
        .iter()
        .filter_map(|difference| difference["what"].as_str())
        .collect();
    kinds.sort_unstable();
    assert_eq!(kinds, ["agent", "maintenance", "maintenance", "quota", "weight"]);
    assert!(!file.exists() && !output.status.success());
    assert!(import(&[&to])?.status.success());
    assert!(import(&[&to, "--dry_run"])?.status.success());

    let mut cluster = Cluster::builder()
        .master_flag(&format!("--initial_state={}", file.display()))
        .lay_out()?;
    found(&mut cluster, &file)?;
    let port = cluster.leader_port()?;
    let quota = master::operator(port, "GET_QUOTA")?;
    assert_eq!(quota["status"]["configs"][0]["limits"]["cpus"]["value"], 3.0);
    assert_eq!(master::operator(port, "GET_WEIGHTS")?["weight_infos"][0]["weight"], 2.0);
    let schedule = master::operator(port, "GET_MAINTENANCE_SCHEDULE")?;
    assert_eq!(schedule["schedule"], planned());
    let status = master::operator(port, "GET_MAINTENANCE_STATUS")?;
    assert_eq!(status["status"]["down_machines"], json!([{"hostname": "db2"}]));
    let agent_id = old.agent_id.clone();
    let agents = master::operator(port, "GET_AGENTS")?;
    assert_eq!(agents["recovered_agents"][0]["id"]["value"], *agent_id);
    let output = import(&[&format!("--compare={}", cluster.addresses())])?;
    let table = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(table.contains("not here yet") && table.lines().count() == 2, "{table}");

    // The framework is there first. Of its task nothing is known, and nothing is said.
    let story = capture::read(&["07"], &BTreeSet::new())?;
    let framework_id = old.framework_id.clone();
    let mut info = framework_info("probe");
    info["id"] = json!({ "value": framework_id });
    let framework = Subscriber::open(port, &info)?;
    let ask = |task_id: &str, agent_id: &str| {
        let task = json!({"task_id": {"value": task_id}, "agent_id": {"value": agent_id}});
        framework.accepted(json!({"type": "RECONCILE", "reconcile": {"tasks": [task]}}))
    };
    ask(TASK, &agent_id)?;
    ask("nobody's", "nowhere")?;
    let (position, status) = framework.wait_for_update("nobody's", 0)?;
    assert_eq!(status["state"], "TASK_UNKNOWN");
    let updates = framework
        .events()
        .into_iter()
        .filter(|event| event["type"] == "UPDATE")
        .count();
    assert_eq!(updates, 1, "{:?}", framework.events());

    // The agent comes over with what runs on it.
    let agent = Party::start()?;
    let _connection = reregister(&story, &agent, port)?;
    let told = wait_for("the agent is told that it is back", PATIENCE, || {
        let told = agent.told().recv_timeout(PATIENCE)?;
        Ok(told.name.ends_with("SlaveReregisteredMessage").then_some(told))
    })?;
    assert!(String::from_utf8_lossy(&told.bytes).contains(&*agent_id));
    ask(TASK, &agent_id)?;
    let (_, status) = framework.wait_for_update(TASK, position)?;
    assert_eq!(
        (&status["state"], &status["agent_id"]["value"]),
        (&json!("TASK_RUNNING"), &json!(*agent_id))
    );
    assert_eq!(master::active_agents(port)?, [agent_id.as_str()]);
    cluster.passed()
}

/// Starts the masters, one of which knows nothing of the state at first: the cluster is not founded before it does.
fn found(cluster: &mut Cluster, file: &Path) -> Result<()> {
    let right = file.display().to_string();
    let other = file.with_file_name("other.json");
    std::fs::write(&other, "{}")?;
    cluster.masters[2].set_flag("initial_state", &other.display().to_string());
    for master in &mut cluster.masters[..3] {
        master.start()?;
    }
    wait_until("the difference is noticed", PATIENCE, || {
        Ok(cluster.masters[0]
            .log_text()
            .contains("the cluster is not bootstrapped: member 3 is configured to bootstrap from"))
    })?;
    ensure!(
        cluster.leader()?.is_none(),
        "a cluster was founded from different states"
    );
    cluster.masters[2].kill9()?;
    cluster.masters[2].set_flag("initial_state", &right);
    cluster.masters[2].start()?;
    cluster.wait_for_leader().map(drop)
}

/// Sends the captured ReregisterSlaveMessage in the name of `agent`.
fn reregister(story: &Story, agent: &Party, port: u16) -> Result<Connection> {
    let mut sent = story.happenings.iter().filter_map(|happening| match &happening.what {
        What::Sent(request) if request.start.contains("ReregisterSlaveMessage") => Some(request),
        _ => None,
    });
    let mut names = Names::default();
    names.set_port(
        *story.ports.get("agent1").context("no agent in the capture")?,
        agent.port,
    );
    let mut connection = Connection::open(port)?;
    connection.send(sent.next().context("nobody reregisters")?, &names)?;
    Ok(connection)
}

/// When the old master's machines are to be maintained; one is down.
fn planned() -> Value {
    json!({"windows": [{
        "machine_ids": [{"hostname": "db1"}, {"hostname": "db2"}],
        "unavailability": {"start": {"nanoseconds": 1_800_000_000_000_000_000_i64}},
    }]})
}

/// Answers the operator API as the captured master did, with a quota, a weight and planned maintenance.
struct OldMaster {
    address: String,
    agent_id: String,
    framework_id: String,
}

impl OldMaster {
    fn import(&self, arguments: &[&str]) -> Result<Output> {
        let credential = tempfile::NamedTempFile::new()?;
        std::fs::write(&credential, r#"{"principal":"ops","secret":"secret"}"#)?;
        let mut command = Command::new(binary()?);
        command.args(["import", &format!("--from=http://{}", self.address)]);
        command.arg("--credential").arg(credential.path());
        command.args(arguments).output().context("cannot start mesoraft")
    }

    fn start() -> Result<Self> {
        Self::start_with(|_, _| {})
    }

    /// `change` may edit each answer, by the name of its call.
    fn start_with(change: impl Fn(&str, &mut Value)) -> Result<Self> {
        let story = capture::read(&["05"], &BTreeSet::new())?;
        let answer = |wanted: &str| -> Result<Value> {
            let mut answers = story.happenings.iter().filter_map(|happening| match &happening.what {
                What::Answered {
                    request,
                    body: Some(Body::Text(text)),
                    ..
                } if request == wanted => Some(text),
                _ => None,
            });
            Ok(serde_json::from_str(
                answers.next().with_context(|| format!("no {wanted}"))?,
            )?)
        };
        let agents = answer("GET_AGENTS")?;
        let id = |value: &Value, place: &str| value.pointer(place).and_then(Value::as_str).map(str::to_owned);
        let agent_id = id(&agents, "/get_agents/agents/0/agent_info/id/value").context("no agent")?;
        let frameworks = answer("GET_FRAMEWORKS")?;
        let framework_id =
            id(&frameworks, "/get_frameworks/frameworks/0/framework_info/id/value").context("no framework")?;
        let web = json!({"role": "web", "limits": {"cpus": {"value": 3.0}}});
        let mut answers = vec![
            ("GET_AGENTS", agents),
            ("GET_MASTER", answer("GET_MASTER")?),
            ("GET_FLAGS", answer("GET_FLAGS")?),
            ("GET_FRAMEWORKS", frameworks),
            ("GET_TASKS", answer("GET_TASKS")?),
            ("GET_EXECUTORS", answer("GET_EXECUTORS")?),
            (
                "GET_MAINTENANCE_SCHEDULE",
                json!({"type": "GET_MAINTENANCE_SCHEDULE", "get_maintenance_schedule": {"schedule": planned()}}),
            ),
            (
                "GET_MAINTENANCE_STATUS",
                json!({"type": "GET_MAINTENANCE_STATUS", "get_maintenance_status": {"status": {
                    "draining_machines": [{"id": {"hostname": "db1"}}], "down_machines": [{"hostname": "db2"}]}}}),
            ),
            (
                "GET_QUOTA",
                json!({"type": "GET_QUOTA", "get_quota": {"status": {"configs": [web]}}}),
            ),
            (
                "GET_WEIGHTS",
                json!({"type": "GET_WEIGHTS", "get_weights": {"weight_infos": [{"role": "web", "weight": 2.0}]}}),
            ),
        ];
        for (call, answer) in &mut answers {
            change(call, &mut answer[call.to_lowercase()]);
        }
        let address = listen(answers)?;
        Ok(Self {
            address,
            agent_id,
            framework_id,
        })
    }
}

/// Returns the address.
fn listen(answers: Vec<(&'static str, Value)>) -> Result<String> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let address = listener.local_addr()?.to_string();
    let own_address = address.clone();
    std::thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            // A client that has closed has what it wanted.
            serve(connection, &own_address, &answers).ok();
        }
    });
    Ok(address)
}

/// One request per connection.
fn serve(mut connection: TcpStream, address: &str, answers: &[(&str, Value)]) -> Result<()> {
    connection.set_read_timeout(Some(http::TIMEOUT))?;
    let mut reader = BufReader::new(connection.try_clone()?);
    let (mut head, mut length) = (String::new(), 0);
    while reader.read_line(&mut head)? > 2 {
        let line = head.lines().last().unwrap_or_default().to_lowercase();
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse()?;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let answer = if head.starts_with("GET /redirect") {
        format!("HTTP/1.1 307 Temporary Redirect\r\nLocation: //{address}\r\nContent-Length: 0")
    } else if !head.contains(AUTHORIZATION) {
        "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0".to_owned()
    } else {
        let call: Value = serde_json::from_slice(&body)?;
        let answer = answers.iter().find(|(name, _)| call["type"] == **name);
        let text = answer.context("a call nobody expects")?.1.to_string();
        let head = format!("Content-Type: application/json\r\nContent-Length: {}", text.len());
        return Ok(write!(
            connection,
            "HTTP/1.1 200 OK\r\nConnection: close\r\n{head}\r\n\r\n{text}"
        )?);
    };
    Ok(write!(connection, "{answer}\r\nConnection: close\r\n\r\n")?)
}

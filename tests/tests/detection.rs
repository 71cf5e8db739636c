//! The masters answer the ZooKeeper protocol: everything that is given `zk://…` finds the leader and follows it. Real clients: kazoo,
//! ZooKeeper's own command line, pymesos with its own detector, our agent and our command line.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::framework::{Framework, python, scripts};
use cluster_tests::http;
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for, wait_until};
use serde_json::Value;

/// Where Debian's package `zookeeper` puts the client.
const ZOOKEEPER_CLIENT: &str = "/usr/share/zookeeper/bin/zkCli.sh";

/// kazoo clients: one for each master alone, and one for all of them.
struct Watchers {
    node: Node,
    events: PathBuf,
}

impl Watchers {
    /// The client that knows all three masters.
    const ALL: usize = 3;

    fn start(cluster: &Cluster) -> Result<Self> {
        let events = cluster.folder().join("watcher.events");
        let hosts = |index| format!("127.0.0.1:{}", cluster.zk_port(index));
        let mut arguments = vec![
            scripts().join("watcher.py").display().to_string(),
            format!("--events={}", events.display()),
        ];
        arguments.extend((0..3).map(hosts));
        arguments.push((0..3).map(hosts).collect::<Vec<_>>().join(","));
        let log = cluster.folder().join("watcher.log");
        let mut node = Node::new("watcher", python()?, arguments, log).env("PYTHONDONTWRITEBYTECODE", "1");
        node.start()?;
        Ok(Watchers { node, events })
    }

    /// Events of one client at or after a line of the journal.
    fn events(&self, client: usize, from: usize) -> Result<Vec<Value>> {
        let text = std::fs::read_to_string(&self.events).unwrap_or_default();
        // The last line may be half written.
        let complete = text.rfind('\n').map_or("", |end| &text[..end]);
        let events: Result<Vec<Value>, _> = complete.lines().skip(from).map(serde_json::from_str).collect();
        Ok(events?.into_iter().filter(|event| event["client"] == client).collect())
    }

    fn position(&self) -> usize {
        let text = std::fs::read_to_string(&self.events).unwrap_or_default();
        text.matches('\n').count()
    }

    /// Waits until a client names the master on this HTTP port, and returns the name of its node.
    fn wait_for_leader(&self, client: usize, port: u16, from: usize) -> Result<String> {
        wait_for(&format!("client {client} names {port}"), PATIENCE, || {
            let events = self.events(client, from)?;
            let last = events.iter().rev().find(|event| event["event"] == "leader");
            let Some(leader) = last else { return Ok(None) };
            ensure!(leader["port"] == port, "it names {leader}");
            ensure!(leader["count"] == 1 && leader["owner"] != 0, "{leader}");
            Ok(leader["name"].as_str().map(str::to_owned))
        })
    }

    fn wait_for_connection(&self, client: usize, from: usize) -> Result<()> {
        wait_until(&format!("client {client} is connected again"), PATIENCE, || {
            let events = self.events(client, from)?;
            Ok(events.iter().any(|event| event["state"] == "CONNECTED"))
        })
    }

    /// The one watch that a leader change may fire at a client which stays connected. A master that hears of no quorum for too long, as
    /// on a machine with too much to do, ends its sessions instead: then the client has looked again when it was back.
    fn check_one_event(&self, client: usize, from: usize) -> Result<()> {
        let events = self.events(client, from)?;
        let was_connected = !events.iter().any(|event| event["state"] == "SUSPENDED");
        let watches: Vec<_> = events.iter().filter(|event| event["event"] == "watch").collect();
        match watches[..] {
            [watch] => ensure!(watch["type"] == "CHILD" && watch["path"] == "/mesos", "{watch}"),
            [] if !was_connected => {}
            _ => bail!("client {client} heard {events:?}"),
        }
        Ok(())
    }
}

/// The real command-line client on one master, for as long as its input is open.
struct CommandLine(Node);

impl CommandLine {
    fn start(cluster: &Cluster, index: usize) -> Result<Self> {
        ensure!(
            Path::new(ZOOKEEPER_CLIENT).exists(),
            "{ZOOKEEPER_CLIENT} does not exist: apt-get install zookeeper"
        );
        let arguments = vec!["-server".to_owned(), format!("127.0.0.1:{}", cluster.zk_port(index))];
        let log = cluster.folder().join("zkCli.log");
        let mut node = Node::new("zkCli", ZOOKEEPER_CLIENT, arguments, log);
        node.start()?;
        Ok(CommandLine(node))
    }

    fn say(&mut self, line: &str) -> Result<()> {
        Ok(writeln!(self.0.stdin()?, "{line}")?)
    }

    fn wait_for(&self, text: &str) -> Result<()> {
        wait_until(&format!("the ZooKeeper client says '{text}'"), PATIENCE, || {
            Ok(self.0.log_text().contains(text))
        })
    }
}

/// What a master answers to a word of four letters.
fn word(port: u16, word: &str) -> Result<String> {
    let (answer, _) = http::raw(port, word.as_bytes(), Duration::from_secs(5))?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// Runs a command on the cluster that the directory names.
fn run_task(cluster: &Cluster) -> Result<()> {
    let run = Command::new(binary()?)
        .args(["run", &format!("--master={}", cluster.directory()), "--command=true"])
        .output()
        .context("cannot start mesoraft")?;
    ensure!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    Ok(())
}

#[test]
#[ignore = "needs Python and ZooKeeper's client"]
fn clients_given_a_zookeeper_url_follow_the_leader() -> Result<()> {
    let mut cluster = Cluster::builder().agents(1).detection().start()?;
    let watchers = Watchers::start(&cluster)?;
    let directory = cluster.directory();
    let mut framework =
        Framework::start_with(&cluster, &directory, "durable", &["--long=4", "--agents=1", "--shorts"])?;
    framework.wait_for_running(4)?;

    let mut leader = cluster.wait_for_leader()?;
    let names: Vec<String> = (0..=Watchers::ALL)
        .map(|client| watchers.wait_for_leader(client, cluster.port(leader), 0))
        .collect::<Result<_>>()?;
    ensure!(names.iter().all(|name| *name == names[0]), "{names:?}");
    let refusals = watchers
        .events(0, 0)?
        .into_iter()
        .find(|event| event["event"] == "refusals");
    let refusals = refusals.context("no refusals")?;
    for (question, expected) in [
        ("create", "NoAuthError"),
        ("set", "NoAuthError"),
        ("delete", "NoAuthError"),
        ("transaction", "NoAuthError"),
        ("exists", "None"),
        ("sync", "/mesos"),
        ("version", "3"),
    ] {
        ensure!(refusals[question] == expected, "{question}: {refusals}");
    }
    let mut command_line = CommandLine::start(&cluster, (leader + 1) % 3)?;
    command_line.say("ls -w /mesos")?;
    command_line.wait_for(&format!("[{}]", names[0]))?;
    command_line.say("addWatch -m PERSISTENT /mesos")?;
    command_line.say("create /mesos/mine")?;
    command_line.wait_for("Insufficient permission")?;

    // The leader is killed, then its successor hands over by plan.
    for is_kill in [true, false] {
        // Its client knows no other master, so it has to be one that stays.
        let observer = (leader + 1) % 3;
        let from = watchers.position();
        if is_kill {
            cluster.masters[leader].kill9()?;
        } else {
            cluster.terminate_master(leader)?;
        }
        let next = cluster.wait_for_other_leader(leader)?;
        let name = watchers.wait_for_leader(observer, cluster.port(next), from)?;
        ensure!(name > names[0], "{name} comes after {}", names[0]);
        ensure!(
            watchers.wait_for_leader(Watchers::ALL, cluster.port(next), from)? == name,
            "they disagree"
        );
        watchers.check_one_event(observer, from)?;
        cluster.wait_for_agents(1)?;
        framework.wait_for_progress(3)?;
        run_task(&cluster)?;
        let back = watchers.position();
        cluster.masters[leader].start()?;
        cluster.wait_until_follows(leader)?;
        // The client of this master alone is back, and names the same node: it may have heard of it before its master went.
        watchers.wait_for_connection(leader, back)?;
        ensure!(
            watchers.wait_for_leader(leader, cluster.port(next), from)? == name,
            "they disagree"
        );
        leader = next;
    }
    command_line.wait_for("WatchedEvent state:SyncConnected type:NodeChildrenChanged path:/mesos")?;
    framework.wind_down()?;
    framework.check()?;

    // One master of three: it knows the last leader, and must not name it any more.
    let left = (leader + 1) % 3;
    let from = watchers.position();
    for other in (0..3).filter(|index| *index != left) {
        cluster.masters[other].kill9()?;
    }
    wait_until("the client of the last master has lost it", PATIENCE, || {
        let events = watchers.events(left, from)?;
        Ok(events.iter().any(|event| event["state"] == "SUSPENDED"))
    })?;
    ensure!(
        word(cluster.zk_port(left), "ruok")? == "imok",
        "it does not say that it lives"
    );
    let status = word(cluster.zk_port(left), "srvr")?;
    ensure!(status.contains("not currently serving"), "{status}");
    for other in (0..3).filter(|index| *index != left) {
        cluster.masters[other].start()?;
    }
    let leader = cluster.wait_for_leader()?;
    watchers.wait_for_leader(left, cluster.port(leader), 0)?;
    let metrics = http::get(cluster.port(left), "/metrics/snapshot", http::TIMEOUT)?.json()?;
    ensure!(metrics["detection/refused_no_leader"].as_f64() > Some(0.0), "{metrics}");
    drop(command_line);
    drop(watchers.node);
    cluster.passed()
}

//! The unmodified test suites of kazoo, ZooKeeper and Curator. The adapters are in `tests/zookeeper`.
//!
//! A test may fail on the masters only if it also fails on three ZooKeeper servers in the same harness, or is one of
//! [`COUNT_ALL_NODES`].

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::network;
use cluster_tests::node::Node;
use cluster_tests::wait::wait_for;
use cluster_tests::zookeeper::{self, SMALL_JVM, SUPERUSER, Servers, System};

/// The longest run of one process of a suite.
const RUN_TIMEOUT: Duration = Duration::from_secs(35 * 60);

/// Other event loops, features that the store rejects, and TLS with certificates from kazoo's own harness.
const KAZOO_SELECTION: &str =
    "not sasl and not gevent and not eventlet and not TestSSLClient and not TestReconfig and not TestReadOnlyMode";

/// Tests that count the nodes of the whole tree. They fail, because the masters add the leader's node and its parent.
const COUNT_ALL_NODES: [&str; 3] = [
    "testGetAllChildrenNumberSync",
    "testGetAllChildrenNumberAsync",
    "testListRootPathSuccess",
];

#[derive(Clone, Copy)]
enum Runner {
    Pytest,
    JUnit,
}

#[derive(PartialEq)]
enum Outcome {
    Passed,
    Skipped,
    Failed(String),
}

/// The outcomes by test id. An id is also a selector.
type Outcomes = BTreeMap<String, Outcome>;

struct Suite {
    name: &'static str,
    runner: Runner,
    /// Processes at a time, each with servers of its own. Most tests sleep most of the time.
    shards: usize,
    /// Catches a broken harness, in which tests would fail on both systems.
    passed_min: usize,
}

impl Suite {
    fn judge(&self, selectors: &[impl AsRef<str> + Sync]) -> Result<()> {
        let (name, system) = (self.name, crate::zookeeper_clients::system_under_test());
        let mut outcomes = self.run(system, selectors, self.shards, "first")?;
        for id in failed(&outcomes) {
            if COUNT_ALL_NODES.iter().any(|test| id.contains(test)) {
                println!("{name}: known failure, because it counts the leader's node: {id}");
                outcomes.remove(&id);
            }
        }
        self.retry(system, &mut outcomes, "second")?;
        let reference = self.run(System::ZooKeeper, &failed(&outcomes), 1, "reference")?;
        let excused = failed(&reference);
        for id in &excused {
            println!("{name}: fails on ZooKeeper too: {id}");
            outcomes.remove(id);
        }
        self.retry(system, &mut outcomes, "third")?;
        let count = |wanted| outcomes.values().filter(|outcome| **outcome == wanted).count();
        let (passed, skipped) = (count(Outcome::Passed), count(Outcome::Skipped));
        println!(
            "{name} on {system:?}: {passed} pass, {skipped} are skipped, {} fail on ZooKeeper too",
            excused.len()
        );
        for (id, outcome) in &outcomes {
            if let Outcome::Failed(reason) = outcome {
                println!("{name}: FAILED {id}: {reason}");
            }
        }
        let logs = self.logs().display().to_string();
        ensure!(
            failed(&outcomes).is_empty(),
            "tests fail that pass on ZooKeeper; see {logs}"
        );
        ensure!(
            passed >= self.passed_min,
            "fewer than {} tests pass; see {logs}",
            self.passed_min
        );
        Ok(())
    }

    /// Runs the failed tests again. Some need a server that has never been used, and many sleep and then assert.
    fn retry(&self, system: System, outcomes: &mut Outcomes, round: &str) -> Result<()> {
        let ids = failed(outcomes);
        let retried = self.run(system, &ids, self.shards, round)?;
        for id in ids.iter().filter(|id| retried.get(*id) == Some(&Outcome::Passed)) {
            println!("{}: passed only at the {round} attempt: {id}", self.name);
        }
        outcomes.extend(retried);
        Ok(())
    }

    fn logs(&self) -> PathBuf {
        Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join("zookeeper-suites")
            .join(self.name)
    }

    fn run(
        &self,
        system: System,
        selectors: &[impl AsRef<str> + Sync],
        shards: usize,
        round: &str,
    ) -> Result<Outcomes> {
        std::thread::scope(|scope| {
            let spawn = |shard| {
                let share: Vec<&str> = selectors
                    .iter()
                    .skip(shard)
                    .step_by(shards)
                    .map(AsRef::as_ref)
                    .collect();
                scope.spawn(move || self.run_shard(system, &share, &self.logs().join(format!("{round}-{shard}"))))
            };
            let threads: Vec<_> = (0..shards.min(selectors.len())).map(spawn).collect();
            let mut outcomes = Outcomes::new();
            for thread in threads {
                outcomes.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(outcomes)
        })
    }

    fn run_shard(&self, system: System, selectors: &[&str], folder: &Path) -> Result<Outcomes> {
        // The suites listen on fixed ports, and connect to addresses at which they expect nothing.
        network::enter_new()?;
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
        fs::create_dir_all(folder)?;
        let mut servers = Servers::start(system)?;
        let control = TcpListener::bind("127.0.0.1:0")?;
        control.set_nonblocking(true)?;
        let process = match self.runner {
            Runner::Pytest => pytest(folder, selectors)?
                .env("PORTS", servers.ports().map(|port| port.to_string()).join(","))
                .env("CONTROL_PORT", control.local_addr()?.port().to_string()),
            Runner::JUnit => {
                // These tests expect a single server. A follower is the harder case.
                let follower = (servers.wait_for_leader()? + 1) % 3;
                let main = [
                    "-ea",
                    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
                    "mesoraft.RunTests",
                ];
                zookeeper::java("suites", folder, "suite", &SMALL_JVM, &[&main, selectors].concat())?
                    .env("SERVER_PORT", servers.ports()[follower].to_string())
                    .env("SUPERUSER", SUPERUSER)
            }
        };
        let results = folder.join("results.tsv");
        let mut process = process.env("RESULTS", results.display().to_string());
        process.start()?;
        let status = wait_for("the suite ends", RUN_TIMEOUT, || match serve(&control, &mut servers) {
            Ok(()) => Ok(Some(Ok(process.wait_for_exit(Duration::ZERO)?))),
            Err(error) => Ok(Some(Err(error))),
        })??;
        // pytest exits with 1 if tests have failed.
        let finished = status.success() || matches!((self.runner, status.code()), (Runner::Pytest, Some(1)));
        ensure!(finished, "{status}; see {}", process.log().display());
        for node in servers.nodes() {
            fs::copy(node.log(), folder.join(format!("{}.log", node.name())))?;
        }
        servers.passed()?;
        read_outcomes(&results).with_context(|| format!("cannot read {}", results.display()))
    }
}

fn pytest(folder: &Path, selectors: &[&str]) -> Result<Node> {
    let installation = zookeeper::installed("kazoo")?.canonicalize()?;
    let root = format!("--rootdir={}", installation.display());
    let plugins = ["-B", "-m", "pytest", "-p", "external_servers", "-p", "no:cacheprovider"];
    let options = [&root, "--timeout=180", "-k", KAZOO_SELECTION, "--pyargs"];
    let words = [&plugins[..], &options, selectors]
        .concat()
        .into_iter()
        .map(str::to_owned)
        .collect();
    Ok(Node::new(
        "pytest",
        installation.join("bin/python"),
        words,
        folder.join("suite.log"),
    )
    .env("PYTHONPATH", zookeeper::sources("kazoo").display().to_string())
    .env("ZOOKEEPER_VERSION", "3.10.0"))
}

/// Carries out a waiting request of the suite to stop or start a server.
fn serve(control: &TcpListener, servers: &mut Servers) -> Result<()> {
    let mut stream = match control.accept() {
        Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
        accepted => accepted?.0,
    };
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line)?;
    match line.trim().split_once(' ') {
        Some(("stop", index)) => servers.nodes()[index.parse::<usize>()?].kill9()?,
        Some(("start", index)) => servers.restart(index.parse()?)?,
        _ => bail!("unknown request {line:?}"),
    }
    Ok(stream.write_all(b"done")?)
}

fn read_outcomes(file: &Path) -> Result<Outcomes> {
    let outcome = |line: &str| match line.splitn(3, '\t').collect::<Vec<_>>()[..] {
        ["passed", id, _] => Ok((id.to_owned(), Outcome::Passed)),
        ["skipped", id, _] => Ok((id.to_owned(), Outcome::Skipped)),
        ["failed", id, reason] => Ok((id.to_owned(), Outcome::Failed(reason.to_owned()))),
        _ => bail!("malformed line {line:?}"),
    };
    fs::read_to_string(file)?.lines().map(outcome).collect()
}

fn failed(outcomes: &Outcomes) -> Vec<String> {
    let failed = outcomes
        .iter()
        .filter(|(_, outcome)| matches!(outcome, Outcome::Failed(_)));
    failed.map(|(id, _)| id.clone()).collect()
}

/// The classes in a list of `tests/zookeeper/suites`.
fn classes(list: &str) -> Result<Vec<String>> {
    let text = fs::read_to_string(zookeeper::sources("suites").join(list))?;
    Ok(text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(str::to_owned)
        .collect())
}

#[test]
#[ignore = "needs root, Python, Java and Maven"]
fn kazoos_client_tests_pass() -> Result<()> {
    Suite {
        name: "kazoo-client",
        runner: Runner::Pytest,
        shards: 1,
        passed_min: 113,
    }
    .judge(&[
        "kazoo.tests.test_client",
        "kazoo.tests.test_counter",
        "kazoo.tests.test_party",
    ])
}

#[test]
#[ignore = "long: cargo xtask zookeeper"]
fn soak_kazoos_tests_pass() -> Result<()> {
    Suite {
        name: "kazoo",
        runner: Runner::Pytest,
        shards: 1,
        passed_min: 307,
    }
    .judge(&["kazoo.tests"])
}

#[test]
#[ignore = "needs root, Java and Maven"]
fn a_sample_of_zookeepers_and_curators_tests_passes() -> Result<()> {
    Suite {
        name: "sample",
        runner: Runner::JUnit,
        shards: 1,
        passed_min: 75,
    }
    .judge(&classes("sample.txt")?)
}

#[test]
#[ignore = "long: cargo xtask zookeeper"]
fn soak_zookeepers_tests_pass() -> Result<()> {
    Suite {
        name: "zookeeper",
        runner: Runner::JUnit,
        shards: 1,
        passed_min: 345,
    }
    .judge(&classes("zookeeper.txt")?)
}

#[test]
#[ignore = "long: cargo xtask zookeeper"]
fn soak_curators_tests_pass() -> Result<()> {
    Suite {
        name: "curator",
        runner: Runner::JUnit,
        shards: 4,
        passed_min: 265,
    }
    .judge(&classes("curator.txt")?)
}

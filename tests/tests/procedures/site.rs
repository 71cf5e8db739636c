//! The machines of the manual, in a private network that has the pages' addresses, ports and host names.
//!
//! | stand-in | for |
//! | --- | --- |
//! | a [`Machine`] | a server with the package |
//! | `systemd.py` | systemd, which the `install` tests run |
//! | one current directory for all commands | copying a file to another machine |

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::node::Node;
use cluster_tests::page::section;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use cluster_tests::{network, processes};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::procedures::coverage::{self, Test};
use crate::procedures::framework::Framework;
use crate::procedures::machine::{self, Machine};

pub(crate) const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
pub(crate) const AGENTS: [&str; 2] = ["web-7", "web-8"];
pub(crate) const MASTER_LIST: &str = "10.0.0.1:5050,10.0.0.2:5050,10.0.0.3:5050";
/// The machine on which commands are typed, unless a page names another.
pub(crate) const LAPTOP: &str = "laptop";
/// A machine is created at its first use. One that is not listed here is named by its address.
const HOSTS: [(&str, &str); 12] = [
    ("m1", "10.0.0.1"),
    ("m2", "10.0.0.2"),
    ("m3", "10.0.0.3"),
    ("m4", "10.0.0.4"),
    ("m5", "10.0.0.5"),
    ("m6", "10.0.0.6"),
    ("web-7", "10.0.1.1"),
    ("web-8", "10.0.1.2"),
    ("manager", "10.0.2.1"),
    ("gateway", "10.0.5.1"),
    (LAPTOP, "10.0.8.1"),
    ("OLD", "10.0.9.1"),
];
/// Of the test itself, and so of its frameworks.
const OWN_ADDRESS: &str = "10.0.7.1";
/// Of one block of commands. `join` may wait for the former holder of an address.
const COMMAND_TIMEOUT: &str = "180";

/// The tasks on a machine that have to survive a procedure. The others have to end.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kept {
    All,
    Checkpointed,
    Nothing,
}

pub(crate) struct Site {
    folder: PathBuf,
    /// Commands that keep running without systemd, each with its command line.
    processes: BTreeMap<String, (Node, String)>,
    machines: RefCell<BTreeMap<String, Machine>>,
    /// Sets only the required fields, so it has no checkpointing and no failover timeout.
    pub(crate) defaults: Framework,
    pub(crate) checkpointing: Framework,
    /// The task of each of the two on an agent.
    residents: BTreeMap<String, [String; 2]>,
    launches: usize,
}

/// Runs a test on a thread of its own, because it changes the thread's network.
pub(crate) fn run(test: Test, steps: fn(&mut Site) -> Result<()>) -> Result<()> {
    let thread = std::thread::spawn(move || {
        let folder = tempfile::Builder::new().prefix("mesoraft-test-").tempdir()?.keep();
        let outcome = Site::new(&folder).and_then(|mut site| steps(&mut site));
        let outcome = outcome
            .and_then(|()| check_logs(&folder))
            .and_then(|()| coverage::check(test));
        outcome.with_context(|| format!("logs and data are kept in {}", folder.display()))?;
        Ok(fs::remove_dir_all(folder)?)
    });
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn check_logs(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder.join("logs"))? {
        let log = entry?.path();
        let has_panic = String::from_utf8_lossy(&fs::read(&log)?).contains("panicked at");
        ensure!(!has_panic, "{} has a panic", log.display());
    }
    Ok(())
}

pub(crate) fn address(host: &str) -> &str {
    HOSTS.iter().find(|it| it.0 == host).map_or(host, |it| it.1)
}

impl Site {
    fn new(folder: &Path) -> Result<Self> {
        network::enter_new()?;
        machine::create_switch(OWN_ADDRESS)?;
        for directory in ["logs", "shared", "traces"] {
            fs::create_dir(folder.join(directory))?;
        }
        let hosts = HOSTS.map(|(name, address)| format!("{address} {name}\n")).concat();
        fs::write(
            folder.join("hosts"),
            format!("127.0.0.1 localhost\n{OWN_ADDRESS} zk1 zk2\n{hosts}"),
        )?;
        let traces = folder.join("traces");
        let checkpointing = json!({
            "user": "root", "name": "checkpointing", "role": "web", "checkpoint": true, "failover_timeout": 604_800.0,
            "capabilities": [{"type": "PARTITION_AWARE"}],
        });
        Ok(Site {
            folder: folder.to_owned(),
            processes: BTreeMap::new(),
            machines: RefCell::default(),
            defaults: Framework::new(json!({"user": "root", "name": "defaults"}), &traces),
            checkpointing: Framework::new(checkpointing, &traces),
            residents: BTreeMap::new(),
            launches: 0,
        })
    }

    pub(crate) fn machine(&self, host: &str) -> Result<RefMut<'_, Machine>> {
        let mut machines = self.machines.borrow_mut();
        if !machines.contains_key(host) {
            machines.insert(host.to_owned(), Machine::new(&self.folder, host, address(host))?);
        }
        let found = RefMut::filter_map(machines, |it| it.get_mut(host));
        found.ok().context("no such machine")
    }

    /// Of a file in the directory in which commands run.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.join("shared").join(name)
    }

    /// A further framework, for procedures that remove one. It is not started.
    pub(crate) fn new_framework(&self, name: &str) -> Framework {
        let info = json!({"user": "root", "name": name, "checkpoint": true, "failover_timeout": 604_800.0});
        Framework::new(info, &self.folder.join("traces"))
    }

    /// Restarts the schedulers of both frameworks with another list of masters.
    pub(crate) fn restart_frameworks(&self, masters: &str) {
        self.defaults.restart(masters);
        self.checkpointing.restart(masters);
    }

    pub(crate) fn shell(&self, host: &str, commands: &str) -> Result<Command> {
        let mut shell = Command::new("timeout");
        shell.args(["--foreground", COMMAND_TIMEOUT, "nsenter"]);
        shell.args(self.machine(host)?.shell(commands));
        Ok(shell)
    }

    /// Types commands on a machine. Returns their exit code, and their output followed by their errors.
    pub(crate) fn attempt_on(&self, host: &str, commands: &str) -> Result<(Option<i32>, String)> {
        // Files, because a command that outlives the timeout would keep a pipe open.
        let files = [tempfile::NamedTempFile::new()?, tempfile::NamedTempFile::new()?];
        let mut shell = self.shell(host, commands)?;
        shell.stdin(std::process::Stdio::null());
        let status = shell.stdout(files[0].reopen()?).stderr(files[1].reopen()?).status()?;
        let text = String::from_utf8_lossy(&[fs::read(&files[0])?, fs::read(&files[1])?].concat()).into_owned();
        println!("{host}$ {commands}\n{text}");
        Ok((status.code(), text))
    }

    pub(crate) fn run_on(&self, host: &str, commands: &str) -> Result<String> {
        self.expect_on(host, commands, "")
    }

    pub(crate) fn run(&self, commands: &str) -> Result<String> {
        self.run_on(LAPTOP, commands)
    }

    /// The commands have to succeed and print `wanted`.
    pub(crate) fn expect_on(&self, host: &str, commands: &str, wanted: &str) -> Result<String> {
        let (code, text) = self.attempt_on(host, commands)?;
        ensure!(code == Some(0), "exit code {code:?} on {host} from: {commands}\n{text}");
        ensure!(text.contains(wanted), "no '{wanted}' from: {commands}\n{text}");
        Ok(text)
    }

    pub(crate) fn expect(&self, commands: &str, wanted: &str) -> Result<String> {
        self.expect_on(LAPTOP, commands, wanted)
    }

    /// The commands have to fail and print `wanted`.
    pub(crate) fn expect_failure(&self, commands: &str, wanted: &str) -> Result<String> {
        let (code, text) = self.attempt_on(LAPTOP, commands)?;
        ensure!(
            code != Some(0) && text.contains(wanted),
            "expected a failure with '{wanted}' from: {commands}\nexit code {code:?}: {text}"
        );
        Ok(text)
    }

    /// Repeats [`Site::expect_on`], where a page says to wait.
    pub(crate) fn wait_on(&self, host: &str, commands: &str, wanted: &str) -> Result<String> {
        wait_for_slowly("the page's condition", 2 * PATIENCE, || {
            self.expect_on(host, commands, wanted).map(Some)
        })
    }

    pub(crate) fn wait_for(&self, commands: &str, wanted: &str) -> Result<String> {
        self.wait_on(LAPTOP, commands, wanted)
    }

    pub(crate) fn wait_until_healthy(&self) -> Result<String> {
        self.wait_for(&section("masters.md", "Is it healthy?")?.block(0)?, "")
    }

    /// The machine of the leader.
    pub(crate) fn leader(&self) -> Result<&'static str> {
        let query = section("finding-the-leader.md", "Finding the leader")?.inline("mesoraft api")?;
        let response = self.wait_for(&query, "@")?;
        let leader = HOSTS.iter().find(|it| response.contains(&format!("@{}:5050", it.1)));
        Ok(leader.with_context(|| format!("no master in: {response}"))?.0)
    }

    /// Starts a command that keeps running: on the machine of that name, or else in a window of the laptop.
    pub(crate) fn start(&mut self, name: &str, command: &str) -> Result<()> {
        if let Some((node, _)) = self.processes.get_mut(name) {
            ensure!(!node.is_running(), "{name} is already running");
        }
        println!("{name}$ {command} &");
        let host = if address(name) == name { LAPTOP } else { name };
        let arguments = self.machine(host)?.shell(&format!("exec {command}"));
        let mut node = Node::new(name, "nsenter", arguments, self.folder.join("logs").join(name));
        node.start()?;
        self.processes.insert(name.to_owned(), (node, command.to_owned()));
        Ok(())
    }

    fn process(&mut self, name: &str) -> Result<&mut Node> {
        Ok(&mut self.processes.get_mut(name).context("no such process")?.0)
    }

    /// The command with which the process was last started.
    pub(crate) fn command(&self, name: &str) -> Result<String> {
        Ok(self.processes.get(name).context("no such process")?.1.clone())
    }

    pub(crate) fn start_again(&mut self, name: &str) -> Result<()> {
        self.start(name, &self.command(name)?)
    }

    pub(crate) fn stop(&mut self, name: &str) -> Result<()> {
        let status = self.process(name)?.terminate(PATIENCE)?;
        ensure!(status.success(), "{name} ended with {status} after SIGTERM");
        Ok(())
    }

    /// Restarts a process with another command.
    pub(crate) fn reconfigure(&mut self, name: &str, command: &str) -> Result<()> {
        self.stop(name)?;
        self.start(name, command)
    }

    pub(crate) fn signal(&mut self, name: &str, signal: Signal) -> Result<()> {
        processes::signal(self.process(name)?.pid().context("it is not running")?, signal)
    }

    pub(crate) fn wait_for_exit(&mut self, name: &str) -> Result<ExitStatus> {
        self.process(name)?.wait_for_exit(PATIENCE)
    }

    /// Waits until a process, or a service of this machine, has printed `wanted` so many times.
    pub(crate) fn wait_for_lines(&self, name: &str, wanted: &str, count: usize) -> Result<()> {
        wait_until(&format!("{name} prints '{wanted}'"), PATIENCE, || {
            Ok(self.count_lines(name, wanted)? >= count)
        })
    }

    pub(crate) fn count_lines(&self, name: &str, wanted: &str) -> Result<usize> {
        let log = fs::read(self.folder.join("logs").join(name))?;
        Ok(String::from_utf8_lossy(&log).matches(wanted).count())
    }

    pub(crate) fn wait_for_log(&self, name: &str, wanted: &str) -> Result<()> {
        self.wait_for_lines(name, wanted, 1)
    }

    /// Kills the services and all tasks of a machine.
    pub(crate) fn power_off(&self, host: &str) -> Result<()> {
        println!("{host} loses power");
        self.machine(host)?.power_off()
    }

    /// Starts the enabled services.
    pub(crate) fn power_on(&self, host: &str) -> Result<()> {
        self.run_on(host, "systemctl default").map(drop)
    }

    /// Replaces a machine with a new one at the same address. Returns the directory with the old one's `etc` and `var`.
    pub(crate) fn discard(&self, host: &str) -> Result<String> {
        println!("{host} is discarded");
        self.machines.borrow_mut().remove(host);
        let old = tempfile::tempdir_in(&self.folder)?.keep();
        fs::rename(self.folder.join(host), &old)?;
        Ok(old.display().to_string())
    }

    fn frameworks(&self) -> [&Framework; 2] {
        [&self.defaults, &self.checkpointing]
    }

    /// Waits until the frameworks know that the tasks which a procedure does not keep have ended, and they have.
    pub(crate) fn expect_tasks(&self, hosts: &[&str], kept: Kept) -> Result<Vec<(&Framework, &String)>> {
        let is_kept = [kept == Kept::All, kept != Kept::Nothing];
        let mut running = Vec::new();
        for tasks in hosts.iter().filter_map(|host| self.residents.get(*host)) {
            for ((framework, task), is_kept) in self.frameworks().into_iter().zip(tasks).zip(is_kept) {
                if is_kept {
                    framework.expect_running(task)?;
                    running.push((framework, task));
                } else {
                    framework.expect_ended(task)?;
                }
            }
        }
        Ok(running)
    }

    /// The end of every procedure: both frameworks run a new task on each machine, and can kill those that were kept.
    pub(crate) fn relaunch(&mut self, hosts: &[&str], kept: Kept) -> Result<()> {
        self.launches += 1;
        let ids = |host: &&str| ["defaults", "checkpointing"].map(|name| format!("{name}.{host}.{}", self.launches));
        let new: BTreeMap<_, _> = hosts.iter().map(|host| (host.to_string(), ids(host))).collect();
        println!("launching {new:?}");
        let launches = || {
            let on = |(host, tasks)| self.frameworks().into_iter().zip(tasks).map(move |it| (host, it));
            new.iter().flat_map(on)
        };
        self.expect_tasks(hosts, kept)?;
        launches().try_for_each(|(host, (framework, task)): (&String, (_, &String))| framework.launch(task, host))?;
        launches().try_for_each(|(_, (framework, task))| framework.expect_running(task))?;
        for (framework, task) in self.expect_tasks(hosts, kept)? {
            framework.kill(task)?;
        }
        self.residents.extend(new);
        Ok(())
    }
}

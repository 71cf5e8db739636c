//! The machines of the manual, in a private network that has the pages' addresses, ports and host names.
//!
//! | stand-in | for |
//! | --- | --- |
//! | a directory for each machine | its `/var` |
//! | one current directory for all commands | copying a file to another machine |
//! | [`Site::start`], [`Site::stop`] and [`Site::systemctl`] | systemd, which the `install` tests run |
//! | `MESOS_HOSTNAME` | an agent's host name |
//! | longer Raft timers, as in all cluster tests | dedicated cores |

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::cluster::{PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use cluster_tests::{network, processes};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::procedures::coverage::{self, Test};
use crate::procedures::framework::Framework;
use crate::procedures::page::{edit, section};

pub(crate) const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
pub(crate) const AGENTS: [&str; 2] = ["web-7", "web-8"];
pub(crate) const MASTER_LIST: &str = "10.0.0.1:5050,10.0.0.2:5050,10.0.0.3:5050";
pub(crate) const RAFT_LIST: &str = "10.0.0.1:5150,10.0.0.2:5150,10.0.0.3:5150";
/// The machine on which commands are typed, unless a page names another.
const WORKSTATION: &str = "workstation";
const HOSTS: &str = "127.0.0.1 localhost zk1\n127.0.0.2 zk2\n10.0.0.1 m1\n10.0.0.2 m2\n10.0.0.3 m3\n\
                     10.0.1.1 web-7\n10.0.1.2 web-8\n10.0.9.1 OLD\n";
const RAFT_TIMERS: [(&str, &str); 3] = [
    ("MESOS_RAFT_HEARTBEAT", "250ms"),
    ("MESOS_RAFT_ELECTION_MIN", "1secs"),
    ("MESOS_RAFT_ELECTION_MAX", "2secs"),
];

/// The tasks on a machine that have to survive a procedure. The others have to end.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kept {
    All,
    Checkpointed,
    Nothing,
}

pub(crate) struct Site {
    folder: PathBuf,
    /// The process of each machine, and its command.
    services: BTreeMap<String, (Node, String)>,
    /// The environment of services, from their next start.
    pub(crate) environment: BTreeMap<&'static str, &'static str>,
    /// Sets only the required fields, so it has no checkpointing and no failover timeout.
    pub(crate) defaults: Framework,
    pub(crate) checkpointing: Framework,
    /// The task of each of the two on a machine.
    residents: BTreeMap<String, [String; 2]>,
    launches: usize,
}

/// Runs a test on a thread of its own, because it changes the thread's namespaces.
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

/// The command for master 1, with the node id and address of another.
pub(crate) fn as_master(command: &str, number: usize) -> Result<String> {
    let command = edit(command, "--node_id=1 ", &format!("--node_id={number} "))?;
    edit(&command, "--ip=10.0.0.1 ", &format!("--ip=10.0.0.{number} "))
}

impl Site {
    fn new(folder: &Path) -> Result<Self> {
        // All of 10.0.0.0/16 is local to a loopback device that has this prefix.
        network::enter_own("10.0.0.1/16")?;
        for directory in ["bin", "home", "logs", "traces"] {
            fs::create_dir(folder.join(directory))?;
        }
        std::os::unix::fs::symlink(binary()?.canonicalize()?, folder.join("bin/mesoraft"))?;
        fs::write(folder.join("hosts"), HOSTS)?;
        unshare(CloneFlags::CLONE_NEWNS)?;
        let none = None::<&str>;
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
        mount(Some(&folder.join("hosts")), "/etc/hosts", none, MsFlags::MS_BIND, none)?;
        let traces = folder.join("traces");
        let checkpointing = json!({
            "user": "root", "name": "checkpointing", "role": "web", "checkpoint": true, "failover_timeout": 604_800.0,
            "capabilities": [{"type": "PARTITION_AWARE"}],
        });
        Ok(Site {
            folder: folder.to_owned(),
            services: BTreeMap::new(),
            environment: RAFT_TIMERS.into(),
            defaults: Framework::start(json!({"user": "root", "name": "defaults"}), MASTER_LIST, &traces),
            checkpointing: Framework::start(checkpointing, MASTER_LIST, &traces),
            residents: BTreeMap::new(),
            launches: 0,
        })
    }

    /// Starts three masters and two agents as the manual says, and a task of each framework on each agent.
    pub(crate) fn start_cluster(&mut self) -> Result<()> {
        self.start_masters(&section("masters.md", "Start three masters")?.block(0)?)?;
        self.start_agents(&section("agents.md", "Start an agent")?.block(0)?)
    }

    /// Starts master 1 with this command, and the other two with their own `--node_id` and `--ip`.
    pub(crate) fn start_masters(&mut self, command: &str) -> Result<()> {
        for (number, host) in (1..).zip(MASTERS) {
            self.start(host, &as_master(command, number)?)?;
        }
        self.wait_until_healthy().map(drop)
    }

    pub(crate) fn start_agents(&mut self, command: &str) -> Result<()> {
        self.start("web-7", command)?;
        self.start("web-8", &edit(command, "--ip=10.0.1.1", "--ip=10.0.1.2")?)?;
        self.relaunch(&AGENTS, Kept::All)
    }

    /// A further framework, for procedures that remove one.
    pub(crate) fn framework(&self, name: &str) -> Framework {
        let info = json!({"user": "root", "name": name, "checkpoint": true, "failover_timeout": 604_800.0});
        Framework::start(info, MASTER_LIST, &self.folder.join("traces"))
    }

    /// Restarts the schedulers of both frameworks with another list of masters.
    pub(crate) fn restart_frameworks(&self, masters: &str) {
        self.defaults.restart(masters);
        self.checkpointing.restart(masters);
    }

    /// The script as it runs on a machine.
    fn script(&self, host: &str, commands: &str) -> Result<String> {
        let (folder, root) = (self.folder.display(), self.folder.join(host));
        for directory in ["var/lib", "var/backups"] {
            fs::create_dir_all(root.join(directory))?;
        }
        let commands = commands.replace("/var/", &format!("{}/var/", root.display()));
        Ok(format!(
            "set -eo pipefail; cd {folder}/home; export HOME=$PWD XDG_CONFIG_HOME=$PWD PATH={folder}/bin:$PATH\n{commands}"
        ))
    }

    /// An operator's shell, in which the masters are set as tasks.md assumes. A proxy would not know the private network.
    pub(crate) fn shell(&self, host: &str, commands: &str) -> Result<Command> {
        let mut shell = Command::new("timeout");
        shell.args(["--foreground", &PATIENCE.as_secs().to_string(), "bash", "-c"]);
        shell.arg(self.script(host, commands)?);
        shell.envs([
            ("MESOS_MASTER", MASTER_LIST),
            ("MESOS_RAFT", RAFT_LIST),
            ("no_proxy", "*"),
        ]);
        Ok(shell)
    }

    /// Types commands on a machine. Returns their exit code, and their output followed by their errors.
    pub(crate) fn attempt_on(&self, host: &str, commands: &str) -> Result<(Option<i32>, String)> {
        let output = self.shell(host, commands)?.output()?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        println!("{host}$ {commands}\n{text}");
        Ok((output.status.code(), text))
    }

    pub(crate) fn run_on(&self, host: &str, commands: &str) -> Result<String> {
        let (code, text) = self.attempt_on(host, commands)?;
        ensure!(code == Some(0), "exit code {code:?} from: {commands}\n{text}");
        Ok(text)
    }

    pub(crate) fn run(&self, commands: &str) -> Result<String> {
        self.run_on(WORKSTATION, commands)
    }

    /// The commands have to succeed and print `wanted`.
    pub(crate) fn expect(&self, commands: &str, wanted: &str) -> Result<String> {
        let text = self.run(commands)?;
        ensure!(text.contains(wanted), "no '{wanted}' from: {commands}\n{text}");
        Ok(text)
    }

    /// The commands have to fail and print `wanted`.
    pub(crate) fn expect_failure(&self, commands: &str, wanted: &str) -> Result<String> {
        let (code, text) = self.attempt_on(WORKSTATION, commands)?;
        ensure!(
            code != Some(0) && text.contains(wanted),
            "expected a failure with '{wanted}' from: {commands}\nexit code {code:?}: {text}"
        );
        Ok(text)
    }

    /// Repeats [`Site::expect`], where a page says to wait.
    pub(crate) fn wait_for(&self, commands: &str, wanted: &str) -> Result<String> {
        wait_for_slowly("the page's condition", PATIENCE, || {
            self.expect(commands, wanted).map(Some)
        })
    }

    pub(crate) fn wait_until_healthy(&self) -> Result<String> {
        self.wait_for(&section("masters.md", "Is it healthy?")?.block(0)?, "")
    }

    /// The machine of the leader, among [`MASTERS`].
    pub(crate) fn leader(&self) -> Result<&'static str> {
        let query = section("finding-the-leader.md", "Finding the leader")?.inline("curl")?;
        let response = self.wait_for(&query, "307")?;
        let is_named = |number, host| {
            response.contains(&format!("//{host}:5050")) || response.contains(&format!("//10.0.0.{number}:5050"))
        };
        let leader = (1..).zip(MASTERS).find(|(number, host)| is_named(*number, *host));
        Ok(leader.with_context(|| format!("no master in: {response}"))?.1)
    }

    /// Starts a command that keeps running, as the machine's only service.
    pub(crate) fn start(&mut self, host: &str, command: &str) -> Result<()> {
        if let Some((node, _)) = self.services.get_mut(host) {
            ensure!(!node.is_running(), "{host} is already running");
        }
        println!("{host}$ {command} &");
        let script = self.script(host, &format!("exec {command}"))?;
        let log = self.folder.join("logs").join(host);
        let mut node = Node::new(host, "bash", vec!["-c".to_owned(), script], log).env("no_proxy", "*");
        for (name, value) in &self.environment {
            node.set_env(name, value);
        }
        if command.starts_with("mesoraft agent ") {
            node.set_env("MESOS_HOSTNAME", host);
        }
        node.start()?;
        self.services.insert(host.to_owned(), (node, command.to_owned()));
        Ok(())
    }

    pub(crate) fn service(&mut self, host: &str) -> Result<&mut Node> {
        Ok(&mut self.services.get_mut(host).context("no such service")?.0)
    }

    /// The command with which the service was last started.
    pub(crate) fn command(&self, host: &str) -> Result<String> {
        Ok(self.services.get(host).context("no such service")?.1.clone())
    }

    /// Edits the service's settings, without a restart.
    pub(crate) fn set_command(&mut self, host: &str, command: &str) -> Result<()> {
        command.clone_into(&mut self.services.get_mut(host).context("no such service")?.1);
        Ok(())
    }

    pub(crate) fn start_again(&mut self, host: &str) -> Result<()> {
        self.start(host, &self.command(host)?)
    }

    pub(crate) fn stop(&mut self, host: &str) -> Result<()> {
        let status = self.service(host)?.terminate(PATIENCE)?;
        ensure!(status.success(), "{host} ended with {status} after SIGTERM");
        Ok(())
    }

    /// Restarts a service with another command.
    pub(crate) fn reconfigure(&mut self, host: &str, command: &str) -> Result<()> {
        self.stop(host)?;
        self.start(host, command)
    }

    pub(crate) fn signal(&mut self, host: &str, signal: Signal) -> Result<()> {
        processes::signal(self.service(host)?.pid().context("it is not running")?, signal)
    }

    pub(crate) fn systemctl(&mut self, host: &str, command: &str) -> Result<()> {
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["systemctl", "restart", ..] if self.service(host)?.is_running() => {
                self.reconfigure(host, &self.command(host)?)
            }
            ["systemctl", "start" | "restart", ..] => self.start_again(host),
            ["systemctl", "disable", "--now", ..] => self.stop(host),
            ["systemctl", "reload", ..] => self.signal(host, Signal::SIGHUP),
            _ => bail!("no stand-in for: {command}"),
        }
    }

    pub(crate) fn wait_for_exit(&mut self, host: &str) -> Result<ExitStatus> {
        self.service(host)?.wait_for_exit(PATIENCE)
    }

    pub(crate) fn wait_for_log(&mut self, host: &str, wanted: &str) -> Result<()> {
        let service = self.service(host)?;
        wait_until(&format!("{host} prints '{wanted}'"), PATIENCE, || {
            Ok(service.log_text().contains(wanted))
        })
    }

    /// Kills the service and all tasks of a machine.
    pub(crate) fn power_off(&mut self, host: &str) -> Result<()> {
        self.service(host)?.kill9()?;
        kill_below(&self.folder.join(host))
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

fn kill_below(folder: &Path) -> Result<()> {
    wait_until("all processes have ended", PATIENCE, || {
        let pids = processes::tasks_below(folder);
        for pid in &pids {
            // It may have ended meanwhile.
            processes::signal(*pid, Signal::SIGKILL).ok();
        }
        Ok(pids.is_empty())
    })
}

impl Drop for Site {
    fn drop(&mut self) {
        self.services.clear();
        if let Err(error) = kill_below(&self.folder) {
            eprintln!("{error:#}");
        }
    }
}

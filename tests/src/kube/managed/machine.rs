//! Machines made of namespaces, each with containerd and an agent, and the switch between them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use nix::unistd::gettid;

use super::{MASTERS, tied};
use crate::cluster::{PATIENCE, binary};
use crate::kube::fleet::{eventually, output, processes_below};
use crate::node::Node;
use crate::processes;
use crate::wait::wait_until;

const SCRIPT: &str = include_str!("../../../../cli/src/commands/local/machines/machines.sh");

/// Connects this thread's network to the machines. Drop it after them.
pub(super) struct Switch {
    folder: PathBuf,
    owner: String,
    process: Node,
}

impl Switch {
    pub(super) fn start(folder: &Path) -> Result<Switch> {
        let (functions, call) = SCRIPT.trim_end().rsplit_once('\n').context("the script is empty")?;
        let (script, owner) = (folder.join("machines.sh"), gettid().to_string());
        std::fs::write(&script, [functions, include_str!("bare.sh"), call].join("\n"))?;
        std::fs::create_dir_all(folder.join("networks"))?;
        output(Command::new("sh").arg(&script).args(["images", &owner]))?;
        let arguments = ["--net", "sh", &script.display().to_string(), "switch", &owner, "0"].map(str::to_owned);
        let mut process = Node::new("switch", "unshare", arguments.to_vec(), folder.join("switch.log"));
        process.start()?;
        wait_until("the switch is ready", PATIENCE, || {
            Ok(process.log_text().contains("ready\n"))
        })?;
        Ok(Switch {
            folder: folder.to_owned(),
            owner,
            process,
        })
    }

    /// Machines are numbered from 1.
    fn machine_with(&self, number: usize, program: &[&OsStr]) -> Result<Machine> {
        let (name, ip) = (format!("agent-{number}"), format!("10.213.0.{}", 10 + number));
        let switch = self.process.pid().context("the switch has exited")?;
        let mut command = Command::new("unshare");
        command.args(["--net", "sh"]).arg(self.folder.join("machines.sh"));
        command.args(["machine", &self.owner, &switch.to_string(), "0", &number.to_string()]);
        Ok(Machine {
            process: tied(&self.folder, &name, command.args(program)),
            work_dir: self.folder.join(&name),
            name,
            ip,
        })
    }

    /// One that runs only containerd.
    pub(super) fn server(&self, number: usize) -> Result<Machine> {
        self.machine_with(number, &["sleep", "infinity"].map(OsStr::new))
    }

    /// One with an agent.
    pub(super) fn machine(&self, number: usize) -> Result<Machine> {
        let mut machine = self.machine_with(number, &[binary()?.as_os_str(), OsStr::new("agent")])?;
        let Machine {
            name,
            ip,
            work_dir,
            process,
        } = &mut machine;
        for (flag, value) in [
            ("master", MASTERS),
            ("ip", ip),
            ("hostname", name),
            ("work_dir", &work_dir.display().to_string()),
            ("isolation", "cgroups/cpu,cgroups/mem"),
            ("resources", "cpus:4;mem:6144;disk:20000;ports:[31000-32000]"),
        ] {
            process.set_flag(flag, value);
        }
        process.set_env("MESOS_INSECURE", "true");
        Ok(machine)
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        if let Err(error) = output(
            Command::new("sh")
                .arg(self.folder.join("machines.sh"))
                .args(["clean", &self.owner]),
        ) {
            eprintln!("{error:#}");
        }
    }
}

/// A machine, which restarts its agent and containerd when they exit. `/etc`, `/opt` and `/var/lib` are its own.
pub struct Machine {
    /// The name of the host and of its node, such as `agent-1`.
    pub name: String,
    /// Its address.
    pub ip: String,
    /// The agent's sandboxes and volumes.
    pub work_dir: PathBuf,
    process: Node,
}

impl Machine {
    /// Sets a flag of the agent from the next boot on.
    pub fn set_flag(&mut self, flag: &str, value: &str) {
        self.process.set_flag(flag, value);
    }

    /// Changes its address from the next boot on.
    pub fn set_ip(&mut self, ip: &str) {
        ip.clone_into(&mut self.ip);
        self.process.set_env("MACHINE_IP", ip);
        self.set_flag("ip", ip);
    }

    /// Whether it has been powered on.
    pub fn is_on(&self) -> bool {
        self.init().is_some()
    }

    /// Boots it, with a new boot id.
    pub fn power_on(&mut self) -> Result<()> {
        self.process.start()
    }

    /// Kills all its processes at once, and waits until they are gone.
    pub fn power_off(&mut self) -> Result<()> {
        // The first process of a PID namespace is the last to end.
        let init = self.init();
        self.process.kill9()?;
        wait_until("the machine is off", PATIENCE, || {
            Ok(!init.is_some_and(processes::is_alive))
        })
    }

    fn init(&self) -> Option<u32> {
        processes::descendants(self.process.pid()?).get(1).copied()
    }

    /// The processes whose command line, without the program's folder, has this beginning.
    pub fn processes(&self, beginning: &str) -> Vec<u32> {
        self.process
            .pid()
            .map(|pid| processes_below(pid, beginning))
            .unwrap_or_default()
    }

    /// `kill -9` of one of them, as soon as there is one.
    pub fn kill(&self, beginning: &str) -> Result<()> {
        eventually(&format!("'{beginning}' is killed on {}", self.name), || {
            processes::signal(
                *self.processes(beginning).first().context("it does not run")?,
                Signal::SIGKILL,
            )
        })
    }

    /// Runs a shell command on it, which has to succeed; returns what it printed.
    pub fn run(&self, script: &str) -> Result<String> {
        let init = self.init().context("the machine is off")?.to_string();
        output(Command::new("nsenter").args([
            "--target", &init, "--mount", "--net", "--pid", "--uts", "sh", "-ec", script,
        ]))
    }

    /// The same with Bash, and in the machine's cgroups and environment, which a service needs.
    pub(super) fn log_in(&self, script: &str) -> Result<String> {
        const LOGIN: &str = r#"groups=$(ls /sys/fs/cgroup/init/cgroup.procs 2>/dev/null || ls /sys/fs/cgroup/*/cgroup.procs)
            for group in $groups; do echo $$ >"$group"; done
            exec env -i HOME=/run/root PATH=/usr/local/bin:/usr/bin:/usr/sbin nsenter --target 1 --cgroup --ipc bash -ec "$1""#;
        let init = self.init().context("the machine is off")?.to_string();
        let mut command = Command::new("nsenter");
        command.args(["--target", &init, "--mount", "--net", "--pid", "--uts"]);
        let ran = command.args(["sh", "-ec", LOGIN, "login", script]).output()?;
        let printed = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
        ensure!(ran.status.success(), "on {}: {script}: {printed}", self.name);
        Ok(printed)
    }
}

//! A machine with the package installed: its own network, `/etc`, `/var`, `/run` and boot id. `machine.sh` builds it.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::binary;

pub(crate) struct Machine {
    /// Keeps the namespaces, and kills their other processes when its input ends.
    keeper: Child,
    replies: BufReader<ChildStdout>,
    /// Sets up a shell.
    profile: String,
}

/// Creates the switch of this thread's network, at which the thread has this address.
pub(crate) fn create_switch(address: &str) -> Result<()> {
    ip(&format!(
        "link add lan address 02:00:00:00:00:01 type bridge\naddress add {address}/16 dev lan\nlink set lan up"
    ))
}

fn ip(commands: &str) -> Result<()> {
    local_cluster::run("ip", &["-batch", "-"], commands).map(drop)
}

impl Machine {
    /// `folder` has the files `hosts` and `logs/`, and the directory `shared/`, in which commands run.
    pub(crate) fn new(folder: &Path, name: &str, address: &str) -> Result<Machine> {
        let (disk, checkout) = (folder.join(name), Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
        std::fs::create_dir(&disk)?;
        let mut keeper = Command::new("unshare");
        keeper.args([
            "--net",
            "--mount",
            "--uts",
            "bash",
            "-c",
            include_str!("machine.sh"),
            "machine",
        ]);
        keeper.arg(&disk).arg(name).arg(binary()?.canonicalize()?).arg(checkout);
        let mut keeper = keeper.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut machine = Machine {
            replies: BufReader::new(keeper.stdout.take().context("no output")?),
            keeper,
            profile: format!(
                "set -eo pipefail; cd {}/shared; export HOME={}/home PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                folder.display(),
                disk.display()
            ),
        };
        machine.expect_reply("ready")?;
        let pid = machine.keeper.id();
        ip(&format!(
            "link add v{pid} type veth peer name eth0 netns {pid}\nlink set v{pid} master lan up"
        ))?;
        machine.set_address(address)?;
        Ok(machine)
    }

    fn expect_reply(&mut self, wanted: &str) -> Result<()> {
        let mut line = String::new();
        self.replies.read_line(&mut line)?;
        ensure!(line.trim() == wanted, "machine.sh has failed before '{wanted}'");
        Ok(())
    }

    /// Replaces its address, and announces the new one, which another machine may have had.
    pub(crate) fn set_address(&self, address: &str) -> Result<()> {
        self.run(&format!(
            "ip link set eth0 down; ip address flush dev eth0; ip address add {address}/16 dev eth0
             echo 1 > /proc/sys/net/ipv4/conf/eth0/arp_notify; ip link set eth0 up"
        ))
    }

    /// Installs another binary, and restarts nothing.
    pub(crate) fn install(&self, binary: &Path) -> Result<()> {
        self.run(&format!(
            "mount --bind {} /run/bin/mesoraft",
            binary.canonicalize()?.display()
        ))
    }

    fn run(&self, commands: &str) -> Result<()> {
        let status = Command::new("nsenter").args(self.shell(commands)).status()?;
        ensure!(status.success(), "{status} from: {commands}");
        Ok(())
    }

    /// The arguments with which `nsenter` runs commands in root's shell, without the test's environment.
    pub(crate) fn shell(&self, commands: &str) -> Vec<String> {
        let target = format!("--target={}", self.keeper.id());
        let script = format!("{}\n{commands}", self.profile);
        let words = [&target, "--net", "--mount", "--uts", "env", "-i", "bash", "-c", &script];
        words.map(str::to_owned).to_vec()
    }

    /// Kills all its processes. The next ones see another boot id.
    pub(crate) fn power_off(&mut self) -> Result<()> {
        self.keeper.stdin.as_ref().context("no input")?.write_all(b"\n")?;
        self.expect_reply("off")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // `wait` closes its input.
        if let Err(error) = self.keeper.wait() {
            eprintln!("{error:#}");
        }
    }
}

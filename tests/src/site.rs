//! Machines for `mesoraft init` and `mesoraft join` without root: each is a directory and a loopback address, with the default
//! ports and settings. Tests drive them with shell scripts, as operators do; `site.sh` has the vocabulary.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::cluster::binary;
use crate::processes;

/// What has happened to a site's cluster when its script calls `age`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    /// Nothing.
    Installed,
    /// The previous release has installed it.
    Upgraded,
    /// Its masters were lost, and it is back from a backup.
    Restored,
}

thread_local! {
    static HISTORY: Cell<History> = const { Cell::new(History::Installed) };
}

impl History {
    /// Runs a test whose sites have this history.
    pub fn of(self, test: fn() -> Result<()>) -> Result<()> {
        let former = HISTORY.replace(self);
        let outcome = test();
        HISTORY.set(former);
        outcome
    }
}

/// Kills its processes when it is dropped.
pub struct Site {
    folder: TempDir,
    /// The first three bytes of its addresses.
    pub network: String,
}

impl Site {
    /// Without any machine.
    pub fn new() -> Result<Site> {
        let folder = tempfile::Builder::new().prefix("mesoraft-site-").tempdir()?;
        fs::create_dir(folder.path().join("bin"))?;
        let first = match HISTORY.get() {
            History::Upgraded => crate::releases::previous_binary()?,
            History::Installed | History::Restored => binary()?,
        };
        std::os::unix::fs::symlink(first, folder.path().join("bin/mesoraft"))?;
        // A reserved port is a number that no parallel test has.
        let [high, low] = local_cluster::ports::free_port().to_be_bytes();
        Ok(Site {
            folder,
            network: format!("127.{high}.{low}"),
        })
    }

    /// Of a file in it.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs a script as the operator of machine 1, and returns its output. Every command must succeed.
    pub fn run(&self, script: &str) -> Result<String> {
        let mut command = Command::new("timeout");
        command.args([
            "900",
            "bash",
            "-ec",
            &format!("{}\nPATH=$HOME/bin:$PATH\nset -x\n{script}", include_str!("site.sh")),
        ]);
        command
            .env("HOME", self.folder.path())
            .env("NET", &self.network)
            .env("HISTORY", format!("{:?}", HISTORY.get()))
            .env("CURRENT", binary()?)
            .env_remove("XDG_CONFIG_HOME");
        command.env(
            "MESORAFT_CONFIG",
            self.path("1/etc/mesoraft/identity/operator/config.toml"),
        );
        // Files, because background commands would keep pipes open.
        command
            .stdout(fs::File::create(self.path(".output"))?)
            .stderr(fs::File::create(self.path(".trace"))?);
        let status = command.current_dir(self.folder.path()).stdin(Stdio::null()).status()?;
        let output = fs::read_to_string(self.path(".output"))?;
        let trace = fs::read_to_string(self.path(".trace"))?;
        // The cause comes first, in case the output is truncated.
        let cause = Vec::from_iter(trace.lines().rev().take(5)).join("\nafter ");
        ensure!(status.success(), "{cause}\n\n{}\n{output}\n{trace}", self.logs()?);
        Ok(output.trim().to_owned())
    }

    fn logs(&self) -> Result<String> {
        let tails = Command::new("sh")
            .args(["-c", "tail -n 25 */var/log/*.log"])
            .current_dir(self.folder.path())
            .output()?;
        Ok(String::from_utf8_lossy(&tails.stdout).into_owned())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let own = self.folder.path().to_string_lossy();
        let names_site = |pid: &u32| {
            ["environ", "cmdline"]
                .iter()
                .flat_map(|it| fs::read(format!("/proc/{pid}/{it}")))
                .any(|it| String::from_utf8_lossy(&it).contains(&*own))
        };
        let all = fs::read_dir("/proc")
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|it| it.file_name().to_str()?.parse().ok());
        for pid in all.filter(names_site) {
            // It may have ended meanwhile.
            processes::signal(pid, Signal::SIGKILL).ok();
        }
    }
}

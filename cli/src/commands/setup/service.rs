//! One service of the machine. systemd runs it, or else it runs in the background with a pid file.

use std::fs::{File, Permissions};
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use enrollment::Role;
use nix::sys::signal::Signal;
use nix::unistd::User;
use tokio::time::{Instant, sleep};

use super::installed;
use super::machine::{Machine, create_public, is_local};
use super::settings::Settings;
use crate::commands::master::LOG_DIRECTORY;
use crate::identity::IdentityDir;
use crate::identity::owner::{DataDir, Owner};
use crate::output::{complain, say};
use crate::{private, process};

pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(90);
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);
const ENVIRONMENT_BYTES_MAX: usize = 2 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until its parent closes the pipe, and runs the service only if the pid file (`$0`) names it. Otherwise a command that is
/// killed between the two steps would leave a service that its repetition cannot find.
const LAUNCHER: &str = r#"read -r _; read -r pid <"$0" && [ "$pid" = $$ ] && exec "$@" </dev/null"#;

pub(super) struct Service<'a> {
    pub(super) machine: &'a Machine,
    pub(super) role: Role,
    pub(super) identity: IdentityDir,
    pub(super) settings: Settings,
}

impl<'a> Service<'a> {
    pub(super) fn read(machine: &'a Machine, role: Role) -> Result<Service<'a>> {
        let installed = private::read(&installed::file(machine, &role))?;
        let has_run = installed.as_ref().is_some_and(|it| it.contains("MESOS_TLS_DIR="));
        let own = Settings::read(&machine.etc(role.name()), has_run)?;
        Service::new(machine, role, own, installed.as_deref())
    }

    pub(super) fn unit(&self) -> String {
        format!("mesoraft-{}", self.role.name())
    }

    /// The name of its user, if it has one, and of its directory in /var/lib.
    fn account(&self) -> String {
        if self.role == Role::Master {
            "mesoraft".to_owned()
        } else {
            self.unit()
        }
    }

    pub(super) fn user(&self) -> Result<Option<User>> {
        Ok(if self.machine.is_system() && self.role != Role::Agent {
            User::from_name(&self.account())?
        } else {
            None
        })
    }

    pub(super) fn work_dir(&self) -> PathBuf {
        self.settings
            .get("work_dir")
            .map_or_else(|| self.machine.path("var/lib").join(self.account()), PathBuf::from)
    }

    /// What ties a master or an agent to its cluster.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.work_dir().join(if self.role == Role::Master {
            LOG_DIRECTORY
        } else {
            "meta"
        })
    }

    pub(super) fn data(&self) -> DataDir {
        let data = DataDir::new(self.work_dir(), &self.role);
        match self.settings.get("cluster").filter(|_| self.role == Role::Master) {
            Some(cluster) => data.with_settings(cluster, self.is_set("learner"), self.is_set("spare")),
            None => data,
        }
    }

    pub(super) fn is_set(&self, switch: &str) -> bool {
        !matches!(self.settings.get(switch), None | Some("false" | "0"))
    }

    /// Whether its settings use its identity.
    pub(super) fn is_configured(&self) -> bool {
        self.settings.get("tls_dir") == self.identity.path().to_str()
            && (self.role != Role::Master || self.has_cluster())
    }

    pub(super) fn advertised_ip(&self) -> Result<Option<Ipv4Addr>> {
        let address = self.settings.parsed("advertise_ip")?.or(self.settings.parsed("ip")?);
        Ok(address.filter(|it: &Ipv4Addr| !it.is_unspecified()))
    }

    /// At which this machine reaches it.
    pub(super) fn listen_ip(&self) -> Result<Ipv4Addr> {
        let address = self.settings.parsed("ip")?.filter(|it: &Ipv4Addr| !it.is_unspecified());
        Ok(address.unwrap_or(Ipv4Addr::LOCALHOST))
    }

    pub(super) fn can_listen(&self) -> Result<bool> {
        self.listen_ip().map(is_local)
    }

    pub(super) fn has_data(&self) -> bool {
        self.data_dir()
            .read_dir()
            .is_ok_and(|mut entries| entries.next().is_some())
    }

    /// `None` without data, because the record outlasts it.
    pub(super) fn owner_of_data(&self) -> Result<Option<Owner>> {
        Ok(self.data().owner()?.filter(|_| self.has_data()))
    }

    /// Whether a master's settings name a cluster.
    pub(super) fn has_cluster(&self) -> bool {
        self.settings
            .get("initial_cluster")
            .or(self.settings.get("join"))
            .is_some()
    }

    pub(super) fn port(&self) -> Result<u16> {
        Ok(self.settings.parsed("port")?.unwrap_or(match self.role {
            Role::Master => 5050,
            Role::Agent => 5051,
            _ => 5060,
        }))
    }

    pub(super) fn advertised_port(&self) -> Result<u16> {
        self.settings.parsed("advertise_port")?.map_or_else(|| self.port(), Ok)
    }

    pub(super) fn raft_port(&self) -> Result<u16> {
        Ok(self.settings.parsed("raft_port")?.unwrap_or(5150))
    }

    pub(super) fn key_file(&self) -> Result<&Path> {
        self.settings
            .get("secrets_key")
            .map(Path::new)
            .context("the master's settings lack MESOS_SECRETS_KEY")
    }

    /// Makes its user the owner.
    pub(super) fn own(&self, path: &Path) -> Result<()> {
        let Some(user) = self.user()? else { return Ok(()) };
        std::os::unix::fs::lchown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw()))
            .with_context(|| format!("cannot chown {}", path.display()))
    }

    pub(super) fn create_directory(&self, path: &Path) -> Result<()> {
        create_public(&path.with_file_name(""))?;
        private::create_directory(path)?;
        self.own(path)
    }

    fn restart_marker(&self) -> PathBuf {
        self.identity.file("restart-pending")
    }

    /// Call it before the change, so that a repeated command still restarts the service.
    pub(super) fn request_restart(&self) -> Result<()> {
        private::replace(&self.restart_marker(), "")
    }

    pub(super) fn save(&self) -> Result<()> {
        if self.machine.service(self.role.clone())?.settings.variables() != self.settings.variables() {
            self.request_restart()?;
        }
        self.save_for_next_start()
    }

    pub(super) fn save_for_next_start(&self) -> Result<()> {
        // In this order, an interruption leaves no line in effect that contradicts a decision, and loses no decision.
        self.machine.service(self.role.clone())?.persist_migration()?;
        let (file, mut settings) = (self.machine.etc(self.role.name()), self.settings.clone());
        match settings.edited_text() {
            Some(text) => private::replace(&file, &text)?,
            // The unit needs it.
            None if !file.exists() => private::replace(&file, "")?,
            None => {}
        }
        self.write_installed()?;
        // Below another root, this tells a service that a supervisor starts from the file where the rest is.
        if !self.machine.is_system() {
            settings.repeat_in_own("tls_dir");
        }
        settings
            .edited_text()
            .map_or(Ok(()), |text| private::replace(&file, &text))
    }

    fn pid_file(&self) -> PathBuf {
        self.machine.path(&format!("run/{}.pid", self.unit()))
    }

    fn log_file(&self) -> PathBuf {
        self.machine.path(&format!("var/log/{}.log", self.unit()))
    }

    /// Without systemd. The pid may be that of an earlier boot.
    fn pid(&self) -> Option<i32> {
        let pid = std::fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        // One call, because a second would find nothing after an `exec`, and the first part may lack the variable.
        let mut environment = vec![0; ENVIRONMENT_BYTES_MAX];
        let length = File::open(format!("/proc/{pid}/environ"))
            .ok()?
            .read(&mut environment)
            .ok()?;
        environment.truncate(length);
        let own = format!("MESOS_WORK_DIR={}", self.work_dir().display());
        // It is empty while a process starts or exits.
        let is_own = environment.is_empty() || environment.split(|byte| *byte == 0).any(|it| it == own.as_bytes());
        (is_own && process::stat(pid)?.is_alive()).then_some(pid)
    }

    pub(super) fn is_running(&self) -> Result<bool> {
        if !self.machine.has_systemd() {
            return Ok(self.pid().is_some());
        }
        Ok(!matches!(
            systemctl(&["show", "--value", "--property=ActiveState", &self.unit()])?.trim(),
            "inactive" | "failed"
        ))
    }

    pub(super) async fn stop(&self) -> Result<()> {
        if self.machine.has_systemd() {
            return systemctl(&["stop", &self.unit()]).map(drop);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        self.pid().map(|pid| process::send(pid, Signal::SIGTERM)).transpose()?;
        while let Some(pid) = self.pid() {
            ensure!(
                Instant::now() < deadline,
                "{} (pid {pid}) has not stopped within {STOP_TIMEOUT:?}",
                self.unit()
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts it, or restarts it if its settings or its identity have changed.
    pub(super) async fn start(&self) -> Result<()> {
        if self.restart_marker().exists() {
            self.stop().await?;
            private::remove(&self.restart_marker())?;
        }
        if self.machine.has_systemd() {
            systemctl(&["enable", &self.unit()])?;
            // systemd waits for up to ten minutes. After the timeout the start continues, and the caller reports on it.
            let mut start = tokio::process::Command::new("systemctl");
            let start = start.args(["start", &self.unit()]).kill_on_drop(true).output();
            if let Ok(started) = tokio::time::timeout(self.machine.timeout.0.max(POLL_INTERVAL), start).await {
                ensure!(
                    started.context("cannot run systemctl")?.status.success(),
                    self.failure("has not started")
                );
            }
        } else if self.pid().is_none() {
            self.spawn().with_context(|| format!("cannot start {}", self.unit()))?;
            say(&format!(
                "started {} in the background, without restarts; it logs to {}",
                self.unit(),
                self.log_file().display()
            ));
        }
        Ok(())
    }

    fn spawn(&self) -> Result<()> {
        [self.log_file(), self.pid_file()]
            .iter()
            .try_for_each(|file| create_public(&file.with_file_name("")))?;
        let (log, mut command) = (
            private::file().append(true).open(self.log_file())?,
            Command::new("/bin/sh"),
        );
        command
            .args(["-c", LAUNCHER])
            .args([self.pid_file(), std::env::current_exe()?]);
        self.complete(&mut command)?;
        let mut pid_file = File::create(self.pid_file())?;
        pid_file.set_permissions(Permissions::from_mode(0o644))?;
        let child = command
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok(pid_file.write_all(format!("{}\n", child.id()).as_bytes())?)
    }

    /// Adds the arguments, the settings and the user.
    pub(super) fn complete(&self, command: &mut Command) -> Result<()> {
        // Variables that are meant for client commands would become its settings.
        let inherited = std::env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with("MESOS_"));
        let variables = self.settings.variables();
        command
            .args(self.role.name().split('-'))
            .args(variables.get("OPTIONS").iter().flat_map(|it| it.split_whitespace()));
        command
            .env_clear()
            .envs(inherited)
            .envs(variables)
            .current_dir("/")
            .process_group(0);
        if let Some(user) = self.user()? {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        Ok(())
    }

    fn failure(&self, what: &str) -> String {
        let log = match self.machine.has_systemd() {
            true => format!("`journalctl -u {}`", self.unit()),
            false => self.log_file().display().to_string(),
        };
        match self.own_error() {
            Some(error) => format!("{} {what}: {error} (see {log})", self.unit()),
            None => format!("{} {what}; see {log}", self.unit()),
        }
    }

    /// The error with which it has exited, if its log ends with one. An unreadable log only costs this detail.
    fn own_error(&self) -> Option<String> {
        let tail = match self.machine.has_systemd() {
            true => Command::new("journalctl")
                .args([
                    "--output=cat",
                    "--lines=20",
                    &format!("_SYSTEMD_UNIT={}.service", self.unit()),
                ])
                .output(),
            false => Command::new("tail").arg("--lines=20").arg(self.log_file()).output(),
        };
        last_error(&String::from_utf8_lossy(&tail.ok()?.stdout))
    }

    /// Retries until `attempt` succeeds, the masters deny it, or the service has stopped.
    pub(super) async fn wait<T>(&self, deadline: Instant, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        let mut notice_at = Instant::now() + NOTICE_INTERVAL;
        loop {
            match attempt().await {
                Err(_) if !self.is_running()? => anyhow::bail!(self.failure("has stopped")),
                Err(error) if Instant::now() > deadline => return Err(error.context(self.failure("is not ready"))),
                Err(error) if error.downcast_ref().is_none_or(enrollment::Denial::is_temporary) => {
                    if Instant::now() > notice_at {
                        complain(&self.failure(&format!("is not ready yet ({error:#})")));
                        notice_at += NOTICE_INTERVAL;
                    }
                    sleep(POLL_INTERVAL).await;
                }
                outcome => return outcome,
            }
        }
    }
}

/// The lines from the last fatal error on. Each line of the log proper begins with its time, or with `{`.
fn last_error(log: &str) -> Option<String> {
    let is_logged = |line: &&str| line.starts_with(|it: char| it.is_ascii_digit() || it == '{');
    let mut lines = Vec::from_iter(log.lines().rev().take_while(|line| !is_logged(line)).map(str::trim));
    lines.truncate(
        lines
            .iter()
            .position(|line| line.starts_with("mesoraft") || line.starts_with("error:"))?
            + 1,
    );
    lines.reverse();
    Some(lines.join(" ").trim_start_matches("mesoraft: ").trim_end().to_owned())
}

pub(super) fn systemctl(arguments: &[&str]) -> Result<String> {
    let output = Command::new("systemctl")
        .args(arguments)
        .output()
        .context("cannot run systemctl")?;
    ensure!(
        output.status.success(),
        "systemctl {}: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_at_the_end_of_the_log_counts() {
        let log = "mesoraft: old\n2027-01-01T00:00:00Z  INFO started\n";
        assert_eq!(last_error(log), None);
        let log = format!("{log}mesoraft: older\nmesoraft: no disk\n  at /data\n");
        assert_eq!(last_error(&log).unwrap(), "no disk at /data");
    }
}

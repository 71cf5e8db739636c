//! Takes a service, or its ties to a cluster, off the machine. Only `delete_data` deletes data.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use enrollment::{Role, SECOND};

use super::service::{STOP_TIMEOUT, Service, systemctl};
use crate::identity::now;
use crate::output::say;

/// The settings that tie a service to one cluster.
pub(super) const MEMBERSHIP: [&str; 13] = [
    "tls_dir",
    "master",
    "credential",
    "cluster",
    "node_id",
    "join",
    "initial_cluster",
    "initial_state",
    "spare",
    "learner",
    "secrets_key",
    "former_requirement",
    "former_ca_file",
];

/// The volumes of the default StorageClass, and the kubelet's settings and keys.
const OF_KUBERNETES_NODES: [&str; 2] = ["var/lib/mesoraft-volumes", "var/lib/mesoraft-node"];

impl Service<'_> {
    /// A master returns with a new node id, which needs an empty directory. An agent's volumes stay where they are.
    pub(super) fn set_data_aside(&self) -> Result<()> {
        let kept = set_aside(&self.data_dir())?;
        say(&format!(
            "the {}'s old data is now in {}",
            self.role.name(),
            kept.display()
        ));
        self.data().forget()
    }

    /// Kills the tasks of a stopped agent, and makes it forget its id.
    pub(super) async fn clean_up(&self) -> Result<()> {
        let mut command = Command::new(std::env::current_exe()?);
        self.complete(&mut command)?;
        command
            .env("MESOS_RECOVER", "cleanup")
            .env("MESOS_WORK_DIR", self.work_dir());
        // The flag is required, although a cleanup connects to no master.
        command.env("MESOS_MASTER", self.settings.get("master").unwrap_or("127.0.0.1:5050"));
        if !self.can_listen()? {
            command.env("MESOS_IP", "127.0.0.1").env("MESOS_PORT", "0");
        }
        let mut command = tokio::process::Command::from(command);
        let output = tokio::time::timeout(STOP_TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
        let output = output.with_context(|| format!("the agent's tasks have not ended within {STOP_TIMEOUT:?}"))??;
        ensure!(
            output.status.success(),
            "cannot end the agent's tasks: {}",
            String::from_utf8_lossy(&output.stderr)
                .lines()
                .last()
                .unwrap_or_default()
        );
        Ok(())
    }

    /// Stops it for good, with its tasks, and removes its identity.
    pub(super) async fn uninstall(&mut self) -> Result<()> {
        self.stop().await?;
        if self.machine.has_systemd() {
            systemctl(&["disable", &self.unit()])?;
        }
        match self.role {
            Role::Agent if self.has_data() => {
                self.clean_up().await?;
                self.data().release()?;
            }
            Role::Master if self.has_data() => self.set_data_aside()?,
            _ => {}
        }
        // It opens the backups, and must not become the key of the next cluster.
        let own_key = self
            .key_file()
            .ok()
            .filter(|it| it.starts_with(self.machine.etc("")) && it.exists());
        if let Some(file) = own_key {
            say(&format!("the key of its backups is now {}", set_aside(file)?.display()));
        }
        for (flag, name) in [
            ("acls", "master.acls.json"),
            ("credentials", "credentials"),
            ("whitelist", "whitelist"),
        ] {
            if self.settings.get(flag) == self.machine.etc(name).to_str() {
                self.settings.unset(flag);
            }
        }
        self.unconfigure_relay();
        MEMBERSHIP.iter().for_each(|flag| self.settings.unset(flag));
        self.save_for_next_start()?;
        remove_directory(self.identity.path())
    }

    /// Of a service that is uninstalled.
    pub(super) fn delete_data(&self) -> Result<()> {
        let (work_dir, mut directories) = (self.work_dir(), Vec::new());
        if self.role == Role::Agent {
            directories = agent::storage::volume_roots(&work_dir)
                .with_context(|| format!("cannot read the agent's disks from {}", work_dir.display()))?;
            directories.extend(OF_KUBERNETES_NODES.map(|it| self.machine.path(it)));
        }
        // Last, because a repetition needs its list of the disks.
        directories.push(work_dir);
        directories.iter().try_for_each(|it| self.empty(it))
    }

    /// The directory itself may be a mount point.
    fn empty(&self, directory: &Path) -> Result<()> {
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries.with_context(|| format!("cannot list {}", directory.display()))?,
        };
        let resolved = |path: &Path| fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let mounts = fs::read_to_string("/proc/self/mounts").context("cannot list the mounts")?;
        if let Some(mount) = mount_below(&mounts, &resolved(directory)) {
            bail!(
                "{} is kept, because {mount} is mounted in it; unmount that, and repeat this command",
                directory.display()
            );
        }
        let backups = self.backup_dir().map(|it| resolved(&it));
        for entry in entries {
            let entry = entry?;
            let path = resolved(&entry.path());
            if backups
                .as_ref()
                .is_some_and(|it| it.starts_with(&path) || path.starts_with(it))
            {
                say(&format!("{} is kept with the backups", entry.path().display()));
                continue;
            }
            match entry.file_type()?.is_dir() {
                true => remove_directory(&entry.path())?,
                false => crate::private::remove(&entry.path())?,
            }
        }
        say(&format!("deleted the data in {}", directory.display()));
        Ok(())
    }
}

/// A deletion would continue in it, and it may show a directory of the host.
fn mount_below(mounts: &str, directory: &Path) -> Option<String> {
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    let mut points = points.map(|it| it.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\"));
    points.find(|it| Path::new(it).starts_with(directory) && Path::new(it) != directory)
}

fn set_aside(path: &Path) -> Result<PathBuf> {
    let names = (now() / SECOND..).map(|time| PathBuf::from(format!("{}.removed-{time}", path.display())));
    let kept = { names }.find(|it| !it.exists()).context("no free name")?;
    fs::rename(path, &kept).with_context(|| format!("cannot move {}", path.display()))?;
    Ok(kept)
}

pub(super) fn remove_directory(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_in_a_work_directory_is_found_but_not_the_directory_itself() {
        let mounts = "/dev/b /my\\040data ext4 rw 0 0\n/dev/c /my\\040data2 ext4 rw 0 0\n";
        assert_eq!(mount_below(mounts, "/my data".as_ref()), None);
        let mounts = format!("{mounts}/dev/a /my\\040data/slaves/host ext4 rw 0 0\n");
        assert_eq!(
            mount_below(&mounts, "/my data".as_ref()).unwrap(),
            "/my data/slaves/host"
        );
    }
}

//! What a service gets unless its settings say otherwise.

mod directories;

use std::path::PathBuf;

use anyhow::Result;
use enrollment::Role;

use super::machine::create_public;
use super::service::Service;
use crate::output::complain;

impl Service<'_> {
    /// `is_new`: it has never run here. An existing agent keeps how it runs its tasks.
    pub(super) fn apply_defaults(&mut self, is_new: bool) -> Result<()> {
        let file = self.machine.etc(self.role.name());
        for mistake in self.settings.mistakes() {
            complain(&format!("warning: {}: {mistake}", file.display()));
        }
        if let Some(file) = self.default_audit_log() {
            match self.role {
                Role::Master => self.create_directory(&file.with_file_name(""))?,
                _ => create_public(&file.with_file_name(""))?,
            }
            self.settings.suggest("audit_log", file.display());
        }
        if self.role == Role::Agent {
            if is_new {
                // Running executors may not send their tokens.
                self.settings.set_default("authenticate_http_executors", true);
                self.suggest_agent_defaults();
            }
            return Ok(());
        }
        self.settings.suggest("backup_dir", self.default_backup_dir().display());
        match self.prepare_directories() {
            // It serves without backups, and `status` reports their failure.
            Err(error) if !is_new => complain(&format!("warning: {error:#}")),
            prepared => prepared?,
        }
        if is_new && self.role == Role::Master {
            self.make_room_beside_agent()?;
        }
        Ok(())
    }

    pub(super) fn default_audit_log(&self) -> Option<PathBuf> {
        match self.role {
            Role::Master => Some(self.machine.path("var/log/mesoraft/audit.jsonl")),
            Role::Agent => Some(self.machine.path("var/log/mesoraft-agent-audit.jsonl")),
            _ => None,
        }
    }

    pub(super) fn suggest_agent_defaults(&mut self) {
        // An agent without usable cgroups still starts, and reports that.
        self.settings.suggest("isolation", "cgroups/cpu,cgroups/mem");
        // The agent notices containerd whenever it appears. Another user could not connect, which would count as an outage.
        if nix::unistd::geteuid().is_root() {
            self.settings.suggest("containerizers", "docker,mesos");
        }
        if self.machine.identity(&Role::Master).has_identity() {
            self.settings.suggest("room_for_master", true);
        }
    }

    /// For a master that comes to a machine that has an agent already.
    fn make_room_beside_agent(&self) -> Result<()> {
        let mut agent = self.machine.service(Role::Agent)?;
        if agent.identity.has_identity() {
            agent.settings.suggest("room_for_master", true);
            agent.save()?;
        }
        Ok(())
    }

    /// What `init` says last, for a master.
    pub(super) fn backup_advice(&self) -> Result<String> {
        let mut sentences = vec![self.describe_backups("the cluster")];
        let manager = self.machine.service(Role::Manager)?;
        if manager.identity.has_identity() {
            sentences.push(manager.describe_backups("Kubernetes clusters"));
        }
        sentences.push(format!(
            "Keep a copy of {} outside the cluster. With it and a backup, you can restore everything.",
            self.key_file()?.display()
        ));
        Ok(sentences.join(" "))
    }

    fn describe_backups(&self, subject: &str) -> String {
        match self.backup_dir() {
            Some(directory) => format!(
                "Backups of {subject} are written to {}. Copy them to another machine regularly.",
                directory.display()
            ),
            None => format!(
                "This machine writes no backups of {subject}. Set MESOS_BACKUP_DIR in {}, and repeat this command.",
                self.machine.etc(self.role.name()).display()
            ),
        }
    }
}

//! What a service gets unless its settings say otherwise.

use anyhow::Result;
use enrollment::Role;

use super::machine::create_public;
use super::service::Service;

impl Service<'_> {
    /// `is_new`: it has never run here. An existing installation keeps its behavior.
    pub(super) fn apply_defaults(&mut self, is_new: bool) -> Result<()> {
        match self.role {
            Role::Master => {
                let logs = self.machine.path("var/log/mesoraft");
                self.create_directory(&logs)?;
                self.settings
                    .set_default("audit_log", logs.join("audit.jsonl").display());
            }
            Role::Agent => {
                create_public(&self.machine.path("var/log"))?;
                self.settings.set_default(
                    "audit_log",
                    self.machine.path("var/log/mesoraft-agent-audit.jsonl").display(),
                );
                // Running executors may not send their tokens.
                if is_new {
                    self.settings.set_default("authenticate_http_executors", true);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// What `init` says last, for a master.
    pub(super) fn backup_advice(&self) -> Result<String> {
        Ok(format!(
            "Keep a copy of {} outside the cluster. With it and a backup, you can restore everything.",
            self.key_file()?.display()
        ))
    }
}

//! What a package does for the installed services once it has replaced the program. It restarts nothing.

use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

use anyhow::Result;
use enrollment::Role;

use super::machine::Machine;
use super::service::{Service, systemctl};
use crate::output::complain;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// As for `mesoraft init`
    #[arg(long = "root", value_name = "DIR", default_value = "/", value_parser = |text: &str| std::path::absolute(text))]
    root: PathBuf,
}

/// Only warns, because a package whose script fails is left half installed.
pub(crate) fn main(args: Args) -> ExitCode {
    let machine = Machine::at(args.root);
    for role in [Role::Master, Role::Agent, Role::Manager] {
        let name = role.name();
        let outcomes = match machine.service(role) {
            Ok(service) => vec![service.migrate_files(), service.check_next_start()],
            Err(error) => vec![Err(error)],
        };
        for error in outcomes.into_iter().filter_map(Result::err) {
            complain(&format!("warning: mesoraft-{name}: {error:#}"));
        }
    }
    ExitCode::SUCCESS
}

impl Service<'_> {
    fn migrate_files(&self) -> Result<()> {
        self.persist_migration()?;
        match self.is_configured() && self.role != Role::Agent {
            true => self.prepare_directories(),
            false => Ok(()),
        }
    }

    fn check_next_start(&self) -> Result<()> {
        let is_enabled = self.machine.has_systemd() && systemctl(&["is-enabled", &self.unit()]).is_ok();
        if !(is_enabled || self.has_data() || self.is_running()?) {
            return Ok(());
        }
        let mut command = Command::new(std::env::current_exe()?);
        self.complete(&mut command)?;
        let output = command.arg("--check_exposure").stdin(Stdio::null()).output()?;
        anyhow::ensure!(
            output.status.success(),
            "it will not start again with the settings in {}:\n{}",
            self.machine.etc(self.role.name()).display(),
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(())
    }
}

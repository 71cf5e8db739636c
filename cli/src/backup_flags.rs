//! The flags of scheduled backups, of a master and of the Kubernetes manager.

use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use master_server::BackupSettings;

use crate::duration::MesosDuration;
use crate::flags::Declaration;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Backups")]
pub(crate) struct BackupFlags {
    /// Directory for verified backups, preferably on another disk; Kubernetes managers should share it [default: disabled]
    #[arg(long, setting = "DIR", value_parser = OsStringValueParser::new().map(PathBuf::from))]
    backup_dir: Option<PathBuf>,

    /// Time between two backups
    #[arg(long, setting = "DURATION", default_value = "1hrs")]
    backup_interval: MesosDuration,

    /// Number of backups that are kept of this master, or of each Kubernetes cluster
    #[arg(long, setting = "N", default_value_t = 24)]
    backups_kept: usize,
}

impl BackupFlags {
    pub(crate) fn settings(&self) -> Option<BackupSettings> {
        // An empty value declines the default of `init` and `join`.
        let directory = self.backup_dir.clone().filter(|it| !it.as_os_str().is_empty())?;
        let mut settings = BackupSettings::new(directory);
        (settings.interval, settings.kept) = (self.backup_interval.0, self.backups_kept);
        Some(settings)
    }
}

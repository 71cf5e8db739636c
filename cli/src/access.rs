//! `--acls` and `--audit_log`, which masters and agents share.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use authorization::Acls;
use authorization::audit::AuditLog;
use user_text::Kind;

use crate::flags::Declaration;

/// What callers may do, and where that is recorded.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Authorization")]
pub(crate) struct AccessFlags {
    /// Access control lists in the Mesos JSON format, as inline JSON or a file, which SIGHUP reloads [default: all actions are allowed]
    #[arg(long, setting = "FILE")]
    acls: Option<String>,

    /// Append a JSON line to this file for every change and every denied request. Rotating the file needs no signal
    #[arg(long, setting = "FILE")]
    audit_log: Option<PathBuf>,
}

impl AccessFlags {
    /// Reads the rules.
    pub(crate) fn acls(&self) -> Result<Option<Arc<Acls>>> {
        let Some(value) = &self.acls else { return Ok(None) };
        let acls = load(value).context("Failed to load flag 'acls'")?;
        tracing::info!(checksum = acls.checksum(), "ACLs loaded");
        Ok(Some(Arc::new(acls)))
    }

    /// Reads the rules again, and hands them to `apply` unless they are invalid.
    pub(crate) fn reload(&self, apply: impl FnOnce(Arc<Acls>)) -> Result<()> {
        if let Some(acls) = self.acls()? {
            apply(acls);
        }
        Ok(())
    }

    /// Opens the audit log.
    pub(crate) fn audit_log(&self) -> Result<AuditLog> {
        let Some(path) = &self.audit_log else {
            return Ok(AuditLog::default());
        };
        let problem = || format!("--audit_log: cannot append to {}", path.display());
        // Appending would ruin a file of another kind.
        if path.is_file() {
            user_text::open(path, Kind::AuditLog).with_context(problem)?;
        }
        AuditLog::open(path).with_context(problem)
    }
}

/// Runs a master or agent to its end, and then waits for the last lines of its audit log.
pub(crate) async fn with_last_lines<T>(audit_log: AuditLog, serving: impl Future<Output = T>) -> T {
    let outcome = serving.await;
    audit_log.flush();
    outcome
}

fn load(value: &str) -> Result<Acls> {
    if value.trim_start().starts_with(['{', '[']) {
        return Ok(Acls::parse(value.as_bytes())?);
    }
    let path = value.strip_prefix("file://").unwrap_or(value);
    let text = user_text::read(path, Kind::Acls).with_context(|| format!("Error reading file '{path}'"))?;
    Acls::parse(text.as_bytes()).with_context(|| format!("Failed to load value '{value}'"))
}

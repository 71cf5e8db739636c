//! The subcommands, one module each: its flags (`Args`) and its `main`.

pub(crate) mod agent;
pub(crate) mod agent_executor;
pub(crate) mod agents;
pub(crate) mod api;
pub(crate) mod autopilot;
pub(crate) mod certs;
#[cfg(feature = "chaos")]
pub(crate) mod chaos;
pub(crate) mod completions;
pub(crate) mod debug;
mod departure;
pub(crate) mod drill;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod frameworks;
pub(crate) mod identities;
pub(crate) mod import;
#[cfg(feature = "kubernetes")]
pub(crate) mod kubernetes;
pub(crate) mod local;
pub(crate) mod maintenance;
pub(crate) mod man;
pub(crate) mod master;
pub(crate) mod members;
pub(crate) mod migration;
pub(crate) mod quota;
pub(crate) mod retire;
pub(crate) mod roles;
pub(crate) mod run;
pub(crate) mod setup;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod tasks;
pub(crate) mod tokens;
pub(crate) mod top;
pub(crate) mod weights;
pub(crate) mod zk;

use std::process::ExitCode;

use anyhow::Context;
use tokio::runtime::Runtime;

use crate::logging::{self, LogFlags};
use crate::process;

/// Runs to its end what a person typed, with quiet logs.
fn run_command<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    logging::start_quiet()?;
    run_to_end(command)
}

/// Runs something on a runtime of its own.
pub(crate) fn run_to_end<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = runtime()?;
    let result = runtime.block_on(work);
    // Answers still on their way to slow readers do not hold the process up.
    runtime.shutdown_background();
    result
}

/// The runtime every subcommand runs on, one thread per processor.
fn runtime() -> anyhow::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")
}

/// Runs a member of a cluster, a master or an agent, to its end: `prepare` checks the flags and says what is to run.
/// It logs as its flags say, `notes` first, and dies with the local cluster that started it, if one did.
fn run_member<F>(
    log: &LogFlags,
    notes: &[String],
    prepare: impl FnOnce() -> anyhow::Result<F>,
) -> anyhow::Result<ExitCode>
where
    F: Future<Output = anyhow::Result<ExitCode>>,
{
    run_to_end(prepare_member(log, notes, prepare)?)
}

/// What [`run_member`] does before it starts a runtime.
fn prepare_member<F>(
    log: &LogFlags,
    notes: &[String],
    prepare: impl FnOnce() -> anyhow::Result<F>,
) -> anyhow::Result<F> {
    logging::start_service(log)?;
    for note in notes {
        tracing::warn!("ignored setting: {note}");
    }
    process::die_with_local()?;
    prepare()
}

/// Parses one `name:value` of `--attributes`.
fn attribute(text: &str) -> Result<(String, String), String> {
    match text.split_once(':').map(|(name, value)| (name.trim(), value.trim())) {
        Some((name, value)) if !name.is_empty() && !value.is_empty() && !value.contains([',', ':']) => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err("expected name:value pairs separated by ';'".to_owned()),
    }
}

/// Whether a text is `<host>:<port>`.
fn has_port(address: &str) -> bool {
    let parts = address.rsplit_once(':');
    parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

/// Reads where a member listens for the others.
///
/// Errors: the text is not `<host>:<port>`.
pub(crate) fn raft_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    match has_port(text) {
        true => Ok(text.to_owned()),
        false => Err(format!("'{text}' is not <host>:<raft port>")),
    }
}

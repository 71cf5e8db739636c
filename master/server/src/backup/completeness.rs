//! Keeps a cluster from serving a part of its initial state.
//!
//! The first leader's announcement commits a restore or an import: nothing is served or backed up before it. This
//! module says when a leader must not make it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use master_core::Registry;
use replicated_log::Status;

use crate::actor::Context;
use crate::config::{ConfigError, MasterConfig};
use crate::master::LOG_DIRECTORY;

/// In the work directory: describes the initial state that this master was started with. The log cannot tell,
/// between the bootstrap and the first part.
const EXPECTED: &str = "initial_state.expected";

const PARTLY_RESTORED: &str = "the restore is incomplete: an earlier release began to serve a part of the snapshot, so \
    this cluster and its backups lack the rest. Restore the original snapshot again";

/// Persists or reads the description of the initial state that the log in the work directory is to begin with. Must
/// precede the start of the log.
pub(crate) fn expected_state(config: &MasterConfig) -> Result<Option<String>, ConfigError> {
    let given = config.initial_state.as_ref().map(ToString::to_string);
    let Some(work_dir) = &config.work_dir else {
        return Ok(given);
    };
    let path = work_dir.join(EXPECTED);
    let stored = fs::read_to_string(&path).ok();
    let has_log = (work_dir.join(LOG_DIRECTORY).read_dir()).is_ok_and(|mut entries| entries.next().is_some());
    let (expected, result) = match (given, stored) {
        (Some(given), stored) if stored.as_ref() != Some(&given) => {
            let written = persist(work_dir, &given);
            (Some(given), written)
        }
        (None, Some(_)) if !has_log => (None, fs::remove_file(&path)),
        (_, stored) => (stored, Ok(())),
    };
    match result {
        Ok(()) => {}
        // An established master has to start on a full disk too.
        Err(error) if has_log => tracing::warn!(path = %path.display(), %error, "cannot note the initial state"),
        Err(error) => return Err(ConfigError::new("work_dir", format!("{}: {error}", path.display()))),
    }
    Ok(expected)
}

fn persist(work_dir: &Path, description: &str) -> io::Result<()> {
    fs::create_dir_all(work_dir)?;
    let mut file = File::create(work_dir.join(EXPECTED))?;
    file.write_all(description.as_bytes())?;
    file.sync_all()?;
    File::open(work_dir)?.sync_all()
}

/// Whether the state is the beginning of a restore or an import that no leader has committed.
pub(crate) fn is_partial(registry: &Registry) -> bool {
    registry.cluster().leader.is_none() && !registry.is_restored() && !registry.is_replaced_by(&Registry::default())
}

fn is_awaited(context: &Context, registry: &Registry) -> bool {
    let is_expected = context.expected_state.is_some() && registry.cluster().leader.is_none();
    is_partial(registry) || (is_expected && !registry.is_restored())
}

/// Why this master cannot be the first leader, with the remedy. It may be wrong while the log is being replayed.
pub(crate) fn obstacle(context: &Context, registry: &Registry) -> Option<String> {
    let remedy = match &context.config.initial_state {
        _ if registry.cluster().leader.is_some() => return None,
        Some(initial) if initial.replaces(registry) => return None,
        Some(_) => {
            "It began with another file than this master's --initial_state: restart the masters with that one".into()
        }
        None if !is_awaited(context, registry) || planted::Bug::RestoreServedInPart.is_injected() => return None,
        None => format!(
            "To finish it, restart a master with --initial_state and the same file{}",
            (context.expected_state.as_ref()).map_or_else(String::new, |it| format!(" ({it})"))
        ),
    };
    let what = match registry.restoration() {
        Some(_) => "restore",
        None => "restore or import",
    };
    Some(format!("the {what} is incomplete, so nothing is served. {remedy}"))
}

/// For `mesoraft status`. `status` must have been read before `registry`.
pub(crate) fn notice(context: &Context, status: &Status, registry: &Registry) -> Option<String> {
    // Every restored cluster looks incomplete while its log is being replayed.
    if !status.is_leader() || !is_replayed(status) {
        return None;
    }
    if registry.cluster().leader.is_some() {
        let is_partly_restored = registry.restoration().is_some() && !registry.is_restored();
        return is_partly_restored.then(|| PARTLY_RESTORED.to_owned());
    }
    obstacle(context, registry).or_else(|| {
        let text = "the restore or import is incomplete, so nothing is served. It is in progress";
        is_awaited(context, registry).then(|| text.to_owned())
    })
}

/// Whether a leader has applied everything that its predecessors have committed.
pub(crate) fn is_replayed(status: &Status) -> bool {
    status.applied.is_some_and(|applied| applied.term >= status.term)
}

//! Reads everything back after a restart.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::record::{self, AgentRecord, DeniedRecord, ExecutorRecord, FrameworkRecord, IdentityRecord, TaskRecord};
use super::{Files, Layout, StoreError, atomic};

/// One run of an executor as found on disk.
#[derive(Debug)]
pub(crate) struct RecoveredExecutor {
    /// Its record.
    pub(crate) record: ExecutorRecord,
    /// Its tasks.
    pub(crate) tasks: Vec<TaskRecord>,
}

/// A framework as found on disk.
#[derive(Debug)]
pub(crate) struct RecoveredFramework {
    /// Its record.
    pub(crate) record: FrameworkRecord,
    /// Its executors, completed ones included.
    pub(crate) executors: Vec<RecoveredExecutor>,
}

/// Everything found on disk.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    /// `None` on the first start in a work directory.
    pub(crate) agent: Option<AgentRecord>,
    /// Boot id of the former start.
    pub(crate) boot_id: Option<String>,
    /// Empty in a work directory of 0.5.0 or earlier.
    pub(crate) identity: IdentityRecord,
    /// Frameworks with records.
    pub(crate) frameworks: Vec<RecoveredFramework>,
    /// What the agent has denied.
    pub(crate) denied: DeniedRecord,
    /// Sandboxes of this agent without a record: a former agent ended between removing the two.
    pub(crate) orphans: Vec<PathBuf>,
    /// Directories of launches that were never stored completely. They must go before the launch is repeated.
    pub(crate) incomplete: Vec<PathBuf>,
}

/// Reads the store. A directory whose record was never completed (a crash during a launch, before anything was said
/// about it) is skipped; a damaged record is an error, because going on would forget a running task.
pub(crate) fn recover(files: &dyn Files, layout: &Layout) -> Result<Recovered, StoreError> {
    let boot_id = files
        .read(&layout.boot_id())
        .map_err(StoreError::io("read", &layout.boot_id()))?;
    let boot_id = boot_id.map(|text| String::from_utf8_lossy(&text).trim().to_owned());
    let mut recovered = Recovered {
        agent: record::read(files, &layout.agent())?,
        boot_id,
        identity: record::read(files, &layout.identity())?.unwrap_or_default(),
        frameworks: Vec::new(),
        denied: record::read(files, &layout.denied())?.unwrap_or_default(),
        orphans: Vec::new(),
        incomplete: Vec::new(),
    };
    let id = recovered
        .agent
        .as_ref()
        .and_then(|agent| agent.info.as_ref()?.id.as_ref());
    if let Some(id) = id {
        recovered.orphans = orphans(files, layout, &id.value)?;
    }
    for directory in subdirectories(files, &layout.frameworks())? {
        let Some(record) = record::read::<FrameworkRecord>(files, &directory.join("framework"))? else {
            recovered.incomplete.push(directory);
            continue;
        };
        let mut executors = Vec::new();
        for executor in subdirectories(files, &directory.join("executors"))? {
            let Some(record) = record::read::<ExecutorRecord>(files, &executor.join("executor"))? else {
                recovered.incomplete.push(executor);
                continue;
            };
            executors.push(RecoveredExecutor {
                record,
                tasks: tasks(files, &executor.join("tasks"))?,
            });
        }
        recovered.frameworks.push(RecoveredFramework { record, executors });
    }
    Ok(recovered)
}

/// Names below a sandbox's framework and those of records are made of the same ids.
fn orphans(files: &dyn Files, layout: &Layout, agent: &str) -> Result<Vec<PathBuf>, StoreError> {
    let mut orphans = Vec::new();
    for framework in subdirectories(files, &layout.sandboxes(agent))? {
        let records = layout.frameworks().join(name(&framework)).join("executors");
        for executor in subdirectories(files, &framework.join("executors"))? {
            let runs = subdirectories(files, &executor.join("runs"))?.into_iter();
            orphans.extend(runs.filter(|run| !files.exists(&records.join(name(run)).join("executor"))));
        }
    }
    Ok(orphans)
}

fn name(path: &Path) -> &OsStr {
    // Paths of a listing have one.
    path.file_name().unwrap_or_default()
}

fn tasks(files: &dyn Files, directory: &Path) -> Result<Vec<TaskRecord>, StoreError> {
    let mut tasks = Vec::new();
    for path in entries(files, directory)? {
        // Left behind by a crash in the middle of a write; its content was never relied on.
        if path.to_string_lossy().ends_with(atomic::TEMPORARY) {
            continue;
        }
        tasks.extend(record::read::<TaskRecord>(files, &path)?);
    }
    Ok(tasks)
}

fn subdirectories(files: &dyn Files, directory: &Path) -> Result<Vec<std::path::PathBuf>, StoreError> {
    Ok(entries(files, directory)?
        .into_iter()
        .filter(|path| files.is_dir(path))
        .collect())
}

fn entries(files: &dyn Files, directory: &Path) -> Result<Vec<std::path::PathBuf>, StoreError> {
    files.list(directory).map_err(StoreError::io("list", directory))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::{LocalFiles, create_directories};
    use super::*;
    use proto::v1::{AgentInfo, FrameworkInfo};

    #[test]
    fn only_sandboxes_of_this_agent_whose_records_are_gone_are_orphans() {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout::new(root.path().to_owned());
        let write = |path: PathBuf, record: bytes::Bytes| {
            create_directories(path.parent().unwrap()).unwrap();
            fs::write(path, record).unwrap();
        };
        let info = AgentInfo {
            id: Some("m-S1".into()),
            ..AgentInfo::default()
        };
        let agent = AgentRecord {
            info: Some(info),
            ..AgentRecord::default()
        };
        write(layout.agent(), record::encode(&agent));
        let framework = FrameworkRecord {
            info: Some(FrameworkInfo::default()),
            ..FrameworkRecord::default()
        };
        write(layout.framework("f/1").join("framework"), record::encode(&framework));
        let run = ExecutorRecord::default();
        write(layout.executor("f/1", "kept").join("executor"), record::encode(&run));
        for (agent, framework, container) in [
            ("m-S1", "f/1", "kept"),
            ("m-S1", "f/1", "left"),
            ("m-S1", "gone", "left"),
            // Of a former life: such sandboxes stay for people to look at.
            ("m-S0", "f/1", "old"),
        ] {
            create_directories(&layout.sandbox(agent, framework, "e", container)).unwrap();
        }
        let recovered = recover(&LocalFiles, &layout).unwrap();
        let expected = ["f/1", "gone"].map(|framework| layout.sandbox("m-S1", framework, "e", "left"));
        let mut orphans = recovered.orphans;
        orphans.sort();
        let mut expected = expected.to_vec();
        expected.sort();
        assert_eq!(orphans, expected);
    }
}

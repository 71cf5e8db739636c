//! Tasks and the files of their sandboxes.

use serde::{Deserialize, Serialize};

use super::{Amounts, List, Named, Time};

words! {
    /// The order of a list of tasks.
    TaskOrder {
        Newest = "newest",
        Oldest = "oldest",
        Name = "name",
        State = "state",
    }
}

/// A task in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskRow {
    pub id: String,
    pub name: String,
    pub framework: Named,
    pub agent: Named,
    /// Such as `TASK_RUNNING`.
    pub state: String,
    /// Whether the state is terminal.
    pub ended: bool,
    /// `None` without a health check.
    pub healthy: Option<bool>,
    /// Tells the runs of one id apart.
    pub launched_at: Time,
    pub role: String,
    pub resources: Amounts,
}

/// One status update.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    pub state: String,
    pub at: Option<Time>,
    pub source: Option<String>,
    pub reason: Option<String>,
    pub message: Option<String>,
}

/// A directory of a sandbox.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Directory {
    pub task: TaskRow,
    /// Relative to the sandbox.
    pub path: String,
    /// Directories first, then by name.
    pub entries: List<Entry>,
}

/// A file or directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    pub name: String,
    pub is_directory: bool,
    pub size: u64,
    pub modified_at: Option<Time>,
    /// As `stat` gives it.
    pub mode: u32,
}

/// A file of a sandbox.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct File {
    pub task: TaskRow,
    pub part: FilePart,
}

/// The bytes `offset..end` of a file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FilePart {
    /// Relative to the sandbox.
    pub path: String,
    pub size: u64,
    pub offset: u64,
    pub end: u64,
    /// Bytes that are not UTF-8 are replaced.
    pub text: String,
}

impl FilePart {
    /// The longest part: what agents read in one go.
    pub const BYTES_MAX: u64 = 64 * 1024;
}

//! What the agent and a supervisor tell each other through files: the work order, and the state of the process.
//!
//! Both are JSON with a `version`, written to a temporary name, synced and renamed. Must never refer to the agent's
//! memory: a supervisor outlives the agent that started it.

pub(crate) mod container;
mod launch;
pub(crate) mod reference;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use self::container::{Attached, ContainerSpec, NetworkSpec};
pub(crate) use self::launch::{Cache, Capabilities, FetcherSpec, Ownership, Privacy, Rlimit, Rotation, Setup, Tenant};

/// Version of [`ProcessSpec`] and [`ProcessStatus`]; a file of another version is refused.
pub(crate) const FILE_VERSION: u32 = 1;

/// What the agent writes to the standard input of a task's supervisor once the task is on its disk; the content of secrets follows.
pub(crate) const RELEASE: u8 = b'+';

/// File names inside one process directory.
pub(crate) mod names {
    /// The work order, written by the agent before the supervisor starts.
    pub(crate) const SPEC: &str = "spec.json";
    /// The state of the process, written by the supervisor.
    pub(crate) const STATUS: &str = "status.json";
    /// Named pipe on which the supervisor takes orders, one per line: `kill <grace in milliseconds>` or `signal <number>`.
    pub(crate) const CONTROL: &str = "control";
    /// A kill order that also a supervisor finds that was not listening yet: milliseconds of grace.
    pub(crate) const KILL: &str = "kill";
    /// Locked by the supervisor as long as it lives.
    pub(crate) const LOCK: &str = "lock";
    /// What a process changes of the files of its image, its anonymous volumes, and its own `/tmp`.
    pub(crate) const LAYER: &str = "layer";
    /// An empty directory in which the process's volumes are put together.
    pub(crate) const MOUNTS: &str = "mounts";
    /// What the supervisor itself has to say (its standard error).
    pub(crate) const LOG: &str = "supervisor.log";
}

/// One file to place into the sandbox before the process starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fetch {
    /// A URI or a path.
    pub(crate) uri: String,
    /// Make the copy executable (and do not unpack it).
    pub(crate) executable: bool,
    /// Unpack a known archive after copying.
    pub(crate) extract: bool,
    /// Name in the sandbox; the source's own name when absent.
    pub(crate) output_file: Option<String>,
    /// Use the fetcher cache.
    #[serde(default)]
    pub(crate) cache: bool,
}

/// Period over which processor time is limited, the kernel's default.
pub(crate) const CPU_PERIOD_MICROS: u64 = 100_000;

/// `cpu.weight` of one whole cpu, the kernel's default.
pub(crate) const CPU_WEIGHT_PER_CPU: u64 = 100;

/// Limits of one process and everything it starts, in the units of cgroups v2.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CgroupSpec {
    /// Directory of the process's own group, created by the supervisor. With cgroups v1, that in the hierarchy of memory.
    pub(crate) path: PathBuf,
    /// With cgroups v1, its directory in each hierarchy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) v1_paths: Vec<PathBuf>,
    /// `memory.max` in bytes.
    pub(crate) memory_bytes: Option<u64>,
    /// `cpu.weight`, 1 to 10,000.
    pub(crate) cpu_weight: Option<u64>,
    /// `cpu.max`: microseconds of processor time in each period of [`CPU_PERIOD_MICROS`].
    #[serde(default)]
    pub(crate) cpu_max_micros: Option<u64>,
    /// `pids.max`.
    pub(crate) pids_max: Option<u64>,
    /// The `oom_score_adj` of a process that may use more memory than it was allocated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) oom_score_adj: Option<u16>,
    /// Swap does not extend `memory_bytes`.
    #[serde(default)]
    pub(crate) limits_swap: bool,
    /// The group directly above, with the limits that the members of a task group share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) parent: Option<Box<CgroupSpec>>,
}

/// An image by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageSpec {
    /// As the framework calls it, with or without a tag.
    pub(crate) name: String,
    /// `--image_dir`.
    pub(crate) directory: PathBuf,
    /// Where images are unpacked.
    pub(crate) store: PathBuf,
    /// The task has a `PATH` of its own, which counts more than the image's.
    pub(crate) keeps_path: bool,
    /// Its arguments take the place of all words of the image's `Cmd`, also of the program if that is there.
    #[serde(default)]
    pub(crate) replaces_cmd: bool,
    /// The variables of the process that are only the operator's defaults, which those of the image replace.
    #[serde(default)]
    pub(crate) default_variables: Vec<String>,
}

/// An unpacked image as the root of a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RootSpec {
    /// The image, which all its containers share and none changes.
    pub(crate) lower: PathBuf,
    /// A directory for what this process changes.
    pub(crate) changes: PathBuf,
    /// Working directory in it.
    pub(crate) directory: PathBuf,
}

/// One volume of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Volume {
    /// Where the process finds it: absolute, or relative to its sandbox; never with `..`.
    pub(crate) container_path: PathBuf,
    /// What is there.
    pub(crate) source: VolumeSource,
    /// Nobody may write through it, nor through what is mounted below it.
    pub(crate) is_read_only: bool,
}

/// What a volume shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum VolumeSource {
    /// A file or directory of the host, which must exist.
    Host {
        /// Its absolute path.
        path: PathBuf,
    },
    /// A directory below a sandbox or a persistent volume; made when it is missing.
    Directory {
        /// The sandbox or volume; nothing outside it is ever reached.
        root: PathBuf,
        /// Relative to `root`; empty for `root` itself.
        path: PathBuf,
        /// Containers of several users share it: each may write.
        is_open: bool,
    },
    /// A file whose content the supervisor is told through its standard input, so that it is never on a disk.
    Secret {
        /// Length of the content.
        bytes: usize,
        /// Permissions of the file.
        #[serde(default = "secret_mode")]
        mode: u32,
    },
}

/// Permissions of a secret that nobody speaks about: for the user of its container alone.
pub(crate) fn secret_mode() -> u32 {
    0o400
}

/// The task beside which a process runs, within that task's limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionSpec {
    /// Process directory of the task: the session ends with its supervisor.
    pub(crate) task: PathBuf,
    /// Process whose mount namespace is entered, if that has one of its own.
    pub(crate) join: Option<i32>,
    /// Standard input and outputs are a terminal.
    pub(crate) has_terminal: bool,
}

/// Something that is looked at from time to time while the process runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Check {
    /// How.
    pub(crate) probe: Probe,
    /// Milliseconds from the start of the process to the first look.
    pub(crate) delay_ms: u64,
    /// Milliseconds from the end of one look to the next one.
    pub(crate) interval_ms: u64,
    /// Milliseconds after which a look has failed; 0 for no limit.
    pub(crate) timeout_ms: u64,
    /// It decides whether the process is healthy; otherwise its results are only told.
    pub(crate) health: Option<HealthRule>,
    /// When a result is told.
    #[serde(default)]
    pub(crate) thresholds: Thresholds,
}

/// How many results in a row it takes to change from success to failure, and back; 0 counts as 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Thresholds {
    pub(crate) failure: u32,
    pub(crate) success: u32,
}

/// When a process is healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HealthRule {
    /// Milliseconds from the start within which failures do not count, until the first success.
    pub(crate) grace_ms: u64,
    /// Failures in a row after which the process is killed.
    pub(crate) failures_max: u32,
}

/// How to look at a process. Addresses are those of the loopback device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Probe {
    /// Run a command where the process runs; fields as in [`ProcessSpec`].
    Command {
        /// See there.
        shell: bool,
        /// See there.
        value: Option<String>,
        /// See there.
        arguments: Vec<String>,
        /// Added to that of the process.
        environment: Vec<(String, String)>,
        /// The user of the process when absent.
        user: Option<String>,
    },
    /// Ask an HTTP server.
    Http {
        /// Its port.
        port: u16,
        /// Path and query; may be empty.
        path: String,
        /// Over IPv6.
        is_ipv6: bool,
    },
    /// Ask an HTTP server over TLS, whatever its certificate says.
    Https {
        /// Its port.
        port: u16,
        /// Path and query; may be empty.
        path: String,
        /// Over IPv6.
        is_ipv6: bool,
    },
    /// Open a connection.
    Tcp {
        /// To this port.
        port: u16,
        /// Over IPv6.
        is_ipv6: bool,
    },
}

/// What came of one look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CheckResult {
    /// Nothing in time, or the look could not be taken.
    Failed,
    /// The command returned this code.
    ExitCode(i32),
    /// The HTTP server answered with this status.
    HttpStatus(u32),
    /// Whether the connection was taken.
    Connected(bool),
}

impl CheckResult {
    /// Whether a process with this result is healthy.
    pub(crate) fn is_success(self) -> bool {
        match self {
            CheckResult::Failed => false,
            CheckResult::ExitCode(code) => code == 0,
            CheckResult::HttpStatus(status) => (200..400).contains(&status),
            CheckResult::Connected(is_connected) => is_connected,
        }
    }
}

/// The work order of one supervisor: one process, its sandbox and its limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessSpec {
    /// [`FILE_VERSION`].
    pub(crate) version: u32,
    /// Unique name of the process, told to the agent with each notification.
    pub(crate) container_id: String,
    /// Run `value` with `/bin/sh -c`; otherwise `value` is the program and `arguments` its argv (`argv[0]` included).
    pub(crate) shell: bool,
    /// Shell text or program.
    pub(crate) value: Option<String>,
    /// argv of a program, `argv[0]` included.
    pub(crate) arguments: Vec<String>,
    /// The whole environment, in order; later entries win.
    pub(crate) environment: Vec<(String, String)>,
    /// Run as this user; as the agent's own when absent.
    pub(crate) user: Option<String>,
    /// Working directory; standard output and error go to `stdout` and `stderr` in it.
    pub(crate) sandbox: PathBuf,
    /// How `stdout` and `stderr` are rotated.
    #[serde(default)]
    pub(crate) rotation: [Option<Rotation>; 2],
    /// Files to copy first.
    pub(crate) fetch: Vec<Fetch>,
    /// How they are fetched.
    #[serde(default)]
    pub(crate) fetcher: FetcherSpec,
    /// What the launcher applies before it starts the program.
    #[serde(default)]
    pub(crate) setup: Setup,
    /// Its persistent volumes: the path that it expects, and the directory. A relative path is a link in the sandbox, and an
    /// absolute one is also among `volumes`.
    pub(crate) links: Vec<(String, PathBuf)>,
    #[serde(default)]
    pub(crate) ownership: Ownership,
    /// Present if containerd runs the process.
    #[serde(default)]
    pub(crate) container: Option<Box<ContainerSpec>>,
    /// Its network namespace; the host's when absent.
    #[serde(default)]
    pub(crate) network: Option<NetworkSpec>,
    /// Whose files the process sees instead of the host's.
    #[serde(default)]
    pub(crate) image: Option<ImageSpec>,
    /// The same once the image is there; the supervisor's own addition.
    #[serde(default)]
    pub(crate) root: Option<RootSpec>,
    /// Its standard input and outputs are a terminal of so many rows and columns.
    #[serde(default)]
    pub(crate) terminal: Option<(u32, u32)>,
    /// What to mount for the process in a mount namespace of its own, in this order.
    #[serde(default)]
    pub(crate) volumes: Vec<Volume>,
    /// What is looked at while the process runs.
    #[serde(default)]
    pub(crate) checks: Vec<Check>,
    /// Kill the process after this many milliseconds of running.
    pub(crate) max_completion_ms: Option<u64>,
    /// Milliseconds between SIGTERM and SIGKILL when the time is up.
    pub(crate) kill_grace_ms: u64,
    /// Limits, when the host has them.
    pub(crate) cgroup: Option<CgroupSpec>,
    /// Control groups that the supervisor moves to first; see [`crate::supervisor::shelter`].
    #[serde(default)]
    pub(crate) supervisors: Vec<PathBuf>,
    /// The supervisor waits for [`RELEASE`].
    #[serde(default)]
    pub(crate) is_held: bool,
    /// It runs beside a task, and speaks with somebody through the supervisor's own standard input and outputs.
    #[serde(default)]
    pub(crate) session: Option<SessionSpec>,
    /// Named pipe of the agent that takes the container id after each change.
    pub(crate) notify: PathBuf,
}

impl ProcessSpec {
    /// Whether the process has a mount namespace of its own.
    pub(crate) fn has_own_files(&self) -> bool {
        self.container.is_some()
            || self.root.is_some()
            || !self.volumes.is_empty()
            || self.setup.needs_mount_namespace()
    }

    /// Whether a persistent volume may get a new owner. A reader must not take it away from the user who writes to it.
    pub(crate) fn may_take_over(&self, volume: &PathBuf) -> bool {
        let is_read_only = self
            .volumes
            .iter()
            .any(|it| it.is_read_only && it.container_path == *volume);
        !is_read_only && !self.ownership.in_use.contains(volume)
    }

    /// An order for nothing in particular.
    #[cfg(test)]
    pub(crate) fn for_tests() -> Self {
        let text = r#"{"version":1,"container_id":"c","shell":false,"value":null,"arguments":[],"environment":[],"user":null,
            "sandbox":"/w","fetch":[],"links":[],"max_completion_ms":null,"kill_grace_ms":0,"cgroup":null,"notify":"/n"}"#;
        serde_json::from_str(text).unwrap()
    }
}

/// How far a process has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// The process runs.
    Running,
    /// The process ended, or never started ([`ProcessStatus::failure`]).
    Exited,
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Exit {
    /// It returned this code.
    Code(i32),
    /// This signal ended it.
    Signal(i32),
}

impl Exit {
    /// The status as `waitpid` encodes it, which is what Mesos reports for executors.
    pub(crate) fn wait_status(self) -> i32 {
        match self {
            Exit::Code(code) => code << 8,
            Exit::Signal(signal) => signal,
        }
    }
}

/// What a supervisor reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessStatus {
    /// [`FILE_VERSION`].
    pub(crate) version: u32,
    /// How far it has come.
    pub(crate) phase: Phase,
    /// Process id; absent when it never started.
    pub(crate) pid: Option<i32>,
    /// When it started, in the kernel's clock ticks since boot: tells it from a later process with the same id.
    pub(crate) start_ticks: Option<u64>,
    /// How it ended.
    pub(crate) exit: Option<Exit>,
    /// Why it never started.
    pub(crate) failure: Option<String>,
    /// A kill was asked for before it ended.
    pub(crate) killed: bool,
    /// It ran longer than allowed.
    pub(crate) completion_time_reached: bool,
    /// The kernel killed something in it for want of memory.
    pub(crate) memory_limit_reached: bool,
    /// What its health check says; absent until that has counted.
    #[serde(default)]
    pub(crate) healthy: Option<bool>,
    /// It is or was killed because it was not healthy.
    #[serde(default)]
    pub(crate) killed_as_unhealthy: bool,
    /// Why its health check failed last.
    #[serde(default)]
    pub(crate) health_failure: Option<String>,
    /// Its addresses, unless it is on the host's network.
    #[serde(default)]
    pub(crate) networks: Vec<Attached>,
    /// What came of its check last.
    #[serde(default)]
    pub(crate) check: Option<CheckResult>,
}

/// Whether a supervisor owns the process directory.
pub(crate) fn is_supervised(directory: &Path) -> bool {
    match std::fs::File::open(directory.join(names::LOCK)) {
        Ok(lock) => matches!(lock.try_lock_shared(), Err(std::fs::TryLockError::WouldBlock)),
        // In doubt the process must not be killed as an orphan.
        Err(error) => seams::is_out_of_descriptors(&error),
    }
}

/// When a process started, in clock ticks since boot; `None` when there is no such process.
pub(crate) fn start_ticks(pid: i32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The command in parentheses may contain anything; the fields start behind its end. Field 22 of proc(5).
    stat.get(stat.rfind(')')? + 1..)?
        .split_whitespace()
        .nth(19)?
        .parse()
        .ok()
}

impl ProcessStatus {
    /// A process that runs as `pid`.
    pub(crate) fn running(pid: i32) -> Self {
        ProcessStatus {
            version: FILE_VERSION,
            phase: Phase::Running,
            pid: Some(pid),
            start_ticks: start_ticks(pid),
            exit: None,
            failure: None,
            killed: false,
            completion_time_reached: false,
            memory_limit_reached: false,
            healthy: None,
            killed_as_unhealthy: false,
            health_failure: None,
            networks: Vec::new(),
            check: None,
        }
    }

    /// A process that could not be started.
    pub(crate) fn failed(failure: String) -> Self {
        ProcessStatus {
            phase: Phase::Exited,
            pid: None,
            failure: Some(failure),
            ..ProcessStatus::running(0)
        }
    }

    /// Reads the status file of a process directory; `None` when there is none yet.
    ///
    /// Errors: an unreadable, undecodable or foreign file.
    pub(crate) fn read(directory: &Path) -> Result<Option<Self>, StatusError> {
        let path = directory.join(names::STATUS);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StatusError::Read(path, error)),
        };
        let status: ProcessStatus =
            serde_json::from_slice(&text).map_err(|error| StatusError::Decode(path.clone(), error))?;
        if status.version != FILE_VERSION {
            return Err(StatusError::Version(path, status.version));
        }
        Ok(Some(status))
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, std::io::Error),
    #[error("cannot decode {0}: {1}")]
    Decode(PathBuf, serde_json::Error),
    #[error("{0} has version {1}, expected {FILE_VERSION}")]
    Version(PathBuf, u32),
}

impl From<StatusError> for String {
    fn from(error: StatusError) -> String {
        error.to_string()
    }
}

/// `PATH` of tasks; nothing of the agent's own environment reaches them.
pub(crate) const PROCESS_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Name of the hidden subcommand that runs [`crate::executor_main`].
pub const SUBCOMMAND: &str = "agent-executor";

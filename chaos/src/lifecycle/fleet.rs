//! The machines and masters under the operator's hands: all that differs between real processes and a simulation.

use futures_util::future::BoxFuture;

use super::Operation;

/// CPUs of a machine before any is added.
pub const CPUS: u32 = 8;
/// The other resources of a machine, in the syntax of `--resources`.
pub const OTHER_RESOURCES: &str = "mem:8192;disk:1024";

/// The `--resources` of a machine. It detects its disk after [`Fleet::set_disk`].
pub fn resources_flag(added_cpus: u32, detects_disk: bool) -> String {
    let others = OTHER_RESOURCES
        .split(';')
        .filter(|it| !detects_disk || !it.starts_with("disk:"));
    format!("cpus:{};{}", CPUS + added_cpus, Vec::from_iter(others).join(";"))
}

/// A machine with one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The agent's `--hostname`, unique in the cluster.
    pub hostname: String,
    /// `host:port` at which clients reach the agent.
    pub address: String,
}

/// An action on a machine. None of them starts the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineAction {
    /// Sends SIGTERM to the agent, if it runs, and waits for its exit.
    Stop,
    /// Sends SIGKILL to the agent, if it runs. Tasks keep running.
    Kill,
    /// Kills every process of the machine and changes its boot id.
    Reboot,
    /// Sends SIGSTOP to the agent, if it runs. The next action on its process is `Thaw`.
    Freeze,
    /// Sends SIGCONT to the agent.
    Thaw,
    /// Sends SIGUSR1 to the agent, if it runs, and does not wait.
    Usr1,
    /// Reboots and empties the work directory, volumes included. Added CPUs and the release stay.
    Reinstall,
    /// Adds one CPU to `--resources`, with `--reconfiguration_policy=additive`. The agent is stopped.
    AddCpu,
    /// Makes writes to the work directory fail. Overlaps with every other action except `Reinstall`.
    FillDisk,
    /// Ends `FillDisk`.
    FreeDisk,
    /// Selects the previous release. The agent is stopped and its work directory is empty.
    InstallPrevious,
    /// Selects the release under test. The agent is stopped.
    Upgrade,
}

/// An action on the masters. One runs at a time, and returns once the masters that it touched are back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MasterAction {
    /// Restarts the masters one at a time, with SIGTERM.
    RollingRestart,
    /// Replaces the member with this number, modulo the number of members, by one with an empty directory.
    Replace(usize),
    /// Saves a snapshot.
    Backup,
    /// Stops all masters and starts new ones, at the same addresses, from the last backup.
    Restore,
}

/// The reason why an action or observation did not take place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FleetError {
    /// This fleet never does it. Counted in the report.
    #[error("not supported")]
    Unsupported,
    /// Not possible now, for example because of another fault, or because the agent refuses to start. Counted.
    #[error("{0}")]
    Refused(String),
    /// The product failed at a documented procedure: a violation.
    #[error("{0}")]
    Defect(String),
    /// The harness failed, so the run is inconclusive.
    #[error("{0}")]
    Harness(String),
}

/// A live process that an agent started for a framework. A task's children do not count separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Process {
    /// A command or a member of a task group, with the value of [`TASK_VARIABLE`](super::TASK_VARIABLE).
    Task(String),
    /// A [custom executor](super::run_executor), with its id. Its tasks have no processes.
    Executor(String),
}

/// The result of a [`Fleet`] method.
pub type FleetResult<'a, T> = BoxFuture<'a, Result<T, FleetError>>;

/// Machines, numbered from 0, and their masters. Task and executor ids are unique across frameworks.
pub trait Fleet: Send + Sync + 'static {
    /// The machines, whose agents have not been started. Each has [`CPUS`] and [`OTHER_RESOURCES`].
    fn machines(&self) -> Vec<Machine>;

    /// The shell command that runs [`run_executor`](super::run_executor).
    fn executor_command(&self) -> String;

    /// Additional environment of the tasks and executors on a machine.
    fn environment(&self, _machine: usize) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Whether an operation has to wait for a later part of the run.
    fn postpones(&self, _operation: Operation) -> bool {
        false
    }

    /// Starts the agent unless it runs. If it refuses to start, the error is `Refused` with its message.
    fn start_agent(&self, machine: usize) -> FleetResult<'_, ()>;

    /// Whether the agent's process exists. Called every few seconds.
    fn agent_runs(&self, machine: usize) -> BoxFuture<'_, bool>;

    /// Carries out an action on a machine.
    fn on_machine(&self, machine: usize, action: MachineAction) -> FleetResult<'_, ()>;

    /// Resizes the disk so that the agent detects this amount, and omits it from `--resources`. The agent is stopped.
    fn set_disk(&self, _machine: usize, _megabytes: u32) -> FleetResult<'_, ()> {
        Box::pin(async { Err(FleetError::Unsupported) })
    }

    /// Boots a reinstalled machine from an image of another one. Its flags stay. Both agents are stopped.
    fn boot_image(&self, _machine: usize, _original: usize) -> FleetResult<'_, ()> {
        Box::pin(async { Err(FleetError::Unsupported) })
    }

    /// Carries out an action on the masters.
    fn on_masters(&self, action: MasterAction) -> FleetResult<'_, ()>;

    /// The live processes, according to the machine and not to its agent.
    fn processes(&self, machine: usize) -> FleetResult<'_, Vec<Process>>;

    /// The task id of every [`Process::Task`] that the machine has ever started, once per start.
    fn starts(&self, machine: usize) -> FleetResult<'_, Vec<String>>;

    /// The content of [`TOKEN_FILE`](super::TOKEN_FILE) in a persistent volume, if it exists.
    fn read_volume<'a>(&'a self, machine: usize, role: &'a str, id: &'a str) -> FleetResult<'a, Option<String>>;

    /// Descriptions of what should not exist on a machine without tasks: helper processes, mounts, cgroups, containers
    /// and network rules.
    fn leftovers(&self, machine: usize) -> FleetResult<'_, Vec<String>>;
}

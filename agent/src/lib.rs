//! The agent: runs tasks on this host, for masters that speak the Mesos protocol.
//!
//! ```text
//! masters ─ libprocess ─┐                                 ┌─► messages to the master
//! executors ─ HTTP ─────┤► actor ─► book ─► disk ─► effects ├─► supervisors ─► tasks
//! supervisors ─ pipe ───┘  (actor.rs) (book/)  (store/)     └─► events to executors
//! ```
//!
//! | folder | holds |
//! | --- | --- |
//! | `book/` | what is known and what follows from each event; no I/O |
//! | `actor/` | the one loop; nothing leaves before it is on disk |
//! | `host/` | all that the loop does to its machine, on Linux or simulated |
//! | `store/` | records below `work_dir/meta` |
//! | `identity/` | whether the id, reservations and volumes in the work directory belong to this machine |
//! | `supervisor/` | the process that owns one task process and outlives the agent |
//! | `spec/` | the files through which the agent, its supervisors and their containers communicate |
//! | `containers/` | containers through containerd, and CNI networks |
//! | `output/` | `stdout` and `stderr`: rotation, reading across it, and discarding on a full disk |
//! | `beneath/` | every use of a path that a task or an image controls |
//! | `sessions/` | commands that somebody runs beside a task while connected, and tasks with a terminal that somebody attaches to |
//! | `http/` | the port: executor API, operators' reads, sandbox files |
//! | `detector.rs`, `authentication.rs`, `registration.rs` | who leads, proving to it who this agent is, and when to register |
//!
//! A task survives the agent: a restarted agent finds running tasks under the same process ids, and reports the true end
//! of those that ended meanwhile. A launch that arrives twice is started once.
#![cfg_attr(test, allow(clippy::unwrap_used))]

/// Writes a line to a supervisor's log. Unlike `eprintln!`, it does not panic on a full disk.
macro_rules! complain {
    ($($text:tt)*) => {{
        std::io::Write::write_fmt(&mut std::io::stderr(), format_args!("{}\n", format_args!($($text)*))).ok();
    }};
}

mod actor;
mod agent;
mod authentication;
mod beneath;
mod book;
mod cgroup;
mod config;
mod containers;
mod decoding;
mod detector;
mod disk;
mod host;
mod http;
mod identity;
mod members;
mod messages;
mod output;
mod persistent;
mod processes;
mod reconfiguration;
mod registration;
mod reload;
mod reserve;
mod resources;
mod sessions;
mod spec;
mod statistics;
pub mod storage;
mod store;
mod supervisor;

mod task_settings;
mod terminal;
mod user;

pub use agent::{Agent, AgentError};
pub use book::check_container;
pub use config::{AgentConfig, ConfigError, DefaultHostname};
pub use containers::settings::ContainerSettings;
#[cfg(any(test, feature = "fixture"))]
pub use host::simulated;
pub use output::settings::OutputSettings;
pub use reconfiguration::ReconfigurationPolicy;
pub use reload::CredentialsHandle;
pub use spec::SUBCOMMAND;
pub use store::StoreError;
pub use supervisor::{LAUNCH, executor_main};
pub use task_settings::TaskSettings;

/// Id of the agent's libprocess actor, the one unmodified agents have.
pub(crate) const ACTOR_ID: &str = "slave(1)";

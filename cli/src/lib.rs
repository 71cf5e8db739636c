//! The one binary of mesoraft. Each subcommand is one module of `commands`.
//!
//! Nothing of a master, an agent or a client lives here: this crate reads flags, starts the libraries, and prints.
// Text reaches the terminal through `output`, which sanitizes it.
#![warn(clippy::print_stdout, clippy::print_stderr)]
// The build with all features finds what is unused.
#![cfg_attr(not(all(feature = "kubernetes", feature = "chaos")), allow(dead_code))]
#![cfg_attr(test, allow(clippy::unwrap_used))]

// See `Cargo.toml`.
use protox as _;

mod access;
mod backup_flags;
mod commands;
mod credential;
mod duration;
mod exposure;
mod flags;
mod hangup;
mod host_flags;
mod huge_pages;
mod identity;
mod logging;
mod output;
mod patient_network;
mod ports;
mod private;
mod process;
mod process_list;
mod question;
mod removal;
mod sandbox;
mod settings_file;
mod shutdown;
mod size;
mod systemd;
mod terminal;
mod tls_flags;
mod views;
mod watch;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use flags::{Read, Unread};

/// A highly available Mesos master, with an agent and tools to operate a cluster.
#[derive(Debug, Parser)]
#[command(name = "mesoraft", version, about, max_term_width = 120, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a secured cluster on this machine, and print the commands with which others join it
    Init(commands::setup::init::Args),
    /// Add this machine to a cluster, or get the identity of an operator or a framework
    Join(commands::setup::join::Args),
    /// Take this machine out of its cluster: drain its agent, remove its master, and stop both
    Leave(commands::setup::leave::Args),
    /// Take a lost machine out of its cluster: its master, agent, identities, Kubernetes node and maintenance window
    Retire(commands::retire::Args),
    /// Run one master replica
    Master(Box<commands::master::Args>),
    /// Run one agent
    Agent(Box<commands::agent::Args>),
    /// Run a whole cluster on this machine
    Local(commands::local::Args),
    /// Create and operate Kubernetes clusters, or run the pods of your own control plane on the agents
    #[cfg(feature = "kubernetes")]
    Kubernetes(Box<commands::kubernetes::Args>),
    /// Run a command as tasks and follow them
    Run(commands::run::Args),
    /// Show cluster health: the leader, replicas, agents, frameworks and tasks
    Status(commands::status::Args),
    /// Watch the cluster, its tasks and their logs in the terminal
    Top(commands::top::Args),
    /// List tasks, read their logs and files, run commands in them, kill them
    Tasks(commands::tasks::Args),
    /// List, inspect and tear down frameworks
    Frameworks(commands::frameworks::Args),
    /// Explain why each agent is or is not offered to a role or framework, and list stuck requests
    Explain(commands::explain::Args),
    /// Stream cluster events
    Events(commands::events::Args),
    /// Send an HTTP request to the leader, a master or an agent, with your identity
    Api(commands::api::Args),
    /// Manage Raft membership and transfer leadership
    Members(commands::members::Args),
    /// Show, pause or resume automatic handovers, voter swaps and repairs
    Autopilot(commands::autopilot::Args),
    /// Create, list and revoke join tokens
    Tokens(commands::tokens::Args),
    /// List, revoke and renew the identities of machines and clients, and rotate their authority
    Identities(commands::identities::Args),
    /// Create certificate authorities and issue TLS certificates
    Certs(commands::certs::Args),
    /// List, inspect, drain, deactivate and reactivate agents, or mark them gone
    Agents(commands::agents::Args),
    /// List and prune the volumes and unpacked images of the agent on this host
    Storage(commands::storage::Args),
    /// Schedule, start and stop machine maintenance
    Maintenance(commands::maintenance::Args),
    /// List roles with their weights, quotas and allocated resources
    Roles(commands::roles::Args),
    /// Manage the resource guarantees and limits of roles
    Quota(commands::quota::Args),
    /// Manage the fair-share weights of roles
    Weights(commands::weights::Args),
    /// Back up the cluster's state and inspect backups
    Snapshot(commands::snapshot::Args),
    /// Import quotas, weights, maintenance schedules and agents from another cluster to bootstrap a new one
    Import(commands::import::Args),
    /// Finish the migration of an Apache Mesos cluster that `mesoraft init --import` has begun
    Migration(commands::migration::Args),
    /// Inspect the masters' ZooKeeper store, and copy trees to and from an ensemble
    Zk(commands::zk::Args),
    /// Rehearse a failover and measure it
    Drill(commands::drill::Args),
    /// Collect diagnostics for a bug report
    Debug(commands::debug::Args),
    /// Inject faults into a cluster and check that nothing acknowledged is lost, duplicated or reordered
    #[cfg(feature = "chaos")]
    Chaos(commands::chaos::Args),
    /// Print a shell completion script
    Completions(commands::completions::Args),
    /// Write a man page for each command
    Man(commands::man::Args),
    /// Print the version of this program
    Version,
    /// Internal: migrate the installed services' files, and warn of a service that would not start
    #[command(hide = true)]
    AfterUpgrade(commands::setup::after_upgrade::Args),
    /// Internal: supervise a process for an agent
    #[command(name = agent::SUBCOMMAND, hide = true)]
    AgentExecutor(commands::agent_executor::Args),
}

/// Exit code of `mesoraft status` when it could not look: 1 and 2 speak of the cluster.
const STATUS_UNKNOWN: u8 = cli_status::UNKNOWN;
/// Exit code of all others for flags that cannot be read. After it, systemd does not restart a service.
const BAD_USAGE: u8 = 2;

/// Runs the command in the arguments of this process. Only for the binary: this is no stable API.
#[doc(hidden)]
pub fn main() -> ExitCode {
    let arguments: Vec<OsString> = process_list::arguments().skip(1).collect();
    // Each task waits for this, and building the parser of all commands takes longer than the rest of its start.
    if let [command, rest @ ..] = &arguments[..]
        && command == "agent-executor"
        && rest
            .first()
            .is_some_and(|first| first == agent::LAUNCH || std::path::Path::new(first).is_absolute())
    {
        return commands::agent_executor::main(commands::agent_executor::Args { args: rest.to_vec() });
    }
    if let Err(error) = process_list::conceal() {
        output::complain(&format!(
            "warning: other users can read a secret in this command's arguments: {error}"
        ));
    }
    // Before the parser, which touches memory of many sizes.
    if arguments.first().is_some_and(|name| name == "master") {
        huge_pages::defer();
    }
    let is_status = arguments.first().is_some_and(|name| name == "status");
    let variables =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let environment = variables.collect();
    if let Err(error) = commands::setup::installed::complete_environment(&arguments, &environment) {
        output::report_error(&format!("mesoraft: {error:#}"));
        return ExitCode::FAILURE;
    }
    flags::config_file::refresh(&arguments, &environment);
    let Read {
        command: Cli { command },
        notes,
        warnings,
    } = match flags::read(arguments, &environment) {
        Ok(read) => read,
        Err(unread) => return explain(&unread, if is_status { STATUS_UNKNOWN } else { BAD_USAGE }),
    };
    if let Command::Agent(_) = command {
        // For what it starts beside each process of a task, too: small programs, which huge pages would double. An old kernel knows
        // nothing of this.
        nix::sys::prctl::set_thp_disable(true).ok();
    }
    let result = match command {
        Command::Master(args) => commands::master::main(*args, &notes, warnings),
        Command::Agent(args) => commands::agent::main(*args, &notes, warnings),
        Command::Local(args) => commands::local::main(args),
        #[cfg(feature = "kubernetes")]
        Command::Kubernetes(args) => commands::kubernetes::main(*args, &warnings),
        Command::Run(args) => commands::run::main(args),
        Command::Status(args) => commands::status::main(args),
        Command::Top(args) => commands::top::main(args),
        Command::Tasks(args) => commands::tasks::main(args),
        Command::Frameworks(args) => commands::frameworks::main(args),
        Command::Explain(args) => commands::explain::main(args),
        Command::Drill(args) => commands::drill::main(args),
        Command::Debug(args) => commands::debug::main(args),
        Command::Events(args) => commands::events::main(args),
        Command::Api(args) => commands::api::main(args),
        Command::Members(args) => commands::members::main(args),
        Command::Autopilot(args) => commands::autopilot::main(args),
        Command::Init(args) => commands::setup::init::main(args),
        Command::Join(args) => commands::setup::join::main(args),
        Command::Retire(args) => commands::retire::main(args),
        Command::Leave(args) => commands::setup::leave::main(args),
        Command::Tokens(args) => commands::tokens::main(args),
        Command::Identities(args) => commands::identities::main(args),
        Command::Certs(args) => commands::certs::main(args),
        Command::Agents(args) => commands::agents::main(args),
        Command::Storage(args) => commands::storage::main(args),
        Command::Maintenance(args) => commands::maintenance::main(args),
        Command::Roles(args) => commands::roles::main(args),
        Command::Quota(args) => commands::quota::main(args),
        Command::Weights(args) => commands::weights::main(args),
        Command::Snapshot(args) => commands::snapshot::main(args),
        Command::Import(args) => commands::import::main(args),
        Command::Migration(args) => commands::migration::main(args),
        Command::Zk(args) => commands::zk::main(args),
        #[cfg(feature = "chaos")]
        Command::Chaos(args) => commands::chaos::main(args),
        Command::Completions(args) => commands::completions::main(&args),
        Command::Man(args) => commands::man::main(&args),
        Command::Version => output::write_lines(Cli::command().render_version().lines()).map(|_| ExitCode::SUCCESS),
        Command::AfterUpgrade(args) => Ok(commands::setup::after_upgrade::main(args)),
        Command::AgentExecutor(args) => Ok(commands::agent_executor::main(args)),
    };
    let code = result.unwrap_or_else(|error| {
        output::report_error(&format!("mesoraft: {error:#}"));
        if is_status {
            ExitCode::from(STATUS_UNKNOWN)
        } else if error.is::<exposure::Refusal>() {
            ExitCode::from(BAD_USAGE)
        } else {
            ExitCode::FAILURE
        }
    });
    logging::stderr::drain();
    code
}

/// Prints why there is nothing to run, or the help that was asked for.
fn explain(unread: &Unread, bad_usage: u8) -> ExitCode {
    match unread {
        Unread::Clap(error, variable) => {
            // Nobody is left to tell when the terminal is gone.
            error.print().ok();
            if !error.use_stderr() {
                return ExitCode::SUCCESS;
            }
            if let Some(variable) = variable {
                output::complain(&format!("The value comes from the environment variable {variable}."));
            }
        }
        Unread::Refused(problem) => output::report_error(problem),
        Unread::Unavailable(problem) => {
            output::report_error(problem);
            return ExitCode::FAILURE;
        }
    }
    ExitCode::from(bad_usage)
}

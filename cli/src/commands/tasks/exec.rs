//! `mesoraft tasks exec`: a command in the container of a task. It speaks to the task's agent directly.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use client::{AgentClient, ContainerInput, ContainerSession, Encoding, MasterList, Operator, SessionEvent};
use nix::sys::signal::Signal;
use pages::text::shell_word;
use pages::view::Pod;
use proto::v1::tty_info::WindowSize;
use proto::v1::{CommandInfo, ContainerId};
use tokio::signal::unix::{SignalKind, signal};

use super::TaskName;
use crate::output::{complain, shown, write};
use crate::shutdown::StopSignals;
use crate::terminal::{self, RawMode};

/// Exit code when the failure is ours and not the command's, as with `env` and `timeout`.
const NOT_RUN: u8 = 125;

/// Flags of `tasks exec`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    task: TaskName,
    /// Pass standard input to the command
    #[arg(short = 'i', long)]
    interactive: bool,
    /// Allocate a terminal for the command; implies -i
    #[arg(short = 't', long)]
    tty: bool,
    /// Command and arguments
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

pub(super) async fn run(masters: &MasterList, operator: &Operator, args: Args) -> ExitCode {
    ExitCode::from(session(masters, operator, args).await.unwrap_or_else(|error| {
        complain(&format!("mesoraft: {error:#}"));
        NOT_RUN
    }))
}

async fn session(masters: &MasterList, operator: &Operator, args: Args) -> anyhow::Result<u8> {
    let view = super::details(operator, &args.task.find(operator).await?).await?;
    let id = shown(&view.task.id);
    ensure!(!view.task.ended, "task {id} has ended: {}", view.task.state);
    // The task's container is the node's, in which the command would run as root on the host.
    if let Some(pod) = Pod::of_task(&view.task.id, &view.task.name) {
        let exec = match (args.tty, args.interactive) {
            (true, _) => "exec -it",
            (false, true) => "exec -i",
            (false, false) => "exec",
        };
        let words: Vec<String> = args.command.iter().map(|word| shell_word(word)).collect();
        bail!(
            "{} is a Kubernetes pod; use: {} -- {}",
            view.task.name,
            pod.kubectl(exec),
            words.join(" ")
        );
    }
    let container = view
        .container_id
        .into_iter()
        .fold(None, |parent: Option<ContainerId>, value| {
            Some(ContainerId {
                value,
                parent: parent.map(Box::new),
            })
        });
    let container = container.with_context(|| format!("task {id} has no container yet"))?;
    let address = view
        .agent_address
        .with_context(|| format!("the agent of task {id} is not registered"))?;
    masters.seams().network.set_peer_name(&address, &view.task.agent.name);
    masters.require_direct(&address, "the task's agent").await?;
    let agent = AgentClient::new(&address, Encoding::Protobuf, &masters.seams()).authorized_by(masters);
    let command = CommandInfo {
        shell: Some(false),
        value: args.command.first().cloned(),
        arguments: args.command,
        ..CommandInfo::default()
    };
    let mut stop = StopSignals::catch()?;
    let _raw = args.tty.then(RawMode::enter).transpose().context("--tty")?;
    let work = async {
        let session = agent.launch_session(container, command, args.tty.then(window)).await;
        let mut session = session.with_context(|| format!("cannot run the command on the agent at {address}"))?;
        let input = session.input();
        tokio::select! {
            code = print(&mut session) => code,
            Err(error) = feed(input, args.interactive || args.tty, args.tty) => Err(error),
        }
    };
    tokio::select! {
        code = work => code,
        name = stop.next() => Ok(128 + name.parse::<Signal>()? as u8),
    }
}

fn window() -> WindowSize {
    let (rows, columns) = terminal::size();
    WindowSize {
        rows: rows.into(),
        columns: columns.into(),
    }
}

/// Prints what the command writes; returns its exit code.
async fn print(session: &mut ContainerSession) -> anyhow::Result<u8> {
    while let Some(event) = session.next().await? {
        match event {
            SessionEvent::Stdout(bytes) => {
                if write(&bytes)?.is_break() {
                    return Ok(128 + Signal::SIGPIPE as u8);
                }
            }
            SessionEvent::Stderr(bytes) => std::io::stderr().write_all(&bytes)?,
            SessionEvent::Ended(end) => {
                return Ok(end
                    .code()
                    .context("the agent does not know the command's exit status")?
                    .try_into()?);
            }
        }
    }
    bail!("the agent did not report the command's exit status")
}

/// Passes our input on, if that is asked for, and then closes the command's.
async fn feed(input: ContainerInput, is_interactive: bool, has_terminal: bool) -> anyhow::Result<()> {
    if is_interactive {
        let (mut pieces, mut resized) = (terminal::input(), signal(SignalKind::window_change())?);
        let mut is_open = true;
        while is_open {
            is_open = tokio::select! {
                piece = pieces.recv() => match piece {
                    Some(piece) => input.write(piece.context("cannot read standard input")?).await,
                    None => false,
                },
                _ = resized.recv(), if has_terminal => input.resize(window().rows, window().columns).await,
            };
        }
    }
    input.close().await;
    match input.finish().await {
        Err(error @ client::OperatorError::Refused { status: 401 | 403, .. }) if is_interactive => {
            Err(error).context("the agent rejected the input")
        }
        // A command may end before it has read everything, and a lost agent shows in the output.
        _ => Ok(()),
    }
}

//! Starts the process of a session under a supervisor of its own.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};

use nix::fcntl::OFlag;
use proto::v1::tty_info::WindowSize;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader};
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStderr, ChildStdout, Command};

use super::input::Input;
use super::{End, Request, text_of};
use crate::book::environment_of;
use crate::processes::make_pipe;
use crate::spec::{FILE_VERSION, Phase, ProcessSpec, ProcessStatus, SessionSpec, names, start_ticks};
use crate::store::{atomic, create_directories};
use crate::terminal;

/// Name of the pipe on which a supervisor says that it has a new status.
const NOTIFY: &str = "notify";

/// A process that has begun.
#[derive(Debug)]
pub(super) struct Started {
    pub(super) process: Process,
    pub(super) control: Control,
    pub(super) input: Input,
    pub(super) said: Said,
}

/// Where the output of a session comes from.
#[derive(Debug)]
pub(super) enum Said {
    Pipes(ChildStdout, ChildStderr),
    /// Both outputs are one. Reading fails when all processes that had it open have ended.
    Terminal(pipe::Receiver),
}

/// The supervisor's end of a session, and what it leaves.
#[derive(Debug)]
pub(super) struct Process {
    supervisor: Child,
    directory: PathBuf,
}

impl Process {
    /// Waits for its end and removes what is left of it. Cancel safety: may be called again.
    pub(super) async fn end(&mut self) -> End {
        if let Err(error) = self.supervisor.wait().await {
            tracing::warn!(%error, "cannot wait for the supervisor of a session");
        }
        let status = ProcessStatus::read(&self.directory);
        let exit = status.ok().flatten().and_then(|status| status.exit);
        End {
            exit_status: exit.map(|exit| exit.wait_status()),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            tracing::debug!(%error, path = %self.directory.display(), "cannot remove a session");
        }
    }
}

/// The pipe by which a supervisor is held: it ends its process when nobody has it open. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Control(Arc<Mutex<Option<File>>>);

impl Control {
    /// Sends a signal; false if the session is being ended already.
    pub(super) fn signal(&self, signal: i32) -> bool {
        let mut pipe = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(pipe) = pipe.as_mut() else { return false };
        pipe.write_all(format!("signal {signal}\n").as_bytes()).is_ok()
    }

    /// Ends the session.
    pub(super) fn let_go(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// The agent's side of a terminal, for writing. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Terminal {
    file: Arc<File>,
    writer: Arc<tokio::sync::Mutex<pipe::Sender>>,
}

impl Terminal {
    /// A new terminal: for writing, for reading, and the end that is for the process.
    fn open(size: Option<WindowSize>) -> std::io::Result<(Terminal, pipe::Receiver, OwnedFd)> {
        let (file, theirs) = terminal::open(size)?;
        rustix::io::ioctl_fionbio(&file, true)?;
        // No pipes; but what these do to a file is the same for a terminal.
        let reader = pipe::Receiver::from_file_unchecked(file.try_clone()?)?;
        let writer = pipe::Sender::from_file_unchecked(file.try_clone()?)?;
        let terminal = Terminal {
            file: Arc::new(file),
            writer: Arc::new(tokio::sync::Mutex::new(writer)),
        };
        Ok((terminal, reader, theirs))
    }

    /// Changes its size, which the process in its foreground is told.
    pub(super) fn resize(&self, size: WindowSize) -> std::io::Result<()> {
        terminal::resize(&self.file, size)
    }

    /// Writes all of it, as fast as the process reads.
    pub(super) async fn write_all(&self, bytes: &[u8]) -> std::io::Result<()> {
        self.writer.lock().await.write_all(bytes).await
    }
}

/// Starts the process of `request`; `directory` is its own.
///
/// Errors: a sentence for whoever asked; nothing runs then.
pub(super) async fn start(request: &Request, directory: PathBuf, program: &[OsString]) -> Result<Started, String> {
    let tty = request
        .container
        .as_ref()
        .and_then(|container| container.tty_info.as_ref());
    let spec = work_order(request, &directory, tty.is_some())?;
    create_directories(&directory).map_err(|error| error.to_string())?;
    let text = serde_json::to_vec(&spec).map_err(|error| format!("cannot encode the process spec: {error}"))?;
    atomic::write_volatile(&directory.join(names::SPEC), &text)
        .map_err(|error| format!("cannot write the process spec: {error}"))?;
    for name in [names::CONTROL, NOTIFY] {
        make_pipe(&directory.join(name)).map_err(|error| error.to_string())?;
    }
    let control = held(&directory.join(names::CONTROL)).map_err(|error| format!("cannot open a pipe: {error}"))?;
    // Open for writing too, so that it never ends.
    let mut changes = pipe::OpenOptions::new()
        .read_write(true)
        .open_receiver(directory.join(NOTIFY))
        .map_err(|error| format!("cannot open a pipe: {error}"))?;

    let (name, arguments) = program.split_first().ok_or("the supervisor binary is not configured")?;
    let mut command = Command::new(name);
    command.args(arguments).arg(&directory).current_dir("/");
    let terminal = match tty {
        Some(tty) => {
            let failed = |error: std::io::Error| format!("cannot open a terminal: {error}");
            let (terminal, reader, theirs) = Terminal::open(tty.window_size).map_err(failed)?;
            let copy = || theirs.try_clone().map(Stdio::from).map_err(failed);
            command.stdin(copy()?).stdout(copy()?).stderr(copy()?);
            Some((terminal, reader))
        }
        None => {
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            None
        }
    };
    let mut supervisor = command
        .spawn()
        .map_err(|error| format!("cannot start a supervisor: {error}"))?;
    // It holds the process's end of the terminal, whose end would never come.
    drop(command);
    let pipes = (
        supervisor.stdin.take(),
        supervisor.stdout.take(),
        supervisor.stderr.take(),
    );
    let mut process = Process { supervisor, directory };
    wait_for_begin(&mut process, &mut changes).await?;
    let (input, said) = match (terminal, pipes) {
        (Some((terminal, reader)), _) => (Input::terminal(terminal), Said::Terminal(reader)),
        (None, (Some(stdin), Some(stdout), Some(stderr))) => (Input::pipe(stdin), Said::Pipes(stdout, stderr)),
        _ => return Err("the supervisor has no pipes".into()),
    };
    Ok(Started {
        process,
        control: Control(Arc::new(Mutex::new(Some(control)))),
        input,
        said,
    })
}

/// Opens a named pipe without waiting for its reader.
fn held(path: &Path) -> std::io::Result<File> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(OFlag::O_NONBLOCK.bits())
        .open(path)
}

/// Waits until the process runs.
async fn wait_for_begin(process: &mut Process, changes: &mut (impl AsyncRead + Unpin)) -> Result<(), String> {
    let mut line = String::new();
    let mut changes = BufReader::new(changes);
    tokio::select! {
        read = changes.read_line(&mut line) => {
            read.map_err(|error| format!("cannot read from the supervisor: {error}"))?;
        }
        ended = process.supervisor.wait() => {
            ended.map_err(|error| format!("cannot wait for the supervisor: {error}"))?;
        }
    }
    match ProcessStatus::read(&process.directory)? {
        Some(ProcessStatus {
            failure: Some(failure), ..
        }) => Err(failure),
        Some(_) => Ok(()),
        None => Err("the supervisor exited without reporting a status".into()),
    }
}

/// The work order: everything as for the task, except what is run.
fn work_order(request: &Request, directory: &Path, has_terminal: bool) -> Result<ProcessSpec, String> {
    let gone = || "the task is not running".to_owned();
    let status = ProcessStatus::read(&request.task)?.filter(|status| status.phase == Phase::Running);
    let status = status.ok_or_else(gone)?;
    let pid = status.pid.ok_or_else(gone)?;
    if status.start_ticks.is_some() && start_ticks(pid) != status.start_ticks {
        return Err(gone());
    }
    let text = std::fs::read(request.task.join(names::SPEC)).map_err(|_| gone())?;
    let task: ProcessSpec = serde_json::from_slice(&text).map_err(|error| format!("cannot read the task: {error}"))?;
    let command = &request.command;
    let join = task.has_own_files().then_some(pid);
    let mut environment = task.environment;
    if has_terminal && !environment.iter().any(|(name, _)| name == "TERM") {
        environment.push(("TERM".into(), "xterm".into()));
    }
    environment.extend(environment_of(command)?);
    Ok(ProcessSpec {
        ownership: Default::default(),
        rotation: [None; 2],
        version: FILE_VERSION,
        container_id: text_of(&request.id),
        shell: command.shell.unwrap_or(true),
        value: command.value.clone(),
        arguments: command.arguments.clone(),
        environment,
        user: command.user.clone().filter(|_| request.may_switch_user).or(task.user),
        sandbox: task.sandbox,
        fetch: Vec::new(),
        fetcher: Default::default(),
        // The task must not choose which program an operator's command name refers to.
        setup: crate::spec::Setup {
            searches_working_directory: false,
            ..task.setup
        },
        links: Vec::new(),
        session: Some(SessionSpec {
            task: request.task.clone(),
            join,
            has_terminal,
        }),
        container: task.container,
        network: task.network,
        image: None,
        root: task.root,
        terminal: None,
        volumes: Vec::new(),
        checks: Vec::new(),
        max_completion_ms: None,
        kill_grace_ms: 0,
        cgroup: task.cgroup,
        // It ends with the agent anyway.
        supervisors: Vec::new(),
        is_held: false,
        notify: directory.join(NOTIFY),
    })
}

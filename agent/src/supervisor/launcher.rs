//! Starts the program of a work order, through a process that first makes itself at home where the program is to run.
//!
//! Mount namespaces, user namespaces and terminals belong to whole processes, so a supervisor cannot enter them. It starts
//! its own binary once more ([`LAUNCH`]), which enters them and then becomes the program: same process id, nothing in
//! between. Loading that binary takes longer than all the rest, so programs that need none of this are started directly. So are
//! those that only must not see other tasks, by a thread that root has moved into their namespaces.

use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::OnceLock;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::prctl::set_thp_disable;
use nix::sys::stat::{Mode, umask};
use nix::unistd::geteuid;
use serde::{Deserialize, Serialize};

use super::init::Init;
use super::mounts::{self, Plan};
use crate::containers::namespace;
use crate::spec::{ProcessSpec, SUBCOMMAND, VolumeSource};
use crate::user::{self, Identity};

/// First argument of the subcommand for a process that becomes a program.
pub const LAUNCH: &str = "launch";

/// What the launcher says just before it becomes the program; what follows is why it could not.
const READY: u8 = b'+';

/// Longest reason taken from a launcher, in bytes.
const REASON_BYTES_MAX: u64 = 64 * 1024;

/// Standard output and error of a program.
#[derive(Debug)]
pub(super) struct Outputs {
    pub(super) stdout: Stdio,
    pub(super) stderr: Stdio,
}

/// Where a program runs, besides what its work order says.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Surroundings {
    /// In the mount namespace of this process instead of one with the volumes of the order.
    pub(super) join: Option<i32>,
    /// An empty directory of this process alone, for mounts.
    pub(super) scratch: PathBuf,
    /// What its standard input is.
    pub(super) input: Input,
}

/// The standard input of a program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Input {
    /// Nothing.
    #[default]
    Null,
    /// That of the supervisor.
    Shared,
    /// The same, and it is a terminal, which the program controls.
    Terminal,
    /// The file that the supervisor has open under this number.
    File(i32),
}

/// What a launcher is told; the content of secrets follows it.
#[derive(Serialize, Deserialize)]
struct Order {
    spec: ProcessSpec,
    surroundings: Surroundings,
    /// See [`MASK`].
    mask: Option<u32>,
}

/// Starts the program; it leads a process group of its own, on a terminal also a session. `secrets` are the contents of the order's secret volumes.
///
/// Errors: a sentence for the task's status; nothing runs then.
pub(super) fn start(
    spec: &ProcessSpec,
    surroundings: &Surroundings,
    secrets: &[Vec<u8>],
    outputs: Outputs,
) -> Result<Child, String> {
    let (child, init) = start_with_init(spec, surroundings, secrets, outputs)?;
    init.into_iter().for_each(Init::detach);
    Ok(child)
}

/// The same for a caller that ends the program's PID namespace itself, after the program has exited.
pub(super) fn start_with_init(
    spec: &ProcessSpec,
    surroundings: &Surroundings,
    secrets: &[Vec<u8>],
    outputs: Outputs,
) -> Result<(Child, Option<Init>), String> {
    let identity = identity_of(spec)?;
    let is_plain = !spec.has_own_files() && !spec.setup.no_new_privileges;
    let is_direct =
        surroundings.join.is_none() && surroundings.input != Input::Terminal && (is_plain || has_privacy(spec));
    // `Command` cannot set supplementary groups.
    if is_direct && !spec.setup.needs_launcher() && groups_of(spec, identity.as_ref())?.len() <= 1 {
        let input = match surroundings.input {
            Input::Null => Stdio::null(),
            Input::File(number) => open_input("self", number, false)?.into(),
            _ => Stdio::inherit(),
        };
        let spawn = || {
            let mut command = program(spec)?;
            if let Some(identity) = identity {
                command.uid(identity.uid).gid(identity.gid);
            }
            command.stdin(input).stdout(outputs.stdout).stderr(outputs.stderr);
            let started = as_inherited(|| command.process_group(0).spawn());
            started.map_err(|error| failed_to_start(&command, &error))
        };
        if is_plain {
            return Ok((spawn()?, None));
        }
        let mut flags = CloneFlags::CLONE_FS;
        flags.set(CloneFlags::CLONE_NEWPID, spec.setup.has_private_pids);
        return namespace::unshared(flags, || {
            spec.setup.enter_namespaces(None)?;
            let needs_init = spec.setup.has_private_pids;
            let init = enter_own_files(spec, surroundings, secrets.to_vec(), identity.as_ref(), needs_init)?;
            spec.setup.forbid_new_privileges()?;
            Ok((spawn()?, init))
        });
    }
    let failed = |error: std::io::Error| format!("cannot start a launcher: {error}");
    let (own, theirs) = UnixStream::pair().map_err(failed)?;
    let mut launcher = Command::new("/proc/self/exe");
    launcher
        .args([SUBCOMMAND, LAUNCH])
        .current_dir("/")
        .env_clear()
        .stdin(OwnedFd::from(theirs))
        .stdout(outputs.stdout)
        .stderr(outputs.stderr);
    // The leader of a group cannot begin a session, which makes a group too.
    if surroundings.input != Input::Terminal {
        launcher.process_group(0);
    }
    let (mut child, init) = spawn(&mut launcher, spec, surroundings)?;
    // With its end of the socket, which must not be held here.
    drop(launcher);
    let order = Order {
        spec: spec.clone(),
        surroundings: surroundings.clone(),
        mask: MASK.get().map(Mode::bits),
    };
    match converse(own, &order, secrets) {
        Ok(()) => Ok((child, init)),
        Err(reason) => {
            // It ends by itself after an error; whatever else is wrong with it must not go on.
            child.kill().and_then(|()| child.wait()).map_err(failed)?;
            Err(reason)
        }
    }
}

/// The mask for the modes of new files that the agent was started with.
static MASK: OnceLock<Mode> = OnceLock::new();

/// Has this process make directories that every user can enter, however strict the agent's own mask is: those of an image, for example.
/// Programs get the agent's mask all the same.
pub(super) fn widen_mask() {
    MASK.get_or_init(|| umask(Mode::S_IWGRP | Mode::S_IWOTH));
}

/// Starts a program with the settings that the agent was started with. What it would inherit otherwise are those of supervisors: they do without
/// huge pages, and have another mask.
fn as_inherited<T>(start: impl FnOnce() -> T) -> T {
    // Fails only where the kernel has no such setting.
    set_thp_disable(false).ok();
    let own = MASK.get().map(|inherited| umask(*inherited));
    let started = start();
    own.map(umask);
    set_thp_disable(true).ok();
    started
}

/// Starts a launcher, in a PID namespace of its own or in that of its task, where root may arrange that.
fn spawn(
    launcher: &mut Command,
    spec: &ProcessSpec,
    surroundings: &Surroundings,
) -> Result<(Child, Option<Init>), String> {
    let failed = |error: std::io::Error| format!("cannot start a launcher: {error}");
    if (spec.root.is_none() && !spec.setup.has_private_pids) || !geteuid().is_root() {
        return Ok((launcher.spawn().map_err(failed)?, None));
    }
    let separate = || match surroundings.join {
        Some(pid) => {
            let path = format!("/proc/{pid}/ns/pid");
            let other = File::open(&path).map_err(|error| format!("cannot open {path}: {error}"))?;
            setns(other, CloneFlags::CLONE_NEWPID)
                .map(|()| None)
                .map_err(|error| format!("cannot enter the PID namespace of process {pid}: {error}"))
        }
        None => unshare(CloneFlags::CLONE_NEWPID)
            .map_err(|error| format!("this agent may not create a PID namespace: {error}"))
            .and_then(|()| match has_privacy(spec) {
                true => Init::start_shell(None).map(Some),
                false => Init::start(&surroundings.scratch).map(Some),
            }),
    };
    // Who has chosen where its processes are born cannot start threads any more: a thread that does nothing else.
    std::thread::scope(|scope| {
        let born = scope.spawn(|| separate().and_then(|init| Ok((launcher.spawn().map_err(failed)?, init))));
        born.join()
            .unwrap_or_else(|_| Err("starting a launcher panicked".into()))
    })
}

/// Tells a launcher what to do, and hears what came of it.
fn converse(mut launcher: UnixStream, order: &Order, secrets: &[Vec<u8>]) -> Result<(), String> {
    let mut text = serde_json::to_vec(order).map_err(|error| format!("cannot encode a launch: {error}"))?;
    text.push(b'\n');
    let told = launcher.write_all(&text).and_then(|()| {
        secrets.iter().try_for_each(|secret| launcher.write_all(secret))?;
        launcher.shutdown(Shutdown::Write)
    });
    let mut answer = Vec::new();
    // Its end of the socket closes when it becomes the program.
    let heard = launcher.take(REASON_BYTES_MAX).read_to_end(&mut answer);
    match answer.split_first() {
        Some((&READY, [])) => Ok(()),
        Some((&READY, reason)) => Err(String::from_utf8_lossy(reason).into_owned()),
        Some(_) => Err(String::from_utf8_lossy(&answer).into_owned()),
        None => match told.and(heard) {
            Ok(_) => Err("the launcher exited without reporting a status".into()),
            Err(error) => Err(format!("lost the launcher: {error}")),
        },
    }
}

/// Becomes the program that the supervisor names; returns only if that fails.
pub(super) fn main() -> ExitCode {
    let Ok(supervisor) = std::io::stdin().as_fd().try_clone_to_owned() else {
        return ExitCode::from(2);
    };
    let mut supervisor = UnixStream::from(supervisor);
    let reason = match prepare(&supervisor) {
        Ok(mut command) => match supervisor.write_all(&[READY]) {
            Ok(()) => {
                let error = as_inherited(|| command.exec());
                failed_to_start(&command, &error)
            }
            // The supervisor is gone: nobody would own the program.
            Err(_) => return ExitCode::FAILURE,
        },
        Err(reason) => reason,
    };
    if supervisor.write_all(reason.as_bytes()).is_err() {
        return ExitCode::from(3);
    }
    ExitCode::FAILURE
}

fn prepare(supervisor: &UnixStream) -> Result<Command, String> {
    let mut input = BufReader::new(supervisor);
    let mut text = Vec::new();
    let read = input.read_until(b'\n', &mut text);
    read.map_err(|error| format!("cannot read the launch request: {error}"))?;
    let Order {
        spec,
        surroundings,
        mask,
    } = serde_json::from_slice(&text).map_err(|error| format!("cannot decode the launch request: {error}"))?;
    if let Some(mask) = mask {
        MASK.get_or_init(|| Mode::from_bits_truncate(mask));
    }
    let secrets = read_secrets(&spec, &mut input)?;
    // Before the files of the host are covered by volumes.
    let identity = identity_of(&spec)?;
    let input = input_of_parent(surroundings.input, identity.as_ref())?;
    let groups = groups_of(&spec, identity.as_ref())?;
    spec.setup.enter_namespaces(surroundings.join)?;
    match surroundings.join {
        Some(pid) => mounts::join(pid)?,
        None if !spec.has_own_files() => {}
        None => drop(enter_own_files(
            &spec,
            &surroundings,
            secrets,
            identity.as_ref(),
            false,
        )?),
    }
    spec.setup.drop_privileges(identity.as_ref(), &groups)?;
    let mut command = program(&spec)?;
    command.stdin(input);
    Ok(command)
}

/// Whether it sees the host's files, without those of other tasks. It is then not root, and the agent is.
fn has_privacy(spec: &ProcessSpec) -> bool {
    spec.setup.privacy.is_some() && spec.root.is_none()
}

fn enter_own_files(
    spec: &ProcessSpec,
    surroundings: &Surroundings,
    secrets: Vec<Vec<u8>>,
    owner: Option<&Identity>,
    needs_init: bool,
) -> Result<Option<Init>, String> {
    let (files, contents): (Vec<_>, Vec<_>) = spec.setup.hostname_files()?.into_iter().unzip();
    mounts::enter_own(Plan {
        scratch: &surroundings.scratch,
        sandbox: &spec.sandbox,
        root: spec.root.as_ref(),
        setup: &spec.setup,
        volumes: files
            .iter()
            .zip(contents)
            .chain(spec.volumes.iter().zip(secrets))
            .collect(),
        needs_init,
        owner,
    })
}

/// Opens the supervisor's standard input once more: that of this process is the socket.
fn input_of_parent(input: Input, identity: Option<&Identity>) -> Result<Stdio, String> {
    let (number, is_terminal) = match input {
        Input::Null => return Ok(Stdio::null()),
        Input::Shared => (0, false),
        Input::Terminal => (0, true),
        Input::File(number) => (number, false),
    };
    if is_terminal {
        // The terminal that a leader without one opens first is its own from then on.
        nix::unistd::setsid().map_err(|error| format!("cannot create a session: {error}"))?;
    }
    // By the host's count: where processes are kept apart, the first one has no parent by its own.
    let stat = std::fs::read_to_string("/proc/self/stat").map_err(|error| format!("cannot read /proc: {error}"))?;
    let parent = stat
        .rsplit(')')
        .next()
        .and_then(|fields| fields.split_whitespace().nth(1));
    let opened = open_input(parent.unwrap_or_default(), number, is_terminal)?;
    if let Some(identity) = identity.filter(|_| is_terminal) {
        // Programs open it again by its name.
        std::os::unix::fs::fchown(&opened, Some(identity.uid), None)
            .map_err(|error| format!("cannot change the owner of the terminal: {error}"))?;
    }
    Ok(opened.into())
}

fn open_input(process: &str, number: i32, is_terminal: bool) -> Result<File, String> {
    let opened = OpenOptions::new()
        .read(true)
        .write(is_terminal)
        .open(format!("/proc/{process}/fd/{number}"));
    opened.map_err(|error| format!("cannot open the input: {error}"))
}

/// Reads the content of each volume from `input`; it is empty for those that are no secrets.
pub(super) fn read_secrets(spec: &ProcessSpec, input: &mut impl Read) -> Result<Vec<Vec<u8>>, String> {
    let content = |volume: &crate::spec::Volume| {
        let VolumeSource::Secret { bytes, .. } = volume.source else {
            return Ok(Vec::new());
        };
        let mut content = vec![0; bytes];
        let read = input.read_exact(&mut content);
        read.map(|()| content).map_err(|error| {
            format!(
                "the secret for '{}' did not arrive: {error}",
                volume.container_path.display()
            )
        })
    };
    spec.volumes.iter().map(content).collect()
}

/// Whom the program of an order runs as, if not as this process.
pub(super) fn identity_of(spec: &ProcessSpec) -> Result<Option<Identity>, String> {
    spec.user.as_deref().map_or(Ok(None), user::switch_to)
}

fn groups_of(spec: &ProcessSpec, identity: Option<&Identity>) -> Result<Vec<nix::unistd::Gid>, String> {
    // The host's groups mean nothing in an image.
    let user = spec.user.as_deref().zip(identity).filter(|_| spec.root.is_none());
    user.map_or(Ok(Vec::new()), |(name, identity)| user::groups(name, identity))
}

fn program(spec: &ProcessSpec) -> Result<Command, String> {
    let directory = spec.root.as_ref().map_or(&spec.sandbox, |root| &root.directory);
    let value = spec.value.as_deref();
    let mut command = if spec.shell {
        let mut command = Command::new("/bin/sh");
        command
            .arg0("sh")
            .arg("-c")
            .arg(value.ok_or("Shell command is not specified")?);
        command
    } else {
        let value = value.ok_or("Executable is not specified")?;
        let local = directory.join(value);
        let is_local = spec.setup.searches_working_directory
            && !value.contains('/')
            && local
                .metadata()
                .is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0);
        let mut command = Command::new(if is_local { local } else { value.into() });
        if let Some((name, rest)) = spec.arguments.split_first() {
            command.arg0(name).args(rest);
        }
        command
    };
    command
        .current_dir(directory)
        .env_clear()
        .envs(spec.environment.iter().map(|(name, value)| (name, value)));
    Ok(command)
}

fn failed_to_start(command: &Command, error: &std::io::Error) -> String {
    format!("Failed to start {:?}: {error}", command.get_program())
}

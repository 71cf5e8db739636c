//! The life of one process: prepare the sandbox, start, wait, kill on order or when its time is up, clean up.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use proto::v1::tty_info::WindowSize;

use super::checks::{self, Finding, Subject};
use super::container::Supervisor;
use super::counter::Counter;
use super::launcher::{self, Input, Surroundings};
use super::logs::Logs;
use super::reaper::Reaper;
use super::terminal::{self, Terminal};
use super::{Reporter, images};
use crate::cgroup::Cgroup;
use crate::containers::ipc;
use crate::containers::network::Network;
use crate::output::copier::{self, Copier};
use crate::spec::{Exit, Phase, ProcessSpec, ProcessStatus, RELEASE, names};
use crate::store::atomic;
use crate::user::Identity;
use crate::{beneath, persistent, storage};

/// Rounds of killing what a task left behind; each round kills what the one before brought to light.
const SWEEP_ROUNDS: u32 = 1_000;

/// Pause between two such rounds.
const SWEEP_PAUSE: Duration = Duration::from_millis(2);

/// Orders that may wait while the sandbox is prepared; the agent's pipe holds the rest.
pub(super) const EVENTS_MAX: usize = 64;

/// What wakes the supervisor.
#[derive(Debug)]
pub(super) enum Event {
    /// The agent wants the process to end within this time.
    Kill(Duration),
    /// The agent has a signal for the process.
    Signal(Signal),
    /// The process ended (it is not reaped yet).
    Ended,
    /// A check of the process has news.
    Found(Finding),
}

/// What [`watch`] wants done to the process.
pub(super) enum Order {
    /// Begin the grace period.
    Terminate,
    Signal(Signal),
    Kill,
}

/// Runs the process of `spec` to its end.
///
/// Errors: the process could not be started; a sentence for the task's status.
pub(super) fn run(spec: &ProcessSpec, directory: &Path, reporter: &Reporter<'_>) -> Result<(), String> {
    let (events, inbox) = mpsc::sync_channel(EVENTS_MAX);
    listen_for_orders(&directory.join(names::CONTROL), events.clone())?;
    if spec.is_held {
        await_release(&mut std::io::stdin())?;
    }
    // After the pipe is open: an order given before is in the file, one given later comes through the pipe.
    if let Ok(text) = std::fs::read_to_string(directory.join(names::KILL))
        && let Ok(grace) = text.trim().parse()
    {
        events.send(Event::Kill(Duration::from_millis(grace))).ok();
    }
    // First: the agent waits to be rid of them.
    let secrets = launcher::read_secrets(spec, &mut std::io::stdin().lock())?;
    checks::examine(&spec.checks)?;
    let layer = Layer(directory.join(names::LAYER), reporter);
    let storage = storage::hold(spec)?;
    let with_image = match &spec.image {
        Some(image) => Some(images::apply(spec, image, layer.0.clone())?),
        None => None,
    };
    if let Some(spec) = &with_image {
        // For sessions, which are to have the same.
        let text = serde_json::to_vec(spec).map_err(|error| format!("cannot encode the process spec: {error}"))?;
        atomic::write(&directory.join(names::SPEC), &text)
            .map_err(|error| format!("cannot store the process spec: {error}"))?;
    }
    drop(storage);
    let spec = with_image.as_ref().unwrap_or(spec);
    let identity = launcher::identity_of(spec)?;
    // The agent removes it after the last member.
    let _ipc = spec
        .setup
        .group_ipc
        .clone()
        .map(|lease| ipc::join(lease, spec.setup.shm_bytes))
        .transpose()?;
    let logs = prepare_sandbox(spec, identity.as_ref(), reporter)?;
    let status = match &spec.container {
        Some(container) => Supervisor {
            spec,
            container,
            inbox,
            events,
            reporter,
        }
        .run(logs, secrets),
        None => run_child(spec, logs, secrets, &inbox, events, reporter),
    };
    reporter.report(&status?)
}

/// Runs a process whose sandbox is prepared as a child of this one, and cleans up after it.
fn run_child(
    spec: &ProcessSpec,
    logs: Logs,
    secrets: Vec<Vec<u8>>,
    inbox: &Receiver<Event>,
    events: SyncSender<Event>,
    reporter: &Reporter<'_>,
) -> Result<ProcessStatus, String> {
    let (spec, network) = Network::for_process(spec)?;
    let (spec, directory) = (spec.as_ref(), &reporter.directory);
    // What the task leaves behind when it ends becomes a child of this process instead of vanishing to init.
    nix::sys::prctl::set_child_subreaper(true).map_err(|error| format!("cannot adopt orphans: {error}"))?;
    let cgroup = match &spec.cgroup {
        Some(limits) => Some(Cgroup::create(limits).map_err(|error| format!("cannot set limits: {error}"))?),
        None => None,
    };
    if matches!(inbox.try_recv(), Ok(Event::Kill(_))) {
        if let Some(Err(error)) = cgroup.as_ref().map(Cgroup::remove) {
            complain!("cannot remove the cgroup: {error}");
        }
        return Ok(killed_before_start());
    }
    let (child, terminal, copiers) = start(spec, directory, cgroup.as_ref(), &secrets, logs)?;
    drop(secrets);
    let pid = i32::try_from(child.id()).map_err(|_| format!("process id {} is out of range", child.id()))?;
    let running = ProcessStatus {
        networks: network.iter().flat_map(|network| network.attached.clone()).collect(),
        ..ProcessStatus::running(pid)
    };
    if let Err(error) = reporter.report(&running) {
        // Nobody would know of it.
        kill_hard(Pid::from_raw(pid));
        clean_up(pid, cgroup.as_ref());
        return Err(error);
    }
    let mut status = supervise(spec, pid, child, running, inbox, events, reporter)?;
    let mut is_destroyed = clean_up(pid, cgroup.as_ref());
    copier::drain(&copiers);
    if let Some(terminal) = terminal {
        terminal.finish();
    }
    if let Some(cgroup) = &cgroup {
        status.memory_limit_reached = cgroup.memory_limit_reached();
        if let Err(error) = cgroup.remove() {
            complain!("cannot remove the cgroup: {error}");
            is_destroyed = false;
        }
    }
    if !is_destroyed {
        reporter.count(Counter::DestroyFailed);
    }
    Ok(status)
}

/// A process that the agent has no record of would never be reported, nor killed.
fn await_release(agent: &mut impl Read) -> Result<(), String> {
    let mut said = [0];
    match agent.read_exact(&mut said) {
        Ok(()) if said == [RELEASE] => Ok(()),
        _ => Err("the agent exited before it confirmed the launch".to_owned()),
    }
}

/// What a process has changed of its image; goes with it.
struct Layer<'a>(PathBuf, &'a Reporter<'a>);

impl Drop for Layer<'_> {
    fn drop(&mut self) {
        // The kernel leaves a directory there that not even its owner may look into.
        std::fs::set_permissions(self.0.join("work/work"), Permissions::from_mode(0o700)).ok();
        if let Err(error) = beneath::remove(&self.0) {
            complain!("cannot remove {}: {error}", self.0.display());
            self.1.count(Counter::LayerRemovalFailed);
        }
    }
}

pub(super) fn killed_before_start() -> ProcessStatus {
    ProcessStatus {
        killed: true,
        exit: Some(Exit::Signal(Signal::SIGTERM as i32)),
        phase: Phase::Exited,
        pid: None,
        ..ProcessStatus::running(0)
    }
}

/// Reads orders from the control pipe on a thread of its own.
fn listen_for_orders(path: &Path, events: SyncSender<Event>) -> Result<(), String> {
    // Opened for writing too, so that the pipe never reports its end when an agent closes its side.
    let pipe = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    std::thread::spawn(move || pass_orders_on(pipe, &events));
    Ok(())
}

/// Reads orders until the pipe has no writer, or nobody takes them any more.
pub(super) fn pass_orders_on(pipe: File, events: &SyncSender<Event>) {
    for line in BufReader::new(pipe).lines() {
        let Ok(line) = line else { return };
        let Some(order) = order(&line) else {
            complain!("unknown command {line:?}");
            continue;
        };
        if events.send(order).is_err() {
            return;
        }
    }
}

fn order(line: &str) -> Option<Event> {
    let (name, value) = line.split_once(' ')?;
    match name {
        "kill" => Some(Event::Kill(Duration::from_millis(value.trim().parse().ok()?))),
        "signal" => Some(Event::Signal(Signal::try_from(value.trim().parse::<i32>().ok()?).ok()?)),
        _ => None,
    }
}

/// Only the agent can write to the directories above a sandbox or a persistent volume. What is in them is the task's.
fn prepare_sandbox(spec: &ProcessSpec, identity: Option<&Identity>, reporter: &Reporter<'_>) -> Result<Logs, String> {
    let sandbox = &spec.sandbox;
    if let Some(identity) = identity {
        super::ownership::give_to_task(spec, identity)?;
    }
    // They are there also when a fetch fails.
    let mut logs = Logs::open(spec, identity)?;
    spec.setup.warnings.iter().try_for_each(|warning| logs.warn(warning))?;
    match spec
        .ownership
        .executor_user
        .as_deref()
        .map_or(Ok(None), crate::user::switch_to)
    {
        Ok(Some(user)) => super::ownership::give_to_executor(spec, &user, identity.is_none())?,
        // The task itself has a user of its own.
        Err(error) if !spec.ownership.executor_volumes.is_empty() => {
            logs.warn(&format!("the executor's volumes keep their owner: {error}"))?
        }
        _ => {}
    }
    let links = spec.links.iter().filter(|(name, _)| Path::new(name).is_relative());
    for (name, volume) in links.clone() {
        persistent::link(sandbox, name, volume, identity)?;
    }
    if spec.fetch.is_empty() {
        return Ok(logs);
    }
    super::fetch::fetch_all(spec, identity, &reporter.directory)
        .inspect_err(|_| reporter.count(Counter::FetchFailed))?;
    reporter.count(Counter::FetchSucceeded);
    if let Some((name, _)) = links
        .clone()
        .find(|(name, volume)| !persistent::is_linked(sandbox, name, volume))
    {
        return Err(format!("a fetched file has replaced the persistent volume at '{name}'"));
    }
    // An archive may have replaced them.
    Logs::open(spec, identity)
}

/// Starts the process in its group, while this one is in it only for a moment.
fn start(
    spec: &ProcessSpec,
    directory: &Path,
    cgroup: Option<&Cgroup>,
    secrets: &[Vec<u8>],
    logs: Logs,
) -> Result<(Child, Option<Terminal>, Vec<Copier>), String> {
    let mut surroundings = Surroundings {
        scratch: directory.join(names::MOUNTS),
        ..Surroundings::default()
    };
    if spec.has_own_files() {
        std::fs::create_dir_all(&surroundings.scratch)
            .map_err(|error| format!("cannot create {}: {error}", surroundings.scratch.display()))?;
    }
    let Some((rows, columns)) = spec.terminal else {
        let (outputs, copiers) = logs.into_outputs()?;
        let child = in_cgroup(cgroup, || launcher::start(spec, &surroundings, secrets, outputs))?;
        return Ok((child, None, copiers));
    };
    surroundings.input = Input::Terminal;
    let (opened, outputs) = terminal::open(WindowSize { rows, columns })?;
    let mut child = in_cgroup(cgroup, || launcher::start(spec, &surroundings, secrets, outputs))?;
    match opened.serve(directory, logs.into_stdout()) {
        Ok(terminal) => Ok((child, Some(terminal), Vec::new())),
        Err(error) => {
            // It would wait for ever for somebody to take what it writes.
            child
                .kill()
                .and_then(|()| child.wait())
                .map_err(|error| error.to_string())?;
            Err(error)
        }
    }
}

/// What is started meanwhile is born in the group.
fn in_cgroup<T>(cgroup: Option<&Cgroup>, start: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let Some(cgroup) = cgroup else { return start() };
    cgroup
        .enter()
        .map_err(|error| format!("cannot enter the cgroup: {error}"))?;
    let started = with_oom_score(cgroup.0.oom_score_adj, start);
    if let Err(error) = cgroup.leave() {
        complain!("cannot leave the cgroup: {error}");
    }
    started
}

/// A process that is started meanwhile inherits the score.
fn with_oom_score<T>(score: Option<u16>, start: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    const FILE: &str = "/proc/self/oom_score_adj";
    let Some(score) = score else { return start() };
    let own = std::fs::read_to_string(FILE).map_err(|error| format!("cannot read {FILE}: {error}"))?;
    let set = |value: &str| {
        if let Err(error) = std::fs::write(FILE, value) {
            complain!("cannot write {FILE}: {error}");
        }
    };
    set(&score.to_string());
    let started = start();
    set(&own);
    started
}

/// Looks after the process with a thread for each check.
pub(super) fn begin_checks(spec: &ProcessSpec, pid: i32, reaper: &Arc<Reaper>, events: &SyncSender<Event>) {
    if spec.checks.is_empty() {
        return;
    }
    let subject = Arc::new(Subject {
        spec: spec.clone(),
        pid,
        reaper: reaper.clone(),
    });
    for check in spec.checks.clone() {
        let (subject, events) = (subject.clone(), events.clone());
        std::thread::spawn(move || {
            checks::repeat(&subject, &check, |finding| events.send(Event::Found(finding)).is_ok());
        });
    }
}

/// Waits for the end of the process, and brings it about when that is ordered.
pub(super) fn supervise(
    spec: &ProcessSpec,
    pid: i32,
    mut child: Child,
    mut status: ProcessStatus,
    inbox: &Receiver<Event>,
    events: SyncSender<Event>,
    reporter: &Reporter<'_>,
) -> Result<ProcessStatus, String> {
    let process = Pid::from_raw(pid);
    let reaper = Arc::new(Reaper::default());
    begin_checks(spec, pid, &reaper, &events);
    let ends = reaper.clone();
    std::thread::spawn(move || {
        ends.run_until_end_of(process);
        // The receiver outlives this thread except when the supervisor is on its way out already.
        events.send(Event::Ended).ok();
    });
    watch(spec, &mut status, inbox, reporter, |order| match order {
        Order::Terminate => terminate(process),
        Order::Signal(signal) => send(process, signal),
        Order::Kill => kill_hard(process),
    });
    reaper.close();
    kill_group(process);
    let exit = child
        .wait()
        .map_err(|error| format!("cannot wait for process {pid}: {error}"))?;
    status.phase = Phase::Exited;
    status.exit = Some(match (exit.code(), exit.signal()) {
        (Some(code), _) => Exit::Code(code),
        (None, Some(signal)) => Exit::Signal(signal),
        (None, None) => Exit::Code(exit.into_raw()),
    });
    Ok(status)
}

/// Handles events and deadlines until [`Event::Ended`].
pub(super) fn watch(
    spec: &ProcessSpec,
    status: &mut ProcessStatus,
    inbox: &Receiver<Event>,
    reporter: &Reporter<'_>,
    deliver: impl Fn(Order),
) {
    let mut time_up = spec
        .max_completion_ms
        .map(|limit| Instant::now() + Duration::from_millis(limit));
    let mut kill_at: Option<Instant> = None;
    let mut is_unreported = false;
    loop {
        let wake = [time_up, kill_at].into_iter().flatten().min();
        let event = match wake {
            Some(at) => inbox.recv_timeout(at.saturating_duration_since(Instant::now())),
            None => inbox.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        let now = Instant::now();
        match event {
            Ok(Event::Ended) | Err(RecvTimeoutError::Disconnected) => break,
            Ok(Event::Kill(grace)) => {
                status.killed = true;
                deliver(Order::Terminate);
                kill_at = Some(kill_at.map_or(now + grace, |at| at.min(now + grace)));
            }
            Ok(Event::Signal(signal)) => deliver(Order::Signal(signal)),
            // What is found while the process is being ended says nothing.
            Ok(Event::Found(_)) if status.killed || status.completion_time_reached => {}
            Ok(Event::Found(finding)) => {
                // A report that fails, as on a full disk, is repeated with the next finding.
                is_unreported = (note(status, &finding) || is_unreported)
                    && reporter
                        .report(status)
                        .inspect_err(|error| complain!("{error}"))
                        .is_err();
                if status.killed_as_unhealthy {
                    deliver(Order::Terminate);
                    kill_at = Some(now + Duration::from_millis(spec.kill_grace_ms));
                }
            }
            Err(RecvTimeoutError::Timeout) => {
                if time_up.is_some_and(|at| at <= now) {
                    time_up = None;
                    status.completion_time_reached = !status.killed;
                    deliver(Order::Terminate);
                    kill_at.get_or_insert(now + Duration::from_millis(spec.kill_grace_ms));
                }
                if kill_at.is_some_and(|at| at <= now) {
                    kill_at = None;
                    deliver(Order::Kill);
                }
            }
        }
    }
}

/// Takes a finding into the status; false if it is no news.
fn note(status: &mut ProcessStatus, finding: &Finding) -> bool {
    let before = (status.healthy, status.check);
    match *finding {
        Finding::Health { is_healthy, is_last } => {
            status.healthy = Some(is_healthy);
            status.killed = is_last;
            status.killed_as_unhealthy = is_last;
        }
        Finding::Failure(ref failure) => status.health_failure = Some(failure.clone()),
        Finding::Result(result) => status.check = Some(result),
    }
    before != (status.healthy, status.check) || status.killed
}

/// Asks the whole group to end.
fn terminate(group: Pid) {
    send(group, Signal::SIGTERM);
}

fn send(group: Pid, signal: Signal) {
    // ESRCH: it has just ended, which its own event reports.
    if let Err(error) = killpg(group, signal)
        && error != nix::errno::Errno::ESRCH
    {
        complain!("{signal} to group {group}: {error}");
    }
}

pub(super) fn kill_hard(group: Pid) {
    kill_group(group);
    // A process that changed its group is still this child.
    if let Err(error) = kill(group, Signal::SIGKILL)
        && error != nix::errno::Errno::ESRCH
    {
        complain!("SIGKILL to {group}: {error}");
    }
}

fn kill_group(group: Pid) {
    send(group, Signal::SIGKILL);
}

/// Kills whatever the process started and left behind: its cgroup, or every orphan that came to this process.
/// Returns whether all of them have ended.
pub(super) fn clean_up(pid: i32, cgroup: Option<&Cgroup>) -> bool {
    if let Some(cgroup) = cgroup
        && let Err(error) = cgroup.kill()
    {
        complain!("cannot kill the cgroup of process {pid}: {error}");
    }
    for _ in 0..SWEEP_ROUNDS {
        let orphans = children();
        for orphan in &orphans {
            kill_hard(Pid::from_raw(*orphan));
        }
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::StillAlive) => break,
                Ok(_) => {}
                // No children are left.
                Err(_) => return true,
            }
        }
        std::thread::sleep(SWEEP_PAUSE);
    }
    complain!("process {pid} left children that cannot be killed");
    false
}

/// Direct children of this process, from `/proc`.
fn children() -> Vec<i32> {
    let own = std::process::id().to_string();
    let Ok(entries) = std::fs::read_dir("/proc") else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| {
            let entry = entry.ok()?;
            let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
            let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
            // The command in parentheses may contain anything; the fields start behind its end.
            let fields = &stat[stat.rfind(')')? + 1..];
            (fields.split_whitespace().nth(1)? == own).then_some(pid)
        })
        .collect()
}

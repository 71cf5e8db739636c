//! The life of a process that runs beside a task because somebody is connected with it.
//!
//! It sees what the task sees and counts for the task's limits. It ends with the task, and when the agent lets go of its
//! control pipe: the other end of the connection has gone, or the agent has.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::Pid;

use super::Reporter;
use super::container::Supervisor;
use super::launcher::{self, Input, Outputs, Surroundings};
use super::run::{EVENTS_MAX, Event, clean_up, kill_hard, pass_orders_on, supervise};
use crate::cgroup::Cgroup;
use crate::spec::{ProcessSpec, ProcessStatus, SessionSpec, names};

/// Runs the process to its end.
///
/// Errors: it could not be started; a sentence for whoever asked for it.
pub(super) fn run(
    spec: &ProcessSpec,
    session: &SessionSpec,
    directory: &Path,
    reporter: &Reporter<'_>,
) -> Result<(), String> {
    let (events, inbox) = mpsc::sync_channel(EVENTS_MAX);
    let control = held_pipe(&directory.join(names::CONTROL))?;
    let lock = session.task.join(names::LOCK);
    let task = File::open(&lock).map_err(|error| format!("cannot open {}: {error}", lock.display()))?;
    let at_once = || Event::Kill(Duration::ZERO);
    std::thread::spawn({
        let events = events.clone();
        move || {
            pass_orders_on(control, &events);
            // Ended already if nobody takes it.
            events.send(at_once()).ok();
        }
    });
    std::thread::spawn({
        let events = events.clone();
        move || {
            // Waits for the end of the supervisor that has locked it.
            if let Err(error) = task.lock_shared() {
                complain!("cannot watch the task: {error}");
            }
            events.send(at_once()).ok();
        }
    });
    if let Some(container) = &spec.container {
        let supervisor = Supervisor {
            spec,
            container,
            inbox,
            events,
            reporter,
        };
        return reporter.report(&supervisor.run_session(session)?);
    }
    spec.network
        .as_ref()
        .map_or(Ok(()), crate::containers::network::enter)?;
    nix::sys::prctl::set_child_subreaper(true).map_err(|error| format!("cannot adopt orphans: {error}"))?;
    let surroundings = Surroundings {
        join: session.join,
        input: if session.has_terminal {
            Input::Terminal
        } else {
            Input::Shared
        },
        ..Surroundings::default()
    };
    let outputs = Outputs {
        stdout: Stdio::inherit(),
        stderr: Stdio::inherit(),
    };
    let child = launcher::start(spec, &surroundings, &[], outputs)?;
    let pid = i32::try_from(child.id()).map_err(|_| format!("process id {} is out of range", child.id()))?;
    let began = spec.cgroup.as_ref().map_or(Ok(()), |cgroup| {
        Cgroup(cgroup)
            .adopt(Pid::from_raw(pid))
            .map_err(|error| format!("cannot enter the cgroup: {error}"))
    });
    if let Err(error) = began.and_then(|()| reporter.report(&ProcessStatus::running(pid))) {
        kill_hard(Pid::from_raw(pid));
        clean_up(pid, None);
        return Err(error);
    }
    let status = supervise(spec, pid, child, ProcessStatus::running(pid), &inbox, events, reporter)?;
    clean_up(pid, None);
    reporter.report(&status)
}

/// Opens a pipe that is at its end when nobody has it open for writing, also if that is so from the beginning.
fn held_pipe(path: &Path) -> Result<File, String> {
    let failed = |error: std::io::Error| format!("cannot open {}: {error}", path.display());
    // Would otherwise wait for a writer.
    let pipe = OpenOptions::new()
        .read(true)
        .custom_flags(OFlag::O_NONBLOCK.bits())
        .open(path)
        .map_err(failed)?;
    fcntl(&pipe, FcntlArg::F_SETFL(OFlag::empty())).map_err(|error| failed(error.into()))?;
    Ok(pipe)
}

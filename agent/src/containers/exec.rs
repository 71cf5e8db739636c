//! Runs a further process in a container, with the same confinement.

use std::sync::mpsc;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::containerd::messages::{self, Any, ProcessId};
use super::containerd::shim::Shim;
use super::containerd::{Client, Error, TASKS, unless_not_found};
use super::lifecycle::{LEASES, PROCESS};
use super::oci::command;
use super::process::Process;
use super::read_record;
use super::streams::Streams;
use super::users::Accounts;
use crate::spec::container::ContainerSpec;
use crate::spec::{CheckResult, Exit, ProcessSpec, start_ticks};

const OUTAGE_POLL: Duration = Duration::from_millis(500);

/// Starts the command of `spec` in the container whose first process is `init`. End with [`finish`].
pub(crate) fn start(
    spec: &ProcessSpec,
    container: &ContainerSpec,
    init: i32,
    streams: &mut Streams,
) -> Result<Process, Error> {
    let client = Client::new(&container.socket);
    let mut description = describe(spec, container, init).map_err(Error::Failed)?;
    streams.describe(&mut description);
    let id = ProcessId {
        container_id: container.id.clone(),
        exec_id: uuid::Uuid::new_v4().to_string(),
    };
    let [stdin, stdout, stderr] = streams.paths();
    let request = messages::Exec {
        container_id: id.container_id.clone(),
        exec_id: id.exec_id.clone(),
        stdin,
        stdout,
        stderr,
        terminal: streams.is_terminal(),
        spec: Any::oci("Process", &description),
    };
    client.call::<()>(TASKS, "Exec", request)?;
    let pid = client
        .call(TASKS, "Start", id.clone())
        .inspect_err(|_| delete(&client, &id))?;
    let process = Process::new(client, id, pid, Shim::of(init)).map_err(Error::Failed)?;
    streams.connect(&process);
    Ok(process)
}

fn describe(spec: &ProcessSpec, container: &ContainerSpec, init: i32) -> Result<Value, String> {
    let record = container.state.join(LEASES).join(&container.id).join(PROCESS);
    let mut process: Value = read_record(&record)?.ok_or("the task is not running")?;
    let inherited = process["env"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    process["env"] = json!(command::environment(inherited, spec));
    process["args"] = json!(command::own_arguments(spec)?);
    if let Some(user) = spec.user.as_ref().filter(|_| spec.user != container.task_user) {
        process["user"] = json!(Accounts::of_process(init)?.resolve(user, &[])?);
    }
    Ok(process)
}

/// Cleans up after a process that has exited.
pub(crate) fn finish(process: &Process, streams: &mut Streams) {
    process.signal_group(Signal::SIGKILL);
    streams.drain();
    delete(&process.client, &process.id);
}

/// A record that stays in the shim is removed with the container.
fn delete(client: &Client, id: &ProcessId) {
    if let Err(error) = unless_not_found(client.call(TASKS, "DeleteProcess", id.clone()))
        && !error.is_outage()
    {
        complain!("cannot delete the record of a process: {error}");
    }
}

/// Runs a command check; `None` if the container has exited. An outage of containerd delays it and is no failure.
pub(crate) fn check(
    spec: &ProcessSpec,
    container: &ContainerSpec,
    init: i32,
    timeout: Duration,
) -> Result<Option<CheckResult>, String> {
    let mut streams = Streams::default();
    let process = loop {
        match start(spec, container, init, &mut streams) {
            Ok(process) => break process,
            Err(_) if start_ticks(init).is_none() => return Ok(None),
            Err(error) if error.is_outage() => std::thread::sleep(OUTAGE_POLL),
            Err(error) => return Err(error.into()),
        }
    };
    let (sender, exited) = mpsc::sync_channel(1);
    let exit = std::thread::scope(|scope| {
        scope.spawn(|| sender.send(process.wait()));
        exited
            .recv_timeout(timeout)
            .inspect_err(|_| process.signal_group(Signal::SIGKILL))
    });
    finish(&process, &mut streams);
    Ok(start_ticks(init).map(|_| match exit {
        Ok(Some(Exit::Code(code))) => CheckResult::ExitCode(code),
        _ => CheckResult::Failed,
    }))
}

//! Supervises a process that containerd runs: a task, an executor, or a session in the container of one.

use std::sync::mpsc::{Receiver, SyncSender};

use nix::sys::signal::Signal;
use proto::v1::tty_info::WindowSize;

use super::counter::Counter;
use super::logs::Logs;
use super::run::{Event, Order, begin_checks, killed_before_start, watch};
use super::terminal::{self, Terminal};
use super::{Reporter, launcher};
use crate::containers::exec;
use crate::containers::images::{self, Image};
use crate::containers::lifecycle::{Container, Inputs};
use crate::containers::network::Network;
use crate::containers::process::Process;
use crate::containers::streams::Streams;
use crate::spec::container::ContainerSpec;
use crate::spec::{Phase, ProcessSpec, ProcessStatus, SessionSpec, names};

pub(super) struct Supervisor<'a> {
    pub(super) spec: &'a ProcessSpec,
    pub(super) container: &'a ContainerSpec,
    pub(super) inbox: Receiver<Event>,
    pub(super) events: SyncSender<Event>,
    pub(super) reporter: &'a Reporter<'a>,
}

impl Supervisor<'_> {
    /// Runs the container, whose sandbox is prepared, and removes it.
    pub(super) fn run(&self, logs: Logs, secrets: Vec<Vec<u8>>) -> Result<ProcessStatus, String> {
        let host_user = launcher::identity_of(self.spec)?;
        let Some(image) = self.pull()? else {
            return Ok(killed_before_start());
        };
        let (spec, network) = Network::for_process(self.spec)?;
        let networks = network.as_ref().map_or(&[][..], |network| &network.attached);
        let (mut streams, terminal) = self.streams(logs)?;
        let mut container = Container::new(&spec, self.container)?;
        let outcome = container
            .create(
                Inputs {
                    image,
                    host_user,
                    secrets,
                    networks,
                    layer: self.reporter.directory.join(names::LAYER),
                },
                &mut streams,
            )
            .and_then(|process| {
                let status = ProcessStatus {
                    networks: networks.to_vec(),
                    ..ProcessStatus::running(process.pid)
                };
                self.start(&container, &process, status)
            });
        if let Err(error) = container.destroy() {
            complain!("cannot remove the container; the agent will retry: {error}");
            self.reporter.count(Counter::DestroyFailed);
        }
        streams.drain();
        drop(streams);
        terminal.into_iter().for_each(Terminal::finish);
        outcome
    }

    /// `None` if the task is killed first. The exit of this process then cancels the pull.
    fn pull(&self) -> Result<Option<Image>, String> {
        let (container, spec, events) = (self.container.clone(), self.spec.clone(), self.events.clone());
        let pull = std::thread::spawn(move || {
            let image = images::provide(&container, &spec);
            // After a kill there is no receiver.
            events.send(Event::Ended).ok();
            image
        });
        match self
            .inbox
            .iter()
            .find(|event| matches!(event, Event::Kill(_) | Event::Ended))
        {
            Some(Event::Ended) => pull.join().map_err(|_| "the pull panicked")?.map(Some),
            _ => Ok(None),
        }
    }

    fn streams(&self, logs: Logs) -> Result<(Streams, Option<Terminal>), String> {
        let Some((rows, columns)) = self.spec.terminal else {
            return Ok((Streams::logs(logs.0)?, None));
        };
        let (opened, _) = terminal::open(WindowSize { rows, columns })?;
        Ok((
            Streams::inherited(true)?,
            Some(opened.serve(&self.reporter.directory, logs.into_stdout())?),
        ))
    }

    fn start(
        &self,
        container: &Container<'_>,
        process: &Process,
        status: ProcessStatus,
    ) -> Result<ProcessStatus, String> {
        if self.inbox.try_iter().any(|event| matches!(event, Event::Kill(_))) {
            return Ok(killed_before_start());
        }
        // The agent adds an executor's address to its first status update, so it has to know it by then.
        if self.container.is_executor {
            self.reporter.report(&status)?;
        }
        container.start(process)?;
        self.reporter.report(&status)?;
        begin_checks(self.spec, process.pid, &Default::default(), &self.events);
        let mut status = self.wait(process, status, |order| match order {
            Order::Terminate => container.terminate(process),
            Order::Signal(signal) => process.signal(signal),
            Order::Kill => process.signal(Signal::SIGKILL),
        });
        status.memory_limit_reached = container.cgroup.memory_limit_reached();
        Ok(status)
    }

    pub(super) fn run_session(&self, session: &SessionSpec) -> Result<ProcessStatus, String> {
        let init = session.join.ok_or("the task is not running")?;
        let mut streams = Streams::inherited(session.has_terminal)?;
        let process = exec::start(self.spec, self.container, init, &mut streams)?;
        let status = ProcessStatus::running(process.pid);
        let outcome = self.reporter.report(&status).map(|()| {
            self.wait(&process, status, |order| match order {
                Order::Terminate => process.signal_group(Signal::SIGTERM),
                Order::Signal(signal) => process.signal_group(signal),
                Order::Kill => process.signal_group(Signal::SIGKILL),
            })
        });
        exec::finish(&process, &mut streams);
        outcome
    }

    fn wait(&self, process: &Process, mut status: ProcessStatus, deliver: impl Fn(Order)) -> ProcessStatus {
        let (events, mut exit) = (&self.events, None);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                exit = process.wait();
                events.send(Event::Ended)
            });
            watch(self.spec, &mut status, &self.inbox, self.reporter, deliver);
        });
        ProcessStatus {
            phase: Phase::Exited,
            exit,
            ..status
        }
    }
}

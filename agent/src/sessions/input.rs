//! What a session is told: bytes for its standard input, sizes of its terminal.

use std::sync::Arc;

use proto::v1::agent::process_io::{control, data};
use proto::v1::agent::{ProcessIo, process_io};
use proto::v1::tty_info::WindowSize;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::OwnedWriteHalf;
use tokio::process::ChildStdin;
use tokio::sync::{Mutex, MutexGuard};

use super::process::Terminal;
use crate::supervisor::terminal;

/// The standard input of a session. Clones share it; one at a time may write.
#[derive(Clone, Debug)]
pub(crate) struct Input {
    kind: Kind,
    turn: Arc<Mutex<()>>,
}

#[derive(Clone, Debug)]
enum Kind {
    /// `None` once its end was told.
    Pipe(Arc<Mutex<Option<ChildStdin>>>),
    Terminal(Terminal),
    /// That of a task, through its supervisor.
    Task(Arc<Mutex<OwnedWriteHalf>>),
}

/// Why something was not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InputError {
    /// It makes no sense; what is wrong with it.
    Invalid(String),
    /// The process does not read any more.
    Closed(String),
}

impl Input {
    pub(super) fn pipe(stdin: ChildStdin) -> Self {
        Input {
            kind: Kind::Pipe(Arc::new(Mutex::new(Some(stdin)))),
            turn: Arc::default(),
        }
    }

    pub(super) fn terminal(terminal: Terminal) -> Self {
        Input {
            kind: Kind::Terminal(terminal),
            turn: Arc::default(),
        }
    }

    pub(super) fn task(supervisor: OwnedWriteHalf) -> Self {
        Input {
            kind: Kind::Task(Arc::new(Mutex::new(supervisor))),
            turn: Arc::default(),
        }
    }

    /// The right to write, unless somebody has it.
    pub(crate) fn turn(&self) -> Option<MutexGuard<'_, ()>> {
        self.turn.try_lock().ok()
    }

    /// Takes one message; waits while the process does not read.
    pub(crate) async fn take(&self, message: &ProcessIo) -> Result<(), InputError> {
        let missing = |field: &str| InputError::Invalid(format!("Expecting '{field}' to be present"));
        match message
            .r#type
            .and_then(|number| process_io::Type::try_from(number).ok())
        {
            Some(process_io::Type::Data) => {
                let data = message.data.as_ref().ok_or_else(|| missing("process_io.data"))?;
                if data.r#type != Some(data::Type::Stdin as i32) {
                    let text = "Expecting 'process_io.data.type' to be 'STDIN'";
                    return Err(InputError::Invalid(text.into()));
                }
                let bytes = data.data.as_ref().ok_or_else(|| missing("process_io.data.data"))?;
                self.write(bytes).await
            }
            Some(process_io::Type::Control) => {
                let control = message.control.as_ref().ok_or_else(|| missing("process_io.control"))?;
                match control.r#type.and_then(|number| control::Type::try_from(number).ok()) {
                    Some(control::Type::TtyInfo) => {
                        let size = control.tty_info.and_then(|info| info.window_size);
                        let size = size.ok_or_else(|| missing("tty_info.window_size"))?;
                        self.resize(size).await
                    }
                    Some(control::Type::Heartbeat) => Ok(()),
                    Some(control::Type::Unknown) | None => {
                        Err(InputError::Invalid("'process_io.control.type' is unknown".into()))
                    }
                }
            }
            Some(process_io::Type::Unknown) | None => Err(InputError::Invalid("'process_io.type' is unknown".into())),
        }
    }

    /// Nothing at all is the end of the input, except on a terminal: there its users say it with a character.
    async fn write(&self, bytes: &[u8]) -> Result<(), InputError> {
        let written = match &self.kind {
            Kind::Terminal(terminal) => terminal.write_all(bytes).await,
            Kind::Task(supervisor) => supervisor.lock().await.write_all(&terminal::typed(bytes)).await,
            Kind::Pipe(pipe) => {
                let mut pipe = pipe.lock().await;
                if bytes.is_empty() {
                    *pipe = None;
                }
                match pipe.as_mut() {
                    Some(pipe) => pipe.write_all(bytes).await,
                    None if bytes.is_empty() => Ok(()),
                    None => Err(std::io::ErrorKind::BrokenPipe.into()),
                }
            }
        };
        written.map_err(|error| InputError::Closed(format!("Failed writing to stdin: {error}")))
    }

    async fn resize(&self, size: WindowSize) -> Result<(), InputError> {
        let resized = match &self.kind {
            Kind::Pipe(_) => {
                return Err(InputError::Invalid("the container has no terminal to resize".into()));
            }
            Kind::Terminal(terminal) => terminal.resize(size),
            Kind::Task(supervisor) => supervisor.lock().await.write_all(&terminal::resized(size)).await,
        };
        resized.map_err(|error| InputError::Invalid(format!("Unable to set the window size: {error}")))
    }
}

//! Commands that somebody runs in the container of a task while connected with this agent.
//!
//! A session lives as long as the connection that asked for it, so nothing of it is recorded: when the agent ends, its supervisor
//! notices and ends it. How it ended is remembered for a while, for those who ask afterwards.
//!
//! | file | holds |
//! | --- | --- |
//! | `process.rs` | starting it under a supervisor of its own, with pipes or a terminal |
//! | `output.rs` | passing on what it says, to everybody who listens |
//! | `input.rs` | what it is told |
//! | `task.rs` | the same for tasks that have a terminal |
//!
//! Source: Mesos `docs/operator-http-api.md`, `LAUNCH_NESTED_CONTAINER_SESSION` and what follows it.

mod input;
mod output;
mod process;
pub(crate) mod task;

use std::collections::{HashMap, VecDeque};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use client::Encoding;
use proto::v1::{CommandInfo, ContainerId, ContainerInfo};
use tokio::sync::{mpsc, watch};

pub(crate) use self::input::{Input, InputError};
use self::output::{Listener, Outputs};
use crate::store::Layout;

/// Most sessions at once: each takes two processes.
const LIVE_MAX: usize = 256;

/// Ends that are remembered; the oldest is forgotten first.
const ENDED_MAX: usize = 1_000;

/// Pieces of output that wait for a listener.
const PIECES_MAX: usize = 64;

/// How a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    /// As `waitpid` says it; absent when nobody knows.
    pub(crate) exit_status: Option<i32>,
}

/// What a session is to run, and where.
#[derive(Debug)]
pub(crate) struct Request {
    /// Its own id, with that of the task's container as its parent.
    pub(crate) id: ContainerId,
    /// Process directory of the task.
    pub(crate) task: PathBuf,
    /// Whether another user may be asked for.
    pub(crate) may_switch_user: bool,
    /// What to run.
    pub(crate) command: CommandInfo,
    /// Whether on a terminal, and of which size.
    pub(crate) container: Option<ContainerInfo>,
}

/// Why there is no session: HTTP status and text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal(pub(crate) u16, pub(crate) String);

/// One session.
#[derive(Debug)]
struct Session {
    control: process::Control,
    input: Input,
    listeners: mpsc::Sender<Listener>,
    end: watch::Receiver<Option<End>>,
}

/// All sessions of an agent. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    directory: PathBuf,
    supervisor: Arc<Vec<OsString>>,
    table: Arc<Mutex<Table>>,
}

#[derive(Debug, Default)]
struct Table {
    /// By id as text; `None` while it starts.
    live: HashMap<String, Option<Arc<Session>>>,
    ended: VecDeque<(String, End)>,
}

impl Sessions {
    /// Removes what is left of the sessions of a former agent.
    pub(crate) fn remove_stale(layout: &Layout) {
        let directory = layout.sessions();
        if let Err(error) = std::fs::remove_dir_all(&directory)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %directory.display(), "cannot remove stale sessions");
        }
    }

    /// No sessions yet.
    pub(crate) fn new(layout: &Layout, supervisor: Vec<OsString>) -> Self {
        Sessions {
            directory: layout.sessions(),
            supervisor: Arc::new(supervisor),
            table: Arc::default(),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a session; answers its output, framed as records. It ends when that is dropped.
    pub(crate) async fn launch(&self, request: Request, encoding: Encoding) -> Result<mpsc::Receiver<Bytes>, Refusal> {
        let id = text_of(&request.id);
        {
            let mut table = self.table();
            if table.live.contains_key(&id) || table.ended.iter().any(|(ended, _)| *ended == id) {
                return Err(Refusal(409, format!("Container {id} already exists")));
            }
            if table.live.len() >= LIVE_MAX {
                return Err(Refusal(503, format!("{LIVE_MAX} sessions are already open")));
            }
            table.live.insert(id.clone(), None);
        }
        // Also when this future is dropped.
        let place = Place {
            sessions: self.clone(),
            id: id.clone(),
        };
        let directory = self.directory.join(uuid::Uuid::new_v4().to_string());
        let started = process::start(&request, directory, &self.supervisor).await;
        let started = started.map_err(|text| Refusal(500, format!("Failed to launch container: {text}")))?;
        let (listeners, new_listeners) = mpsc::channel(1);
        let (ended, end) = watch::channel(None);
        let session = Arc::new(Session {
            control: started.control.clone(),
            input: started.input,
            listeners,
            end,
        });
        self.table().live.insert(id, Some(session));
        let (owner, records) = mpsc::channel(PIECES_MAX);
        let outputs = Outputs {
            said: started.said,
            owner: Listener::new(encoding, owner),
            others: Vec::new(),
            new_listeners,
            control: started.control,
        };
        seams::spawn(async move {
            let end = outputs.pass_on(started.process).await;
            place.settle(end);
            // Behind the entry in the table: whoever sees the end of the output can ask how it ended.
            ended.send_replace(Some(end));
        });
        Ok(records)
    }

    /// Listens to a session, from now on.
    pub(crate) async fn listen(&self, id: &ContainerId, encoding: Encoding) -> Option<mpsc::Receiver<Bytes>> {
        let session = self.find(id)?;
        let (sender, records) = mpsc::channel(PIECES_MAX);
        session.listeners.send(Listener::new(encoding, sender)).await.ok()?;
        Some(records)
    }

    /// What a session is told, and a way to learn of its end.
    pub(crate) fn input(&self, id: &ContainerId) -> Option<(Input, watch::Receiver<Option<End>>)> {
        let session = self.find(id)?;
        Some((session.input.clone(), session.end.clone()))
    }

    /// Waits for the end of a session; `None` if there is none of this id, nor was lately.
    pub(crate) async fn wait(&self, id: &ContainerId) -> Option<End> {
        let Some(session) = self.find(id) else {
            let id = text_of(id);
            let table = self.table();
            return table.ended.iter().find(|(ended, _)| *ended == id).map(|(_, end)| *end);
        };
        let mut end = session.end.clone();
        drop(session);
        // The sender goes without a word only when the agent ends.
        let end = end.wait_for(Option::is_some).await.ok()?;
        *end
    }

    /// Sends a signal to a session; false if there is none of this id.
    pub(crate) fn signal(&self, id: &ContainerId, signal: i32) -> bool {
        let session = self.find(id);
        session.is_some_and(|session| session.control.signal(signal))
    }

    /// Forgets how a session ended; false if it has not.
    pub(crate) fn forget(&self, id: &ContainerId) -> bool {
        let id = text_of(id);
        let mut table = self.table();
        table.ended.retain(|(ended, _)| *ended != id);
        !table.live.contains_key(&id)
    }

    fn find(&self, id: &ContainerId) -> Option<Arc<Session>> {
        self.table().live.get(&text_of(id))?.clone()
    }
}

/// The entry of a session among the live ones; goes with it.
struct Place {
    sessions: Sessions,
    id: String,
}

impl Place {
    fn settle(&self, end: End) {
        let mut table = self.sessions.table();
        table.live.remove(&self.id);
        table.ended.push_back((self.id.clone(), end));
        if table.ended.len() > ENDED_MAX {
            table.ended.pop_front();
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.sessions.table().live.remove(&self.id);
    }
}

/// An id with its parents, outermost first, as Mesos prints it.
pub(crate) fn text_of(id: &ContainerId) -> String {
    match &id.parent {
        Some(parent) => format!("{}.{}", text_of(parent), id.value),
        None => id.value.clone(),
    }
}

//! Writing a history. One recorder is shared by all clients, agents and observers of a run.

use std::collections::BTreeMap;
use std::fmt::{Debug, Formatter};
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::note::{self, Note};
use super::{Call, History, Micros, Operation, Outcome, Record, Seen, Sight};

/// Names an open call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(u64);

/// How far a run has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Time since the run began.
    pub at: Micros,
    /// Faults that have begun.
    pub faults: u64,
    /// Calls that were carried out, by what their answers say.
    pub acknowledged: u64,
    /// Calls without an answer: they may have been carried out or not.
    pub unknown: u64,
}

/// Takes records in the order in which they happen. Cheap to clone; all clones write the same history.
#[derive(Clone)]
pub struct Recorder(Arc<Shared>);

struct Shared {
    clock: Box<dyn Fn() -> Micros + Send + Sync>,
    state: Mutex<State>,
}

struct State {
    next: u64,
    open: BTreeMap<CallId, Open>,
    records: Vec<Record>,
    progress: Progress,
    file: Option<Box<dyn Write + Send>>,
    /// The first failure to write; reported by [`Recorder::finish`].
    failed: Option<io::Error>,
    /// See [`Recorder::seal`].
    is_sealed: bool,
}

struct Open {
    client: String,
    called: Micros,
    operation: Operation,
}

impl Debug for Recorder {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Recorder")
    }
}

impl Recorder {
    /// A recorder whose times come from `clock`: microseconds since the run began, the same clock for everybody.
    pub fn new(clock: impl Fn() -> Micros + Send + Sync + 'static) -> Self {
        Recorder(Arc::new(Shared {
            clock: Box::new(clock),
            state: Mutex::new(State {
                next: 0,
                open: BTreeMap::new(),
                records: Vec::new(),
                progress: Progress::default(),
                file: None,
                failed: None,
                is_sealed: false,
            }),
        }))
    }

    /// Writes every record to `file` too, as it comes: what a crashed run leaves behind.
    #[must_use]
    pub fn with_file(self, file: impl Write + Send + 'static) -> Self {
        self.state().file = Some(Box::new(file));
        self
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time now.
    pub fn now(&self) -> Micros {
        (self.0.clock)()
    }

    /// What has been recorded until now, counted.
    pub fn progress(&self) -> Progress {
        let at = self.now();
        Progress {
            at,
            ..self.state().progress
        }
    }

    /// Takes a record.
    pub fn record(&self, record: Record) {
        self.state().push(record);
    }

    /// `observer` saw something just now.
    pub fn saw(&self, observer: &str, what: Sight) {
        // The clock is read under the lock, so that times rise along the file.
        let mut state = self.state();
        let seen = Seen {
            at: self.now(),
            observer: observer.to_owned(),
            what,
        };
        state.push(Record::Seen(seen));
    }

    pub(crate) fn note(&self, note: Note) {
        self.saw(note::OBSERVER, Sight::Note(note));
    }

    /// The notes so far, with their times.
    pub(crate) fn notes(&self) -> Vec<(Micros, Note)> {
        let note = |record: &Record| match record {
            Record::Seen(Seen {
                at,
                what: Sight::Note(note),
                ..
            }) => Some((*at, note.clone())),
            _ => None,
        };
        self.state().records.iter().filter_map(note).collect()
    }

    /// The write `id` takes effect only if its register holds `value`.
    pub(crate) fn expects(&self, id: CallId, value: String) {
        self.note(Note::Expects { call: id.0, value });
    }

    /// A call is about to be made.
    pub fn begin(&self, client: &str, operation: Operation) -> CallId {
        let mut state = self.state();
        let id = CallId(state.next);
        state.next += 1;
        let open = Open {
            client: client.to_owned(),
            called: self.now(),
            operation,
        };
        state.open.insert(id, open);
        id
    }

    /// The answer to a call came, or it was given up (an unknown outcome has no time of return).
    pub fn end(&self, id: CallId, outcome: Outcome) {
        let mut state = self.state();
        let returned = match outcome {
            Outcome::Unknown { .. } => None,
            Outcome::Ok { .. } | Outcome::Refused { .. } => Some(self.now()),
        };
        state.close(id, returned, outcome);
    }

    /// Ends what the checkers see: open calls become unknown, and only coverage, remarks and notes are recorded from now on.
    pub(crate) fn seal(&self) {
        let mut state = self.state();
        state.close_all();
        state.is_sealed = true;
    }

    /// Ends the history: open calls become unknown. Returns all of it.
    ///
    /// # Errors
    /// The first failure to write the file.
    pub fn finish(&self) -> io::Result<History> {
        let mut state = self.state();
        state.close_all();
        if let Some(error) = state.failed.take() {
            return Err(error);
        }
        if let Some(file) = &mut state.file {
            file.flush()?;
        }
        Ok(History {
            records: std::mem::take(&mut state.records),
        })
    }
}

impl State {
    fn close_all(&mut self) {
        let open: Vec<CallId> = self.open.keys().copied().collect();
        for id in open {
            let reason = "still open when the run ended".to_owned();
            self.close(id, None, Outcome::Unknown { reason });
        }
    }

    fn close(&mut self, id: CallId, returned: Option<Micros>, outcome: Outcome) {
        let Some(open) = self.open.remove(&id) else {
            // Ended twice: the first answer counts.
            return;
        };
        self.push(Record::Call(Call {
            id: id.0,
            client: open.client,
            called: open.called,
            returned,
            operation: open.operation,
            outcome,
        }));
    }

    fn push(&mut self, record: Record) {
        let is_note = matches!(&record, Record::Seen(seen) if seen.observer == note::OBSERVER);
        if self.is_sealed && !is_note && !matches!(record, Record::Coverage(_) | Record::Remark(_)) {
            return;
        }
        if let Some(file) = &mut self.file
            && self.failed.is_none()
        {
            let written = serde_json::to_writer(&mut *file, &record).map_err(io::Error::from);
            if let Err(error) = written.and_then(|()| file.write_all(b"\n")) {
                self.failed = Some(error);
            }
        }
        self.progress.count(&record);
        self.records.push(record);
    }
}

impl Progress {
    fn count(&mut self, record: &Record) {
        match record {
            Record::Fault(fault) if !fault.ended => self.faults += 1,
            Record::Call(call) => match call.outcome {
                Outcome::Ok { .. } => self.acknowledged += 1,
                Outcome::Unknown { .. } => self.unknown += 1,
                Outcome::Refused { .. } => {}
            },
            _ => {}
        }
    }
}

//! Facts that the harness adds for the checkers.

use serde::{Deserialize, Serialize};

use super::{Micros, Record, Seen, Sight};

pub(crate) const OBSERVER: &str = "harness";

/// A fact that no client can see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the comment of each variant explains its fields")]
pub enum Note {
    /// The write with this id is a compare-and-set: it is rejected unless the register holds `value`.
    Expects { call: u64, value: String },
    /// This framework's tasks are lost whenever their agent disconnects.
    NoCheckpoint { framework: String },
    /// The hollow agent with this hostname is killed or paused.
    AgentAway { host: String },
    /// It runs again.
    AgentBack { host: String },
    /// This hollow agent, which behaves like Apache's, starts a task that it has denied.
    DenialIgnored {
        agent: String,
        framework: String,
        task: String,
    },
    /// From this time until the note, the run lacked CPU time.
    Starved { since: Micros },
    /// See [`Rollback`].
    Rollback(Rollback),
    /// One that a later release has written. The checkers skip it.
    #[serde(untagged)]
    Unknown(serde_json::Value),
}

/// The cluster's state went back, as by a restore. The checkers judge the history before it, and again after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    pub(crate) kept_until: Micros,
    pub(crate) began: Micros,
    pub(crate) ended: Micros,
    #[serde(default)]
    pub(crate) is_undetected: bool,
}

impl Rollback {
    /// Everything that was acknowledged before `kept_until` survives. Clients can see the older state from `began` on, and
    /// see only one cluster again from `ended` on, which is [`Micros::MAX`] for never.
    pub fn new(kept_until: Micros, began: Micros, ended: Micros) -> Rollback {
        Rollback {
            kept_until,
            began,
            ended,
            is_undetected: false,
        }
    }

    /// The masters do not know of it, so they send the operations again that were pending in the older state.
    #[must_use]
    pub fn undetected(self) -> Rollback {
        Rollback {
            is_undetected: true,
            ..self
        }
    }
}

impl From<Rollback> for Record {
    fn from(rollback: Rollback) -> Record {
        Record::Seen(Seen {
            at: rollback.began,
            observer: OBSERVER.to_owned(),
            what: Sight::Note(Note::Rollback(rollback)),
        })
    }
}

//! Finds out whether a running replica's data is wrong. `docs/internals/repair.md` explains the checks.
//!
//! `hashes` compares the state with the other members', `progress` notices an older disk image, `foreign` a directory of another
//! cluster, and `scrub` damaged files. A replica that must not continue goes into `quarantine`.

pub(crate) mod foreign;
pub(crate) mod hashes;
mod progress;
pub(crate) mod quarantine;
pub(crate) mod scrub;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use seams::Peek;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use self::hashes::{Hashes, Verdict};
pub(crate) use self::progress::Progress;
use self::quarantine::Quarantine;
use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::directory::Directory;
use crate::network::proto;
use crate::repair::staging::History;
use crate::status::Status;

/// What a running member knows about its data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Integrity {
    /// Damage to its files that is not repaired yet, or why they could not be checked.
    pub damage: Option<String>,
    /// How its state differs from another member's, while no state has a majority.
    pub dispute: Option<String>,
    /// The reasons of its repairs within the last day, oldest first.
    pub repairs: Vec<String>,
}

impl From<Integrity> for proto::Integrity {
    fn from(
        Integrity {
            damage,
            dispute,
            repairs,
        }: Integrity,
    ) -> Self {
        proto::Integrity {
            damage,
            dispute,
            repairs,
        }
    }
}

impl From<proto::Integrity> for Integrity {
    fn from(
        proto::Integrity {
            damage,
            dispute,
            repairs,
        }: proto::Integrity,
    ) -> Self {
        Integrity {
            damage,
            dispute,
            repairs,
        }
    }
}

#[derive(Default)]
struct State {
    /// The latest of each other member.
    summaries: BTreeMap<NodeId, proto::Summary>,
    progress: BTreeMap<NodeId, Progress>,
    damage: Option<String>,
    dispute: Option<String>,
    history: History,
    is_snapshot_suspect: bool,
}

/// The shared state of the checks.
pub(crate) struct Guard {
    data: Directory,
    /// Without hashes.
    summary: proto::Summary,
    hashes: Hashes,
    state: Mutex<State>,
    quarantine: watch::Sender<Option<Quarantine>>,
    scrub_requests: Notify,
    scrubbing: tokio::sync::Mutex<()>,
}

impl Guard {
    pub(crate) fn new(config: &ReplicaConfig, data: Directory, history: History) -> Guard {
        Guard {
            data,
            summary: proto::Summary {
                release: format!("{} {}", config.support.program, config.support.version),
                hashes: Vec::new(),
                is_spare: config.is_spare,
                zone: config.zone.clone(),
            },
            hashes: Hashes::default(),
            state: Mutex::new(State {
                history,
                ..State::default()
            }),
            quarantine: watch::Sender::default(),
            scrub_requests: Notify::new(),
            scrubbing: Default::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn data(&self) -> &Directory {
        &self.data
    }

    pub(crate) fn hashes(&self) -> Hashes {
        self.hashes.clone()
    }

    pub(crate) fn integrity(&self, now_micros: u64) -> Integrity {
        let state = self.state();
        Integrity {
            damage: state.damage.clone(),
            dispute: state.dispute.clone(),
            repairs: state.history.recent(now_micros),
        }
    }

    pub(crate) fn summary(&self) -> proto::Summary {
        proto::Summary {
            hashes: self.hashes.to_wire(),
            ..self.summary.clone()
        }
    }

    pub(crate) fn summary_of(&self, member: NodeId) -> Option<proto::Summary> {
        self.state().summaries.get(&member).cloned()
    }

    pub(crate) fn progress_of(&self, member: NodeId) -> Option<Progress> {
        self.state().progress.get(&member).copied()
    }

    pub(crate) fn probed(&self, member: NodeId, progress: Option<proto::Progress>, summary: Option<proto::Summary>) {
        let mut state = self.state();
        state
            .progress
            .extend(progress.map(|progress| (member, progress.into())));
        state.summaries.extend(summary.map(|summary| (member, summary)));
    }

    /// The member may return with another state.
    pub(crate) fn disconnected(&self, member: NodeId) {
        self.state()
            .summaries
            .entry(member)
            .and_modify(|summary| summary.hashes.clear());
    }

    pub(crate) fn removed(&self, member: NodeId) {
        let mut state = self.state();
        state.summaries.remove(&member);
        state.progress.remove(&member);
    }

    /// Ends this replica's run; the first cause counts.
    pub(crate) fn quarantine(&self, cause: Quarantine) {
        self.quarantine
            .send_modify(|current| *current = current.take().or(Some(cause)));
    }

    /// Why this replica must take part in nothing any more.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.quarantine
            .peek()
            .as_ref()
            .map_or(Ok(()), |cause| Err(cause.reason().to_owned()))
    }

    fn verdict(&self, status: &Status) -> Verdict {
        hashes::compare(&self.summary(), &self.state().summaries, status)
    }

    /// Why no other member may copy this one's data now.
    pub(crate) fn vouch(&self, status: &Status) -> Result<(), String> {
        match self.verdict(status) {
            Verdict::Agreed => self.check(),
            Verdict::Disputed(reason) | Verdict::Outvoted(reason) => Err(reason),
        }
    }

    pub(crate) fn request_scrub(&self) {
        self.scrub_requests.notify_one();
    }

    /// The snapshot is not sent again before a scrub has verified or rewritten it.
    pub(crate) fn suspect_snapshot(&self) {
        self.state().is_snapshot_suspect = true;
        self.request_scrub();
    }

    pub(crate) fn is_snapshot_suspect(&self) -> bool {
        self.state().is_snapshot_suspect
    }
}

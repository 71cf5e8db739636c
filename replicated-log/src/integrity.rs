//! Finds out whether a running replica's data is wrong. `docs/internals/repair.md` explains the checks.
//!
//! `hashes` compares the state with the other members', and `history` the writes that led to it. `incarnation` supersedes a
//! directory, `progress` and `reverts` notice an older disk image, `scrub` damaged files, and `memory` a damaged state. A replica
//! that must not continue goes into `quarantine`.

pub(crate) mod hashes;
pub(crate) mod incarnation;
pub(crate) mod memory;
pub(crate) mod quarantine;
pub(crate) mod reverts;
pub(crate) mod scrub;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use seams::Peek;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use self::hashes::{Hashes, Verdict};
use self::quarantine::Quarantine;
use self::reverts::Reverts;
use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::membership::restore::Origin;
use crate::network::proto;
use crate::repair::Repair;
use crate::status::Status;
use crate::storage::directory::Directory;
use crate::storage::progress::Progress;
use crate::storage::staging::PastRepairs;
use crate::types::history::History;

/// Leaderships in a summary. The member that is ahead compares them with its whole history.
const SUMMARY_SPANS: usize = 4;

/// What a running member knows about its data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Integrity {
    /// Damage to its files that is not repaired yet, or why they could not be checked.
    pub damage: Option<String>,
    /// How its history differs from another member's, or its state while no state has a majority.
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
    repairs: PastRepairs,
    is_snapshot_suspect: bool,
}

/// The shared state of the checks.
pub(crate) struct Guard {
    node_id: NodeId,
    repair: Option<Repair>,
    reverts: Reverts,
    data: Directory,
    /// Without hashes.
    summary: proto::Summary,
    hashes: Hashes,
    origin: Origin,
    state: Mutex<State>,
    quarantine: watch::Sender<Option<Quarantine>>,
    scrub_requests: Notify,
    scrubbing: tokio::sync::Mutex<()>,
}

impl Guard {
    pub(crate) fn new(config: &ReplicaConfig, data: Directory, repairs: PastRepairs, origin: Origin) -> Guard {
        Guard {
            node_id: config.node_id,
            repair: config.repair.clone(),
            reverts: Reverts::default(),
            data,
            summary: proto::Summary {
                release: format!("{} {}", config.support.program, config.support.version),
                is_spare: config.is_spare,
                zone: config.zone.clone(),
                ..Default::default()
            },
            hashes: Hashes::default(),
            origin,
            state: Mutex::new(State {
                repairs,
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

    pub(crate) fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(crate) fn reverts(&self) -> &Reverts {
        &self.reverts
    }

    pub(crate) fn has_diverged(&self, member: NodeId) -> bool {
        let state = self.state();
        let theirs = state
            .summaries
            .get(&member)
            .and_then(|summary| summary.history.as_ref());
        theirs.is_some_and(|theirs| self.hashes.history().diverges_from(&theirs.into()))
    }

    pub(crate) fn integrity(&self, now_micros: u64) -> Integrity {
        let state = self.state();
        Integrity {
            damage: state.damage.clone(),
            dispute: state.dispute.clone(),
            repairs: state.repairs.recent(now_micros),
        }
    }

    pub(crate) fn summary(&self) -> proto::Summary {
        proto::Summary {
            hashes: self.hashes.to_wire(),
            history: Some(self.hashes.history().latest(SUMMARY_SPANS).into()),
            ..self.summary.clone()
        }
    }

    pub(crate) fn summary_of(&self, member: NodeId) -> Option<proto::Summary> {
        self.state().summaries.get(&member).cloned()
    }

    /// Whether a member was started as a spare, and its zone.
    pub(crate) fn placement_of(&self, member: NodeId) -> (bool, Option<String>) {
        let state = self.state();
        let summary = state
            .summaries
            .get(&member)
            .or((member == self.node_id).then_some(&self.summary));
        summary.map_or((false, None), |it| {
            (it.is_spare, Some(it.zone.clone()).filter(|zone| !zone.is_empty()))
        })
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
        if let Some(summary) = self.state().summaries.get_mut(&member) {
            (summary.hashes, summary.history) = (Vec::new(), None);
        }
    }

    pub(crate) fn removed(&self, member: NodeId) {
        let mut state = self.state();
        state.summaries.remove(&member);
        state.progress.remove(&member);
        self.reverts.remove(member);
    }

    /// Ends this replica's service at once, and then its run. The first cause counts.
    pub(crate) fn quarantine(&self, cause: Quarantine) {
        self.quarantine.send_modify(|current| {
            let reason = current.get_or_insert(cause).reason();
            self.repair.iter().for_each(|repair| repair.show(reason, "restarting"));
        });
    }

    pub(crate) fn watch_quarantine(&self) -> watch::Receiver<Option<Quarantine>> {
        self.quarantine.subscribe()
    }

    /// Why this replica must take part in nothing any more.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.quarantine
            .peek()
            .as_ref()
            .map_or(Ok(()), |cause| Err(cause.reason().to_owned()))
    }

    fn verdict(&self, status: &Status) -> Verdict {
        let (own, state) = (self.summary(), self.state());
        let divergence = |(member, summary): (&NodeId, &proto::Summary)| {
            self.hashes
                .history()
                .divergence(self.node_id, &summary.history.as_ref()?.into(), *member)
        };
        match state.summaries.iter().find_map(divergence) {
            Some(divergence) => Verdict::Disputed(format!("{divergence}. {}", History::REMEDY)),
            None => hashes::compare(&own, &state.summaries, status),
        }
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

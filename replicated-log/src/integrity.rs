//! Finds out whether a running replica's data is wrong. `docs/internals/repair.md` explains the checks.
//!
//! `hashes` compares the state with the other members', `screening` notices an older disk image or another history in their calls,
//! `reverts` a log that has shrunk, `scrub` damaged files, and `memory` a damaged state. A replica that must not continue goes into
//! `quarantine`.

pub(crate) mod hashes;
mod memory;
pub(crate) mod quarantine;
pub(crate) mod reverts;
pub(crate) mod screening;
pub(crate) mod scrub;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use self::hashes::Verdict;
use self::quarantine::QuarantineSwitch;
use self::reverts::Reverts;
use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::raft::applied::Hashes;
use crate::status::Status;
use crate::storage::log_store::LogStore;
use crate::storage::progress::Progress;
use crate::storage::staging::PastRepairs;
use crate::transport::{Gossip, Teller, proto};
use crate::types::Incarnation;
use crate::types::history::History;

/// Leaderships in a summary. The member that is ahead compares them with its whole history.
const SUMMARY_SPANS: usize = 4;

/// What a running member knows about its data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
    /// The incarnations to which `progress` belongs.
    incarnations: BTreeMap<NodeId, Incarnation>,
    damage: Option<String>,
    dispute: Option<String>,
    repairs: PastRepairs,
    is_snapshot_suspect: bool,
}

/// What the checks know about this replica's data, and what the other members have reported about theirs.
pub(crate) struct Guard {
    node_id: NodeId,
    /// Hashes are comparable only within one.
    release: String,
    store: LogStore,
    hashes: Hashes,
    reverts: Arc<Reverts>,
    quarantine: QuarantineSwitch,
    state: Mutex<State>,
    scrub_requests: Notify,
}

impl Guard {
    pub(crate) fn new(config: &ReplicaConfig, store: LogStore, hashes: Hashes, repairs: PastRepairs) -> Guard {
        Guard {
            node_id: config.node_id,
            release: format!("{} {}", config.support.program, config.support.version),
            store,
            hashes,
            reverts: Arc::default(),
            quarantine: QuarantineSwitch::new(config.repair.clone()),
            state: Mutex::new(State {
                repairs,
                ..State::default()
            }),
            scrub_requests: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn reverts(&self) -> &Arc<Reverts> {
        &self.reverts
    }

    pub(crate) fn quarantine(&self) -> &QuarantineSwitch {
        &self.quarantine
    }

    /// Up to the end of the log.
    pub(crate) fn history_since(&self, index: u64) -> History {
        let applied = self.hashes.history().since(index);
        self.store.extend_history(applied)
    }

    fn has_diverged(&self, member: NodeId) -> bool {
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

    fn summary(&self) -> proto::Summary {
        proto::Summary {
            hashes: self.hashes.to_wire(),
            history: Some(self.hashes.history().latest(SUMMARY_SPANS).into()),
            release: self.release.clone(),
            ..Default::default()
        }
    }

    /// What this incarnation has reported. An earlier one may have been further, in a history that an operator has discarded.
    fn progress_of(&self, member: NodeId, incarnation: Option<Incarnation>) -> Option<Progress> {
        let mut state = self.state();
        if let Some(incarnation) = incarnation
            && state.incarnations.insert(member, incarnation) != Some(incarnation)
        {
            state.progress.remove(&member);
        }
        state.progress.get(&member).copied()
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
            Verdict::Agreed => self.quarantine.check(),
            Verdict::Disputed(reason) | Verdict::Outvoted(reason) => Err(reason),
        }
    }

    fn request_scrub(&self) {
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

impl Gossip for Guard {
    fn teller(self: Arc<Self>) -> Teller {
        Box::new(move |request, reply| {
            reply.progress = Some(self.store.durable_progress().into());
            if request.wants_summary() {
                let (own, summary) = (self.summary(), reply.summary.get_or_insert_default());
                (summary.release, summary.hashes, summary.history) = (own.release, own.hashes, own.history);
            }
        })
    }

    fn hear(&self, member: NodeId, reply: &mut proto::ProbeReply) {
        let mut state = self.state();
        state
            .progress
            .extend(reply.progress.map(|progress| (member, progress.into())));
        if let Some(summary) = &mut reply.summary {
            let summary = proto::Summary {
                release: std::mem::take(&mut summary.release),
                hashes: std::mem::take(&mut summary.hashes),
                history: summary.history.take(),
                ..Default::default()
            };
            state.summaries.insert(member, summary);
        }
    }

    /// The member may return with another state.
    fn disconnected(&self, member: NodeId) {
        if let Some(summary) = self.state().summaries.get_mut(&member) {
            (summary.hashes, summary.history) = (Vec::new(), None);
        }
    }

    fn removed(&self, member: NodeId) {
        let mut state = self.state();
        state.summaries.remove(&member);
        state.progress.remove(&member);
        state.incarnations.remove(&member);
        self.reverts.remove(member);
    }
}

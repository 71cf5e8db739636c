//! The order of a cluster's records, which holds across restores of the masters.

use kubernetes_api::{Spec, Version};
use serde::{Deserialize, Serialize};

use super::Record;
use crate::Error;
use crate::pki::Secrets;
use crate::plan::observed::Observed;
use crate::programs::Release;
use crate::state::{Member, Provenance, Role};

/// More than a cluster goes through in a second, or without a majority.
const GENERATIONS_PER_SECOND: u64 = 1000;

/// The record is from a backup of the masters, so the members may have a newer one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verification {
    /// Since when a majority of the members confirms it.
    pub(crate) confirmed_since: Option<u64>,
}

impl Record {
    /// Stands for a cluster that is known only from its volumes, until a member's copy replaces it.
    pub(crate) fn placeholder(uid: &str, name: &str, role: &str) -> anyhow::Result<Record> {
        let mut spec = Spec::default();
        name.clone_into(&mut spec.name);
        spec.roles = vec![role.trim_end_matches("/control-plane").to_owned()];
        let release = Release {
            version: Version::DEFAULT,
            files: [].into(),
            sources: [].into(),
        };
        Ok(Record {
            uid: uid.to_owned(),
            control_plane_role: role.to_owned(),
            generation: 0,
            verification: Some(Verification::default()),
            is_placeholder: true,
            ..Record::new("", spec, Secrets::generate()?, release)
        })
    }

    /// Without the planner's timers and notes, which change often and may be lost.
    fn durable_part(&self) -> Record {
        let mut part = Record {
            committed: 0,
            unserved_names: [].into(),
            ..self.clone()
        };
        let state = &mut part.state;
        (state.stopping, state.avoided, state.compaction) = Default::default();
        for member in &mut state.members {
            (member.failing_since, member.limit_factors) = Default::default();
        }
        if let Some(update) = &mut state.update {
            update.failing_since = None;
        }
        part
    }

    /// Gives a changed record the next generation. An unverified one must stay older than the copies.
    pub(crate) fn succeeding(mut self, previous: &Record) -> Record {
        let is_unnumbered = self.verification.is_none() && self.generation == previous.generation;
        if is_unnumbered && self != *previous && self.durable_part() != previous.durable_part() {
            self.generation += 1;
        }
        self
    }

    /// Whether any verification would find this generation.
    pub(crate) fn is_committed(&self) -> bool {
        self.verification.is_none() && self.committed == self.generation
    }

    /// Starts the verification if the record was written before the masters' restore at this time.
    pub(crate) fn note_masters(&mut self, restored_at: Option<u64>) {
        if std::mem::replace(&mut self.masters_restored_at, restored_at) != restored_at {
            self.verification = Some(Verification::default());
        }
    }

    /// A newer copy is verified in turn, by its own members.
    pub(crate) fn adopting(&self, copy: Record) -> Record {
        Record {
            verification: Some(Verification::default()),
            masters_restored_at: self.masters_restored_at,
            control_plane_teardowns: self.control_plane_teardowns.max(copy.control_plane_teardowns),
            ..copy
        }
    }

    /// Ends the verification. The generation jumps, so that a copy which appears later cannot undo what follows.
    pub(crate) fn accept(&mut self, observed: &Observed) {
        let newest = self.generation.max(observed.newest_generation());
        self.generation = (observed.now * GENERATIONS_PER_SECOND).max(newest.saturating_add(GENERATIONS_PER_SECOND));
        (self.verification, self.state.stopping) = (None, None);
        for member in &mut self.state.members {
            member.provenance = Provenance::Unread;
        }
    }

    /// Ends the verification for a rebuild or a restore. A member that has not been heard may have newer data and keys.
    pub(super) fn accept_without_majority(&mut self, observed: &Observed) -> Result<(), Error> {
        if self.verification.is_none() {
            return Ok(());
        }
        if self.is_placeholder || observed.newest_generation() > self.generation {
            return self.check_verified();
        }
        self.accept(observed);
        for member in self.state.members.iter_mut().filter(|it| it.role == Role::Retired) {
            if !observed.is_read(&member.agent) {
                member.id = Member::UNKNOWN;
            }
        }
        Ok(())
    }

    pub(crate) fn check_verified(&self) -> Result<(), Error> {
        self.verification.map_or(Ok(()), |_| {
            Err(Error::unavailable(
                "the cluster's record is being verified after a restore of the masters; see `mesoraft kubernetes status`",
            ))
        })
    }

    /// `update --trust_record`. Returns a description of the effects.
    pub(crate) fn trust(&mut self, observed: &Observed) -> Result<Vec<String>, Error> {
        if self.is_placeholder {
            return Err(Error::rejected(
                "--trust_record: the masters have no record of this cluster",
            ));
        }
        if self.verification.is_some() {
            if observed.newest_generation() > self.generation {
                return Err(Error::rejected("--trust_record: a member has a newer copy"));
            }
            self.accept(observed);
            let version = self.state.version;
            return Ok(vec![format!(
                "the members get the record's keys and settings, and Kubernetes {version}"
            )]);
        }
        let mut lines = Vec::new();
        for member in &mut self.state.members {
            if member.provenance != Provenance::Known
                && member.role == Role::Retired
                && observed.agents.contains_key(&member.agent)
            {
                member.provenance = Provenance::Known;
                lines.push(format!("the data on the volume on {} is destroyed", member.hostname));
            }
        }
        Ok(lines)
    }
}

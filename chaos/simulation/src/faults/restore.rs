//! Backups, and restores as `docs/operating/backup.md` describes them.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use anyhow::Result;
use chaos::fault::AnyFault;
use chaos::lifecycle::FleetError;
use client::{Encoding, MasterList, Operator};
use master_server::InitialState;
use seams::{Peek, Seams};
use tokio::sync::watch;

use crate::mechanisms::Mechanism;
use crate::network::HostId;
use crate::run::Run;
use crate::time::now_micros;

/// Clones share the last backup, with the time at which it was requested.
#[derive(Clone)]
pub(crate) struct Backups {
    masters: MasterList,
    seams: Seams,
    last: watch::Sender<Option<(Arc<InitialState>, u64)>>,
    /// Why a backup that the masters have served cannot be read.
    defect: watch::Sender<Option<String>>,
}

impl Backups {
    pub(crate) fn new(masters: MasterList, seams: Seams) -> Backups {
        Backups {
            masters,
            seams,
            last: watch::Sender::default(),
            defect: watch::Sender::default(),
        }
    }

    pub(crate) async fn save(self) -> Result<(), FleetError> {
        let (api, began) = (
            Operator::new(&self.masters, Encoding::Protobuf, self.seams),
            now_micros(),
        );
        let refused = |error: client::OperatorError| FleetError::Refused(error.to_string());
        let (mut snapshot, mut content) = (api.snapshot().await.map_err(refused)?, Vec::new());
        while let Some(chunk) = snapshot.chunk().await.map_err(refused)? {
            content.extend_from_slice(&chunk);
        }
        // Masters read a backup only from a real file. Its random name follows from the seed, which two processes may share.
        let harness = |error: std::io::Error| FleetError::Harness(error.to_string());
        let prefix = format!("simulated-backup-{}-", std::process::id());
        let mut file = tempfile::NamedTempFile::with_prefix(prefix).map_err(harness)?;
        file.write_all(&content).map_err(harness)?;
        let state = InitialState::read(file.path()).map_err(|error| {
            // The name differs between two runs of a seed.
            let error = error
                .to_string()
                .replace(&*file.path().to_string_lossy(), "of the backup");
            self.defect.send_replace(Some(error.clone()));
            FleetError::Refused(error)
        })?;
        self.last.send_replace(Some((Arc::new(state), began)));
        Ok(())
    }
}

impl Run {
    /// A bit that has flipped in memory makes a backup unreadable, which `snapshot save` reports.
    pub(crate) fn check_backups(&mut self) {
        let defect = self.backups.defect.send_replace(None);
        if let Some(error) = defect.filter(|_| !self.plan.has_fault(AnyFault::FlippedMemory)) {
            self.oracle.violated("backup-is-readable", error);
        }
    }

    pub(super) fn back_up(&self) -> Result<()> {
        let (saving, counters) = (self.backups.clone().save(), self.counters.clone());
        self.observe(async move {
            let saved = saving
                .await
                .inspect_err(|error| tracing::info!(%error, "no backup was saved"));
            counters.add(if saved.is_ok() { "backup/saved" } else { "backup/failed" }, 1);
        })
    }

    /// Replaces the masters by a new cluster with the same ids and addresses. Returns whether there is a backup.
    ///
    /// `forgotten` is a host that keeps its old master, and whether the new cluster lists it all the same.
    pub(crate) fn restore(&mut self, forgotten: Option<(HostId, bool)>) -> Result<bool> {
        let Some((state, saved_at)) = self.backups.last.peek().clone() else {
            return Ok(false);
        };
        tracing::info!(?forgotten, "restoring");
        self.faults.removals.clear();
        self.faults.replacement = Default::default();
        self.faults.members_change();
        let (mut voters, mut hosts) = (self.intended_voters(), self.members());
        if let Some((host, is_listed)) = forgotten {
            voters.retain(|voter| *voter != host || is_listed);
            hosts.retain(|other| *other != host);
            self.machines[host].is_member = false;
        }
        let members = BTreeMap::from_iter(
            voters
                .iter()
                .map(|host| (self.machines[*host].node(), self.machines[*host].raft_address.clone())),
        );
        self.checks.restored(saved_at);
        self.oracle.forget_cluster();
        for host in hosts {
            self.install_restored(host, &members, &state)?;
        }
        self.saw_step(Mechanism::Restore, voters[0]);
        Ok(true)
    }

    fn install_restored(
        &mut self,
        host: HostId,
        voters: &BTreeMap<u64, String>,
        state: &Arc<InitialState>,
    ) -> Result<()> {
        self.kill(host);
        let machine = &mut self.machines[host];
        machine.reinstall();
        machine.clock.repair();
        (machine.is_member, machine.is_forgotten) = (true, false);
        match voters.contains_key(&machine.node()) {
            true => {
                (machine.config.initial_cluster, machine.config.initial_state) = (voters.clone(), Some(state.clone()))
            }
            false => machine.config.join = voters.values().cloned().collect(),
        }
        self.start(host)
    }

    /// Restores a host that was overlooked, if the others wait for it, and those that have joined its old cluster meanwhile.
    pub(super) fn complete_restore(&mut self, host: HostId) -> Result<()> {
        let mut strays = self.members();
        strays.retain(|it| self.checks.identity.is_retired(&self.machines[*it]));
        let node = self.machines[host].node();
        let mut configs = self
            .machines
            .iter()
            .filter(|it| it.is_member && it.status.applied.is_none())
            .map(|it| &it.config);
        let waiting = configs.find(|it| it.initial_cluster.contains_key(&node));
        match waiting.and_then(|it| Some((it.initial_cluster.clone(), it.initial_state.clone()?))) {
            Some((voters, state)) => {
                strays.push(host);
                strays
                    .into_iter()
                    .try_for_each(|it| self.install_restored(it, &voters, &state))
            }
            // A single master that the old one has called waits for a repair, and others may have joined the old one.
            None if self.checks.identity.is_restoring()
                && (self.intended_voters().len() == 1 || !strays.is_empty()) =>
            {
                self.restore(None).map(drop)
            }
            None => Ok(()),
        }
    }
}

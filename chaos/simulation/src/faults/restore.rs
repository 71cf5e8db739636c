//! Backups, and restores as `docs/operating/backup.md` describes them.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::Result;
use chaos::fault::FaultKind;
use chaos::lifecycle::FleetError;
use client::{Encoding, MasterList, Operator};
use master_server::InitialState;
use seams::{Peek, Seams};
use tokio::sync::watch;

use crate::checks::BACKUP_READABLE;
use crate::cluster::Machine;
use crate::excuses::{FLIPPED_BIT, RESTORE};
use crate::mechanisms::Mechanism;
use crate::network::HostId;
use crate::run::Run;
use crate::time::{SECOND, now_micros};

/// Every backup has about so many parts, as a large one has.
const PARTS: usize = 6;
/// The operator leaves returned masters alone for so long.
const NOTICED_AFTER: u64 = 5 * SECOND;

/// What is still to happen to the last restore.
#[derive(Default)]
pub(crate) struct Restore {
    is_interruption_due: bool,
    /// Its file, once the masters have been restarted without it.
    unfinished: Option<Arc<InitialState>>,
    /// The masters that were down during it, and when they returned.
    pub(crate) old: Vec<HostId>,
    /// Whether the workloads have taken one of those for a voter. They may not have learnt its address yet.
    pub(crate) was_known: bool,
    /// Whether the workloads have turned from those to the restore.
    pub(crate) is_followed: bool,
    is_return_due: bool,
    returned_at: Option<u64>,
}

impl Restore {
    pub(super) fn plan_interruption(&mut self) {
        self.is_interruption_due = true;
    }

    /// They return once the restore serves: a new master that they call earlier waits for the operator.
    pub(super) fn plan_return(&mut self) {
        self.is_return_due = !self.old.is_empty();
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.unfinished.is_some()
    }

    /// The cluster serves. Returns whether the restore had been interrupted.
    pub(crate) fn finish(&mut self) -> bool {
        self.is_interruption_due = false;
        self.unfinished.take().is_some()
    }

    pub(crate) fn is_away(&self, host: HostId) -> bool {
        self.returned_at.is_none() && self.old.contains(&host)
    }

    pub(crate) fn returned(&self) -> Vec<HostId> {
        self.returned_at.map(|_| self.old.clone()).unwrap_or_default()
    }
}

/// Clones share the last backup, with the time at which it was requested.
#[derive(Clone)]
pub(crate) struct Backups {
    masters: MasterList,
    seams: Seams,
    last: watch::Sender<Option<(Arc<InitialState>, u64)>>,
    /// Why backups that the masters have served cannot be read, each with the time of its download.
    defects: watch::Sender<Vec<(RangeInclusive<u64>, String)>>,
    /// When a master of another cluster last led.
    stranger_led_at: watch::Sender<Option<u64>>,
}

impl Backups {
    pub(crate) fn new(masters: MasterList, seams: Seams) -> Backups {
        Backups {
            masters,
            seams,
            last: watch::Sender::default(),
            defects: watch::Sender::default(),
            stranger_led_at: watch::Sender::default(),
        }
    }

    /// They may be of another cluster, which the operator sees when inspecting them.
    pub(crate) fn discard_in_flight(&self) {
        self.stranger_led_at.send_replace(Some(now_micros()));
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
        if *self.stranger_led_at.peek() >= Some(began) {
            return Err(FleetError::Refused("another cluster may have served it".to_owned()));
        }
        // Masters read a backup only from a real file. Its random name follows from the seed, which two processes may share.
        let harness = |error: std::io::Error| FleetError::Harness(error.to_string());
        let prefix = format!("simulated-backup-{}-", std::process::id());
        let mut file = tempfile::NamedTempFile::with_prefix(prefix).map_err(harness)?;
        file.write_all(&content).map_err(harness)?;
        let keys = crate::cluster::secrets_keys().map_err(FleetError::Harness)?;
        let state = InitialState::read_in_parts(file.path(), &keys, content.len() / PARTS).map_err(|error| {
            // The name differs between two runs of a seed.
            let error = error
                .to_string()
                .replace(&*file.path().to_string_lossy(), "of the backup");
            self.defects
                .send_modify(|all| all.push((began..=now_micros(), error.clone())));
            FleetError::Refused(error)
        })?;
        self.last.send_replace(Some((Arc::new(state), began)));
        Ok(())
    }
}

impl Run {
    /// A bit that has flipped in memory makes a backup unreadable, which `snapshot save` reports.
    pub(crate) fn check_backups(&mut self) {
        for (download, error) in self.backups.defects.send_replace(Vec::new()) {
            match self.faults.flipped_bits.overlap(&download) {
                true => self.oracle.excuses.note(FLIPPED_BIT, BACKUP_READABLE),
                false => self.oracle.violated(BACKUP_READABLE, error),
            }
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
        for host in std::mem::take(&mut self.faults.restore).old {
            self.kill(host);
            self.machines[host].is_forgotten = false;
        }
        let (mut voters, mut hosts) = (self.intended_voters(), self.members());
        if let Some((host, is_listed)) = forgotten {
            voters.retain(|voter| *voter != host || is_listed);
            hosts.retain(|other| *other != host);
            self.machines[host].is_member = false;
            if !is_listed {
                self.record_member_change(FaultKind::RemoveMember, host);
            }
        }
        let members = BTreeMap::from_iter(
            voters
                .iter()
                .map(|host| (self.machines[*host].node(), self.machines[*host].raft_address.clone())),
        );
        self.checks.restored(saved_at);
        self.oracle.forget_cluster();
        self.oracle.excuses.roll_back(RESTORE, saved_at, now_micros());
        for host in hosts {
            self.install_restored(host, &members, &state)?;
        }
        self.saw_step(Mechanism::Restore, voters[0]);
        Ok(true)
    }

    /// All other masters go down, and the operator restores a single one. Returns whether that applies.
    pub(super) fn restore_during_outage(&mut self, survivor: HostId) -> Result<bool> {
        let (voters, mut old) = (self.intended_voters(), self.members());
        let is_ordinary = |it: &Machine| !it.is_forgotten && it.unmounted.is_none() && it.outdated_config.is_none();
        let applies = self.plan.operations().is_none()
            && self.backups.last.peek().is_some()
            && (voters.len() > 2 && voters.contains(&survivor))
            && self.is_complete()
            && self.machines.iter().all(is_ordinary);
        if !applies {
            return Ok(false);
        }
        old.retain(|host| *host != survivor);
        for host in old.iter().copied() {
            self.kill(host);
            (self.machines[host].is_member, self.machines[host].is_forgotten) = (false, true);
            if voters.contains(&host) {
                self.record_member_change(FaultKind::RemoveMember, host);
            }
        }
        self.restore(None)?;
        self.faults.restore.old = old;
        Ok(true)
    }

    pub(crate) fn has_old_masters(&self) -> bool {
        !self.faults.restore.old.is_empty()
    }

    /// The remedy for two clusters, in favor of the restore.
    pub(super) fn dismiss_old_masters(&mut self) -> Result<()> {
        let restore = &mut self.faults.restore;
        if restore
            .returned_at
            .take_if(|at| *at + NOTICED_AFTER < now_micros())
            .is_none()
        {
            return Ok(());
        }
        self.counters.add("remedy/old-masters", 1);
        for host in std::mem::take(&mut restore.old) {
            self.kill(host);
            let machine = &mut self.machines[host];
            machine.is_forgotten = false;
            let role = (machine.config.spare, machine.config.is_learner);
            if role == (false, false) {
                self.record_member_change(FaultKind::AddMember, host);
            }
            self.join(host, role)?;
        }
        Ok(())
    }

    /// Interrupts a restore between two parts, or lets the old masters return once it serves.
    pub(super) fn disturb_restore(&mut self) -> Result<()> {
        let is_restoring = self.oracle.excuses.is_in_force(RESTORE);
        if !is_restoring && std::mem::take(&mut self.faults.restore.is_return_due) {
            self.faults.restore.returned_at = Some(now_micros());
            self.counters.add("restore/old-masters-returned", 1);
            // The manual has the file removed at the next restart. After that, only the directory tells of the restore.
            for host in self.members() {
                self.machines[host].config.initial_state = None;
            }
            self.inject_operation(FaultKind::Kill, 0)?;
            return self
                .faults
                .restore
                .returned()
                .into_iter()
                .try_for_each(|host| self.start(host));
        }
        let Some(leader) = self.faults.restore.is_interruption_due.then(|| self.leader()).flatten() else {
            return Ok(());
        };
        let leader = &self.machines[leader];
        let registry = leader.master().map(|it| it.registry());
        if !registry.is_some_and(|it| it.restoration().is_some() && !it.is_restored()) {
            return Ok(());
        }
        self.counters.add("restore/interrupted", 1);
        self.faults.restore.is_interruption_due = false;
        self.faults.restore.unfinished.clone_from(&leader.config.initial_state);
        // One that has just exited keeps its pending restart.
        let running = self.running();
        running.iter().for_each(|host| self.kill(*host));
        for host in self.members() {
            self.machines[host].config.initial_state = None;
        }
        running.into_iter().try_for_each(|host| self.start(host))
    }

    /// The remedy for an interrupted restore.
    pub(super) fn finish_restore(&mut self) -> Result<()> {
        let lacks_file = |host: &HostId| {
            let machine = &self.machines[*host];
            machine.config.initial_state.is_none() && machine.status.voters.contains_key(&machine.node())
        };
        let (host, state) = (
            self.running().into_iter().rfind(lacks_file),
            &self.faults.restore.unfinished,
        );
        if let Some((host, state)) = host.zip(state.clone()) {
            self.counters.add("remedy/finish-restore", 1);
            self.machines[host].config.initial_state = Some(state);
            self.ask_to_stop(host);
        }
        Ok(())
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

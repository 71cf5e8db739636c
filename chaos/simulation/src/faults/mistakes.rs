//! An operator's ordinary mistakes, and their corrections.

use std::collections::BTreeSet;

use anyhow::Result;
use chaos::fault::FaultKind;
use replicated_log::MemoryStore;

use crate::checks::{Reached, Severity};
use crate::cluster::Machine;
use crate::excuses::{OLDER_IMAGE, ONLY_MASTER, RESTORE};
use crate::network::HostId;
use crate::random::Random;
use crate::run::Run;
use crate::time::{SECOND, now_micros};

/// After running together for so long, members know each other's progress.
const WITNESS_TIME: u64 = 2 * SECOND;

/// A copy of a master's disk.
#[derive(Clone)]
pub(crate) struct Image {
    files: MemoryStore,
    kept: BTreeSet<u64>,
    incarnation: u64,
    /// Whether the master needed no other vote.
    is_alone: bool,
    reached: Reached,
    taken_at: u64,
}

impl Machine {
    fn image(&self) -> Image {
        let files = MemoryStore::new();
        files.copy_from(&self.store);
        Image {
            files,
            kept: self.kept.clone(),
            incarnation: self.incarnation,
            is_alone: self.status.voters.len() == 1,
            reached: self.reached,
            taken_at: now_micros(),
        }
    }
}

impl Run {
    pub(crate) fn take_image(&mut self, host: HostId) {
        self.note_reached(host);
        let machine = &mut self.machines[host];
        if self.faults.is_pending(FaultKind::OldImage) && machine.harm.is_none() && machine.status.applied.is_some() {
            machine.images.push(machine.image());
        }
    }

    fn boot_from(&mut self, host: HostId, image: Image, witnesses: BTreeSet<HostId>) {
        self.kill(host);
        let is_superseded = image.incarnation < self.machines[host].incarnation;
        let (is_witnessed, is_only_member) = (!witnesses.is_empty(), self.members() == [host]);
        let harm = self.harm(host, Severity::Rollback);
        if is_only_member {
            harm.last_log = image.reached.last_log;
        }
        (harm.needs_repair, harm.needs_witnesses) = (is_superseded || is_witnessed, is_witnessed && !is_superseded);
        let machine = &mut self.machines[host];
        machine.store.copy_from(&image.files);
        machine.kept = image.kept;
        if !is_only_member || !image.is_alone || machine.status.voters.len() > 1 {
            let rollback = machine.go_back(OLDER_IMAGE, image.taken_at);
            (rollback.witnesses, rollback.is_superseded) = (witnesses, is_superseded);
            if self.may_be_abandoned(image.taken_at) {
                self.fork(OLDER_IMAGE);
            }
        } else if std::mem::replace(&mut machine.reached, image.reached) != image.reached {
            // No other log remains, so everything is judged again from the state in the image.
            self.oracle.excuses.roll_back(ONLY_MASTER, image.taken_at, now_micros());
            self.oracle.excuses.set(ONLY_MASTER, None, false);
            self.oracle.forget_cluster();
            self.checks.ledger.forget_since(image.taken_at);
        }
    }

    /// Stops a master, and replaces its disk by an earlier image. Returns whether there is one.
    pub(super) fn roll_back(&mut self, host: HostId, random: &mut Random) -> bool {
        let (machine, now) = (&self.machines[host], now_micros());
        if machine.images.is_empty() {
            return false;
        }
        let image = if random.percent(40) {
            &machine.images[0]
        } else {
            random.one_of(&machine.images)
        }
        .clone();
        let is_voter = |host: HostId| machine.status.voters.contains_key(&self.machines[host].node());
        let is_well = |host: HostId| {
            let since = self.machines[host].well_since;
            is_voter(host) && since.is_some_and(|since| since + WITNESS_TIME <= now)
        };
        let is_older = image.taken_at + WITNESS_TIME <= now && machine.kept.len() > image.kept.len();
        let are_linked = self.faults.links_clear_since + WITNESS_TIME <= now;
        let mut witnesses = BTreeSet::from_iter(self.members());
        witnesses.retain(|other| *other != host && is_older && are_linked && is_well(host) && is_well(*other));
        let is_regrown = image.is_alone && machine.status.voters.len() > 1;
        self.boot_from(host, image, witnesses);
        self.checks.identity.may_lead_alone.extend(is_regrown.then_some(host));
        true
    }

    /// Restarts a master on the empty mount point. Returns whether its volume was mounted.
    pub(super) fn unmount(&mut self, host: HostId) -> Result<bool> {
        if self.machines[host].unmounted.is_some() {
            return Ok(false);
        }
        self.kill(host);
        self.machines[host].unmounted = Some(self.machines[host].image());
        self.wipe(host);
        self.start(host).map(|()| true)
    }

    /// If the master has taken part meanwhile, that has superseded the volume.
    pub(super) fn mount(&mut self, host: HostId) -> Result<()> {
        if let Some(volume) = self.machines[host]
            .unmounted
            .take()
            .filter(|_| self.machines[host].is_member)
        {
            self.boot_from(host, volume, BTreeSet::new());
        }
        self.start(host)
    }

    /// Restores the cluster or replaces a member, and leaves the old service enabled. Returns whether either applies.
    pub(super) fn forget_process(&mut self, host: HostId, random: &mut Random) -> Result<bool> {
        if self.machines[host].is_forgotten || !self.can_replace(host) {
            return Ok(false);
        }
        // A master that still waits for a bootstrap has no old cluster, and would become a member of the restore.
        let is_replaced = self.plan.operations().is_some() || random.percent(50);
        let is_waiting = self.machines[host].status.cluster_id.is_none();
        if is_replaced || is_waiting || !self.restore(Some((host, random.percent(50))))? {
            self.ask_to_remove(host, true)?;
        }
        self.machines[host].is_forgotten = true;
        Ok(true)
    }

    pub(super) fn stop_forgotten(&mut self, host: HostId) -> Result<()> {
        if !std::mem::take(&mut self.machines[host].is_forgotten) || self.machines[host].is_member {
            return Ok(());
        }
        // It was still empty, and has become a member of the restored cluster.
        let machine = &mut self.machines[host];
        if self.checks.identity.is_current(machine) && self.checks.quorum.lists(machine.node()) {
            machine.is_member = true;
            return self.start(host);
        }
        self.kill(host);
        self.machines[host].harm = None;
        self.complete_restore(host)
    }

    /// Restarts a master with the flags of an earlier role of its host, or as a single master.
    pub(super) fn start_with_outdated_flags(&mut self, host: HostId, random: &mut Random) -> Result<String> {
        self.kill(host);
        let machine = &mut self.machines[host];
        let mut config = machine.config.clone();
        match &machine.former_configs[..] {
            [] => {
                (config.join, config.spare, config.is_learner) = Default::default();
                config.initial_cluster = [(config.node_id, machine.raft_address.clone())].into();
            }
            former => config = random.one_of(former).clone(),
        }
        // Another file would choose another backup, and the note that one is expected needs a real work directory.
        if self.oracle.excuses.is_in_force(RESTORE) {
            config.initial_state.clone_from(&machine.config.initial_state);
        }
        let detail = format!(
            "node {}, initial cluster {:?}, join {:?}",
            config.node_id, config.initial_cluster, config.join
        );
        self.faults.has_changed_bootstrap |=
            machine.status.last_log.is_none() && config.initial_cluster != machine.config.initial_cluster;
        machine.outdated_config = Some(config);
        self.start(host).map(|()| detail)
    }

    pub(super) fn correct_flags(&mut self, host: HostId) -> Result<()> {
        let Some(outdated) = self.machines[host].outdated_config.take() else {
            return Ok(());
        };
        self.kill(host);
        // An empty directory has been given the former id, and the next start would say so.
        let machine = &self.machines[host];
        if outdated.node_id != machine.node() && (machine.status.applied.is_none() || machine.harm.is_some()) {
            self.wipe(host);
        }
        self.start(host)
    }
}

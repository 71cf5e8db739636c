//! What faults have taken from each master, and what the cluster therefore still owes.

use super::{DAMAGE_REPAIRED, MASTER_LIVES};
use crate::excuses::DAMAGED_MAJORITY;
use crate::network::HostId;
use crate::run::Run;
use crate::time::{SECOND, now_micros};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// Its process may exit, but its data is intact.
    Transient,
    /// It lacks entries that another member has, and needs no leader to get them.
    Gap,
    /// It may need a leader's data.
    Lost,
    /// It has intact data from an earlier time.
    Rollback,
}

/// It lasts until the master has restarted and applied a later entry.
#[derive(Clone, Debug)]
pub(crate) struct Harm {
    pub(crate) severity: Severity,
    pub(crate) at: u64,
    /// The end of the longest log at that time.
    pub(crate) last_log: Option<u64>,
    /// The last entry that this master knew to be committed.
    committed: Option<u64>,
    /// The master must not take part without a repair.
    pub(crate) needs_repair: bool,
    was_repaired: bool,
    pub(crate) is_empty: bool,
    /// Only files of a running master were damaged, so a scrub ends it too.
    pub(crate) is_latent: bool,
    /// Only the memory of the other masters reveals it.
    pub(crate) needs_witnesses: bool,
}

impl Run {
    pub(crate) fn harm(&mut self, host: HostId, severity: Severity) -> &mut Harm {
        let members = self.machines.iter().filter(|it| it.is_member);
        let last_log = members.filter_map(|it| it.status.last_log).max();
        let machine = &mut self.machines[host];
        if severity > Severity::Transient {
            machine.disks += 1;
            machine.kept.clear();
        }
        let former = machine.harm.take();
        // A repair that is in progress retries after an error of the disk, without a restart.
        let repaired = former
            .as_ref()
            .filter(|it| severity == Severity::Transient && it.severity > severity);
        let harm = Harm {
            severity: former.as_ref().map_or(severity, |former| former.severity.max(severity)),
            at: repaired.map_or_else(now_micros, |it| it.at),
            last_log,
            committed: machine.status.committed.map(|it| it.index),
            needs_repair: false,
            was_repaired: false,
            is_empty: false,
            is_latent: false,
            needs_witnesses: former.is_some_and(|former| former.needs_witnesses),
        };
        machine.well_since = None;
        machine.harm.insert(harm)
    }

    /// Finds out whether the voters that serve with their data are no majority, in the view of any member.
    pub(super) fn weigh_harm(&mut self) {
        let is_intact = |node: &&u64| {
            self.host_of(**node).is_some_and(|host| {
                let machine = &self.machines[host];
                // The damage may be to a file that it can do without.
                let serves = machine.master().is_some() && self.checks.identity.is_current(machine);
                let awaits_bootstrap = machine.status.running && machine.status.last_log.is_none();
                (serves || machine.severity() < Some(Severity::Gap)) && !awaits_bootstrap
            })
        };
        let members = self.machines.iter().filter(|it| it.is_member);
        let views = Vec::from_iter(members.map(|it| &it.status.voters).filter(|it| !it.is_empty()));
        let is_damaged = self.machines.iter().any(|it| it.severity() > Some(Severity::Gap))
            && (views.is_empty()
                || views
                    .iter()
                    .any(|it| 2 * it.keys().filter(is_intact).count() <= it.len()));
        self.oracle.excuses.set(DAMAGED_MAJORITY, None, is_damaged);
        self.faults.damaged_majority.set(is_damaged);
        self.follow_flipped_bits();
        for machine in &mut self.machines {
            let (has_survived, done) = (machine.well_since.is_some(), machine.store.operations());
            machine.disk_fails_until.take_if(|until| has_survived && *until < done);
        }
    }

    /// Whether a fault explains that this master exits or is repaired.
    pub(crate) fn may_fail(&mut self, host: HostId) -> bool {
        if self.machines[host]
            .process
            .as_ref()
            .is_some_and(|it| it.has_flipped_bit.get())
        {
            self.harm(host, Severity::Lost);
        }
        let machine = &self.machines[host];
        let is_beside_old_cluster = machine.status.applied.is_none() && self.checks.identity.was_restored();
        machine.harm.is_some()
            || machine.disk_fails_until.is_some()
            || machine.outdated_config.is_some()
            || machine.is_forgotten
            || self.is_leaving(host)
            || is_beside_old_cluster
            || self.oracle.excuses.suspends(MASTER_LIVES, Some(host))
    }

    pub(crate) fn saw_repair(&mut self, host: HostId, progress: String) {
        if !self.may_fail(host) {
            let what = format!(
                "node {} repairs data that no fault has touched: {progress}",
                self.machines[host].node()
            );
            self.verdict(DAMAGE_REPAIRED, Some(what));
        }
        let machine = &mut self.machines[host];
        machine.disks += 1;
        machine.harm.iter_mut().for_each(|harm| harm.was_repaired = true);
    }

    /// A wiped master belongs to the cluster again only with a log that includes the later entry which admits it.
    fn check_readmission(&mut self, host: HostId) {
        let machine = &self.machines[host];
        let is_early = |harm: &Harm| harm.is_empty && harm.needs_repair && machine.status.last_log <= harm.committed;
        if machine.harm.as_ref().is_some_and(is_early) && machine.outdated_config.is_none() {
            let what = format!(
                "node {} was wiped, and is back with a log up to {:?}",
                machine.node(),
                machine.status.last_log
            );
            self.oracle.violated_unless_excused(DAMAGE_REPAIRED, what);
        }
    }

    pub(crate) fn check_recovery(&mut self, host: HostId) {
        self.check_readmission(host);
        let machine = &mut self.machines[host];
        let (status, started_at) = (&machine.status, machine.process.as_ref().map(|it| it.started_at));
        let is_over = |harm: &mut Harm| {
            // An error may hit a file that the master can do without.
            let has_survived = harm.severity == Severity::Transient && harm.at + SECOND < now_micros();
            // A repair that was in progress has replaced the damaged file too.
            (has_survived || started_at >= Some(harm.at) || harm.was_repaired)
                && status.running
                && status.applied.map(|it| it.index) > harm.last_log
        };
        let Some(harm) = machine.harm.take_if(is_over) else {
            return;
        };
        machine.incarnation += u64::from(harm.is_empty && harm.was_repaired);
        self.counters.add("master/repaired", harm.was_repaired.into());
        if harm.needs_repair {
            let what = format!("node {} takes part without a repair after {harm:?}", machine.node());
            self.verdict(DAMAGE_REPAIRED, (!harm.was_repaired).then_some(what));
        } else if harm.was_repaired {
            self.verdict(DAMAGE_REPAIRED, None);
        }
    }
}

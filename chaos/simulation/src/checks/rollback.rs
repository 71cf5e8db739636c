//! Masters whose data has gone back unnoticed. That alone excuses nothing: it has to have an effect on who leads.

use std::collections::BTreeSet;

use replicated_log::Status;

use crate::cluster::Machine;
use crate::excuses::Excuse;
use crate::network::HostId;
use crate::run::Run;
use crate::time::{MILLISECOND, SECOND, now_micros};

/// A master that has run for so long has been called by every member that reaches it.
const CALLED_WITHIN: u64 = 5 * SECOND;
/// A status is at most this old.
const STATUS_AGE: u64 = 100 * MILLISECOND;

/// The furthest that a master has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reached {
    term: u64,
    pub(crate) last_log: Option<u64>,
    /// Tells apart two images of which only one has synced its last entry.
    applied: Option<u64>,
    committed_term: u64,
}

impl Reached {
    pub(crate) fn advance(&mut self, status: &Status) {
        self.term = self.term.max(status.term);
        self.last_log = self.last_log.max(status.last_log);
        self.applied = self.applied.max(status.applied.map(|it| it.index));
        self.committed_term = self.committed_term.max(committed_term(status));
    }
}

fn committed_term(status: &Status) -> u64 {
    status.committed.map_or(0, |it| it.term)
}

/// It lasts until the master has caught up with what it has forgotten.
#[derive(Debug)]
pub(crate) struct Rollback {
    excuse: &'static Excuse,
    forgotten: Reached,
    /// How often the master had been started before.
    starts: u64,
    /// The masters that have seen the newer data, and have kept running.
    pub(crate) witnesses: BTreeSet<HostId>,
    /// Whether a repair has replaced this directory, which every later leader knows.
    pub(crate) is_superseded: bool,
}

impl Machine {
    /// Its files may lack what it has received since `time`, and look intact.
    pub(crate) fn go_back(&mut self, excuse: &'static Excuse, time: u64) -> &mut Rollback {
        self.went_back_to = self.went_back_to.min(time);
        let starts = self.rollback.as_ref().map_or(self.starts, |it| it.starts);
        self.rollback.insert(Rollback {
            excuse,
            forgotten: self.reached,
            starts,
            witnesses: BTreeSet::new(),
            is_superseded: false,
        })
    }
}

impl Run {
    /// The process of a master has ended, and with it what it knew of the others.
    pub(crate) fn lose_witness(&mut self, host: HostId) {
        for rollback in self.machines.iter_mut().filter_map(|it| it.rollback.as_mut()) {
            rollback.witnesses.remove(&host);
        }
    }

    /// What was acknowledged before this time is on a majority, whatever has gone back.
    fn kept_until(&self) -> u64 {
        let times = self.machines.iter().map(|it| it.went_back_to);
        times.fold(now_micros(), u64::min)
    }

    /// The members may have different logs from now on.
    pub(crate) fn fork(&mut self, excuse: &'static Excuse) {
        let (kept_until, began) = (self.kept_until(), now_micros().saturating_sub(STATUS_AGE));
        if self.oracle.excuses.fork().is_none() {
            self.oracle.excuses.roll_back(excuse, kept_until.min(began), began);
        }
    }

    /// Whether a copy of a disk from that time may have entries that the cluster has abandoned since.
    pub(crate) fn may_be_abandoned(&self, time: u64) -> bool {
        (self.kept_until()..self.checks.fork_ended_at).contains(&time)
    }

    /// Ends the excuse once all members have the same state again, and no master knows of another history.
    pub(super) fn follow_fork(&mut self) {
        let Some((excuse, leader)) = self.oracle.excuses.fork().zip(self.leader()) else {
            return;
        };
        let status = &self.machines[leader].status;
        let agrees = |it: &Machine| {
            let follows = (it.status.term, it.status.leader) == (status.term, status.leader);
            !it.is_forgotten && (!it.is_member || (follows && it.rollback.is_none()))
        };
        let is_whole = self.machines.iter().all(agrees)
            && self.checks.identity.is_current(&self.machines[leader])
            && status.applied.is_some_and(|it| it.term == status.term)
            && status.members().all(|(node, _)| self.host_of(node).is_some())
            && self.is_complete()
            && self.are_equal();
        if !is_whole || !self.has_all_copies(leader) {
            return;
        }
        // Further images may have been started meanwhile.
        let kept_until = self.kept_until();
        self.oracle.excuses.roll_back(excuse, kept_until, now_micros());
        self.oracle.excuses.set(excuse, None, false);
        self.oracle.forget_cluster();
        self.checks.ledger.forget_since(kept_until);
        self.checks.fork_ended_at = now_micros();
        self.follow_chosen(leader);
        self.counters.add("end/fork", 1);
    }

    /// Looks at a new status. `former` is the one before it, if that is of the same process.
    pub(crate) fn follow_rollbacks(&mut self, host: HostId, former: Option<&Status>) {
        let status = &self.machines[host].status;
        let leader = status.leader.and_then(|node| self.host_of(node));
        let is_elected = status.is_leader() && former.is_none_or(|it| !it.is_leader() || it.term != status.term);
        let count = self.machines.iter().filter(|it| it.rollback.is_some()).count();
        let has_effect = |subject: HostId, rollback: &Rollback| {
            let forgotten = rollback.forgotten;
            // It has appended an entry of its own since.
            let before = status.last_log.map(|index| index.saturating_sub(1));
            let log = former.map_or(before, |it| it.last_log.min(before));
            let resumes = subject != host && self.oracle.has_led(status.node_id, status.term);
            let is_complete = log >= forgotten.last_log
                && former.is_some_and(|it| committed_term(it) >= forgotten.committed_term)
                && status.term > forgotten.term;
            let follows_deposed = subject == host && status.leader.is_some() && status.term < forgotten.term;
            (is_elected && !is_complete && !resumes) || follows_deposed
        };
        let is_unnoticed = |subject: HostId, rollback: &Rollback| {
            let machine = &self.machines[subject];
            if machine.starts == rollback.starts {
                return false;
            }
            let started_at = machine.process.as_ref().map_or(now_micros(), |it| it.started_at);
            let has_called = |witness: &HostId| {
                let is_well = self.machines[*witness]
                    .well_since
                    .is_some_and(|since| since <= started_at);
                is_well && started_at.max(self.faults.links_clear_since) + CALLED_WITHIN < now_micros()
            };
            let is_known = rollback
                .witnesses
                .iter()
                .any(|it| leader == Some(*it) || has_called(it));
            // Other images may lack the entry that has superseded it.
            !is_known && (!rollback.is_superseded || count > 1)
        };
        let rollbacks = self.machines.iter().enumerate();
        let mut rollbacks = rollbacks.filter_map(|(subject, it)| Some((subject, it.rollback.as_ref()?)));
        if let Some((_, rollback)) =
            rollbacks.find(|(subject, it)| has_effect(*subject, it) && is_unnoticed(*subject, it))
        {
            self.fork(rollback.excuse);
        }

        let machine = &mut self.machines[host];
        let status = &machine.status;
        if let Some((rollback, harm)) = machine.rollback.as_ref().zip(machine.harm.as_mut()) {
            // A leader that has not seen the newer data takes it for a member that was down.
            let is_admitted = leader.is_some_and(|leader| !rollback.witnesses.contains(&leader));
            harm.needs_repair &= !(harm.needs_witnesses && is_admitted);
        }
        machine.rollback.take_if(|Rollback { forgotten, .. }| {
            (status.applied).is_some_and(|it| Some(it.index) > forgotten.last_log && it.term >= forgotten.term)
        });
    }
}

//! No swap or promotion ends a quorum that would have lasted, or leaves the cluster weaker.

use std::collections::BTreeSet;

use anyhow::Result;

use super::{QUORUM_LASTS, ZONES_RETURN};
use crate::cluster::Machine;
use crate::excuses::{FAILED_SPARE, INCOMPLETE_RESTORE};
use crate::mechanisms::Mechanism;
use crate::network::HostId;
use crate::run::Run;
use crate::time::{SECOND, now_micros};

/// A majority without faults acknowledges a write within this time, even if a limping leader has to hand over first.
const WRITE_WITHIN: u64 = 15 * SECOND;
/// A former voter returns after a minute of health, and there may be two.
const RETURN_WITHIN: u64 = 150 * SECOND;

#[derive(Default)]
pub(crate) struct Quorum {
    /// As the latest leader has them.
    voters: BTreeSet<u64>,
    changed_at: u64,
    members: BTreeSet<u64>,
    is_joint: bool,
    term: u64,
    /// The voters that the autopilot has changed since the operator last did, and when.
    former: Vec<(BTreeSet<u64>, u64)>,
    have_voted: BTreeSet<u64>,
    has_swapped: bool,
    restore_waited_at: u64,
}

impl Quorum {
    /// Whether the autopilot may have made a spare of this voter.
    pub(crate) fn was_swapped(&self, node: u64) -> bool {
        self.has_swapped && self.have_voted.contains(&node)
    }

    pub(crate) fn lists(&self, node: u64) -> bool {
        self.members.contains(&node)
    }
}

impl Run {
    pub(crate) fn follow_voters(&mut self, leader: HostId) {
        let (status, quorum) = (&self.machines[leader].status, &mut self.checks.quorum);
        if status.term < quorum.term {
            return;
        }
        quorum.term = status.term;
        quorum.members = status.members().map(|(node, _)| node).collect();
        if status.voters.keys().eq(&quorum.voters) {
            return;
        }
        let former = std::mem::replace(&mut quorum.voters, status.voters.keys().copied().collect());
        let was_joint = std::mem::replace(&mut quorum.is_joint, status.is_joint);
        let added = quorum.voters.difference(&former).next().copied();
        let subject = added.and_then(|node| self.host_of(node));
        let quorum = &mut self.checks.quorum;
        let is_spare = subject.is_some_and(|host| self.machines[host].config.spare)
            || added.is_some_and(|node| quorum.was_swapped(node));
        let mechanism = match added {
            _ if !former.is_subset(&quorum.members) => Mechanism::Removal,
            Some(_) if !is_spare => Mechanism::Promotion,
            _ => Mechanism::Swap,
        };
        let is_larger =
            former.len() % 2 == 1 && former.is_subset(&quorum.voters) && quorum.voters.len() == former.len() + 1;
        match mechanism {
            Mechanism::Swap => quorum.former.extend((!was_joint).then_some((former, now_micros()))),
            _ => quorum.former.clear(),
        }
        quorum.changed_at = now_micros();
        quorum.has_swapped |= is_spare;
        quorum.have_voted.extend(&quorum.voters);
        tracing::info!(?quorum.voters, ?mechanism, "the voters have changed");
        // A learner needs no repair: its vote does not count until it has caught up.
        for machine in self
            .machines
            .iter_mut()
            .filter(|it| !quorum.voters.contains(&it.node()))
        {
            machine
                .harm
                .iter_mut()
                .for_each(|harm| harm.needs_repair &= !harm.needs_witnesses);
        }
        if let Some(host) = subject.filter(|_| mechanism == Mechanism::Promotion && is_larger)
            && let Some(dead) = self.dead_voter_beside(host)
        {
            let what = format!(
                "node {} has raised the quorum while node {dead} is down",
                self.machines[host].node()
            );
            self.verdict(QUORUM_LASTS, Some(what));
        }
        self.saw_step(mechanism, subject.unwrap_or(leader));
    }

    /// A voter that has been down ever since this master wanted to vote.
    fn dead_voter_beside(&self, host: HostId) -> Option<u64> {
        let asked_at = self.machines[host].wants_vote_since?;
        self.checks.quorum.voters.iter().copied().find(|node| {
            let voter = self.host_of(*node).map(|host| &self.machines[host]);
            voter.is_some_and(|it| it.process.is_none() && it.stopped_at <= asked_at)
        })
    }

    /// The history of this leader is kept, whose term may be lower than another's. Only its writes count from now on.
    pub(crate) fn follow_chosen(&mut self, leader: HostId) {
        let quorum = &mut self.checks.quorum;
        (quorum.term, quorum.changed_at) = (0, now_micros());
        quorum.former.clear();
        self.follow_voters(leader);
    }

    pub(super) fn check_quorum(&mut self) {
        let now = now_micros();
        for (host, machine) in self.machines.iter_mut().enumerate() {
            let has_fault = machine.harm.is_some() || self.faults.active.iter().any(|fault| fault.affects(host));
            // Until it has the first entry, it depends on the member that bootstraps.
            let takes_part = machine.status.last_log.is_some() && self.checks.identity.is_current(machine);
            let is_well = machine.is_member && takes_part && machine.master().is_some() && !has_fault;
            machine.well_since = is_well.then(|| machine.well_since.unwrap_or(now));
        }
        let quorum = &self.checks.quorum;
        let waits = |host: HostId| {
            let node = self.machines[host].node();
            quorum.lists(node) && !quorum.voters.contains(&node) && self.dead_voter_beside(host).is_some()
        };
        let is_held_back = quorum.voters.len() % 2 == 1 && self.running().into_iter().any(waits);
        self.verdict_if(is_held_back, QUORUM_LASTS, None);
        if let Some(deadline) = now.checked_sub(WRITE_WITHIN).filter(|_| now.is_multiple_of(SECOND)) {
            self.check_writes_since(deadline);
        }
    }

    fn check_writes_since(&mut self, deadline: u64) {
        let awaits_restore = |it: &Machine| {
            it.config.initial_state.is_some() && it.master().is_some_and(|master| master.registry().version() == 0)
        };
        let lacks_member = self.machines.iter().any(|it| it.leads() && awaits_restore(it))
            && self.machines.iter().any(|it| it.is_member && it.well_since.is_none());
        if lacks_member || self.faults.restore.is_interrupted() {
            self.checks.quorum.restore_waited_at = now_micros();
        }
        let has_majority = |voters: &BTreeSet<u64>, since: u64| {
            let well_since = voters
                .iter()
                .filter_map(|node| self.machines[self.host_of(*node)?].well_since);
            2 * well_since.filter(|at| *at <= since).count() > voters.len()
        };
        let quorum = &self.checks.quorum;
        let sets = quorum
            .former
            .iter()
            .map(|(voters, until)| (voters, deadline.min(*until)));
        // The change may only just have given them a quorum.
        let mut sets = sets.chain((quorum.changed_at <= deadline).then_some((&quorum.voters, deadline)));
        let is_late = self.checks.ledger.last_ack() < deadline;
        match sets.find(|(voters, since)| has_majority(voters, *since)) {
            Some(_) if is_late && quorum.restore_waited_at > deadline => {
                self.oracle.excuses.note(INCOMPLETE_RESTORE, QUORUM_LASTS);
            }
            Some((voters, _)) => {
                let what = || {
                    format!(
                        "a majority of {voters:?} has no fault, but no write is acknowledged: {}",
                        self.describe_members()
                    )
                };
                self.verdict_if(!quorum.former.is_empty(), QUORUM_LASTS, is_late.then(what));
            }
            None if is_late && quorum.former.iter().any(|(voters, _)| has_majority(voters, deadline)) => {
                self.oracle.excuses.note(FAILED_SPARE, QUORUM_LASTS);
            }
            None => {}
        }
    }

    /// After its swaps, the cluster has as many voters as before, and survives the loss of any zone again.
    pub(super) fn check_zones(&mut self) -> Result<()> {
        if !self.checks.quorum.has_swapped || self.faults.members_changed_at.is_some() {
            return Ok(());
        }
        let is_spread = |run: &Run| {
            let (voters, topology) = (&run.checks.quorum.voters, &run.plan.topology);
            let zones = || voters.iter().filter_map(|node| topology.zone(run.host_of(*node)?));
            voters.len() == topology.voters
                && zones().all(|zone| 2 * zones().filter(|other| *other == zone).count() <= voters.len())
        };
        let has_returned = self.run_until(RETURN_WITHIN, is_spread)?;
        self.verdict(
            ZONES_RETURN,
            (!has_returned).then(|| format!("the voters stay {:?}", self.checks.quorum.voters)),
        );
        Ok(())
    }
}

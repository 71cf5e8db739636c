//! What a run reads of its masters.

use chaos::history::{Record, ReplicaSample};
use master_server::Master;
use replicated_log::{Event, Role, Status};
use seams::{Peek, PeekAndUpdate};

use super::Run;
use crate::excuses::FLIPPED_BIT;
use crate::mechanisms::Mechanism;
use crate::network::HostId;
use crate::oracle::SAME_STATE;
use crate::time::now_micros;

const STEPS: [(Event, Mechanism); 5] = [
    (Event::TransfersAsked, Mechanism::Handover),
    (Event::ElectionsByTransfer, Mechanism::Handover),
    (Event::SnapshotsBuilt, Mechanism::Snapshot),
    (Event::SnapshotsSent, Mechanism::SnapshotTransfer),
    (Event::SnapshotsInstalled, Mechanism::SnapshotTransfer),
];

impl Run {
    pub(super) fn sample(&mut self, host: HostId) {
        let Some(process) = self.machines[host].process.clone() else {
            return;
        };
        if process.is_repairing.take() {
            self.saw_repair(host, process.repair.progress().unwrap_or_default());
            self.saw_step(Mechanism::Repair, host);
        }
        let mut serving = process.master.borrow_mut();
        let Some((master, receiver)) = &mut *serving else {
            return;
        };
        let status = receiver
            .has_changed()
            .unwrap_or(false)
            .then(|| receiver.peek_and_update().clone());
        let master = master.clone();
        drop(serving);
        for (place, (event, mechanism)) in STEPS.into_iter().enumerate() {
            let count = master.log_counters().get(event);
            if std::mem::replace(&mut self.machines[host].events[place], count) != count {
                self.saw_step(mechanism, host);
            }
        }
        let Some(status) = status else { return };
        let former = std::mem::replace(&mut self.machines[host].status, status);
        let machine = &mut self.machines[host];
        machine.may_be_torn = false;
        // The status also advances while the disk hangs.
        if machine.status.last_log != former.last_log && machine.operations != machine.store.operations() {
            (machine.written_at, machine.operations) = (now_micros(), machine.store.operations());
        }
        let is_same_process = process.was_sampled.replace(true);
        if self.check_identity(host) {
            self.follow_rollbacks(host, is_same_process.then_some(&former));
            let machine = &mut self.machines[host];
            machine.reached.advance(&machine.status);
            self.compare(host, &former);
            self.check_recovery(host);
            self.record_sample(host, &master, process.has_flipped_bit.get());
        }
    }

    /// Finds the steps of elections and membership changes.
    fn compare(&mut self, host: HostId, former: &Status) {
        let status = &self.machines[host].status;
        let (has_voted, leads) = (status.vote != former.vote, status.is_leader());
        if has_voted {
            self.saw_step(Mechanism::Election, host);
        }
        if leads && self.leader() == Some(host) {
            self.follow_voters(host);
        }
    }

    fn record_sample(&mut self, host: HostId, master: &Master, has_flipped_bit: bool) {
        let (machine, (index, hash)) = (&self.machines[host], master.state_hash());
        if has_flipped_bit {
            self.oracle.excuses.note(FLIPPED_BIT, SAME_STATE);
        }
        // Before anything is applied there is no state to compare.
        let (status, is_comparable) = (&machine.status, index > 0 && !has_flipped_bit);
        let role = match status.role {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Learner => "learner",
        };
        let sample = ReplicaSample {
            at: now_micros(),
            node: status.node_id,
            start: machine.starts,
            disk: machine.disks,
            term: status.term,
            role: role.to_owned(),
            leader: status.leader,
            last_log: status.last_log,
            committed: status.committed.map(|it| it.index),
            applied: status.applied.map(|it| it.index),
            snapshot: status.snapshot.map(|it| it.index),
            hash: is_comparable.then(|| format!("{hash:032x}")),
            hash_index: is_comparable.then_some(index),
            resident_bytes: None,
            descriptors: None,
        };
        if self.oracle.look(&sample) {
            self.trace.numbers(
                sample.at,
                "replica",
                &[sample.node, sample.term, sample.applied.unwrap_or(0), index],
            );
            self.recorder.record(Record::Replica(sample));
        }
    }

    /// Whether all members have applied the same entries and hold the same state.
    pub(crate) fn are_equal(&self) -> bool {
        let members = self.machines.iter().filter(|it| it.is_member);
        // Not from the samples: under a steady load, each master announces its progress at other times.
        let mut states = members.map(|it| it.master().map(|it| (it.status().peek().applied, it.state_hash())));
        states
            .next()
            .flatten()
            .is_some_and(|first| states.all(|state| state == Some(first)))
    }

    pub(crate) fn describe_members(&self) -> String {
        let describe = |host: HostId| {
            let machine = &self.machines[host];
            let Status {
                role,
                term,
                leader,
                last_log,
                applied,
                voters,
                learners,
                notices,
                ..
            } = &machine.status;
            let state = match machine.process.as_ref().and_then(|it| it.repair.progress()) {
                Some(progress) => progress,
                None if machine.master().is_none() => format!("does not serve; last exit: {}", machine.last_exit),
                None => format!(
                    "{role:?} in term {term}, leader {leader:?}, last {last_log:?}, applied {:?}, voters {:?}, learners {:?} {notices:?}",
                    applied.map(|it| it.index),
                    voters.keys(),
                    learners.keys()
                ),
            };
            format!("node {} {state}", machine.node())
        };
        Vec::from_iter(self.members().into_iter().map(describe)).join("; ")
    }
}

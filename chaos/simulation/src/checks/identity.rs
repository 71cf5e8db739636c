//! There is one cluster with one leader, unless the manual lists the case as undetectable.

use std::collections::BTreeSet;

use super::ONE_CLUSTER;
use crate::cluster::Machine;
use crate::excuses::{DRAWN_BACK, LONE_IMAGE, REPLACED_CLUSTER, SECOND_BOOTSTRAP, SECOND_CLUSTER};
use crate::network::HostId;
use crate::run::{Run, STEP};
use crate::time::{SECOND, now_micros};

/// After a fault of the links, attempts to connect may hang for so long.
const CONNECT_TIME: u64 = 4 * SECOND;

#[derive(Default)]
pub(crate) struct Identity {
    cluster: Option<String>,
    /// The clusters that a restore has replaced.
    retired: Vec<Option<String>>,
    /// Hosts that were given an image from when they were the only voter.
    pub(crate) may_lead_alone: BTreeSet<HostId>,
}

impl Identity {
    pub(super) fn retire(&mut self) {
        self.retired.push(self.cluster.take());
        self.may_lead_alone.clear();
    }

    pub(crate) fn was_restored(&self) -> bool {
        !self.retired.is_empty()
    }

    /// Whether a restore has begun, and no master has its cluster yet.
    pub(crate) fn is_restoring(&self) -> bool {
        self.was_restored() && self.cluster.is_none()
    }

    /// Whether a message is about the current cluster.
    pub(crate) fn is_named_in(&self, message: &str) -> bool {
        self.cluster.as_ref().is_some_and(|id| message.contains(id))
    }

    pub(crate) fn is_retired(&self, machine: &Machine) -> bool {
        machine.status.cluster_id.is_some() && self.retired.contains(&machine.status.cluster_id)
    }

    /// Whether it belongs to a cluster that has bootstrapped beside the current one.
    fn is_foreign(&self, machine: &Machine) -> bool {
        machine.status.cluster_id.is_some() && !self.is_current(machine) && !self.is_retired(machine)
    }

    /// Whether its directory says that it belongs to the current cluster, and that this is a restore.
    pub(super) fn has_marker(&self, machine: &Machine) -> bool {
        let name = self.cluster.as_ref().map(|id| format!("restored.{id}"));
        name.is_some_and(|name| machine.store.files().contains(&name.into()))
    }

    pub(crate) fn is_current(&self, machine: &Machine) -> bool {
        self.cluster.is_some() && machine.status.cluster_id == self.cluster
    }
}

/// Whether one master calls another as a fellow voter.
fn calls(caller: &Machine, callee: &Machine) -> bool {
    let voters = &caller.status.voters;
    caller.node() != callee.node()
        && voters.contains_key(&caller.node())
        && voters.get(&callee.node()) == Some(&callee.raft_address)
}

impl Run {
    /// Returns whether this master belongs to the cluster.
    pub(crate) fn check_identity(&mut self, host: HostId) -> bool {
        let (machine, identity) = (&self.machines[host], &mut self.checks.identity);
        let id = &machine.status.cluster_id;
        if id.is_none() || identity.retired.contains(id) {
            return false;
        }
        if identity.cluster.is_none() && machine.outdated_config.is_none() && machine.is_member {
            identity.cluster.clone_from(id);
        }
        let is_current = identity.is_current(machine);
        let is_alone = identity.may_lead_alone.contains(&host) && machine.status.voters.len() == 1;
        if let Some(process) = machine
            .process
            .as_ref()
            .filter(|it| machine.leads() && !it.has_led.replace(true))
            && (is_alone || !is_current)
        {
            let was_calling = |other: &&Machine| {
                identity.is_current(other)
                    && calls(other, machine)
                    && other.well_since.is_some_and(|since| since <= process.started_at)
            };
            let was_reachable =
                self.faults.links_clear_since == 0 || self.faults.links_clear_since + CONNECT_TIME < process.started_at;
            // A second cluster that already exists ends only when the first has a leader.
            let excuses = &self.oracle.excuses;
            let is_new = is_alone || !(excuses.has_begun(SECOND_CLUSTER) || excuses.fork().is_some());
            let caller = self
                .machines
                .iter()
                .find(was_calling)
                .filter(|_| was_reachable && is_new);
            let what = caller.map(|it| {
                format!(
                    "node {} leads without the cluster, although node {} calls it",
                    machine.node(),
                    it.node()
                )
            });
            self.verdict(ONE_CLUSTER, what);
            if is_current {
                self.fork(LONE_IMAGE);
            }
        }
        is_current
    }

    /// Begins and ends the excuses for masters of other clusters.
    pub(super) fn follow_strangers(&mut self) {
        let (identity, excuses, now) = (&self.checks.identity, &mut self.oracle.excuses, now_micros());
        let (mut foreign_leads, mut retired_leads) = (false, false);
        for (host, machine) in self.machines.iter().enumerate() {
            let (is_foreign, is_retired) = (identity.is_foreign(machine), identity.is_retired(machine));
            excuses.set(SECOND_BOOTSTRAP, Some(host), machine.is_member && is_foreign);
            excuses.set(DRAWN_BACK, Some(host), machine.is_member && is_retired);
            foreign_leads |= is_foreign && machine.leads();
            retired_leads |= is_retired && machine.leads();
        }
        for (excuse, leads) in [(SECOND_CLUSTER, foreign_leads), (REPLACED_CLUSTER, retired_leads)] {
            if leads && !excuses.is_in_force(excuse) {
                excuses.roll_back(excuse, now - STEP, now - STEP);
                self.checks.ledger.forget_in_flight();
            }
            excuses.set(excuse, None, leads);
        }
        if foreign_leads || retired_leads {
            self.backups.discard_in_flight();
        }
    }

    fn has_quorum_in_its_cluster(&self, leader: &Machine) -> bool {
        let voters = &leader.status.voters;
        let running = self.machines.iter().filter(|it| {
            it.master().is_some() && it.status.cluster_id == leader.status.cluster_id && voters.contains_key(&it.node())
        });
        running.count() > voters.len() / 2
    }

    /// Long after the faults, no leader is called by another.
    pub(super) fn check_one_leader(&mut self) {
        let leaders = || self.machines.iter().filter(|it| it.is_member && it.leads());
        // A master leaves its own cluster only for a leader with a quorum. Any other may be left over from before a restore.
        let prevails = |one: &Machine, other: &Machine| {
            one.status.cluster_id == other.status.cluster_id || self.has_quorum_in_its_cluster(one)
        };
        let is_split = leaders().any(|one| leaders().any(|other| calls(one, other) && prevails(one, other)));
        self.verdict(
            ONE_CLUSTER,
            is_split.then(|| format!("two masters keep leading: {}", self.describe_members())),
        );
    }
}

//! `mesoraft status` exits with 0 only if the cluster works, is one cluster, and serves every write that a member has.

use std::collections::BTreeSet;

use anyhow::Result;
use cli_status::Report;
use tokio::sync::oneshot;

use super::ledger::served_by;
use super::{LOSS_REPORTED, STATUS_TELLS};
use crate::cluster::{Machine, http_address, master_list};
use crate::network::HostId;
use crate::run::Run;
use crate::time::{SECOND, now_micros};

const INTERVAL: u64 = 3 * SECOND;
/// A cluster that acknowledges no write for so long does not work.
const WRITE_GAP_MAX: u64 = 12 * SECOND;

/// What must stay the same during the command for a master to count: its process, its cluster, and the term that it leads.
type Stance = (u64, Option<String>, Option<u64>);

fn stance(machine: &Machine) -> Stance {
    let cluster = machine.master().and(machine.status.cluster_id.clone());
    (machine.starts, cluster, machine.leads().then_some(machine.status.term))
}

struct Inquiry {
    began: u64,
    members: Vec<(HostId, Stance, BTreeSet<u64>)>,
    report: oneshot::Receiver<Report>,
}

#[derive(Default)]
pub(super) struct Inquiries {
    current: Option<Inquiry>,
    next: u64,
    was_healthy: bool,
    last: Option<Report>,
}

impl Run {
    /// The members, and the masters that have returned after a restore.
    pub(super) fn known_masters(&self) -> Vec<HostId> {
        [self.members(), self.faults.restore.returned()].concat()
    }

    /// The command, with the addresses of all masters.
    pub(crate) fn status(&self) -> Result<impl Future<Output = Report> + use<>> {
        let (masters, seams) = (master_list(self.known_masters())?, self.observer_seams.clone());
        Ok(async move { cli_status::look(&masters, &seams).await })
    }

    fn inquire(&mut self) -> Result<()> {
        let (status, (done, report)) = (self.status()?, oneshot::channel());
        let members = self
            .known_masters()
            .into_iter()
            .map(|host| (host, stance(&self.machines[host]), self.machines[host].kept.clone()));
        self.checks.status.current = Some(Inquiry {
            began: now_micros(),
            members: members.collect(),
            report,
        });
        self.observe(async move { drop(done.send(status.await)) })
    }

    pub(super) fn check_status(&mut self) -> Result<()> {
        let inquiries = &mut self.checks.status;
        if let Some(mut inquiry) = inquiries.current.take_if(|it| !it.report.is_empty()) {
            let report = inquiry.report.try_recv()?;
            tracing::debug!(exit_code = report.exit_code(), ?report.problems, "status");
            inquiries.next = now_micros() + INTERVAL;
            let was_healthy = std::mem::replace(&mut inquiries.was_healthy, report.exit_code() == 0);
            self.counters.add(&format!("status/exit-{}", report.exit_code()), 1);
            self.judge_status(inquiry, &report, was_healthy);
            self.apply_remedies(&report)?;
            self.checks.status.last = Some(report);
        } else if inquiries.current.is_none() && inquiries.next <= now_micros() {
            self.inquire()?;
        }
        Ok(())
    }

    pub(super) fn check_final_status(&mut self) -> Result<Option<Report>> {
        self.checks.status.last = None;
        self.inquire()?;
        if !self.run_until(90 * SECOND, |run| run.checks.status.current.is_none())? && self.oracle.violations.is_empty()
        {
            self.verdict(STATUS_TELLS, Some("status does not end".to_owned()));
        }
        Ok(self.checks.status.last.take())
    }

    fn judge_status(&mut self, mut inquiry: Inquiry, report: &Report, was_healthy: bool) {
        inquiry
            .members
            .retain(|(host, before, _)| *before == stance(&self.machines[*host]));
        let stances = || inquiry.members.iter().map(|(_, stance, _)| stance);
        let clusters = BTreeSet::from_iter(stances().filter_map(|(_, cluster, _)| cluster.as_ref()));
        let is_stalled = self.checks.ledger.last_ack_of_any_cluster() + WRITE_GAP_MAX < inquiry.began;
        let lie = if clusters.len() > 1 {
            Some("there are two clusters")
        } else if stances().filter(|(_, _, term)| term.is_some()).count() > 1 {
            Some("two masters lead")
        } else {
            (was_healthy && is_stalled).then_some("no write is acknowledged")
        };
        let is_healthy = report.exit_code() == 0;
        let what = |lie| format!("status is healthy, but {lie}: {}", self.describe_members());
        self.verdict_if(
            lie.is_some() || is_stalled,
            STATUS_TELLS,
            lie.filter(|_| is_healthy).map(what),
        );
        if !is_healthy {
            return self.verdict_if(self.checks.ledger.has_lost_write, LOSS_REPORTED, None);
        }

        let mut leaders = inquiry
            .members
            .iter()
            .filter(|(_, (_, _, term), _)| term.is_some())
            .map(|(host, ..)| *host);
        let Some(leader) = leaders.find(|host| report.leader == Some(http_address(*host))) else {
            return;
        };
        self.check_served(leader, inquiry.began);
        let served = served_by(&self.machines[leader]).unwrap_or_default();
        let lost = inquiry
            .members
            .iter()
            .find_map(|(host, _, kept)| Some((self.machines[*host].node(), kept.difference(&served).next()?)));
        self.verdict_if(
            self.checks.ledger.has_lost_write,
            LOSS_REPORTED,
            lost.map(|(node, number)| format!("status is healthy, but the leader lacks write {number} of node {node}")),
        );
    }
}

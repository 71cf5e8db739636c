//! What the manual tells an operator to do about a finding. The operator acts on the product's words, not on the faults.

use anyhow::Result;
use cli_status::Report;

use super::damage::REPLACED_FILES;
use crate::checks::REMEDIES_WORK;
use crate::cluster::http_address;
use crate::network::HostId;
use crate::run::{RECOVERY_MAX, Run};
use crate::time::{SECOND, now_micros};

const TWO_CLUSTERS: &str = "belong to different clusters";
const PAUSED: &str = "paused after";
const TWO_HISTORIES: [&str; 2] = ["the histories have diverged", "has lost committed writes"];
/// A state that a majority outvotes has to be repaired without the operator.
const STATES_DIFFER: &str = "none has a majority";

impl Run {
    /// `status`, and what `/health` says of the masters that do not serve.
    fn says(&self, report: &Report, text: &str) -> bool {
        let mut repairs = self
            .machines
            .iter()
            .filter_map(|it| it.process.as_ref()?.repair.progress());
        report.problems.iter().any(|it| it.contains(text)) || repairs.any(|it| it.contains(text))
    }

    /// The leader of the cluster that the operator knows.
    fn known_leader(&self) -> Option<HostId> {
        (self.leader()).filter(|host| self.checks.identity.is_current(&self.machines[*host]))
    }

    pub(crate) fn apply_remedies(&mut self, report: &Report) -> Result<()> {
        if self.says(report, "restart a master with --initial_state") {
            self.finish_restore()?;
        }
        if self.says(report, TWO_CLUSTERS) && self.known_leader().is_some() {
            self.dismiss_old_masters()?;
        }
        // The others can wait until the faults are over, so that the product has to live with their causes for a while.
        if self.faults.began.is_some() {
            return Ok(());
        }
        self.join_omitted_members()?;
        let is_disputed = self.says(report, STATES_DIFFER);
        for host in self.running() {
            let machine = &self.machines[host];
            let progress = machine.process.as_ref().and_then(|it| it.repair.progress());
            let mut findings = report.problems.iter().filter(|it| it.contains(&http_address(host)));
            if progress.is_some_and(|it| it.contains(PAUSED)) || findings.any(|it| it.contains(PAUSED)) {
                self.counters.add("remedy/resume-repairs", 1);
                machine.store.remove_file(REPLACED_FILES.as_ref());
            } else if is_disputed && machine.master().is_some() && !self.faults.commands.is_scrubbing(host) {
                self.counters.add("remedy/scrub", 1);
                self.scrub(host)?;
            }
        }
        Ok(())
    }

    /// The first master has finished a bootstrap with other flags, and so without these.
    fn join_omitted_members(&mut self) -> Result<()> {
        let Some(leader) = self.known_leader().filter(|_| self.faults.has_changed_bootstrap) else {
            return Ok(());
        };
        for host in self.members() {
            let machine = &self.machines[host];
            let is_listed = self.machines[leader]
                .status
                .members()
                .any(|(node, _)| node == machine.node());
            if !is_listed && machine.status.last_log.is_none() && machine.config.join.is_empty() {
                self.counters.add("remedy/join-omitted", 1);
                self.kill(host);
                self.join(host, (false, false))?;
            }
        }
        Ok(())
    }

    /// Keeps the side that serves, if there are two histories or clusters. The other choice is a restore.
    pub(crate) fn choose_a_side(&mut self, report: &Report) -> Result<()> {
        let has_two_clusters = self.says(report, TWO_CLUSTERS);
        let is_split = has_two_clusters || TWO_HISTORIES.iter().any(|text| self.says(report, text));
        let is_busy = !self.faults.removals.is_empty() || self.is_replacing() || self.has_old_masters();
        let is_named = |host: &HostId| report.leader == Some(http_address(*host));
        let Some(leader) = self.known_leader().filter(|it| is_named(it) && is_split && !is_busy) else {
            return Ok(());
        };
        let last_log = self.machines[leader].status.last_log;
        self.run_until(3 * SECOND, |_| false)?;
        let status = self.machines[leader].status.clone();
        let serves = self.machines[leader].leads() && status.committed.map(|it| it.index) > last_log;
        if !serves || status.members().any(|(node, _)| self.host_of(node).is_none()) {
            return Ok(());
        }
        let follows = |node| status.matched.get(&node).is_some_and(|matched| *matched > last_log);
        let mut others = self.members();
        others.retain(|host| *host != leader && !follows(self.machines[*host].node()));
        others.iter().for_each(|host| self.kill(*host));
        self.rolling_restart.clear();
        self.follow_chosen(leader);
        for host in others {
            let machine = &self.machines[host];
            if status.address_of(machine.node()).is_none() {
                self.join(host, (machine.config.spare, machine.config.is_learner))?;
            } else if self.checks.identity.is_current(machine) || !self.replace(host)? {
                self.wipe(host);
                self.machines[host].config.initial_cluster.clear();
                self.machines[host].config.initial_state = None;
                self.machines[host].config.join = self.other_raft_addresses(host);
                self.start(host)?;
            }
        }
        // The abandoned log may be longer than this one will get.
        for harm in self.machines.iter_mut().filter_map(|it| it.harm.as_mut()) {
            harm.last_log = harm.last_log.min(status.last_log);
        }
        let remedy = if has_two_clusters {
            "two-clusters"
        } else {
            "two-histories"
        };
        self.counters.add(&format!("remedy/{remedy}"), 1);
        let began = now_micros();
        let is_whole = |run: &Run| run.checks.ledger.last_ack() > began && run.is_complete() && run.are_equal();
        let has_worked = self.run_until(RECOVERY_MAX, is_whole)?;
        let what = || format!("the remedy for {remedy} leaves: {}", self.describe_members());
        self.verdict(REMEDIES_WORK, (!has_worked).then(what));
        Ok(())
    }
}

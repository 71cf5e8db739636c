//! The phases of a run: begin, faults, healed, end.

use anyhow::Result;
use chaos::check::Finding;
use chaos::fault::FaultKind;
use chaos::history::{Coverage, FaultRecord, History, Phase, PhaseBegun, Record};
use xxhash_rust::xxh3::Xxh3;

use super::{Report, Run, UNDECIDED};
use crate::checks::{LIFECYCLE, LIVENESS, RECOVERS, Severity};
use crate::excuses::{DAMAGED_MAJORITY, FLIPPED_BIT, HISTORY, Periods, RESTORE};
use crate::guarantees::{self, CUT_SHORT};
use crate::network::NAME_SERVER_TIMEOUT;
use crate::time::{MILLISECOND, SECOND, now_micros};

/// For the bootstrap and the joins. On slow links and disks, each of their steps may take more than a second.
const BEGIN_MAX: u64 = 60 * SECOND;
/// After the faults, for every member to take part again, and then for all to be equal.
pub(crate) const RECOVERY_MAX: u64 = 40 * SECOND;
/// The same for a cluster that may have stopped for good.
const STOPPED_AFTER: u64 = 12 * SECOND;
/// For the operator to finish a restore. An earlier run of `status` may first wait 20 s for a leader that has been stopped.
const REMEDY_WITHIN: u64 = 30 * SECOND;
/// Clients turn to a restore at other addresses after 10 s without a leader.
const FOLLOW_WITHIN: u64 = 13 * SECOND;
/// From a complete cluster to an acknowledged write.
const WRITE_WITHIN: u64 = 5 * SECOND;

/// Adds a fault without targets for each period, from `since` on.
fn state_as_fault(history: &mut History, kind: FaultKind, periods: &Periods, since: u64) {
    for (begin, end) in periods.0.iter().filter(|(_, end)| end.is_none_or(|end| end > since)) {
        let number = u64::MAX - history.records.len() as u64;
        for (at, ended) in [(since.max(*begin), false)].into_iter().chain(end.zip(Some(true))) {
            let is_later = |record: &Record| matches!(record, Record::Fault(it) if it.at > at);
            let place = history
                .records
                .iter()
                .position(is_later)
                .unwrap_or(history.records.len());
            let (targets, detail) = (Vec::new(), String::new());
            history.records.insert(
                place,
                Record::Fault(FaultRecord {
                    at,
                    number,
                    kind,
                    targets,
                    detail,
                    ended,
                }),
            );
        }
    }
}

fn liveness(history: &History) -> Finding {
    let mut verdicts = chaos::check::check(history).into_iter();
    let verdict = verdicts.find(|verdict| verdict.check == LIVENESS);
    verdict.expect("every rule has a verdict").finding
}

impl Run {
    /// Runs all phases. Errors: the harness failed.
    pub(super) fn phases(&mut self) -> Result<()> {
        self.phase(Phase::Begin);
        if !self.bootstrap()? {
            self.not_live("the cluster has not formed");
            return Ok(());
        }
        self.run_trial()?;
        self.start_canary()?;
        self.start_operator()?;
        self.load.start(&self.scheduler)?;
        self.phase(Phase::Faults);
        self.meetings = Default::default();
        self.faults.begin();
        self.run_until(self.plan.fault_phase * MILLISECOND, |_| false)?;
        self.agents.faults_end.cancel();
        self.heal()?;
        let has_recovered = self.recover()?;
        self.counters
            .add(if has_recovered { "end/recovered" } else { "end/stopped" }, 1);
        self.phase(Phase::End);
        if has_recovered && self.plan.operations().is_some() && !self.oracle.excuses.has_suspended(LIFECYCLE) {
            self.await_checks()?;
        }
        self.check_backups();
        self.final_checks(has_recovered)
    }

    fn phase(&self, phase: Phase) {
        let at = now_micros();
        tracing::info!(?phase);
        self.trace.text(at, "phase", &format_args!("{phase:?}"));
        self.recorder.record(Record::Phase(PhaseBegun { at, phase }));
    }

    /// Starts the initial members, and then those that join.
    fn bootstrap(&mut self) -> Result<bool> {
        self.initial_faults()?;
        for hosts in [0..self.plan.topology.founders, 0..self.plan.topology.members()] {
            let began = now_micros();
            for host in hosts.clone() {
                self.start(host)?;
            }
            let has_formed =
                |run: &Run| run.checks.ledger.last_ack() > began && hosts.clone().all(|host| run.is_settled(host));
            if !self.run_until(BEGIN_MAX, has_formed)? {
                return Ok(false);
            }
            hosts.for_each(|host| self.take_image(host));
        }
        Ok(true)
    }

    /// Whether every member takes part in its role.
    pub(crate) fn is_complete(&self) -> bool {
        !self.has_old_masters() && self.members().into_iter().all(|host| self.is_settled(host))
    }

    /// Returns whether it is done. Gives up early while the cluster may have stopped for good.
    fn await_recovery(&mut self, is_done: impl Fn(&Run) -> bool) -> Result<bool> {
        let deadline = now_micros() + STOPPED_AFTER;
        self.run_until(RECOVERY_MAX, |run| {
            is_done(run) || (deadline <= now_micros() && run.oracle.excuses.covers(RECOVERS))
        })?;
        Ok(is_done(self))
    }

    /// Returns whether the cluster has returned to full strength.
    fn recover(&mut self) -> Result<bool> {
        // The bound on the first write includes neither lookups that still wait for a name server, nor repairs.
        let silences_names = |kind| matches!(kind, FaultKind::FirstNameServer | FaultKind::AllNameServers);
        if self.plan.topology.has_names && self.plan.faults.iter().any(|fault| silences_names(fault.kind)) {
            self.run_until(NAME_SERVER_TIMEOUT.as_secs() * SECOND, |_| false)?;
        }
        let is_restored = |run: &Run| !run.oracle.excuses.is_in_force(RESTORE) || run.oracle.excuses.covers(RECOVERS);
        self.run_until(REMEDY_WITHIN, is_restored)?;
        let needs_repair = self.machines.iter().any(|it| it.severity() > Some(Severity::Transient));
        // One or two voters have no quorum during a rolling restart.
        let needs_all = self.machines.iter().any(|it| matches!(it.status.voters.len(), 1 | 2));
        let is_changing = self.is_replacing() || (needs_all && !self.rolling_restart.is_empty());
        let has_rolled_back = self.oracle.excuses.first_rollback().is_some();
        let serves = |run: &Run| run.is_complete() && !run.oracle.excuses.is_in_force(RESTORE);
        if (needs_repair || is_changing || has_rolled_back) && !self.await_recovery(serves)? {
            self.not_live("not all members take part after the faults");
            return Ok(false);
        }
        if self.checks.identity.was_restored() && !self.plan.workloads.is_empty() {
            let leader = self.load.find_leader(&self.scheduler)?;
            if !self.run_until(FOLLOW_WITHIN, |_| !leader.is_empty())? {
                self.not_live("the clients do not follow the restore");
                return Ok(false);
            }
        }
        self.phase(Phase::Healed);
        let healed = now_micros();
        if !self.run_until(WRITE_WITHIN, |run| run.checks.ledger.last_ack() > healed)? {
            self.not_live("no write is acknowledged after the faults");
            return Ok(false);
        }
        self.run_until(SECOND, |run| run.plan.workloads.is_empty())?;
        self.load.stop();
        if !self.oracle.excuses.covers(HISTORY) {
            self.run_until(RECOVERY_MAX, |run| run.load.is_over().unwrap_or(true))?;
            if !self.load.is_over()? {
                self.not_live("the workloads do not end");
            }
        }
        let has_converged = |run: &Run| run.is_complete() && run.are_equal();
        let mut is_done = self.await_recovery(has_converged)?;
        if is_done && self.scrub_memory()? {
            is_done = self.await_recovery(has_converged)?;
        }
        if !is_done {
            self.not_live("the members are not equal after the faults");
        }
        Ok(is_done)
    }

    fn not_live(&mut self, what: &str) {
        if self.oracle.violations.is_empty() {
            self.oracle
                .violated_unless_excused(RECOVERS, format!("{what}: {}", self.describe_members()));
        }
    }

    /// Judges the pauses of writes again, with the periods that the history does not state.
    fn excuse_pauses(&mut self, history: &History, mut finding: Finding) -> Finding {
        let (faults, mut amended) = (&self.faults, None);
        let unstated = [
            // Such a master restarts whenever it notices. This kind of fault allows the time to adapt.
            (FLIPPED_BIT, FaultKind::FlippedMemory, &faults.flipped_bits, Some(0)),
            // The history does not say who votes, so after a change its checker counts a majority among the wrong masters.
            // This kind of fault requires no progress.
            (
                DAMAGED_MAJORITY,
                FaultKind::PartitionClients,
                &faults.damaged_majority,
                faults.members_changed_at,
            ),
        ];
        for (excuse, kind, periods, since) in unstated {
            if let Some(since) = since.filter(|since| periods.overlap(&(*since..=u64::MAX)))
                && matches!(finding, Finding::Violated { .. })
            {
                let amended = amended.get_or_insert_with(|| History {
                    records: history.records.clone(),
                });
                state_as_fault(amended, kind, periods, since);
                self.oracle.excuses.note(excuse, LIVENESS);
                finding = liveness(amended);
            }
        }
        finding
    }

    /// Lets the checkers judge the history. What they leave undecided is counted: it is no pass.
    fn judge(&mut self, history: &History) {
        let excuses = &self.oracle.excuses;
        let is_cut_short = excuses.fork().is_some() || (excuses.covers(HISTORY) && !self.plan.workloads.is_empty());
        self.counters.add(CUT_SHORT, is_cut_short.into());
        for judgement in chaos::check::judge(history) {
            let mut verdict = judgement.verdict;
            for name in judgement.excused.keys() {
                self.oracle.excuses.note_reported(name, &verdict.check);
            }
            if verdict.check == LIVENESS {
                verdict.finding = self.excuse_pauses(history, verdict.finding);
            }
            match &verdict.finding {
                Finding::Held { .. } => self.counters.add(&format!("check/{}", verdict.check), 1),
                Finding::NothingToCheck => self.counters.add(&format!("nothing-to-check/{}", verdict.check), 1),
                Finding::Undecided { .. } => self.counters.add(&format!("{UNDECIDED}{}", verdict.check), 1),
                Finding::Violated { count, violations } => {
                    let first = violations.first();
                    let what = first.map_or(String::new(), |first| {
                        format!("{} (lines {:?})", first.what, first.evidence)
                    });
                    self.oracle
                        .violated(&verdict.check, format!("{count} times, first: {what}"));
                }
            }
        }
    }

    /// Ends the run: history, trace and what is known.
    pub(super) fn report(mut self) -> Result<(Report, History)> {
        self.hosts.machines.clone().for_each(|host| self.count(host));
        self.meetings.count(&self.counters);
        self.oracle.excuses.rollbacks().for_each(|it| self.recorder.record(it));
        self.counters.add("election/leaderships", self.oracle.leaderships());
        for (name, count) in self.counters.all() {
            self.recorder.record(Record::Coverage(Coverage { name, count }));
        }
        let history = self.recorder.finish()?;
        if self.oracle.violations.is_empty() {
            self.check_ids(&history);
            self.judge(&history);
        }
        guarantees::count(&self.counters, &self.oracle.excuses);
        let mut bytes = Vec::new();
        history.write(&mut bytes)?;
        let mut hash = Xxh3::new();
        hash.update(&bytes);
        let (trace, events) = self.trace.finish()?;
        let violations = std::mem::take(&mut self.oracle.violations);
        let report = Report {
            seed: self.plan.seed,
            violations,
            faults: self.plan.faults.clone(),
            coverage: self.counters.all(),
            trace: format!("{trace:016x}"),
            events,
            history: format!("{:016x}", hash.digest()),
            simulated: now_micros() / 1_000,
        };
        Ok((report, history))
    }
}

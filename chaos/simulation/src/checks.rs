//! The checks that need more than a history: what each disk holds, and which faults are in force.
//!
//! They also apply when the faults exceed what the cluster tolerates. It may stop then, but it must not lie.

mod canary;
mod harm;
mod identity;
pub(crate) mod ledger;
mod quorum;
mod restore;
mod rollback;
mod status;
mod version;

use anyhow::Result;
use seams::Seams;

pub(crate) use self::harm::{Harm, Severity};
pub(crate) use self::rollback::{Reached, Rollback};
use crate::plan::Plan;
use crate::run::Run;

pub(crate) const WRITES_SERVED: &str = "acknowledged-writes-are-served";
pub(crate) const LOSS_REPORTED: &str = "lost-writes-are-reported";
pub(crate) const LAST_COPY: &str = "last-copy-survives";
pub(crate) const STATUS_TELLS: &str = "status-tells-the-truth";
const ONE_CLUSTER: &str = "one-cluster";
pub(crate) const DAMAGE_REPAIRED: &str = "damage-is-repaired";
pub(crate) const QUORUM_LASTS: &str = "quorum-lasts";
pub(crate) const TRANSFERS_SAFE: &str = "transfers-are-safe";
pub(crate) const ZONES_RETURN: &str = "voters-return-to-their-zones";
pub(crate) const HOLD_LASTS: &str = "version-stays-held";
pub(crate) const TASKS_SURVIVE: &str = "healthy-tasks-survive";
pub(crate) const LAUNCHES_CONTINUE: &str = "launches-continue";
pub(crate) const RESTORE_WHOLE: &str = "restore-is-whole";
pub(crate) const RESTORE_FINAL: &str = "restore-is-final";
pub(crate) const IDS_UNIQUE: &str = "ids-are-unique";
pub(crate) const REMEDIES_WORK: &str = "remedies-work";
/// Those that count how often they were exercised.
pub(crate) const ALL: [&str; 16] = [
    WRITES_SERVED,
    LOSS_REPORTED,
    LAST_COPY,
    STATUS_TELLS,
    ONE_CLUSTER,
    DAMAGE_REPAIRED,
    QUORUM_LASTS,
    TRANSFERS_SAFE,
    ZONES_RETURN,
    HOLD_LASTS,
    TASKS_SURVIVE,
    LAUNCHES_CONTINUE,
    RESTORE_WHOLE,
    RESTORE_FINAL,
    IDS_UNIQUE,
    REMEDIES_WORK,
];
pub(crate) const RECOVERS: &str = "full-strength-returns";
pub(crate) const MASTER_LIVES: &str = "master-lives";
pub(crate) const BACKUP_READABLE: &str = "backup-is-readable";
pub(crate) const LIVENESS: &str = "liveness";
/// Stands for the checks after routine operations.
pub(crate) const LIFECYCLE: &str = "lifecycle";

pub(crate) struct Checks {
    pub(crate) ledger: ledger::Ledger,
    pub(crate) identity: identity::Identity,
    pub(crate) quorum: quorum::Quorum,
    pub(crate) version: version::Version,
    status: status::Inquiries,
    /// When the members have last returned to one log.
    fork_ended_at: u64,
    canary: Option<canary::Canary>,
}

impl Checks {
    pub(crate) fn new(plan: &Plan, observer: &Seams) -> Checks {
        Checks {
            ledger: ledger::Ledger::new(plan, observer),
            identity: identity::Identity::default(),
            quorum: quorum::Quorum::default(),
            version: version::Version::new(plan),
            status: status::Inquiries::default(),
            fork_ended_at: 0,
            canary: None,
        }
    }

    /// A new cluster begins, from a backup that was requested at that time.
    pub(crate) fn restored(&mut self, saved_at: u64) {
        self.ledger.forget_since(saved_at);
        self.identity.retire();
        (self.quorum, self.status) = Default::default();
    }
}

impl Run {
    /// Counts that a check was exercised, and records its violation, unless it is excused.
    pub(crate) fn verdict(&mut self, check: &str, violation: Option<String>) {
        self.verdict_if(true, check, violation);
    }

    /// It counts as exercised only if something has happened that could have violated it.
    pub(crate) fn verdict_if(&mut self, is_exercised: bool, check: &str, violation: Option<String>) {
        if (is_exercised || violation.is_some()) && !self.oracle.excuses.suspends(check, None) {
            self.counters.add(&format!("check/{check}"), 1);
            violation.into_iter().for_each(|what| self.oracle.violated(check, what));
        }
    }

    /// Begins and ends the excuses that decide which part of the history is checked.
    pub(crate) fn follow_clusters(&mut self) {
        self.follow_strangers();
        self.follow_fork();
        self.check_restore_is_whole();
    }

    pub(crate) fn check(&mut self) -> Result<()> {
        self.weigh_harm();
        self.check_restore_is_final();
        self.check_quorum();
        self.check_version();
        self.check_launches();
        self.keep_ledger()?;
        self.check_status()
    }

    pub(crate) fn final_checks(&mut self, has_recovered: bool) -> Result<()> {
        if !self.oracle.violations.is_empty() {
            return Ok(());
        }
        self.check_one_leader();
        self.check_last_copies();
        let report = self.check_final_status()?;
        if has_recovered && !self.oracle.excuses.suspends(WRITES_SERVED, None) {
            self.check_final_state()?;
            self.check_zones()?;
        }
        self.check_canary_tasks(has_recovered)?;
        match report {
            Some(report) if self.oracle.violations.is_empty() => self.choose_a_side(&report),
            _ => Ok(()),
        }
    }
}

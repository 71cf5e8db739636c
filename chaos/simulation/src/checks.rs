//! The checks that need more than a history: what each disk holds, and which faults are in force.
//!
//! They also apply when the faults exceed what the cluster tolerates. It may stop then, but it must not lie.

mod canary;
mod harm;
mod identity;
pub(crate) mod ledger;
mod quorum;
mod status;
mod version;

use anyhow::Result;
use seams::Seams;

pub(crate) use self::harm::{Harm, Severity};
use crate::plan::Plan;
use crate::run::Run;

const WRITES_SERVED: &str = "acknowledged-writes-are-served";
const LOSS_REPORTED: &str = "lost-writes-are-reported";
const LAST_COPY: &str = "last-copy-survives";
const STATUS_TELLS: &str = "status-tells-the-truth";
const ONE_CLUSTER: &str = "one-cluster";
const DAMAGE_REPAIRED: &str = "damage-is-repaired";
const QUORUM_LASTS: &str = "quorum-lasts";
const ZONES_RETURN: &str = "voters-return-to-their-zones";
const HOLD_LASTS: &str = "version-stays-held";
const TASKS_SURVIVE: &str = "healthy-tasks-survive";
const LAUNCHES_CONTINUE: &str = "launches-continue";
pub(crate) const ALL: [&str; 11] = [
    WRITES_SERVED,
    LOSS_REPORTED,
    LAST_COPY,
    STATUS_TELLS,
    ONE_CLUSTER,
    DAMAGE_REPAIRED,
    QUORUM_LASTS,
    ZONES_RETURN,
    HOLD_LASTS,
    TASKS_SURVIVE,
    LAUNCHES_CONTINUE,
];

pub(crate) struct Checks {
    pub(crate) ledger: ledger::Ledger,
    pub(crate) identity: identity::Identity,
    pub(crate) quorum: quorum::Quorum,
    pub(crate) version: version::Version,
    status: status::Inquiries,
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
    /// Counts that a check has applied, and records its violation.
    fn verdict(&mut self, check: &str, violation: Option<String>) {
        self.counters.add(&format!("check/{check}"), 1);
        if let Some(what) = violation {
            self.oracle.violated(check, what);
        }
    }

    pub(crate) fn check(&mut self) -> Result<()> {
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
        self.check_final_status()?;
        if has_recovered && self.oracle.excuse.is_none() {
            self.check_final_state()?;
            self.check_zones()?;
        }
        self.check_canary_tasks(has_recovered)
    }
}

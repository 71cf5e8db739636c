//! Partial failures, one at a time, and the checks that apply while they last. The simulation and the runner of real
//! processes each provide a [`Site`].

mod fault;
mod framework;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use client::{Encoding, MasterList, Operator};
use futures_util::future::BoxFuture;
use seams::Seams;
use serde_json::Value;
use tokio::time::{Instant, sleep};

pub use self::fault::{Fault, Node, SMALL_PACKET_BYTES};
use self::framework::Framework;
use crate::fault::FaultKind;
use crate::random::Random;

const LAUNCHES_RESUME: &str = "partial-launches-resume";
const STATUS_TELLS: &str = "partial-status-tells";
const NO_OVERREACTION: &str = "partial-no-overreaction";
const RECOVERS: &str = "partial-recovers";
/// The names of the checks.
pub const CHECKS: [&str; 4] = [LAUNCHES_RESUME, STATUS_TELLS, NO_OVERREACTION, RECOVERS];

const POLL: Duration = Duration::from_millis(250);
/// From a working cluster to a running task: an allocation, a commit and a start.
const LAUNCH_TIME: Duration = Duration::from_secs(2);
/// Added to that, and to the length of each fault, on a host that all processes share.
const SHARED_HOST_TIME: Duration = Duration::from_secs(3);
/// How many faults of a hundred outlast their bound by so many seconds. The longer ones meet the timeouts of connections
/// and of pings.
const OVERTIMES: [(usize, u64); 3] = [(88, 2), (9, 25), (3, 90)];
/// After a repair, agents may back off for a minute.
const RECOVERY_LIMIT: Duration = Duration::from_secs(120);
/// More terms under one fault mean that the lead goes back and forth.
const TERMS_MAX: u64 = 4;

/// The hosts of a cluster. An error is one of the harness.
pub trait Site: Send + Sync {
    /// Injects a fault, or repairs it.
    fn set(&self, fault: Fault, is_active: bool) -> BoxFuture<'_, Result<()>>;

    /// Kills a master and starts it again.
    fn restart(&self, master: usize) -> BoxFuture<'_, Result<()>>;

    /// The verdict of `mesoraft status` on a host without faults.
    fn is_healthy(&self) -> BoxFuture<'_, Result<bool>>;
}

/// What to inject.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Decides the victims.
    pub seed: u64,
    /// At least three.
    pub masters: usize,
    /// At least three.
    pub agents: usize,
    /// Each is injected once, in this order.
    pub kinds: Vec<FaultKind>,
    /// Further ones are drawn from `kinds` until this time has passed.
    pub duration: Duration,
    /// Whether processes compete for CPUs, which slows launches down and causes elections.
    pub shares_host: bool,
}

impl Settings {
    /// One fault of each of these kinds.
    pub fn new(seed: u64, masters: usize, agents: usize, kinds: Vec<FaultKind>) -> Settings {
        Settings {
            seed,
            masters,
            agents,
            kinds,
            duration: Duration::ZERO,
            shares_host: false,
        }
    }
}

/// The results.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Each fault, with the longest time without a launch.
    pub faults: Vec<(Fault, Duration)>,
    /// How often each check applied.
    pub examined: BTreeMap<&'static str, u64>,
    /// The check and a sentence.
    pub violations: Vec<(&'static str, String)>,
}

impl Report {
    fn check(&mut self, check: &'static str, violation: Option<String>) {
        *self.examined.entry(check).or_default() += 1;
        if let Some(what) = violation {
            tracing::error!(check, "{what}");
            self.violations.push((check, what));
        }
    }
}

/// Runs a framework on the host of `seams`, and injects the faults. `masters` are in the order of their numbers.
///
/// # Errors
/// The harness has failed.
pub fn run<'a>(
    site: &'a dyn Site,
    masters: MasterList,
    seams: Seams,
    settings: &'a Settings,
) -> BoxFuture<'a, Result<Report>> {
    Box::pin(async move {
        ensure!(
            settings.masters >= 3 && settings.agents >= 3,
            "expected at least three masters and agents"
        );
        let framework = Framework::default();
        let mut trial = Trial {
            site,
            settings,
            framework: &framework,
            masters: masters.clone(),
            seams: seams.clone(),
            draw: Random::named(settings.seed, "partial"),
            report: Report::default(),
        };
        tokio::select! {
            biased;
            failed = framework.run(masters, seams, settings) => failed?,
            done = trial.run() => done?,
        }
        Ok(trial.report)
    })
}

struct Trial<'a> {
    site: &'a dyn Site,
    settings: &'a Settings,
    framework: &'a Framework,
    masters: MasterList,
    seams: Seams,
    draw: Random,
    report: Report,
}

impl Trial<'_> {
    async fn run(&mut self) -> Result<()> {
        let (settings, began) = (self.settings, Instant::now());
        let mut first = settings.kinds.iter();
        let mut leadership = self.recover("the start").await?;
        while let Some((leader, term)) = leadership {
            let more = self
                .draw
                .pick(&settings.kinds)
                .filter(|_| began.elapsed() < settings.duration);
            let Some(kind) = first.next().or(more) else { break };
            // Not in step with the probes and the allocations.
            sleep(self.draw.duration(Duration::ZERO, 4 * POLL)).await;
            let fault = Fault::draw(*kind, leader, settings, &mut self.draw);
            tracing::info!(%fault, "injecting");
            self.site.set(fault, true).await?;
            if fault.has_failover {
                self.site.restart(leader).await?;
            }
            self.observe(fault).await?;
            self.site.set(fault, false).await?;
            leadership = self.recover(&fault.to_string()).await?;
            self.check_reaction(fault, leadership.map_or(0, |(_, later)| later.saturating_sub(term)));
        }
        Ok(())
    }

    /// Checks launches and the status for as long as the fault lasts.
    async fn observe(&mut self, fault: Fault) -> Result<()> {
        let slack = SHARED_HOST_TIME * u32::from(self.settings.shares_host);
        let (began, limit) = (Instant::now(), fault.bound() + LAUNCH_TIME + slack);
        // A master exits after a minute without descriptors.
        let weights = &OVERTIMES.map(|(weight, _)| weight)[..if fault.is_of_links() { 3 } else { 2 }];
        let length = limit + slack + Duration::from_secs(OVERTIMES[self.draw.weighted(weights)].1);
        let framework = self.framework;
        let gap = || {
            framework
                .seen()
                .started
                .values()
                .copied()
                .fold(began, Instant::max)
                .elapsed()
        };
        let (mut longest, mut said_healthy) = (Duration::ZERO, None);
        while began.elapsed() < length {
            sleep(POLL).await;
            longest = longest.max(gap());
            if gap() > limit && said_healthy != Some(true) {
                said_healthy = Some(self.site.is_healthy().await? && gap() > limit);
                sleep(LAUNCH_TIME).await;
            }
        }
        tracing::info!(%fault, longest_gap = ?longest, "repairing");
        self.report.faults.push((fault, longest));
        if fault.is_survivable() {
            let what = format!("{fault}: no launch for {longest:.1?}, expected at most {limit:?}");
            self.report.check(LAUNCHES_RESUME, (longest > limit).then_some(what));
        }
        if let Some(said_healthy) = said_healthy {
            let what = format!("{fault}: the status is healthy after more than {limit:?} without a launch");
            self.report.check(STATUS_TELLS, said_healthy.then_some(what));
        }
        Ok(())
    }

    fn check_reaction(&mut self, fault: Fault, terms: u64) {
        let lost = std::mem::take(&mut self.framework.seen().lost_agents);
        let what = if lost > 0 && !fault.justifies_lost_agent() {
            Some(format!("{fault}: {lost} agents were marked unreachable"))
        } else {
            let allowed = if fault.justifies_election() { TERMS_MAX } else { 0 };
            (terms > allowed && !self.settings.shares_host)
                .then(|| format!("{fault}: {terms} elections, expected at most {allowed}"))
        };
        self.report.check(NO_OVERREACTION, what);
    }

    /// Waits until every agent has started a task and the cluster is healthy. Returns the leader and its term.
    async fn recover(&mut self, after: &str) -> Result<Option<(usize, u64)>> {
        let (began, agents) = (Instant::now(), self.settings.agents);
        loop {
            sleep(POLL).await;
            let working = self.framework.seen().started.values().filter(|at| **at > began).count();
            if working >= agents
                && self.site.is_healthy().await?
                && let Some(leadership) = self.leadership().await
            {
                self.report.check(RECOVERS, None);
                return Ok(Some(leadership));
            }
            if began.elapsed() > RECOVERY_LIMIT {
                let what =
                    format!("not healthy {RECOVERY_LIMIT:?} after {after}; {working} of {agents} agents start tasks");
                self.report.check(RECOVERS, Some(what));
                return Ok(None);
            }
        }
    }

    async fn leadership(&self) -> Option<(usize, u64)> {
        let operator = Operator::new(&self.masters, Encoding::Json, self.seams.clone());
        for (number, master) in self.masters.addresses().iter().enumerate() {
            let status: Value = serde_json::from_slice(&operator.get_from(master, "/raft/status").await.ok()?).ok()?;
            if status["role"] == "leader" {
                return Some((number, status["term"].as_u64()?));
            }
        }
        None
    }
}

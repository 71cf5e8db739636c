//! What a run is to be, and what is wrong with a wish that cannot be carried out.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::MasterList;
use seams::Network;

use super::machines::Lifecycle;
use super::network::NetworkKind;
use crate::fault::FaultKind;
use crate::workload::Workload;

/// Clusters that are started here have at least as many masters as tolerate a failure, and at most as many as make sense.
const MASTERS: std::ops::RangeInclusive<usize> = 3..=7;
/// Real agents share this machine.
const REAL_AGENTS_MAX: usize = 20;
/// Faster than this, faults only cover each other.
const FAULTS_PER_MINUTE_MAX: f64 = 600.0;
/// No history of more than a week fits into memory.
const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// One seed in so many runs the masters with explicit Raft timers.
const EXPLICIT_TIMERS_ONE_IN: u64 = 5;

/// Spares share this machine.
const SPARES_MAX: usize = 2;

/// Adds TLS to a network, with a directory of `mesoraft certs issue`. The caller provides it, so that the simulation does
/// not depend on OpenSSL.
pub type AddTls = fn(Arc<dyn Network>, &Path) -> anyhow::Result<Arc<dyn Network>>;

/// A run of real processes, or against a cluster that is there.
#[derive(Clone, Debug)]
pub struct Config {
    /// The program under test.
    pub program: PathBuf,
    /// This program, which serves volumes.
    pub harness: PathBuf,
    /// Version of the program under test and, where known, commit.
    pub version: String,
    /// Another build of it, for `upgrade`.
    pub other_program: Option<PathBuf>,
    /// What every process of the cluster gets in its environment.
    pub environment: Vec<(String, String)>,
    /// Masters at the beginning.
    pub masters: usize,
    /// Further flags of every master.
    pub master_flags: Vec<String>,
    /// Hollow agents, in this process.
    pub hollow_agents: usize,
    /// Agents that are processes.
    pub real_agents: usize,
    /// What connects them.
    pub network: NetworkKind,
    /// How long faults are injected.
    pub duration: Duration,
    /// How often `kill` has to hit the leader. Until then faults go on, for at most three times `duration`.
    pub leader_kills: u64,
    /// From which the plan of faults follows.
    pub seed: u64,
    /// What may be drawn; empty for the basic ones that work here.
    pub faults: Vec<FaultKind>,
    /// What uses the cluster; empty for all.
    pub workloads: Vec<Workload>,
    /// How many begin in a minute on average.
    pub faults_per_minute: f64,
    /// Where the history goes.
    pub history: PathBuf,
    /// Directory of the cluster, below which everything is kept with `keep`, or when something is wrong.
    pub directory: PathBuf,
    /// Whether the directory stays in any case.
    pub keep: bool,
    /// A cluster that is there and is used instead of one started here.
    pub cluster: Option<MasterList>,
    /// Program that injects faults into `cluster`: called with fault, target and `begin` or `end`.
    pub hook: Option<PathBuf>,
    /// Whether every available fault is drawn.
    pub all_faults: bool,
    /// Further masters, which replace a voter that is down.
    pub spares: usize,
    /// An operator, to whom the real agents then belong instead of the workloads and faults.
    pub lifecycle: Option<Lifecycle>,
    /// These [partial failures](crate::partial), or all, one at a time and in place of the faults and workloads.
    pub partial: Option<Vec<FaultKind>>,
    /// Gives the cluster every protection of the installation guide, and rotates its certificates and secrets.
    pub secure: Option<AddTls>,
    /// An existing cluster with the credential and network of the hollow agents, if those differ from the clients'.
    pub cluster_for_agents: Option<MasterList>,
}

/// A wish that cannot be carried out; nothing has been started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

impl Config {
    /// Whether the masters get Raft timers, by the seed or because a flag names one; otherwise they have their defaults.
    pub(crate) fn has_explicit_timers(&self) -> bool {
        let is_timer = |flag: &String| flag.starts_with("--raft_heartbeat") || flag.starts_with("--raft_election_");
        self.seed.is_multiple_of(EXPLICIT_TIMERS_ONE_IN) || self.master_flags.iter().any(is_timer)
    }

    /// Checks each value and how they relate.
    ///
    /// # Errors
    /// The first that is wrong, by the name of its flag.
    pub fn validate(&self) -> Result<(), UsageError> {
        let fail = |text: String| Err(UsageError(text));
        if !self.program.is_file() {
            return fail(format!("--binary={}: there is no such file", self.program.display()));
        }
        if let Some(other) = self.other_program.as_ref().filter(|other| !other.is_file()) {
            return fail(format!("--other_binary={}: there is no such file", other.display()));
        }
        if let Some(hook) = self.hook.as_ref().filter(|hook| !hook.is_file()) {
            return fail(format!("--hook={}: there is no such file", hook.display()));
        }
        if self.hook.is_some() && self.cluster.is_none() {
            return fail("--hook needs an existing cluster: set --cluster".to_owned());
        }
        if self.cluster.is_none() && !MASTERS.contains(&self.masters) {
            let (low, high) = MASTERS.into_inner();
            return fail(format!("--masters={}: expected {low} to {high}", self.masters));
        }
        if self.real_agents > REAL_AGENTS_MAX {
            return fail(format!(
                "--real_agents={}: expected 0 to {REAL_AGENTS_MAX}",
                self.real_agents
            ));
        }
        if self.cluster.is_some() && self.network != NetworkKind::Proxies {
            return fail("--network cannot be used with an existing cluster".to_owned());
        }
        if self.cluster.is_some() && self.real_agents > 0 {
            return fail("--real_agents cannot be used with an existing cluster".to_owned());
        }
        if self.hollow_agents + self.real_agents == 0 && self.cluster.is_none() {
            return fail("--agents=0 without --real_agents: nothing could be launched".to_owned());
        }
        if !(self.faults_per_minute > 0.0 && self.faults_per_minute <= FAULTS_PER_MINUTE_MAX) {
            return fail(format!(
                "--faults_per_minute={}: expected above 0, at most {FAULTS_PER_MINUTE_MAX}",
                self.faults_per_minute
            ));
        }
        if self.leader_kills > 0 && self.cluster.is_some() {
            return fail(
                "--leader_kills cannot be used with an existing cluster: a hook does not report its target".to_owned(),
            );
        }
        if self.leader_kills > 0 && !self.faults.is_empty() && !self.faults.contains(&FaultKind::Kill) {
            return fail(format!(
                "--leader_kills={}: the selected faults do not include 'kill'",
                self.leader_kills
            ));
        }
        if self.duration.is_zero() {
            return fail("--seconds=0: expected at least 1".to_owned());
        }
        if self.duration > DURATION_MAX {
            return fail(format!(
                "--seconds={}: expected at most {}",
                self.duration.as_secs(),
                DURATION_MAX.as_secs()
            ));
        }
        self.validate_parts()
    }

    fn validate_parts(&self) -> Result<(), UsageError> {
        if self.spares > SPARES_MAX {
            return Err(UsageError(format!(
                "--spares={}: expected 0 to {SPARES_MAX}",
                self.spares
            )));
        }
        let problem = if self.cluster.is_some() && (self.secure.is_some() || self.spares > 0 || self.all_faults) {
            "--secure, --spares and --all_faults cannot be used with an existing cluster"
        } else if self.partial.is_some() && (self.lifecycle.is_some() || self.spares > 0 || self.all_faults) {
            "--partial injects one failure at a time; to combine them, use --faults or --all_faults"
        } else if self.partial.is_some() {
            return super::partial::one_at_a_time::validate(self);
        } else {
            return Ok(());
        };
        Err(UsageError(problem.to_owned()))
    }
}

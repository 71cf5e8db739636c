//! The thread that samples memory, moves the pods' ceiling and kills under pressure.
//!
//! Must never wait for the agent, the runtime or the API server.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use super::cgroup::{MemoryGroup, field};
use super::policy::{self, Candidate};
use super::{Guarantees, MARGIN_BYTES, status, total_bytes};
use crate::kubelet_mode::node::groups::{self, Groups};
use crate::kubelet_mode::node::protocol::{DAEMONS_MEGABYTES, NODE_MEGABYTES, NodeSettings};

/// The next sample is taken before growth at this rate has used up the free memory.
const GROWTH_BYTES_PER_MILLISECOND: u64 = 8 << 20;
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_millis(250);
/// Memory to keep available on the machine, whatever the agent offers. Above the margin and the kubelet's 100 MiB.
const MACHINE_RESERVE_BYTES: u64 = 200 << 20;
/// The most cache that one sample reclaims by lowering the ceiling, which blocks the thread.
const RECLAIM_STEP_BYTES: u64 = 64 << 20;
/// Time for a victim's processes to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the kubelet to remove an evicted pod's memory-backed volumes, unless the machine itself is short of memory.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Shared {
    guarantees: Guarantees,
    /// The error of the latest sample.
    problem: Option<String>,
    is_stopped: bool,
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Stops the thread when it is dropped.
pub(super) struct Guard {
    shared: Arc<Mutex<Shared>>,
    thread: Option<JoinHandle<()>>,
}

impl Guard {
    pub(super) fn start(groups: &Groups, settings: &NodeSettings, guarantees: Guarantees) -> io::Result<Self> {
        let shared = Arc::new(Mutex::new(Shared {
            guarantees,
            ..Shared::default()
        }));
        let sampler = Sampler {
            groups: groups.clone(),
            node: settings.name.clone(),
            agent_bytes: settings.agent_megabytes << 20,
            shared: shared.clone(),
            dying: BTreeMap::new(),
            runtime: Handle::current(),
        };
        let builder = thread::Builder::new().name("memory-guard".to_owned());
        let thread = Some(builder.spawn(|| sampler.run())?);
        Ok(Guard { shared, thread })
    }

    pub(super) fn update(&self, guarantees: Guarantees) -> io::Result<()> {
        let mut shared = lock(&self.shared);
        shared.guarantees = guarantees;
        shared.problem.clone().map(io::Error::other).map_or(Ok(()), Err)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        lock(&self.shared).is_stopped = true;
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            if thread.join().is_err() {
                tracing::error!("the memory guard panicked");
            }
        }
    }
}

/// Bytes, for all pods together.
struct Sample {
    used: u64,
    /// Evictions start above this.
    budget: u64,
    /// Above this, the executor's container would run out of memory.
    ceiling_max: u64,
    is_machine_short: bool,
}

struct Sampler {
    groups: Groups,
    node: String,
    agent_bytes: u64,
    shared: Arc<Mutex<Shared>>,
    /// Recent victims: when each was killed, and how long its memory may take to be freed.
    dying: BTreeMap<String, (Instant, Duration)>,
    runtime: Handle,
}

impl Sampler {
    fn run(mut self) {
        while !lock(&self.shared).is_stopped {
            let pause = self.step();
            let problem = pause.as_ref().err();
            lock(&self.shared).problem = problem.map(|error| format!("cannot watch the memory of pods: {error}"));
            thread::park_timeout(pause.unwrap_or(INTERVAL_MAX));
        }
    }

    /// Returns the time until the next step.
    fn step(&mut self) -> io::Result<Duration> {
        // If the kubelet created it below a ceiling of cgroups v1, containers would hang at their own limits.
        if !self.groups.kubepods().exists() {
            return Ok(INTERVAL_MAX);
        }
        let started = Instant::now();
        let sample = self.sample()?;
        let is_futile = sample.used > sample.budget && !self.relieve(sample.is_machine_short)?;
        let pods = MemoryGroup::new(&self.groups, self.groups.memory());
        let guaranteed = total_bytes(&lock(&self.shared).guarantees);
        let wanted = sample.budget.max(sample.used).max(guaranteed) + MARGIN_BYTES;
        let ceiling = wanted.max(pods.charged()?.saturating_sub(RECLAIM_STEP_BYTES));
        pods.set_ceiling(ceiling.next_multiple_of(1 << 20).min(sample.ceiling_max))?;
        // At the kubelet's limit for all pods, the kernel would choose the victim.
        MemoryGroup::new(&self.groups, self.groups.kubepods()).remove_limit()?;
        let pause = match is_futile {
            // Pressure without a further victim can last, and measuring every pod is expensive.
            true => 10 * started.elapsed(),
            false => Duration::from_millis(sample.budget.saturating_sub(sample.used) / GROWTH_BYTES_PER_MILLISECOND),
        };
        Ok(pause.clamp(INTERVAL_MIN, INTERVAL_MAX))
    }

    fn sample(&self) -> io::Result<Sample> {
        let group = |path| MemoryGroup::new(&self.groups, path);
        let container = group(self.groups.container());
        // A change of the pods between two reads must not be attributed to the other tasks.
        let (before, all_tasks) = (container.used()?, group(self.groups.all_tasks()).used()?);
        let others = all_tasks.saturating_sub(before.max(container.used()?));
        let (used, limit) = (group(self.groups.memory()).used()?, container.limit()?);
        let available = field(&groups::read(Path::new("/proc/meminfo"))?, "MemAvailable:");
        let available = available.ok_or_else(|| io::Error::other("/proc/meminfo has no MemAvailable"))? << 10;
        let of_agent = self.agent_bytes.saturating_sub(others).min(limit);
        let of_machine = (used + available).saturating_sub(MACHINE_RESERVE_BYTES);
        Ok(Sample {
            used,
            is_machine_short: used > of_machine,
            budget: of_agent.saturating_sub(NODE_MEGABYTES << 20).min(of_machine),
            ceiling_max: limit.saturating_sub(DAEMONS_MEGABYTES << 20),
        })
    }

    /// Kills pods until the rest fit the budget. Returns whether there was a new victim.
    fn relieve(&mut self, is_urgent: bool) -> io::Result<bool> {
        self.dying
            .retain(|_, (at, timeout)| at.elapsed() < if is_urgent { EXIT_TIMEOUT } else { *timeout });
        let pods = self.groups.pods()?;
        let mut candidates = Vec::new();
        for (uid, path) in &pods {
            let is_dying = self.dying.contains_key(uid);
            if !is_dying && groups::processes(path)?.is_empty() {
                continue;
            }
            let share = lock(&self.shared).guarantees.get(uid).cloned();
            candidates.push(Candidate {
                uid: uid.clone(),
                used_bytes: MemoryGroup::new(&self.groups, path.clone()).used()?,
                guaranteed_bytes: share.as_ref().map_or(0, |share| share.megabytes << 20),
                // A pod without a task may be a static one, which Kubernetes treats as critical.
                priority: share.map_or(i32::MAX, |share| share.priority),
                is_dying,
            });
        }
        // Sampled last, so that memory which a victim has freed meanwhile is not missed a second time.
        let sample = self.sample()?;
        let victims = policy::victims(candidates, sample.used.saturating_sub(sample.budget));
        for victim in &victims {
            groups::kill_below(&pods[&victim.uid])?;
        }
        for victim in victims.iter().filter(|victim| !victim.is_dying) {
            let (uid, reason) = (&victim.uid, victim.reason());
            tracing::warn!(pod = uid, reason, "killed a pod");
            let timeout = if victim.is_critical() {
                EXIT_TIMEOUT
            } else {
                TEARDOWN_TIMEOUT
            };
            self.dying.insert(uid.clone(), (Instant::now(), timeout));
            let eviction = status::Eviction {
                node: self.node.clone(),
                uid: uid.clone(),
                cgroup: pods[uid].clone(),
                is_critical: victim.is_critical(),
                reason,
            };
            self.runtime.spawn(eviction.publish());
        }
        Ok(victims.iter().any(|victim| !victim.is_dying))
    }
}

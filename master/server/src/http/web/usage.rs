//! Actual CPU and memory usage, sampled from the agents that a page shows.
//!
//! A page never waits for an agent: it takes the cached sample, and starts a refresh in the background if one is due. Agents filter
//! containers by the caller's ACLs, so each reader has its own samples. No agent is contacted while no page is read.

mod fetch;
mod sample;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use master_core::ids::AgentId;
use master_core::registry::Task;
use pages::text;
use pages::view::{Amounts, Measurement};
use proto::v1::TaskState;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use self::fetch::Access;
use self::sample::Sample;
use super::query::Query;
use super::scene::Scene;
use super::{Web, locked};
use crate::leadership::views::sums::Sums;

/// Between two samples of an agent.
const INTERVAL: Duration = Duration::from_secs(5);
/// The same while a task lacks the two samples that its CPU usage needs.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
/// The same after an error.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Older samples are dropped.
const AGE_MAX: Duration = Duration::from_secs(30);
/// Time limit of one sample.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Refreshes in flight. Each holds its slot for at least [`SLOT_TIME`], which limits their rate to 256 a second.
const SLOTS: usize = 64;
const SLOT_TIME: Duration = Duration::from_millis(250);
/// Separate slots for agents whose last sample failed, so that agents that hang do not delay the others again.
const RETRY_SLOTS: usize = 16;
/// Pairs of reader and agent in the cache, and thus refreshes that can wait for a slot.
const ENTRIES_MAX: usize = 4096;
/// Agents that the overview measures.
const OVERVIEW_AGENTS_MAX: usize = 250;

pub(super) const NOT_CONNECTED: &str = "The agent is not connected.";
const NOT_YET: &str = "The agent has not reported it yet.";

/// The hash of the reader's credentials, and the agent.
type Key = (Option<[u8; 32]>, AgentId);

#[derive(Clone, Debug, Default)]
struct Entry {
    latest: Option<(Instant, Result<Arc<Sample>, String>)>,
    is_refreshing: bool,
    access: Access,
}

impl Entry {
    fn expire(&mut self) {
        self.latest.take_if(|(at, _)| at.elapsed() > AGE_MAX);
    }

    fn sample(&self) -> Option<Arc<Sample>> {
        self.latest.as_ref()?.1.as_ref().ok().cloned()
    }
}

#[derive(Debug)]
pub(super) struct Sampler {
    entries: Mutex<HashMap<Key, Entry>>,
    slots: Semaphore,
    retry_slots: Semaphore,
}

impl Default for Sampler {
    fn default() -> Self {
        Sampler {
            entries: Mutex::default(),
            slots: Semaphore::new(SLOTS),
            retry_slots: Semaphore::new(RETRY_SLOTS),
        }
    }
}

impl Sampler {
    pub(super) fn drop_idle(&self) {
        locked(&self.entries).retain(|_, entry| {
            entry.expire();
            entry.is_refreshing || entry.latest.is_some()
        });
    }

    /// The cached figures that `select` picks, and the entry if the caller has to refresh it.
    fn read(&self, key: &Key, select: impl Fn(&Sample) -> Option<&Measurement>) -> (Measurement, Option<Entry>) {
        let mut entries = locked(&self.entries);
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(key) {
            return (
                Measurement::unknown("Too many agents are being measured. Try again in a minute."),
                None,
            );
        }
        let entry = entries.entry(key.clone()).or_default();
        entry.expire();
        let (mut usage, is_due) = match &entry.latest {
            None => (not_yet(), true),
            Some((at, Err(error))) => (Measurement::unknown(error), at.elapsed() >= RETRY_INTERVAL),
            Some((at, Ok(sample))) => match select(sample) {
                Some(usage) => (usage.clone(), at.elapsed() >= INTERVAL),
                None => (not_yet(), at.elapsed() >= INTERVAL_MIN),
            },
        };
        let due = (is_due && !entry.is_refreshing).then(|| entry.clone());
        entry.is_refreshing |= is_due;
        usage.pending |= entry.is_refreshing;
        (usage, due)
    }

    /// Takes a sample, and a second one if a container is new.
    async fn refresh<F>(&self, key: Key, mut entry: Entry, take: impl Fn(Entry) -> F)
    where
        F: Future<Output = Result<(Sample, Access), String>>,
    {
        for is_first in [true, false] {
            let slots = if matches!(entry.latest, Some((_, Err(_)))) {
                &self.retry_slots
            } else {
                &self.slots
            };
            let slot = slots.acquire().await;
            let rest = sleep(SLOT_TIME);
            let taken = timeout(TIMEOUT, take(entry.clone())).await;
            let taken =
                taken.unwrap_or_else(|_| Err(format!("The agent did not respond within {} s.", TIMEOUT.as_secs())));
            entry.access = taken.as_ref().map(|(_, access)| *access).unwrap_or_default();
            entry.is_refreshing = is_first && taken.as_ref().is_ok_and(|(sample, _)| sample.lacks_baseline);
            entry.latest = Some((Instant::now(), taken.map(|(sample, _)| Arc::new(sample))));
            locked(&self.entries).insert(key.clone(), entry.clone());
            let next = sleep(INTERVAL_MIN);
            rest.await;
            drop(slot);
            if !entry.is_refreshing {
                return;
            }
            next.await;
        }
    }
}

fn not_yet() -> Measurement {
    let mut usage = Measurement::unknown(NOT_YET);
    usage.pending = true;
    usage
}

fn measure(
    web: &Arc<Web>,
    query: &Query,
    agent: &AgentId,
    select: impl Fn(&Sample) -> Option<&Measurement>,
) -> Measurement {
    let key = (
        query.authorization.as_ref().map(|header| Sha256::digest(header).into()),
        agent.clone(),
    );
    let (usage, due) = web.usage.read(&key, select);
    if let Some(entry) = due {
        let (web, query, agent) = (web.clone(), query.reader(), agent.clone());
        seams::spawn(async move {
            // Boxed, so that a refresh that waits for a slot stays small.
            web.usage
                .refresh(key, entry, |entry| Box::pin(take_sample(&web, &query, &agent, entry)))
                .await;
        });
    }
    usage
}

async fn take_sample(web: &Web, query: &Query, agent: &AgentId, entry: Entry) -> Result<(Sample, Access), String> {
    // Read first: the containers of the tasks that have started by now are in the response.
    let registry = web.context.published.load().registry.clone();
    let (body, access) = fetch::containers(web, query, &registry, agent, entry.access).await?;
    let (rights, agent) = (query.rights.clone(), agent.clone());
    let sampled = web.context.seams.blocking.run(move || {
        let containers = fetch::decode(body, access)?;
        Ok((
            Sample::new(&registry, &rights, &agent, &containers, entry.sample().as_deref()),
            access,
        ))
    });
    sampled.await.map_err(|error| error.to_string())?
}

/// Whether the task has a container.
pub(super) fn is_measurable(task: &Task) -> bool {
    matches!(
        task.state,
        TaskState::TaskStarting | TaskState::TaskRunning | TaskState::TaskKilling
    )
}

pub(super) fn of_task(web: &Arc<Web>, query: &Query, task: &Task) -> Measurement {
    measure(web, query, &task.agent_id, |sample| sample.of_task(task))
}

/// `None` unless the agent is admitted and the reader wants usage.
pub(super) fn of_agent(scene: &Scene, id: &AgentId) -> Option<Measurement> {
    let agent = scene.registry.agent(id).filter(|_| scene.query.with_details)?;
    Some(if scene.census.absent.contains_key(id) {
        Measurement::unknown(NOT_CONNECTED)
    } else if agent.used.is_empty() {
        Measurement::new(Some(0.0), Some(0.0))
    } else {
        measure(&scene.web, &scene.query, id, |sample| Some(&sample.total))
    })
}

/// The usage of the agents that could be measured, and the allocation on the same agents.
pub(super) fn of_cluster(scene: &Scene) -> (Measurement, Amounts) {
    let (mut measured, mut allocated, mut note, mut pending) = (Vec::new(), Sums::default(), None, false);
    for agent in scene.registry.agents().take(OVERVIEW_AGENTS_MAX) {
        let usage = of_agent(scene, &agent.id).unwrap_or_default();
        pending |= usage.pending;
        note = note.or_else(|| usage.note.clone());
        if usage.cpus.or(usage.mem).is_some() {
            allocated.count(&agent.used, 1);
            measured.push(usage);
        }
    }
    let (mut total, agents) = (sample::sum(&measured), scene.registry.agent_count());
    // Idle agents alone say nothing about the workload.
    if allocated.is_empty() && note.is_some() {
        total = Measurement::default();
        allocated = scene.web.agent_totals.read(|totals, _| totals.used.values().sum());
    } else if measured.len() < agents {
        let agents = text::count(agents as u64, "agent");
        note = Some(format!(
            "Partial: usage and its allocation cover {} of {agents}.",
            measured.len()
        ));
    }
    (total.note, total.pending) = (note.or(total.note), pending);
    (total, allocated.amounts())
}

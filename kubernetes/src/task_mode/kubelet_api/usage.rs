//! What containers use: asked of the agents when somebody wants to know, so that it costs nothing otherwise.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use client::{AgentClient, OperatorError};
use proto::v1::ContainerId;
use proto::v1::agent::response::get_containers::Container;
use tokio::time::{Instant, sleep};

/// For so long an answer counts.
const FRESH: Duration = Duration::from_secs(10);
/// Between two samples of processor time lies at least this, and at most this.
const SPAN_MIN: Duration = Duration::from_secs(1);
const SPAN_MAX: Duration = Duration::from_secs(60);

/// What was heard of each agent last, by its id. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage(Arc<Mutex<BTreeMap<String, (Sample, Sample)>>>);

/// All containers of an agent at one moment.
#[derive(Clone, Debug)]
struct Sample {
    at: Instant,
    containers: BTreeMap<String, Total>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Total {
    /// Processor time since the start.
    seconds: f64,
    bytes: u64,
    /// Not part of another container.
    is_top: bool,
}

/// Cores on average over the time between two samples, and memory at its end.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Rate {
    pub(super) cores: f64,
    pub(super) bytes: u64,
    /// Processor time since the start, in seconds.
    pub(super) seconds: f64,
}

impl std::ops::AddAssign for Rate {
    fn add_assign(&mut self, other: Rate) {
        self.cores += other.cores;
        self.bytes += other.bytes;
        self.seconds += other.seconds;
    }
}

/// What the containers of an agent use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Measured {
    /// The time over which cores are averaged.
    pub(super) window: Duration,
    /// All of them, of every framework.
    pub(super) whole: Rate,
    containers: BTreeMap<String, Rate>,
}

impl Measured {
    /// What a task's container uses; where the agent knows only of the group, what that uses.
    pub(super) fn of(&self, container: &ContainerId) -> Option<Rate> {
        let parent = || {
            container
                .parent
                .as_ref()
                .and_then(|parent| self.containers.get(&parent.value))
        };
        self.containers.get(&container.value).or_else(parent).copied()
    }
}

impl Usage {
    /// What is used on an agent.
    pub(super) async fn of_agent(&self, id: &str, agent: &AgentClient) -> Result<Measured, OperatorError> {
        let known = self.samples().get(id).cloned();
        let first = match known {
            Some((first, last)) if last.at.elapsed() < FRESH => return Ok(measured(&first, &last)),
            Some((_, last)) if last.at.elapsed() < SPAN_MAX => last,
            _ => {
                let first = sample(agent).await?;
                sleep(SPAN_MIN).await;
                first
            }
        };
        let last = sample(agent).await?;
        let measured = measured(&first, &last);
        let mut samples = self.samples();
        // Also of agents that are no more.
        samples.retain(|_, (_, last)| last.at.elapsed() < SPAN_MAX);
        samples.insert(id.to_owned(), (first, last));
        Ok(measured)
    }

    fn samples(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, (Sample, Sample)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn sample(agent: &AgentClient) -> Result<Sample, OperatorError> {
    let containers = agent.containers(true).await?;
    Ok(Sample {
        at: Instant::now(),
        containers: containers.iter().filter_map(total).collect(),
    })
}

/// `None` if the agent does not know what the container uses.
fn total(container: &Container) -> Option<(String, Total)> {
    let used = container.resource_statistics.as_ref()?;
    let seconds = used.cpus_user_time_secs.unwrap_or(0.0) + used.cpus_system_time_secs.unwrap_or(0.0);
    let total = Total {
        seconds,
        bytes: used.mem_rss_bytes.or(used.mem_total_bytes).unwrap_or(0),
        is_top: container.container_id.parent.is_none(),
    };
    Some((container.container_id.value.clone(), total))
}

fn measured(first: &Sample, last: &Sample) -> Measured {
    let window = last.at.duration_since(first.at);
    let mut measured = Measured {
        window,
        ..Measured::default()
    };
    for (id, total) in &last.containers {
        // Of one that is new, everything was used since.
        let before = first.containers.get(id).map_or(0.0, |before| before.seconds);
        let rate = Rate {
            cores: (total.seconds - before).max(0.0) / window.as_secs_f64().max(0.001),
            bytes: total.bytes,
            seconds: total.seconds,
        };
        if total.is_top {
            measured.whole += rate;
        }
        measured.containers.insert(id.clone(), rate);
    }
    measured
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_are_averaged_and_groups_stand_in_for_their_members() {
        let total = |seconds, bytes, is_top| Total { seconds, bytes, is_top };
        let start = Instant::now();
        let first = Sample {
            at: start,
            containers: [("pod".to_owned(), total(10.0, 5, true))].into(),
        };
        let last = Sample {
            at: start + Duration::from_secs(2),
            containers: [
                ("pod".to_owned(), total(13.0, 7, true)),
                ("part".to_owned(), total(1.0, 3, false)),
                ("new".to_owned(), total(1.0, 1, true)),
            ]
            .into(),
        };
        let measured = measured(&first, &last);
        assert_eq!((measured.whole.cores, measured.whole.bytes), (2.0, 8));
        let of = |value: &str| {
            let parent = ContainerId {
                value: "pod".to_owned(),
                parent: None,
            };
            let id = ContainerId {
                value: value.to_owned(),
                parent: Some(Box::new(parent)),
            };
            measured.of(&id).unwrap().cores
        };
        assert_eq!((of("part"), of("unknown")), (0.5, 1.5));
    }
}

//! The overview, and the samples of the last hour behind its charts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, Weak};
use std::time::Duration;

use pages::page::OverviewPage;
use pages::view::{AgentState, FrameworkState, Location, Problem, Sample, Severity, Word};
use pages::{path, text};

use super::problem_tasks::Kind;
use super::scene::Scene;
use super::{Web, agents, frameworks, locked, masters, tasks, usage};
use crate::actor::reply::Answer;
use crate::leadership::views::sums::Sums;
use crate::replication::agreement;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// An hour of them.
const SAMPLES_KEPT: usize = 720;
/// About as many as a chart can show.
const SAMPLES_SHOWN: usize = 120;
/// How long a failed task counts as a problem: an hour.
const FAILURE_MICROS: u64 = 3_600_000_000;
/// Tasks on absent agents that are counted. Right after a failover every agent is absent.
const UNCONFIRMED_MAX: usize = 1000;

/// Samples with their numbers, oldest first. Followers take them too, without offers, so the charts outlast a failover.
#[derive(Debug, Default)]
pub(super) struct History(Mutex<VecDeque<(usize, Sample)>>);

impl History {
    fn push(&self, sample: Sample) {
        let mut samples = locked(&self.0);
        let number = samples.back().map_or(0, |(number, _)| number + 1);
        if samples.len() == SAMPLES_KEPT {
            samples.pop_front();
        }
        samples.push_back((number, sample));
    }

    /// Chosen by their numbers, so that a chart keeps its shape as it moves.
    fn thinned(&self) -> Vec<Sample> {
        let samples = locked(&self.0);
        let step = samples.len().div_ceil(SAMPLES_SHOWN);
        samples
            .iter()
            .filter(|(number, _)| number % step == 0)
            .map(|(_, sample)| sample.clone())
            .collect()
    }
}

/// Takes samples and drops what nobody reads, until the master stops.
pub(super) async fn keep_sampling(web: Weak<Web>) {
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let Some(web) = web.upgrade() else { return };
        let (shared, blocking) = (web.clone(), web.context.seams.blocking);
        let census = web.ask(move |leadership| shared.census(leadership)).await;
        // Only a leader has offers.
        let offered: Sums = census.unwrap_or_default().offered.values().sum();
        let sampled = blocking.run(move || {
            let resources = web.agent_totals.read(|totals, _| totals.usage(&offered));
            web.history.push(Sample {
                at: web.now(),
                resources,
            });
            web.roll.forget_readers();
            web.usage.drop_idle();
            web.task_totals.drop_if_idle();
            web.task_index.drop_if_idle();
        });
        if let Err(error) = sampled.await {
            tracing::warn!(%error, "the cluster's resources could not be sampled");
        }
    }
}

pub(super) fn overview(scene: &Scene) -> Result<OverviewPage, Answer> {
    let web = &scene.web;
    let masters = masters::masters(web, &scene.query.masters);
    let agents = agents::counts(scene);
    let mut frameworks = BTreeMap::new();
    for framework in scene.frameworks() {
        *frameworks.entry(frameworks::state(scene, &framework.id)).or_default() += 1;
    }
    let offered = scene.census.offered.values().sum();
    let mut page = workload(scene);
    let local_region = scene.registry.local_domain().map(|local| &*local.region);
    page.local_region = local_region.map(str::to_owned);
    for (node_id, (region, zone)) in agreement::locations(&web.context) {
        (page.master_locations).push((node_id, Location::new((&region, &zone), local_region)));
    }

    page.cluster = web.context.config.cluster.clone();
    page.problems = [
        masters.problems,
        problems(&agents, &frameworks),
        impaired_agents(web),
        masters::warnings(&scene.query.masters),
        task_problems(scene, &page),
    ]
    .concat();
    page.leader = masters.leader;
    page.quorum = masters.quorum;
    page.agents = agents;
    page.frameworks = frameworks;
    page.tasks = web
        .task_totals
        .read(|totals, _| totals.counts(scene.frameworks().map(|framework| &framework.id)));
    page.resources = web.agent_totals.read(|totals, _| totals.usage(&offered));
    page.history = web.history.thinned();
    Ok(page)
}

fn workload(scene: &Scene) -> OverviewPage {
    let (web, query, mut workload) = (&scene.web, &scene.query, OverviewPage::default());
    let listed: Vec<_> = web.task_totals.read(|totals, registry| {
        let find = |kind, since| {
            totals
                .problems
                .find(kind, since, |task| tasks::owner(registry, query, task).is_some())
        };
        let (unhealthy, failed);
        (workload.unhealthy_tasks, unhealthy) = find(Kind::Unhealthy, 0);
        (workload.failed_tasks, failed) = find(Kind::Failed, web.now().saturating_sub(FAILURE_MICROS));
        unhealthy
            .into_iter()
            .chain(failed)
            .filter_map(|task| tasks::Found::new(registry, query, task))
            .collect()
    });
    workload.problem_tasks = listed
        .into_iter()
        .map(|found| found.item(web, query, &scene.census.absent))
        .collect();
    if query.with_details {
        let (used, allocated) = usage::of_cluster(scene);
        (workload.usage, workload.measured_allocation) = (Some(used), allocated);
    }
    workload
}

fn warning(text: String, advice: &str, page: &str, state: &str) -> Problem {
    Problem {
        severity: Severity::Warning,
        text,
        advice: advice.to_owned(),
        page: path::with(page, &[("state", state)]),
    }
}

fn are(count: u64, noun: &str, what: &str) -> String {
    format!(
        "{} {} {what}.",
        text::count(count, noun),
        if count == 1 { "is" } else { "are" }
    )
}

fn impaired_agents(web: &Web) -> Vec<Problem> {
    let count = web.context.impaired_agents.load().len() as u64;
    Vec::from_iter((count > 0).then(|| Problem {
        severity: Severity::Warning,
        text: are(count, "agent", "unable to start tasks, and not offered"),
        advice: "Check their free space, open files and containerd. Offers resume automatically.".to_owned(),
        page: path::WHY_NOT.to_owned(),
    }))
}

fn task_problems(scene: &Scene, workload: &OverviewPage) -> Vec<Problem> {
    let (registry, absent, mut problems) = (&scene.registry, &scene.census.absent, Vec::new());
    let on_absent = absent
        .keys()
        .take(UNCONFIRMED_MAX)
        .flat_map(|id| registry.tasks_of_agent(id));
    let mut unconfirmed: Vec<_> = on_absent.take(UNCONFIRMED_MAX).collect();
    let bound = if unconfirmed.len().max(absent.len()) >= UNCONFIRMED_MAX {
        "at least "
    } else {
        ""
    };
    unconfirmed.retain(|task| !task.is_terminal() && tasks::owner(registry, &scene.query, task).is_some());
    if !unconfirmed.is_empty() {
        let text = format!(
            "The state of {bound}{} is unconfirmed.",
            text::count(unconfirmed.len() as u64, "task")
        );
        let advice = "Tasks on agents that are not connected are counted by their last known state.";
        problems.push(warning(text, advice, path::TASKS_BY_NAME, "active"));
    }
    if workload.unhealthy_tasks > 0 {
        let text = are(workload.unhealthy_tasks, "task", "unhealthy");
        problems.push(warning(
            text,
            "Check the logs and the health check.",
            path::TASKS,
            "unhealthy",
        ));
    }
    if workload.failed_tasks > 0 {
        let text = format!(
            "{} failed in the last hour.",
            text::count(workload.failed_tasks, "task")
        );
        problems.push(warning(
            text,
            "Open a task to see its command and stderr.",
            path::TASKS,
            "failed",
        ));
    }
    problems
}

fn problems(agents: &BTreeMap<AgentState, u64>, frameworks: &BTreeMap<FrameworkState, u64>) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !agents.contains_key(&AgentState::Active) {
        problems.push(warning(
            "No agent is active.".to_owned(),
            "No task can be launched until one is.",
            path::AGENTS,
            "",
        ));
    }
    if let Some(count) = frameworks.get(&FrameworkState::Disconnected) {
        let advice = "A framework's tasks are killed when its failover timeout ends.";
        problems.push(warning(
            are(*count, "framework", "disconnected"),
            advice,
            path::FRAMEWORKS,
            "disconnected",
        ));
    }
    for (state, what, advice) in [
        (
            AgentState::Unreachable,
            "unreachable",
            "Check machine and network. Mark an agent gone if it will not return.",
        ),
        (
            AgentState::Disconnected,
            "disconnected",
            "Check that the agent process runs.",
        ),
        (
            AgentState::Recovered,
            "not reregistered since the last election",
            "Check that agents can reach every master.",
        ),
    ] {
        problems.extend(
            agents
                .get(&state)
                .map(|count| warning(are(*count, "agent", what), advice, path::AGENTS, state.word())),
        );
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_spans_the_last_hour_in_a_bounded_number_of_samples() {
        let history = History::default();
        assert_eq!(history.thinned(), []);
        for at in (0..7200).step_by(5) {
            history.push(Sample {
                at,
                resources: Vec::new(),
            });
        }
        let times: Vec<u64> = history.thinned().iter().map(|sample| sample.at).collect();
        assert_eq!(times, (3600..7200).step_by(30).collect::<Vec<_>>());
    }
}

//! The overview, and the samples of the last hour behind its charts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, Weak};
use std::time::Duration;

use pages::view::{AgentState, FrameworkState, Overview, Problem, Sample, Severity, Word};
use pages::{path, text};

use super::scene::Scene;
use super::{Web, agents, frameworks, locked, masters};
use crate::leadership::reply::Answer;
use crate::sums::Sums;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// An hour of them.
const SAMPLES_KEPT: usize = 720;
/// About as many as a chart can show.
const SAMPLES_SHOWN: usize = 120;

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
            web.task_totals.drop_if_idle();
            web.task_index.drop_if_idle();
        });
        if let Err(error) = sampled.await {
            tracing::warn!(%error, "the cluster's resources could not be sampled");
        }
    }
}

pub(super) fn overview(scene: &Scene) -> Result<Overview, Answer> {
    let web = &scene.web;
    let masters = masters::masters(web);
    let agents = agents::counts(scene);
    let mut frameworks = BTreeMap::new();
    for framework in scene.frameworks() {
        *frameworks.entry(frameworks::state(scene, &framework.id)).or_default() += 1;
    }
    let offered = scene.census.offered.values().sum();
    Ok(Overview {
        cluster: web.context.config.cluster.clone(),
        problems: [masters.problems, problems(&agents, &frameworks)].concat(),
        leader: masters.leader,
        quorum: masters.quorum,
        agents,
        frameworks,
        tasks: web
            .task_totals
            .read(|totals, _| totals.counts(scene.frameworks().map(|framework| &framework.id))),
        resources: web.agent_totals.read(|totals, _| totals.usage(&offered)),
        history: web.history.thinned(),
    })
}

fn problems(agents: &BTreeMap<AgentState, u64>, frameworks: &BTreeMap<FrameworkState, u64>) -> Vec<Problem> {
    let warning = |text, advice: &str, page, state| Problem {
        severity: Severity::Warning,
        text,
        advice: advice.to_owned(),
        page: path::with(page, &[("state", state)]),
    };
    let are = |count, noun, what| {
        format!(
            "{} {} {what}.",
            text::count(count, noun),
            if count == 1 { "is" } else { "are" }
        )
    };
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

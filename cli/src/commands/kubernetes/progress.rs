//! Follows an operation through the cluster's status.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use kubernetes_api::{Overview, Phase, Status, Version};
use kubernetes_manager::{Client, Error};
use tokio::time::{Instant, sleep, timeout};

use super::report;
use crate::duration::MesosDuration;
use crate::output::{complain, say, shown};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A step that takes longer is explained.
const LATE_AFTER: Duration = Duration::from_secs(45);

/// Selects what is worth printing: each step once, and what it waits for only when it is late.
pub(crate) struct Reporter {
    steps: BTreeSet<String>,
    advanced_at: Instant,
    causes: Vec<String>,
}

impl Reporter {
    pub(crate) fn new() -> Reporter {
        Reporter {
            steps: BTreeSet::new(),
            advanced_at: Instant::now(),
            causes: Vec::new(),
        }
    }

    pub(crate) fn news(&mut self, step: Option<&str>, causes: &[String], now: Instant) -> Vec<String> {
        if let Some(step) = step.filter(|step| self.steps.insert((*step).to_owned())) {
            (self.advanced_at, self.causes) = (now, Vec::new());
            return vec![step.to_owned()];
        }
        if now < self.advanced_at + LATE_AFTER {
            return Vec::new();
        }
        let told = std::mem::replace(&mut self.causes, causes.to_vec());
        causes.iter().filter(|cause| !told.contains(cause)).cloned().collect()
    }
}

/// The current step of an operation, and what it waits for.
pub(crate) fn describe(status: &Status) -> (Option<String>, Vec<String>) {
    let causes = status.waits.iter().map(|wait| shown(&wait.to_string()));
    (status.details.progress.as_deref().map(shown), causes.collect())
}

#[derive(Debug, clap::Args)]
pub(super) struct FollowFlags {
    /// Return as soon as the operation has started
    #[arg(long = "detach")]
    detach: bool,

    /// Exit with 1 after this time; an operation that has started continues [default: no limit]
    #[arg(long = "timeout", value_name = "DURATION")]
    timeout: Option<MesosDuration>,
}

/// The end of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// At this version, if there is one.
    Ready(Option<Version>),
    /// Ready, without a rollback.
    Updated,
    /// With any number of members.
    Serving,
    Deleted,
}

/// Lines to print.
#[derive(Debug, PartialEq)]
enum Step {
    /// The step, and what it waits for.
    Pending(Option<String>, Vec<String>),
    Done(Vec<String>),
}

fn step(overview: &Overview, name: &str, goal: Goal) -> Result<Step> {
    let status = match (overview.cluster(name), goal) {
        (Some(status), _) if (status.phase == Phase::Deleting) == (goal == Goal::Deleted) => status,
        // A cluster in another phase is a new one with the same name.
        (_, Goal::Deleted) => return Ok(Step::Done(vec![format!("{name} is deleted")])),
        _ => bail!("another command has deleted {name}"),
    };
    if matches!(goal, Goal::Ready(Some(version)) if version != status.version) {
        bail!(
            "another command has changed the version of {name} to {}",
            status.version
        );
    }
    let (step, mut causes) = describe(status);
    let is_over = status.phase == Phase::Ready || (goal, status.phase) == (Goal::Serving, Phase::Degraded);
    match &status.details.rollback {
        Some(reason) if goal == Goal::Updated && status.phase != Phase::Upgrading => {
            bail!("the update was rolled back, because {}", shown(reason))
        }
        Some(reason) if goal == Goal::Updated => causes.insert(0, shown(reason)),
        _ => {}
    }
    if overview.active.is_none() {
        causes.push("waiting for a manager: none is active".to_owned());
    }
    if !is_over {
        return Ok(Step::Pending(step, causes));
    }
    let mut lines = vec![report::summary(status)];
    if !status.waits.is_empty() {
        let subjects = Vec::from_iter(status.waits.iter().map(|wait| wait.subject.as_str())).join(", ");
        lines.push(shown(&format!(
            "still waiting for {subjects}; see `mesoraft kubernetes status {name}`"
        )));
    }
    Ok(Step::Done([lines, report::warnings(status)].concat()))
}

impl FollowFlags {
    /// Starts an operation, and prints its progress until the cluster has reached `goal`.
    pub(super) async fn run(
        self,
        client: &Client,
        name: &str,
        goal: Goal,
        start: impl Future<Output = Result<(), Error>>,
    ) -> Result<()> {
        let (began, mut last) = (
            Instant::now(),
            vec!["it is unknown whether the operation has started".to_owned()],
        );
        let follow = async {
            start.await?;
            if self.detach {
                say(&format!("started; see `mesoraft kubernetes status {name}`"));
                return Ok(());
            }
            complain("started; the operation continues if you interrupt this command");
            last.clear();
            let mut reporter = Reporter::new();
            loop {
                let step = match client.overview().await {
                    Err(Error::Unavailable(cause)) => Step::Pending(None, vec![cause]),
                    overview => step(&overview?, name, goal)?,
                };
                match step {
                    Step::Done(lines) => {
                        lines.iter().for_each(|line| say(line));
                        return Ok(());
                    }
                    Step::Pending(step, causes) => {
                        for line in reporter.news(step.as_deref(), &causes, Instant::now()) {
                            complain(&format!("{:>4} s  {line}", began.elapsed().as_secs()));
                        }
                        last = step.into_iter().chain(causes).collect();
                    }
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let Some(limit) = self.timeout else { return follow.await };
        match timeout(limit.0, follow).await {
            Ok(outcome) => outcome,
            Err(_) => bail!(
                "not finished after {limit}; see `mesoraft kubernetes status {name}`\n{}",
                last.join("\n")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn outcome(phase: &str, name: &str, goal: Goal) -> String {
        let cluster = json!({
            "name": "prod", "phase": phase, "version": "1.34.1", "roles": [], "attributes": {}, "api_port": 1,
            "control_plane_framework": "", "nodes_framework": "", "wanted_members": 1, "members": [],
            "nodes": {"wanted": 0, "ready": 0, "current": 0}, "certificates_expire": 0, "waits": [],
        });
        let overview = serde_json::from_value(json!({"has_store": true, "managers": [], "clusters": [cluster]}));
        format!("{:?}", step(&overview.unwrap(), name, goal))
    }

    #[test]
    fn each_step_is_printed_once_and_its_cause_only_when_it_is_late() {
        let (mut reporter, causes) = (Reporter::new(), ["cause".to_owned()]);
        let start = reporter.advanced_at;
        let mut at = |seconds, step| {
            reporter
                .news(Some(step), &causes, start + Duration::from_secs(seconds))
                .join("")
        };
        let printed =
            [(0, "a"), (30, "a"), (40, "b"), (60, "a"), (90, "b"), (91, "b")].map(|(time, step)| at(time, step));
        assert_eq!(printed, ["a", "", "b", "", "cause", ""]);
    }

    #[test]
    fn a_command_succeeds_only_at_its_own_goal() {
        for (phase, name, goal, expected) in [
            ("creating", "prod", Goal::Ready(None), "Pending"),
            ("unavailable", "prod", Goal::Ready(None), "none is active"),
            ("ready", "prod", Goal::Ready("1.34.1".parse().ok()), "Done"),
            (
                "ready",
                "prod",
                Goal::Ready("1.35.0".parse().ok()),
                "changed the version",
            ),
            ("deleting", "prod", Goal::Ready(None), "has deleted"),
            ("ready", "gone", Goal::Ready(None), "has deleted"),
            ("degraded", "prod", Goal::Updated, "Pending"),
            ("degraded", "prod", Goal::Serving, "Done"),
            ("deleting", "prod", Goal::Deleted, "Pending"),
            ("ready", "gone", Goal::Deleted, "Done"),
        ] {
            assert!(outcome(phase, name, goal).contains(expected), "{phase} {name} {goal:?}");
        }
    }
}

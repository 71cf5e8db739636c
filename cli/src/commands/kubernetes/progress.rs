//! Follows an operation through the cluster's status.

use std::time::Duration;

use anyhow::{Result, bail};
use kubernetes_api::{Overview, Phase, Version};
use kubernetes_manager::{Client, Error};
use tokio::time::{Instant, sleep, timeout};

use super::report;
use crate::duration::MesosDuration;
use crate::output::{complain, say, shown};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    Deleted,
}

/// Lines to print.
#[derive(Debug, PartialEq)]
enum Step {
    Pending(Vec<String>),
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
    let mut lines = vec![report::summary(status)];
    lines.extend(status.waits.iter().map(|wait| shown(&wait.to_string())));
    if overview.active.is_none() {
        lines.push("waiting for a manager: none is active".to_owned());
    }
    Ok(if status.phase == Phase::Ready {
        Step::Done(lines)
    } else {
        Step::Pending(lines)
    })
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
            loop {
                let step = match client.overview().await {
                    Err(Error::Unavailable(cause)) => Step::Pending(vec![cause]),
                    overview => step(&overview?, name, goal)?,
                };
                match step {
                    Step::Done(lines) => {
                        lines.iter().for_each(|line| say(line));
                        return Ok(());
                    }
                    Step::Pending(lines) => {
                        for line in lines.iter().filter(|line| !last.contains(line)) {
                            complain(&format!("{:>4} s  {line}", began.elapsed().as_secs()));
                        }
                        last = lines;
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
            ("deleting", "prod", Goal::Deleted, "Pending"),
            ("ready", "gone", Goal::Deleted, "Done"),
        ] {
            assert!(outcome(phase, name, goal).contains(expected), "{phase} {name} {goal:?}");
        }
    }
}

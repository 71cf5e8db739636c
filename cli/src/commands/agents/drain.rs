//! Waiting until an agent is drained, and saying what keeps it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use client::Operator;
use pages::view::{AgentRow, AgentState};
use proto::v1::master::response::{GetFrameworks, GetTasks};
use proto::v1::{AgentId, DrainState};
use tokio::time::Instant;

use crate::output::complain;
use crate::views;

/// Pause between two looks at the agent.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// Time after which it is said what keeps the agent; most drains are over before.
const SAY_AFTER: Duration = Duration::from_secs(2);

/// Pause before it is looked at again; said only if it has changed.
const SAY_AGAIN: Duration = Duration::from_secs(10);

/// Returns when the agent is drained, or gone after that. Waits for a disconnected agent, but fails once it is unreachable.
pub(super) async fn until_drained(operator: &Operator, id: &AgentId) -> anyhow::Result<()> {
    let mut said = String::new();
    let mut say_at = Instant::now() + SAY_AFTER;
    loop {
        let agents = operator.get_agents().await?;
        let mut back = agents.agents.iter();
        let agent = back.find(|agent| agent.agent_info.id.as_ref() == Some(id));
        let is_recovered = agents.recovered_agents.iter().any(|info| info.id.as_ref() == Some(id));
        match agent.map(|agent| agent.drain_info.as_ref().map(|drain| drain.state())) {
            Some(Some(DrainState::Drained)) => return Ok(()),
            Some(None) => bail!("agent {id} is no longer draining: it was reactivated"),
            None if !is_recovered && is_removed(operator, id).await? => return Ok(()),
            Some(Some(_)) | None => {}
        }
        if Instant::now() >= say_at {
            let left = what_is_left(id, &operator.get_tasks().await?, &operator.get_frameworks().await?);
            if left != said {
                complain(&format!("agent {id} is draining; {left}"));
                said = left;
            }
            say_at = Instant::now() + SAY_AGAIN;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// `GET_AGENTS` omits unreachable agents as well as removed ones, but only the latter certainly run nothing.
async fn is_removed(operator: &Operator, id: &AgentId) -> anyhow::Result<bool> {
    let rows = views::list::<AgentRow>(operator, pages::path::AGENTS, &[("q", &id.value)], usize::MAX).await?;
    match rows.items.iter().find(|row| row.id == id.value) {
        Some(row) if row.state == AgentState::Unreachable => bail!(
            "agent {id} is unreachable, so its tasks may still run. The drain resumes when it reregisters; if the \
             machine is off for good, run `mesoraft agents gone {id}`"
        ),
        row => Ok(row.is_none()),
    }
}

/// What is still on the agent, in words.
fn what_is_left(id: &AgentId, tasks: &GetTasks, frameworks: &GetFrameworks) -> String {
    let mut running = 0;
    // Of each framework that has not acknowledged the end of its tasks.
    let mut ended: BTreeMap<&str, u64> = BTreeMap::new();
    for task in tasks.tasks.iter().filter(|task| task.agent_id == *id) {
        match task.state().is_terminal() {
            true => *ended.entry(&task.framework_id.value).or_default() += 1,
            false => running += 1,
        }
    }
    let mut reasons = Vec::new();
    if running > 0 {
        reasons.push(format!("tasks still running: {running}"));
    }
    for (framework_id, count) in ended {
        let mut known = frameworks.frameworks.iter();
        let framework = known.find(|it| it.framework_info.id.as_ref().is_some_and(|id| id.value == framework_id));
        let name = framework.map_or("", |it| &it.framework_info.name);
        let state = match framework {
            Some(framework) if framework.connected => "",
            _ => ", which is not connected,",
        };
        reasons.push(format!(
            "terminated tasks that framework '{name}' ({framework_id}){state} has not acknowledged: {count}"
        ));
    }
    if reasons.is_empty() {
        return "waiting for it to confirm reservation or volume operations, or to reregister".to_owned();
    }
    reasons.join("; ")
}

#[cfg(test)]
mod tests {
    use proto::v1::master::response::get_frameworks::Framework;
    use proto::v1::{FrameworkInfo, Task, TaskState};

    use super::*;

    #[test]
    fn what_keeps_an_agent_is_said_by_number_and_by_framework() {
        let task = |framework: &str, agent: &str, state: TaskState| Task {
            framework_id: framework.into(),
            agent_id: agent.into(),
            state: state.into(),
            ..Task::default()
        };
        let framework = |id: &str, connected| Framework {
            framework_info: FrameworkInfo {
                id: Some(id.into()),
                name: format!("name of {id}"),
                ..FrameworkInfo::default()
            },
            connected,
            ..Framework::default()
        };
        let frameworks = GetFrameworks {
            frameworks: vec![framework("F0", true), framework("F1", false)],
            ..GetFrameworks::default()
        };
        let tasks = GetTasks {
            tasks: vec![
                task("F0", "S1", TaskState::TaskKilling),
                task("F1", "S1", TaskState::TaskKilled),
                task("F1", "S1", TaskState::TaskFinished),
                task("F0", "S2", TaskState::TaskRunning),
            ],
            ..GetTasks::default()
        };
        assert_eq!(
            what_is_left(&"S1".into(), &tasks, &frameworks),
            "tasks still running: 1; terminated tasks that framework 'name of F1' (F1), which is not connected, \
             has not acknowledged: 2"
        );
        assert!(what_is_left(&"S3".into(), &tasks, &frameworks).starts_with("waiting for it to confirm"));
    }
}

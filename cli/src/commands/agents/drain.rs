//! Waiting until an agent is drained, and saying what keeps it.

use std::time::Duration;

use anyhow::bail;
use client::Operator;
use pages::page::AgentPage;
use pages::view::{AgentRow, AgentState};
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
            let left = explanation(operator, id).await;
            if left != said {
                complain(&format!("agent {id} is draining. {left}"));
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

/// The masters of Apache Mesos have no such page.
async fn explanation(operator: &Operator, id: &AgentId) -> String {
    match views::read::<AgentPage>(operator, pages::path::AGENT, &[("id", &id.value)]).await {
        Ok(page) => page.explanation,
        Err(error) => format!("The masters do not say what it waits for: {error:#}"),
    }
}

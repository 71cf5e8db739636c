//! Stuck launches, kills and operations, as far as the reader may see them.

use master_core::Registry;
use master_core::ids::FrameworkId;
use pages::path;
use pages::view::{Problem, Severity, StuckRequest, StuckRequests};
use tokio::time::Instant;

use super::Web;
use super::query::Query;
use super::scene::{agent_name, framework_name, visible_framework};
use super::tasks::owner;
use crate::actor::reply::Answer;
use crate::leadership::stuck::{Stuck, Subject};

/// Requests that are listed.
const LISTED: usize = 50;

fn framework_id(subject: &Subject) -> Option<&FrameworkId> {
    match subject {
        Subject::Launch(task) | Subject::Kill(task) => Some(&task.framework_id),
        Subject::Operation(operation) => operation.framework_id.as_ref(),
    }
}

/// Those of all frameworks and operators, unless the query names a framework.
pub(super) async fn requests(web: &Web, query: &Query) -> Result<StuckRequests, Answer> {
    let mut stuck = web.ask(|leadership| leadership.view().stuck(Instant::now())).await?;
    let registry = &web.context.published.load_full().registry;
    let wanted = query.get("framework").map(FrameworkId::from);
    stuck.retain(|it| {
        let id = framework_id(&it.subject);
        let is_visible = match it.subject.task() {
            Some(task) => owner(registry, query, task).is_some(),
            None => id.is_none_or(|id| visible_framework(registry, query, id).is_some()),
        };
        is_visible && (wanted.is_none() || wanted.as_ref() == id)
    });
    stuck.sort_by_key(|it| it.since);
    let view = StuckRequests {
        stuck_count: stuck.len(),
        stuck: Vec::from_iter(stuck.into_iter().take(LISTED).map(|it| row(registry, query, it))),
    };
    Ok(view)
}

fn row(registry: &Registry, query: &Query, stuck: Stuck) -> StuckRequest {
    let (kind, subject) = match &stuck.subject {
        Subject::Launch(task) => ("launch", task.id.to_string()),
        Subject::Kill(task) => ("kill", task.id.to_string()),
        Subject::Operation(operation) => {
            let info = operation.to_proto().info;
            let id = info.id.as_ref().map(|id| format!(" {}", id.value));
            let name = info.r#type().as_str_name();
            ("operation", format!("{name}{}", id.unwrap_or_default()))
        }
    };
    let framework = framework_id(&stuck.subject).and_then(|id| visible_framework(registry, query, id));
    let mut row = StuckRequest::default();
    (row.kind, row.subject) = (kind.to_owned(), subject);
    (row.framework, row.agent) = (framework.map(framework_name), agent_name(registry, &stuck.agent_id));
    (row.since, row.cause) = (stuck.since, stuck.cause);
    row
}

/// The overview's warning.
pub(super) fn problem(requests: &StuckRequests) -> Option<Problem> {
    let agent = requests.stuck.first()?.agent.label();
    Some(Problem {
        severity: Severity::Warning,
        text: match requests.stuck_count {
            1 => format!("A launch, kill or operation is stuck on {agent}."),
            count => format!("{count} launches, kills or operations are stuck, the oldest on {agent}."),
        },
        advice: "Check the agent's log.".to_owned(),
        page: path::WHY_NOT.to_owned(),
    })
}

//! The spans by which operators filter the JSON log. They have the highest level, so that a log of warnings has them too.

use master_core::ids::{AgentId, FrameworkId};
use proto::v1::scheduler::{Call, call};
use tracing::span::EnteredSpan;
use tracing::{Span, error_span};

/// The binary disables this target in the text log.
const TARGET: &str = "spans";

pub(crate) fn leadership(term: u64) -> Span {
    error_span!(target: TARGET, "leadership", term)
}

pub(crate) fn call(framework_id: &FrameworkId, kind: call::Type, call: &Call) -> EnteredSpan {
    let killed = call.kill.as_ref().map(|it| &it.task_id);
    let task_id = killed.or(call.acknowledge.as_ref().map(|it| &it.task_id));
    let task_id = task_id.map(|id| id.value.as_str());
    let span = error_span!(target: TARGET, "call", call = kind.as_str_name(), %framework_id, task_id).entered();
    tracing::debug!(%framework_id, call = kind.as_str_name(), "handling a call");
    span
}

/// A new agent has no id until it is admitted.
pub(super) fn registration(pid: &libprocess::Upid, agent_id: Option<&AgentId>) -> EnteredSpan {
    error_span!(target: TARGET, "registration", %pid, agent_id = agent_id.map(AgentId::as_str)).entered()
}

//! How the audit log describes what both operators and frameworks can do, and what the autopilot does.

use std::sync::Arc;

use master_core::ids::AgentId;
use master_core::resources::WireText;
use master_core::validate;
use proto::v1::Resource;
use proto::v1::offer::Operation;
use serde_json::{Value, json};

use crate::actor::Context;

/// An operation by the resources it names, without the labels of their reservations, which may hold anything.
pub(crate) fn operation(agent_id: &AgentId, operation: &Operation) -> Value {
    let text = |resource: &mut Resource| {
        for reservation in resource.reservations.iter_mut().chain(&mut resource.reservation) {
            reservation.labels = None;
        }
        WireText(resource).to_string()
    };
    let resources: Value = validate::operation_resources(&mut operation.clone())
        .into_iter()
        .map(text)
        .collect();
    json!({"agent_id": agent_id.as_str(), "resources": resources})
}

/// Records the events of all members, because the one that acts may be about to fail. Runs until it is aborted.
pub(crate) async fn autopilot(context: Arc<Context>) {
    loop {
        for event in context.log.new_autopilot_events().await {
            context.config.audit_log.record(|| authorization::audit::Entry {
                peer: event.node_id.map_or("operator".to_owned(), |id| format!("node {id}")),
                call: "AUTOPILOT".to_owned(),
                object: json!(event),
                allowed: true,
                ..Default::default()
            });
        }
    }
}

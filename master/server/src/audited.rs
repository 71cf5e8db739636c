//! How the audit log describes what both operators and frameworks can do.

use master_core::ids::AgentId;
use master_core::resources::WireText;
use master_core::validate;
use proto::v1::Resource;
use proto::v1::offer::Operation;
use serde_json::{Value, json};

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

//! Asks the master for its agents, and tells it of those that an operator has declared dead.

use std::collections::BTreeSet;
use std::time::Duration;

use client::{Encoding, Operator, OperatorError};
use k8s_openapi::api::core::v1::Node;
use kube::runtime::reflector::Store;
use proto::v1::quota::QuotaStatus;
use seams::Seams;

use crate::Config;
use crate::agents::Agents;
use crate::names::AGENT;

/// Taint by which people say that a machine is off and stays so.
pub(crate) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Longest silence of the masters in one call: enough for a new connection and a write on a slow network and disk.
const MASTER_TIMEOUT: Duration = Duration::from_secs(10);

/// The client by which agents are listed.
pub(crate) fn operator(config: &Config, seams: Seams) -> Operator {
    Operator::new(&config.masters, Encoding::Protobuf, seams).with_limit(MASTER_TIMEOUT)
}

/// The agents, with the quotas if the master tells them.
pub(crate) async fn list_agents(operator: &Operator) -> Result<Agents, OperatorError> {
    let (listed, quotas) = tokio::join!(operator.get_agents(), operator.get_quota());
    let quotas = quotas.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot read the quotas");
        QuotaStatus::default()
    });
    Ok(Agents::of(&listed?, &quotas.configs))
}

/// Marks agents gone whose nodes somebody has declared dead by the taint for that: only then may the pods of a StatefulSet run
/// elsewhere. An agent that the master still hears is left alone.
pub(crate) async fn give_up_dead(
    stored: &Store<Node>,
    agents: &Agents,
    operator: &Operator,
    given_up: &mut BTreeSet<String>,
) {
    // An agent is remembered only while its node has the taint, so tainting it again retries a rejected call.
    let before = std::mem::take(given_up);
    for node in stored.state() {
        let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let annotations = node.metadata.annotations.as_ref();
        let agent_id = annotations.and_then(|annotations| annotations.get(AGENT));
        let (Some(agent_id), true) = (agent_id, taints.into_iter().any(|taint| taint.key == OUT_OF_SERVICE)) else {
            continue;
        };
        if before.contains(agent_id) {
            given_up.insert(agent_id.clone());
            continue;
        }
        let node = node.metadata.name.as_deref().unwrap_or_default();
        if agents.get(agent_id).is_some_and(|agent| agent.is_active) {
            tracing::warn!(
                node,
                agent_id,
                "node declared out of service, but its agent is active; ignored"
            );
            continue;
        }
        match operator.mark_agent_gone(agent_id.as_str().into()).await {
            Ok(()) => tracing::warn!(node, agent_id, "node declared out of service: marked its agent gone"),
            // Nothing more can be done about an agent that the master does not have.
            Err(OperatorError::Refused { status, text, .. }) if status != 503 => {
                tracing::warn!(
                    node,
                    agent_id,
                    status,
                    text,
                    "the master refused to mark the agent gone"
                );
            }
            Err(error) => {
                tracing::info!(node, agent_id, %error, "the agent is not marked gone yet");
                continue;
            }
        }
        given_up.insert(agent_id.clone());
    }
}

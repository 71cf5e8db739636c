//! `/registrar(1)/registry`: what is replicated, in the form in which Mesos keeps it, as JSON. Only the leader shows it.

use authorization::Rights;
use master_core::Registry;
use master_core::registry::{AgentRecord, Deactivation};
use proto::v1::quota::QuotaConfig;
use proto::v1::{MachineInfo, machine_info};
use serde_json::{Map, Value, json};

use crate::http::operator::{quota, weights};
use crate::leadership::SoftState;

/// The body; an empty object without a leadership.
pub(crate) fn registry(state: Option<&SoftState>) -> Value {
    let Some(state) = state else {
        return json!({});
    };
    let registry = &state.registry;
    let mut all = Map::new();
    all.insert("master".to_owned(), json!({"info": state.master_info}));
    let agents = registry
        .agents()
        .map(|agent| (agent.record(), registry.deactivation(&agent.id)));
    let agents: Vec<Value> = agents
        .map(|(record, deactivation)| agent(record, deactivation.map(|it| &**it)))
        .collect();
    all.insert("slaves".to_owned(), json!({"slaves": agents}));
    let unreachable: Vec<Value> = registry
        .unreachable_agents()
        .map(|agent| json!({"id": agent.record.id.to_proto(), "timestamp": agent.since.to_proto()}))
        .collect();
    all.insert("unreachable".to_owned(), json!({"slaves": unreachable}));
    let gone: Vec<Value> = registry
        .gone_agents()
        .map(|agent| json!({"id": agent.id.to_proto(), "timestamp": agent.since.to_proto()}))
        .collect();
    all.insert("gone".to_owned(), json!({"slaves": gone}));
    add_settings(registry, &mut all);
    Value::Object(all)
}

/// What operators have set; left out where they have not.
fn add_settings(registry: &Registry, all: &mut Map<String, Value>) {
    let machines: Vec<Value> = registry
        .machines()
        .map(|machine| {
            let mode = if machine.is_down {
                machine_info::Mode::Down
            } else {
                machine_info::Mode::Draining
            };
            let info = MachineInfo {
                id: machine.id(),
                mode: Some(mode.into()),
                unavailability: Some(machine.unavailability()),
            };
            json!({"info": info})
        })
        .collect();
    if !machines.is_empty() {
        all.insert("machines".to_owned(), json!({"machines": machines}));
        all.insert("schedules".to_owned(), json!([registry.schedule()]));
    }
    let quotas: Vec<QuotaConfig> = quota::status(registry, &Rights::default()).configs;
    if !quotas.is_empty() {
        all.insert("quota_configs".to_owned(), json!(quotas));
    }
    let weights = weights::weight_infos(registry, &Rights::default());
    if !weights.is_empty() {
        let weights: Vec<Value> = weights.iter().map(|info| json!({"info": info})).collect();
        all.insert("weights".to_owned(), json!(weights));
    }
}

fn agent(record: &AgentRecord, deactivation: Option<&Deactivation>) -> Value {
    let mut agent = json!({"info": *record.info});
    if let Some(deactivation) = deactivation {
        agent["deactivated"] = json!(true);
        if let Some(drain) = deactivation.drain {
            agent["drain_info"] = json!(drain.info());
        }
    }
    agent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_shows_what_is_replicated_and_others_nothing() {
        let state = crate::http::tests::cluster::soft_state();
        let shown = registry(Some(&state));
        assert_eq!(shown["slaves"]["slaves"][1]["info"]["id"]["value"], "c-S1");
        assert_eq!(shown["unreachable"]["slaves"][0]["id"]["value"], "c-S2");
        assert_eq!(shown["quota_configs"][0]["role"], "web");
        assert_eq!(shown["weights"][0]["info"]["weight"], 2.5);
        assert_eq!(registry(None), json!({}));
    }
}

//! What a master, a file or a cluster knows, by name, so that two of them can be compared.

use std::collections::{BTreeMap, BTreeSet};

use master_core::resources::Resources;
use proto::v1::master::Response;
use proto::v1::master::response::get_agents::Agent;
use proto::v1::quota::QuotaConfig;
use proto::v1::value::Scalar;
use serde::Serialize;

use crate::output::table;

/// Everything with a name, and what is said of it in words.
#[derive(Debug, Default)]
pub(super) struct Inventory(BTreeMap<(&'static str, String), String>);

/// Something of which the two do not say the same.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Difference {
    what: &'static str,
    name: String,
    /// Of whom is read; `None`: it is not there.
    from: Option<String>,
    /// Of whom is compared.
    to: Option<String>,
}

impl Difference {
    pub(super) fn new(what: &'static str, name: String, from: Option<String>, to: Option<String>) -> Self {
        Difference { what, name, from, to }
    }
}

impl Inventory {
    pub(super) fn of(state: &Response) -> Self {
        let mut all = BTreeMap::new();
        let quotas = state.get_quota.iter().flat_map(|answer| &answer.status.configs);
        all.extend(quotas.map(|quota| (("quota", quota.role.clone()), quota_text(quota))));
        let weights = state.get_weights.iter().flat_map(|answer| &answer.weight_infos);
        all.extend(weights.map(|weight| {
            let role = weight.role.clone().unwrap_or_default();
            (("weight", role), weight.weight.to_string())
        }));
        let windows = state
            .get_maintenance_schedule
            .iter()
            .flat_map(|answer| &answer.schedule.windows);
        let status = state.get_maintenance_status.as_ref().map(|answer| &answer.status);
        let down = status.map_or(&[][..], |status| &status.down_machines);
        for window in windows {
            let start = window.unavailability.start.nanoseconds / 1_000_000_000;
            let length = window.unavailability.duration.as_ref();
            let length = length.map_or("without end".to_owned(), |length| {
                format!("for {} s", length.nanoseconds / 1_000_000_000)
            });
            all.extend(window.machine_ids.iter().map(|machine| {
                let name = [machine.hostname(), machine.ip()].join(" ");
                let state = if down.contains(machine) { ", down" } else { "" };
                (
                    ("maintenance", name.trim().to_owned()),
                    format!("from {start} {length}{state}"),
                )
            }));
        }
        all.extend(super::local_region(state).map(|region| (("region", "local".to_owned()), region.to_owned())));
        if let Some(agents) = &state.get_agents {
            all.extend(agents.agents.iter().map(|agent| {
                let id = agent.agent_info.id.as_ref().map(|id| id.value.clone());
                (("agent", id.unwrap_or_default()), agent_text(agent))
            }));
            all.extend(agents.recovered_agents.iter().map(|info| {
                let id = info.id.as_ref().map(|id| id.value.clone());
                (
                    ("agent", id.unwrap_or_default()),
                    format!("{}, not here yet", info.hostname),
                )
            }));
        }
        Inventory(all)
    }

    /// In the order of what and name.
    pub(super) fn differences(&self, other: &Inventory) -> Vec<Difference> {
        let all: BTreeSet<_> = self.0.keys().chain(other.0.keys()).collect();
        let difference = |key: &(&'static str, String)| {
            let (from, to) = (self.0.get(key).cloned(), other.0.get(key).cloned());
            (from != to).then(|| Difference {
                what: key.0,
                name: key.1.clone(),
                from,
                to,
            })
        };
        all.into_iter().filter_map(difference).collect()
    }
}

fn quota_text(quota: &QuotaConfig) -> String {
    let amounts = |amounts: &BTreeMap<String, Scalar>| {
        let amounts = amounts.iter().filter(|(_, amount)| amount.value != 0.0);
        let texts: Vec<String> = amounts
            .map(|(name, amount)| format!("{name}:{}", amount.value))
            .collect();
        if texts.is_empty() {
            "nothing".to_owned()
        } else {
            texts.join(";")
        }
    };
    let limits = if quota.limits.is_empty() {
        "anything".to_owned()
    } else {
        // A limit of zero is a limit.
        let limits = quota
            .limits
            .iter()
            .map(|(name, limit)| format!("{name}:{}", limit.value));
        limits.collect::<Vec<_>>().join(";")
    };
    format!("at least {}, at most {limits}", amounts(&quota.guarantees))
}

/// Host, what is reserved or a volume on it, and whether it is in use. Amounts that nobody can read are told as they are.
fn agent_text(agent: &Agent) -> String {
    let host = &agent.agent_info.hostname;
    let use_of_it = if agent.deactivated() { ", deactivated" } else { "" };
    let reserved = Resources::from_proto(&agent.total_resources).map(|total| {
        total.filter(|entry| entry.kind().is_dynamically_reserved() || entry.kind().is_persistent_volume())
    });
    match reserved {
        Ok(reserved) if reserved.is_empty() => format!("{host}{use_of_it}"),
        Ok(reserved) => format!("{host}, {reserved}{use_of_it}"),
        Err(error) => format!("{host}, {error}"),
    }
}

/// The differences for people.
pub(super) fn lines(differences: &[Difference]) -> Vec<String> {
    if differences.is_empty() {
        return vec!["no differences".to_owned()];
    }
    let head = ["what", "name", "from", "to"].map(str::to_owned).to_vec();
    let text = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    let rows = differences.iter().map(|difference| {
        vec![
            difference.what.to_owned(),
            difference.name.clone(),
            text(&difference.from),
            text(&difference.to),
        ]
    });
    table(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inventory(text: &str) -> Inventory {
        Inventory::of(&proto::json::from_slice(text.as_bytes(), "Response").unwrap())
    }

    #[test]
    fn only_what_differs_is_shown() {
        let old = inventory(
            r#"{"get_quota": {"status": {"configs": [{"role": "web", "limits": {"cpus": {"value": 3.0}}}]}},
                "get_weights": {"weight_infos": [{"role": "web", "weight": 2.0}]},
                "get_maintenance_schedule": {"schedule": {"windows": [{"machine_ids": [{"hostname": "host2"}],
                    "unavailability": {"start": {"nanoseconds": 5000000000}, "duration": {"nanoseconds": 60000000000}}}]}},
                "get_maintenance_status": {"status": {"down_machines": [{"hostname": "host2"}]}},
                "get_agents": {"agents": [{"agent_info": {"hostname": "host1", "id": {"value": "old-S0"}},
                    "active": true, "version": "1.11.0", "total_resources": [{"name": "disk", "type": "SCALAR",
                    "scalar": {"value": 5.0}, "reservations": [{"type": "DYNAMIC", "role": "web"}]}]}]}}"#,
        );
        let new = inventory(
            r#"{"get_weights": {"weight_infos": [{"role": "web", "weight": 2.0}]},
                "get_agents": {"recovered_agents": [{"hostname": "host1", "id": {"value": "old-S0"}}]}}"#,
        );
        assert!(old.differences(&old).is_empty());
        assert_eq!(
            lines(&old.differences(&new)),
            [
                "what         name    from                                          to",
                "agent        old-S0  host1, disk(reservations: [(DYNAMIC,web)]):5  host1, not here yet",
                "maintenance  host2   from 5 for 60 s, down                         -",
                "quota        web     at least nothing, at most cpus:3              -",
            ]
        );
        assert_eq!(lines(&[]), ["no differences"]);
    }
}

//! From the flags of all voters to the replicated settings: the local region and the sizes of the histories.
//!
//! The result is a function of the voters' flags and of the settings in force, never of who leads. While a voter is silent or
//! the voters disagree, nothing changes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use master_core::Registry;
use master_core::command::UpdateSettings;
use master_core::registry::{ClusterSettings, HistoryLimits, LocalDomain};
use master_core::version::FLOOR;
use proto::v1::{DomainInfo, domain_info};
use replicated_log::ProposeError;
use seams::Peek;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::raising::{POLL_INTERVAL, SILENT_MEMBER_TIMEOUT};
use crate::actor::Context;
use crate::config::MasterConfig;

/// What a member tells the leader, as JSON. Later releases may add fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Description {
    /// Region and zone.
    location: Option<(String, String)>,
    local_region: Option<String>,
    limits: HistoryLimits,
    flags: BTreeMap<String, String>,
    /// A summary of the file.
    whitelist: Option<String>,
    /// A summary of the file, with its hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    initial_state: Option<String>,
    /// The `host:port` of a relay that has the ZooKeeper store without `--zk_store`.
    #[serde(skip_serializing_if = "Option::is_none")]
    store_relay: Option<String>,
}

impl Description {
    pub(crate) fn of(config: &MasterConfig) -> Self {
        let flags = config.common_flags().into_iter();
        Description {
            location: config.location().map(|(region, zone)| (region.into(), zone.into())),
            local_region: config.local_region.clone(),
            limits: config.limits,
            initial_state: config.initial_state.as_ref().map(ToString::to_string),
            whitelist: None,
            store_relay: config.has_relay_store().then(|| config.client_address()).flatten(),
            flags: flags.map(|(name, value)| (name.to_owned(), value)).collect(),
        }
    }

    pub(crate) fn with_whitelist(self, summary: String) -> Self {
        Description {
            whitelist: Some(summary),
            ..self
        }
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

/// The voters that have answered this leader, by node id, and the number of all voters.
fn voters(context: &Context) -> (BTreeMap<u64, Description>, usize) {
    let voters = context.log.status().peek().voters.clone();
    let answers = context.log.descriptions().into_iter();
    let answers = answers.filter(|(node_id, _)| voters.contains_key(node_id));
    let read = |(node_id, text): (u64, String)| Some((node_id, serde_json::from_str(&text).ok()?));
    (answers.filter_map(read).collect(), voters.len())
}

/// A responding member that serves the ZooKeeper store to its own host; `None` unless this master leads.
pub(crate) fn store_relay(context: &Context) -> Option<String> {
    let mut descriptions = context.log.descriptions().into_values();
    descriptions.find_map(|text| serde_json::from_str::<Description>(&text).ok()?.store_relay)
}

/// The `--initial_state` of each voter that has one; empty unless this master leads.
pub(super) fn initial_states(context: &Context) -> BTreeMap<u64, String> {
    let voters = voters(context).0.into_iter();
    voters.filter_map(|(id, it)| Some((id, it.initial_state?))).collect()
}

fn all_voters(context: &Context) -> Option<Vec<Description>> {
    let (answers, count) = voters(context);
    (answers.len() == count).then(|| answers.into_values().collect())
}

/// The value that all have.
fn unanimous<T: PartialEq>(mut values: impl Iterator<Item = T>) -> Option<T> {
    let first = values.next()?;
    values.all(|other| other == first).then_some(first)
}

/// `voters` are ordered by node id.
fn agreed(mut settings: ClusterSettings, voters: &[Description]) -> ClusterSettings {
    settings.limits = unanimous(voters.iter().map(|it| it.limits)).unwrap_or(settings.limits);
    settings.local_domain = local_domain(settings.local_domain, voters);
    settings
}

fn local_domain(current: Option<LocalDomain>, voters: &[Description]) -> Option<LocalDomain> {
    let locations = Vec::from_iter(voters.iter().filter_map(|voter| voter.location.as_ref()));
    let inside = |region: &str| Vec::from_iter(locations.iter().filter(|it| it.0 == region));
    let region = match unanimous(voters.iter().map(|voter| voter.local_region.as_deref())) {
        Some(Some(chosen)) => chosen,
        Some(None) if locations.is_empty() => return current.filter(|current| current.is_imported),
        // Replacing a master must not move it either, so it stays while it has a voter.
        Some(None)
            if locations.len() == voters.len() && current.as_ref().is_none_or(|it| inside(&it.region).is_empty()) =>
        {
            &locations.iter().min_by_key(|it| Reverse(inside(&it.0).len()))?.0
        }
        _ => return current,
    };
    let zone = inside(region).first().map_or("", |it| &it.1);
    let unchanged = current.filter(|current| current.region == region);
    unchanged.or_else(|| Some(LocalDomain::new(region, zone, false)))
}

fn entry(context: &Context, settings: ClusterSettings) -> bytes::Bytes {
    tracing::info!(?settings, "changing the cluster's settings");
    context.log_entry(UpdateSettings { settings })
}

/// Called on the leader after each survey, so a proposal that fails is repeated.
pub(crate) fn consider(context: &Arc<Context>) {
    let published = context.published.load();
    let Some(voters) = all_voters(context).filter(|_| published.registry.version() >= FLOOR) else {
        return;
    };
    let current = published.registry.settings();
    let wanted = agreed(current.clone(), &voters);
    if wanted != current {
        super::raising::propose_entry(context, "UpdateSettings", entry(context, wanted));
    }
}

/// Commits the settings of a new cluster before its first offer.
pub(crate) async fn settle_new_cluster(context: &Context, imported: Option<&LocalDomain>) -> Result<(), ProposeError> {
    let config = &context.config;
    let needs_voters =
        config.domain.is_some() || config.local_region.is_some() || config.limits != HistoryLimits::default();
    if imported.is_none() && !needs_voters {
        return Ok(());
    }
    // The cluster may only look new because its log is still being replayed.
    let barrier = context.log.read_barrier().await;
    barrier.map_err(|error| ProposeError::Unavailable {
        reason: error.to_string(),
    })?;
    let published = context.published.load_full();
    let registry = &published.registry;
    if registry.cluster().leader.is_some() {
        return Ok(());
    }
    let deadline = Instant::now() + SILENT_MEMBER_TIMEOUT;
    while needs_voters && all_voters(context).is_none() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let mut settings = registry.settings();
    settings.local_domain = imported.cloned().or(settings.local_domain);
    if let Some(voters) = all_voters(context) {
        settings = agreed(settings, &voters);
    }
    if settings != registry.settings() {
        context.log.propose(entry(context, settings)).await?;
    }
    Ok(())
}

/// The domain in this master's `MasterInfo`. Frameworks take its region for the local one, so it is that on every master.
pub(crate) fn reported_domain(config: &MasterConfig, registry: &Registry) -> Option<DomainInfo> {
    use domain_info::{FaultDomain, fault_domain};
    let local = registry.local_domain()?;
    let own = config.location().filter(|(region, _)| *region == local.region);
    let fault_domain = FaultDomain {
        region: fault_domain::RegionInfo {
            name: local.region.clone(),
        },
        zone: fault_domain::ZoneInfo {
            name: own.map_or(&*local.zone, |(_, zone)| zone).to_owned(),
        },
    };
    Some(DomainInfo {
        fault_domain: Some(fault_domain),
    })
}

/// The region and the zone of each voter that has a domain; empty unless this master leads.
pub(crate) fn locations(context: &Context) -> impl Iterator<Item = (u64, (String, String))> + use<> {
    let voters = voters(context).0.into_iter();
    voters.filter_map(|(node_id, voter)| Some((node_id, voter.location?)))
}

/// For `mesoraft status`; empty unless this master leads.
pub(crate) fn warnings(context: &Context) -> Vec<String> {
    differences(&voters(context).0)
}

/// Likewise.
pub(crate) fn zone_warning(context: &Context) -> Option<String> {
    let (answers, count) = voters(context);
    crowded_zone(&answers, count)
}

fn node_list<'a>(nodes: impl IntoIterator<Item = &'a u64>) -> String {
    let ids = Vec::from_iter(nodes.into_iter().map(u64::to_string));
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

fn difference<'a>(name: &str, values: impl Iterator<Item = (u64, Option<&'a String>)>) -> Option<String> {
    let mut by_value: BTreeMap<Option<&String>, Vec<u64>> = BTreeMap::new();
    for (node_id, value) in values {
        by_value.entry(value).or_default().push(node_id);
    }
    let values = by_value.iter().map(|(value, nodes)| {
        let value = value.map_or("not set".to_owned(), |value| format!("'{value}'"));
        format!("{value} on {}", node_list(nodes))
    });
    (by_value.len() > 1).then(|| {
        format!(
            "--{name} differs between the masters: {}",
            Vec::from_iter(values).join("; ")
        )
    })
}

fn differences(voters: &BTreeMap<u64, Description>) -> Vec<String> {
    let names = BTreeSet::from_iter(voters.values().flat_map(|voter| voter.flags.keys()));
    let of_flag = |name: &String| difference(name, voters.iter().map(|(id, it)| (*id, it.flags.get(name))));
    let mut warnings = Vec::from_iter(names.into_iter().filter_map(of_flag));
    let whitelists = voters.iter().map(|(id, it)| (*id, it.whitelist.as_ref()));
    warnings.extend(difference("whitelist", whitelists.filter(|(_, it)| it.is_some())));
    let without = Vec::from_iter(voters.iter().filter(|(_, it)| it.location.is_none()).map(|(id, _)| id));
    if !without.is_empty() && without.len() < voters.len() {
        warnings.push(format!(
            "--domain is not set on {}; the local region does not follow the masters' domains until all have one",
            node_list(without)
        ));
    }
    warnings
}

fn crowded_zone(voters: &BTreeMap<u64, Description>, count: usize) -> Option<String> {
    voters.values().find_map(|voter| {
        let location @ (region, zone) = voter.location.as_ref()?;
        let there = Vec::from_iter(
            voters
                .iter()
                .filter(|(_, it)| it.location.as_ref() == Some(location))
                .map(|(id, _)| id),
        );
        (count > 1 && 2 * there.len() > count).then(|| {
            format!(
                "zone '{zone}' of region '{region}' holds {} of {count} voters ({}): the cluster stops if it fails",
                there.len(),
                node_list(there)
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Voters by their regions; `-` has no domain.
    fn voters_in(regions: &str) -> Vec<Description> {
        let voter = |region: char| Description {
            location: (region != '-').then(|| (region.to_string(), "z".to_owned())),
            ..Description::default()
        };
        regions.chars().map(voter).collect()
    }

    #[test]
    fn the_local_region_follows_from_all_voters_and_stays_while_it_has_one() {
        for (current, is_imported, regions, expected) in [
            (None, false, "---", None),
            (None, false, "abb", Some("b")),
            (None, false, "abc", Some("a")),
            (None, false, "a-a", None),
            (Some("a"), false, "abb", Some("a")),
            (Some("a"), false, "cbb", Some("b")),
            (Some("a"), false, "-bb", Some("a")),
            (Some("a"), false, "---", None),
            (Some("a"), true, "---", Some("a")),
            (Some("a"), true, "bbb", Some("b")),
        ] {
            let before = current.map(|region| LocalDomain::new(region, "z", is_imported));
            let after = local_domain(before, &voters_in(regions));
            assert_eq!(after.as_ref().map(|it| &*it.region), expected, "{current:?}, {regions}");
        }
    }

    #[test]
    fn a_flag_takes_effect_once_all_voters_have_it() {
        let mut voters = voters_in("aab");
        for index in 0..3 {
            let settings = agreed(agreed(ClusterSettings::default(), &voters_in("aab")), &voters);
            assert_eq!(settings.local_domain.unwrap().region, "a");
            assert_eq!(settings.limits, HistoryLimits::default());
            voters[index].local_region = Some("b".to_owned());
            voters[index].limits.completed_tasks = 3;
        }
        let settings = agreed(ClusterSettings::default(), &voters);
        assert_eq!(
            (&*settings.local_domain.unwrap().region, settings.limits.completed_tasks),
            ("b", 3)
        );
    }

    #[test]
    fn only_a_majority_in_one_zone_is_reported() {
        let warning = |regions, count| crowded_zone(&(1..).zip(voters_in(regions)).collect(), count);
        assert!(warning("aba", 3).unwrap().contains("2 of 3 voters (nodes 1, 3)"));
        assert_eq!(
            [warning("abc", 3), warning("aab", 5), warning("a", 1)],
            [None, None, None]
        );
    }
}

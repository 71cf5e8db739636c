//! Which offer a pod goes to. Pure: everything it looks at is handed in.
//!
//! A node is left out for one reason, the first that applies ([`Unfit`]); [`explain`] counts them for the pod's condition. Among
//! the others the pod goes where fewest pods of its owner are, then where most is free.

mod affinity;
mod spread;
mod taints;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};

use crate::pod::demand::Wish;
use crate::pool::{Missing, Pool, short};

/// Taint of nodes that are new, or whose condition `Ready` is false.
const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// A pod that runs, or is about to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Placed {
    pub(crate) node: String,
    pub(crate) namespace: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// Uid of what made it.
    pub(crate) owner: Option<String>,
}

/// The cluster around the pod.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Surroundings<'a> {
    /// By name.
    pub(crate) nodes: &'a BTreeMap<String, Arc<Node>>,
    pub(crate) placed: &'a [Placed],
}

/// What there is besides the offers at hand.
#[derive(Clone, Debug, Default)]
pub(crate) struct Elsewhere {
    /// What each node has left.
    pub(crate) free: BTreeMap<String, Pool>,
    /// An agent works whose node is not [settled](is_settled) yet.
    pub(crate) is_growing: bool,
}

/// Why a node cannot take a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unfit {
    /// Its agent is away, or was told to take nothing.
    NotReady,
    Cordoned,
    /// A taint that the pod does not tolerate.
    Tainted(String),
    NodeSelector,
    Affinity,
    AntiAffinity,
    TopologySpread,
    Lacks(Missing),
}

impl std::fmt::Display for Unfit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Unfit::NotReady => write!(f, "not ready"),
            Unfit::Cordoned => write!(f, "cordoned"),
            Unfit::Tainted(taint) => write!(f, "with the taint {taint} that it does not tolerate"),
            Unfit::NodeSelector => write!(f, "without the labels of its node selector or affinity"),
            Unfit::Affinity => write!(f, "not matching its pod affinity"),
            Unfit::AntiAffinity => write!(f, "not matching its pod anti-affinity"),
            Unfit::TopologySpread => write!(f, "not matching its topology spread constraints"),
            Unfit::Lacks(Missing::Amount(name)) => write!(f, "without enough {name}"),
            Unfit::Lacks(Missing::Port(port)) => write!(f, "without the free port {port}"),
            Unfit::Lacks(Missing::Ports) => write!(f, "without enough free ports"),
        }
    }
}

/// Whether a node may take the pod, amounts aside.
pub(crate) fn admits(pod: &Pod, name: &str, around: Surroundings<'_>) -> Result<(), Unfit> {
    let Some(node) = around.nodes.get(name) else {
        return Err(Unfit::NotReady);
    };
    if !is_ready(node) {
        return Err(Unfit::NotReady);
    }
    taints::tolerated(pod, node)?;
    affinity::wanted_node(pod, node)?;
    spread::apart_and_near(pod, node, around)?;
    spread::evenly(pod, node, around)
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions
        .into_iter()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Whether the API server knows of a node all that makes it take pods, if its agent works. A new node is there first, then it is
/// ready, and last the control plane removes the taint that it had put on it.
pub(crate) fn is_settled(node: Option<&Arc<Node>>) -> bool {
    node.is_some_and(|node| {
        let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        is_ready(node) && !taints.into_iter().any(|taint| taint.key == NOT_READY)
    })
}

/// The best of the nodes whose offers hold what the pod takes: `offers` are names with what is left of them.
pub(crate) fn choose<'a>(
    pod: &Pod,
    wish: &Wish,
    offers: impl Iterator<Item = (&'a str, &'a Pool)>,
    around: Surroundings<'_>,
) -> Option<&'a str> {
    let siblings = siblings(pod, around.placed);
    let fitting = offers.filter(|(name, pool)| pool.lacks(wish).is_none() && admits(pod, name, around).is_ok());
    let rank = |(name, pool): &(&str, &Pool)| {
        // In thousandths, so that it can be compared.
        let free = (pool.amount("cpus") * 1000.0) as i64;
        (
            siblings.get(name).copied().unwrap_or(0),
            std::cmp::Reverse(free),
            (*name).to_owned(),
        )
    };
    fitting.min_by_key(rank).map(|(name, _)| name)
}

/// Pods with the same owner on each node.
fn siblings<'a>(pod: &Pod, placed: &'a [Placed]) -> BTreeMap<&'a str, usize> {
    let owner = owner(pod);
    let mut counts = BTreeMap::new();
    for placed in placed.iter().filter(|placed| owner.is_some() && placed.owner == owner) {
        *counts.entry(placed.node.as_str()).or_default() += 1;
    }
    counts
}

/// Whether another node that has room holds fewer pods of the same owner than the chosen one, or will in a moment.
pub(crate) fn is_better_elsewhere(
    pod: &Pod,
    wish: &Wish,
    chosen: &str,
    elsewhere: &Elsewhere,
    around: Surroundings<'_>,
) -> bool {
    let siblings = siblings(pod, around.placed);
    let count = |name: &str| siblings.get(name).copied().unwrap_or(0);
    let here = count(chosen);
    let has_fewer = |(name, pool): (&String, &Pool)| {
        count(name) < here && pool.lacks(wish).is_none() && admits(pod, name, around).is_ok()
    };
    here > 0 && (elsewhere.is_growing || elsewhere.free.iter().any(has_fewer))
}

/// Why no node takes the pod, for its condition: `0/5 agents fit: 2 cordoned, 3 without enough cpus (2.5 requested, 1 free at most)`.
pub(crate) fn explain(pod: &Pod, wish: &Wish, free: &BTreeMap<String, Pool>, around: Surroundings<'_>) -> String {
    if around.nodes.is_empty() {
        return "there are no agents".to_owned();
    }
    let mut counts: BTreeMap<Unfit, usize> = BTreeMap::new();
    let mut fitting = 0;
    for name in around.nodes.keys() {
        let lacks = || match free.get(name) {
            Some(pool) => pool.lacks(wish).map_or(Ok(()), |what| Err(Unfit::Lacks(what))),
            None => Err(Unfit::NotReady),
        };
        match admits(pod, name, around).and_then(|()| lacks()) {
            Ok(()) => fitting += 1,
            Err(unfit) => *counts.entry(unfit).or_default() += 1,
        }
    }
    let wanted = |name: &str| {
        wish.amounts
            .amounts()
            .find(|(it, _)| *it == name)
            .map_or(0.0, |(_, amount)| amount)
    };
    let most = |name: &str| free.values().map(|pool| pool.amount(name)).fold(0.0, f64::max);
    let reasons = counts.iter().map(|(unfit, count)| match unfit {
        Unfit::Lacks(Missing::Amount(name)) => format!(
            "{count} {unfit} ({} requested, {} free at most)",
            short(wanted(name)),
            short(most(name))
        ),
        _ => format!("{count} {unfit}"),
    });
    let reasons: Vec<String> = reasons.collect();
    let all = around.nodes.len();
    match (fitting, reasons.is_empty()) {
        (0, _) => format!("0/{all} agents fit: {}", reasons.join(", ")),
        (_, true) => format!("{fitting}/{all} agents fit; waiting for their offers"),
        (_, false) => format!(
            "{fitting}/{all} agents fit; waiting for their offers. Others: {}",
            reasons.join(", ")
        ),
    }
}

/// The uid of what made the pod.
pub(crate) fn owner(pod: &Pod) -> Option<String> {
    let owners = pod.metadata.owner_references.as_ref()?;
    let controller = owners.iter().find(|owner| owner.controller == Some(true));
    controller.or(owners.first()).map(|owner| owner.uid.clone())
}

#[cfg(test)]
mod tests;

//! The admission policy that keeps Services off the ports of the cluster's hosts.
//!
//! The ports are a part of its text. With a `paramKind`, every aggregated API server would watch that kind, and one that may
//! not list Nodes would never become ready.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::load_balancers::Entrance;

/// In place of the ports of a host that is not a node.
const NO_NODE: &str = "*";
const ALL_PORTS: &str = "1-65535";
/// A part ends after so many bytes, and no node has more. CEL limits an expression to 100,000 characters.
const PART_BYTES: usize = 40_000;
/// etcd limits an object to 1.5 MiB.
const TOTAL_BYTES_MAX: usize = 800_000;

/// The policy and its binding. All ports count as taken on a node whose list does not fit.
pub(crate) fn objects(nodes: &[Entrance], other_hosts: &BTreeSet<String>) -> Result<Vec<Value>> {
    let mut hosts = BTreeMap::<&str, Vec<&str>>::new();
    for node in nodes {
        hosts.entry(&node.address).or_default().push(&node.taken);
    }
    hosts.extend(other_hosts.iter().map(|it| (it.as_str(), vec![NO_NODE])));
    let (mut parts, mut total) = (BTreeMap::<usize, Vec<String>>::new(), 0);
    for (address, ports) in hosts {
        // The nodes write these texts. A JSON string is also one of CEL.
        let entry = |ports: &str| format!("{}: {}", json!(address), json!(ports));
        let whole = Some(entry(&ports.join(",")));
        let fitting = whole.filter(|it| it.len() <= PART_BYTES && total + it.len() <= TOTAL_BYTES_MAX);
        let entry = fitting.unwrap_or_else(|| entry(ALL_PORTS));
        let part = parts.entry(total / PART_BYTES).or_default();
        total += entry.len() + ", ".len();
        part.push(entry);
    }
    let variable = |name: String, expression: String| json!({"name": name, "expression": expression});
    let names = Vec::from_iter(parts.keys().map(|number| format!("variables.part{number}")));
    let parts = parts
        .iter()
        .map(|(number, entries)| variable(format!("part{number}"), format!("{{{}}}", entries.join(", "))));
    let all = variable("hosts".to_owned(), format!("[{}]", names.join(", ")));
    let mut objects = serde_saphyr::from_multiple::<Value>(include_str!("taken-ports.yaml"))?;
    let variables = objects[0]["spec"]["variables"].as_array_mut();
    variables
        .context("the policy has no variables")?
        .splice(0..0, parts.chain([all]));
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hosts of the policy for nodes with these ports, and its size.
    fn hosts(ports: impl IntoIterator<Item = String>) -> (BTreeMap<String, String>, usize) {
        let node = |(number, taken)| Entrance {
            name: String::new(),
            address: format!("10.0.{}.{}", number / 250, number % 250),
            taken,
            is_ready: true,
            is_excluded: false,
        };
        let nodes = Vec::from_iter(ports.into_iter().enumerate().map(node));
        let policy = &objects(&nodes, &["10.0.0.9".to_owned()].into()).unwrap()[0];
        assert!(policy["spec"]["paramKind"].is_null());
        let mut hosts = BTreeMap::new();
        for variable in policy["spec"]["variables"].as_array().unwrap() {
            let expression = variable["expression"].as_str().unwrap();
            assert!(expression.len() < 100_000);
            if variable["name"].as_str().unwrap().starts_with("part") {
                hosts.append(&mut serde_json::from_str(expression).unwrap());
            }
        }
        (hosts, policy.to_string().len())
    }

    #[test]
    fn what_a_node_reports_stays_text() {
        let (hosts, _) = hosts(["\"} + {'".to_owned(), "1/TCP,".repeat(10_000)]);
        assert_eq!(Vec::from_iter(hosts.values()), ["\"} + {'", ALL_PORTS, NO_NODE]);
    }

    #[test]
    fn five_thousand_busy_nodes_fit() {
        let (hosts, bytes) = hosts(vec!["10250/TCP,".repeat(100); 5_000]);
        assert_eq!((hosts.len(), hosts["10.0.0.0"].len()), (5_000, 1_000));
        assert!(bytes < 1_200_000, "{bytes}");
    }
}

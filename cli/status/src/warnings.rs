//! What masters say of their open ports, agents, quotas and backups, and releases up to 0.2.0 of their certificates. The verdict does not depend on it.

use std::collections::BTreeMap;

use super::replica::Replica;

/// Each warning once, with the masters that give it.
pub(super) fn notes(replicas: &[Replica]) -> Vec<String> {
    let mut masters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for replica in replicas {
        let certificates = replica.health.iter().flat_map(|health| &health.certificates);
        let assessed: Vec<&String> = certificates.flat_map(|port| port.messages()).collect();
        for warning in replica.warnings.iter().filter(|warning| !assessed.contains(warning)) {
            masters.entry(warning).or_default().push(&replica.address);
        }
    }
    masters
        .iter()
        .map(|(warning, masters)| format!("warning: {}: {warning}", masters.join(", ")))
        .collect()
}

//! What masters say of their open ports and their certificates. The verdict does not depend on it.

use std::collections::BTreeMap;

use super::replica::Replica;

/// Each warning once, with the masters that give it.
pub(super) fn notes(replicas: &[Replica]) -> Vec<String> {
    let mut masters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for replica in replicas {
        for warning in &replica.warnings {
            masters.entry(warning).or_default().push(&replica.address);
        }
    }
    masters
        .iter()
        .map(|(warning, masters)| format!("warning: {}: {warning}", masters.join(", ")))
        .collect()
}

//! The findings as `status` prints them below its table: each text names its masters by the addresses that were asked.

use std::collections::BTreeMap;

use master_server::health::{Finding, FindingKind, Member};
use replicated_log::Repair;

use super::replica::Replica;

/// The texts, with a reference after each group of one entry.
pub(super) fn with_references(findings: &[Finding]) -> Vec<String> {
    let group = |group: &[Finding]| {
        let reference = group[0].kind.runbook().map(|entry| format!("  see {entry}"));
        Vec::from_iter(group.iter().map(|it| it.text.clone()).chain(reference))
    };
    findings
        .chunk_by(|one, next| one.kind.topic() == next.kind.topic())
        .flat_map(group)
        .collect()
}

pub(super) fn reworded(finding: &Finding, text: String) -> Finding {
    let mut finding = finding.clone();
    finding.text = text;
    finding
}

/// What masters report by themselves, with their names. `relayed` has the members that were not asked.
pub(super) fn reported(replicas: &[Replica], relayed: &[Member]) -> Vec<(String, Finding)> {
    let row = |node_id| replicas.iter().find(|replica| replica.node_id == node_id);
    let asked = replicas.iter().map(|it| (it.address.clone(), &it.findings));
    let others = relayed.iter().filter_map(|member| match row(member.node_id) {
        Some(row) if row.state_hash.is_some() => None,
        Some(row) => Some((row.address.clone(), &member.findings)),
        None => Some((format!("node {}", member.node_id), &member.findings)),
    });
    let named = |(name, findings): (String, &Vec<Finding>)| {
        Vec::from_iter(findings.iter().map(|it| (name.clone(), it.clone())))
    };
    asked.chain(others).flat_map(named).collect()
}

/// The errors of this command's requests, and what masters report as degrading, in the order of the table.
pub(super) fn problems(replicas: &[Replica], reported: &[(String, Finding)]) -> Vec<Finding> {
    let errors = (replicas.iter().enumerate()).filter_map(|(row, replica)| Some((row, error(replica)?)));
    let degrading = reported.iter().filter(|(_, it)| it.degrades).filter_map(|(name, it)| {
        let row = replicas.iter().position(|replica| replica.address == *name);
        let is_removed = row.is_some_and(|row| replicas[row].role == "removed");
        let finding = match it.node_id {
            Some(_) => reworded(it, format!("master {name}: {}", it.text)),
            None => it.clone(),
        };
        (!is_removed).then_some((row.unwrap_or(usize::MAX), finding))
    });
    let mut problems = Vec::from_iter(errors.chain(degrading));
    problems.sort_by_key(|(row, _)| *row);
    problems.into_iter().map(|(_, finding)| finding).collect()
}

fn error(replica: &Replica) -> Option<Finding> {
    let error = replica.error.as_ref()?;
    let (topic, verb) = match replica.role.as_str() {
        "absent" if error.contains(Repair::PREFIX) => (FindingKind::Damaged, "does not respond"),
        "absent" => (FindingKind::Down, "does not respond"),
        _ if replica.refuses() => (FindingKind::Incomplete, "denies access"),
        _ if replica.disk_full => (FindingKind::DiskFull, "is not participating"),
        _ => (FindingKind::Down, "is not participating"),
    };
    let mut finding = Finding::problem(topic, format!("master {} {verb}: {error}", replica.address));
    finding.node_id = Some(replica.node_id).filter(|id| *id > 0);
    Some(finding)
}

/// Each warning once, with the masters that give it.
pub(super) fn warnings(reported: &[(String, Finding)]) -> Vec<Finding> {
    let mut by_text: BTreeMap<&str, (Vec<&str>, Finding)> = BTreeMap::new();
    for (name, warning) in reported.iter().filter(|(_, it)| !it.degrades) {
        let (names, merged) = by_text.entry(&warning.text).or_insert((Vec::new(), warning.clone()));
        names.extend(warning.node_id.map(|_| name.as_str()));
        merged.node_id = merged.node_id.filter(|_| names.len() == 1);
    }
    let line = |(names, it): (Vec<&str>, Finding)| match names[..] {
        [] => reworded(&it, format!("warning: {}", it.text)),
        _ => reworded(&it, format!("warning: {}: {}", names.join(", "), it.text)),
    };
    by_text.into_values().map(line).collect()
}

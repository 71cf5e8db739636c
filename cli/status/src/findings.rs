//! The lines that `status` prints below its table, each with the entry of the manual that explains it.

use std::collections::BTreeMap;

use master_server::health::Topic;
use replicated_log::Repair;

use super::replica::Replica;

#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) text: String,
    /// `None` for a warning of a master up to release 0.5.0.
    pub(super) anchor: Option<String>,
}

impl Line {
    pub(super) fn new(topic: Topic, text: String) -> Line {
        let anchor = Some(topic.anchor().to_owned());
        Line { text, anchor }
    }
}

/// The texts, with a reference after each group of one entry.
pub(super) fn with_references(lines: &[Line]) -> Vec<String> {
    let group = |group: &[Line]| {
        let reference = (group[0].anchor.as_ref()).map(|anchor| format!("  see {}#{anchor}", Topic::PAGE));
        Vec::from_iter(group.iter().map(|line| line.text.clone()).chain(reference))
    };
    lines
        .chunk_by(|one, next| one.anchor == next.anchor)
        .flat_map(group)
        .collect()
}

/// What only this command can see: the errors of its requests, and the masters' notices.
pub(super) fn reported(replicas: &[Replica]) -> Vec<Line> {
    let mut lines = Vec::new();
    for replica in replicas {
        let name = &replica.address;
        lines.extend(replica.error.as_ref().map(|error| {
            let (topic, verb) = match replica.role.as_str() {
                "absent" if error.contains(Repair::PREFIX) => (Topic::Damaged, "does not respond"),
                "absent" => (Topic::MasterDown, "does not respond"),
                _ if replica.refuses() => (Topic::Incomplete, "denies access"),
                _ if replica.disk_full => (Topic::DiskFull, "is not participating"),
                _ => (Topic::MasterDown, "is not participating"),
            };
            Line::new(topic, format!("master {name} {verb}: {error}"))
        }));
        if replica.role != "removed" {
            let line = |notice: &String| Line::new(topic_of(notice), format!("master {name}: {notice}"));
            lines.extend(replica.notices.iter().map(line));
        }
    }
    lines
}

/// Notices are plain text in every release. The rest are about a cluster without a leader, or its bootstrap.
fn topic_of(notice: &str) -> Topic {
    let phrases = [
        ("the members have different settings", Topic::SettingsDiffer),
        ("the restore is incomplete", Topic::IncompleteRestore),
        ("the restore or import is incomplete", Topic::IncompleteRestore),
        ("was removed from cluster", Topic::Removed),
        ("not following the leader", Topic::Links),
        ("this replica advertises", Topic::Moved),
    ];
    let found = phrases.into_iter().find(|(phrase, _)| notice.contains(phrase));
    found.map_or(Topic::NoLeader, |(_, topic)| topic)
}

/// Each warning once, with the masters that give it. Releases up to 0.2.0 report their certificates in this way too.
pub(super) fn warnings(replicas: &[Replica]) -> Vec<Line> {
    let mut masters: BTreeMap<&str, (Vec<&str>, Option<&String>)> = BTreeMap::new();
    for replica in replicas {
        let certificates = replica.health.iter().flat_map(|health| &health.certificates);
        let assessed: Vec<&String> = certificates.flat_map(|port| port.messages()).collect();
        for (index, warning) in replica.warnings.iter().enumerate() {
            if !assessed.contains(&warning) {
                let (addresses, anchor) = masters.entry(warning).or_default();
                addresses.push(&replica.address);
                *anchor = anchor.or(replica.warning_topics.get(index));
            }
        }
    }
    let line = |(warning, (addresses, anchor)): (&str, (Vec<&str>, Option<&String>))| Line {
        text: format!("warning: {}: {warning}", addresses.join(", ")),
        anchor: anchor.cloned(),
    };
    masters.into_iter().map(line).collect()
}

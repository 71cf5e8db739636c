//! Findings as releases up to 0.6.0 write and read them: lists of texts in `/raft/status`.

use serde::{Deserialize, Serialize};

use super::{Finding, Report, Topic};

/// The phrases by which the notices of those releases are told apart. The rest are about a cluster without a leader.
const NOTICES: [(&str, Topic); 4] = [
    ("the members have different settings", Topic::SettingsDiffer),
    ("was removed from cluster", Topic::Removed),
    ("not following the leader", Topic::Links),
    ("this replica advertises", Topic::Moved),
];

/// The fields of `/raft/status` with what a master of any release reports by itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Reported {
    /// The texts of the findings that degrade the cluster.
    pub notices: Vec<String>,
    /// The texts of the others.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The anchor of each warning's topic, from release 0.6.0 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warning_topics: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    findings: Option<Vec<Finding>>,
}

impl Reported {
    /// The texts of a master's `own` findings, beside the `list` that readers of this release use.
    pub(crate) fn new(own: &[Finding], list: Vec<Finding>) -> Reported {
        let (notices, warnings): (Vec<_>, Vec<_>) = own.iter().partition(|it| it.degrades);
        let texts = |findings: &[&Finding]| findings.iter().map(|it| it.text.clone()).collect();
        Reported {
            notices: texts(&notices),
            warnings: texts(&warnings),
            warning_topics: warnings.iter().map(|it| it.topic.anchor().to_owned()).collect(),
            findings: Some(list),
        }
    }

    /// The findings of the master with this node id and this `health`.
    pub fn findings(&self, node_id: u64, health: Option<&Report>) -> Vec<Finding> {
        if let Some(findings) = &self.findings {
            return findings.clone();
        }
        let notices = self.notices.iter().map(|text| {
            let known = NOTICES.into_iter().find(|(phrase, _)| text.contains(phrase));
            Finding::problem(known.map_or(Topic::NoLeader, |(_, topic)| topic), text.clone())
        });
        let warnings = self.warnings.iter().enumerate().map(|(index, text)| {
            let anchor = self.warning_topics.get(index);
            Finding::warning(anchor.map_or(Topic::Unknown, |it| Topic::of_anchor(it)), text.clone())
        });
        let node_id = Some(node_id);
        let all = notices.chain(warnings).map(|it| Finding { node_id, ..it });
        all.filter(|it| !health.is_some_and(|health| health.repeats(it)))
            .collect()
    }
}

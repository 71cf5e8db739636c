//! The one value by which a fault reaches `mesoraft status`, the web UI, `/raft/status` and the metrics.

use serde::{Deserialize, Serialize};

use super::{Kind, Topic};

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Json", into = "Json")]
#[non_exhaustive]
pub struct Finding {
    /// The rule of the verdict that has found it.
    pub kind: Kind,
    /// The member that has it; `None` for the cluster as a whole.
    pub node_id: Option<u64>,
    /// Whether the cluster is degraded by it. Otherwise it is a warning.
    pub degrades: bool,
    /// For people: in lower case, without a full stop.
    pub text: String,
    /// Its entry in the runbook.
    pub topic: Topic,
}

impl Finding {
    /// A finding that degrades the cluster.
    pub fn problem(topic: Topic, text: String) -> Finding {
        Finding {
            kind: Kind::Reported,
            node_id: None,
            degrades: true,
            text,
            topic,
        }
    }

    /// A finding that does not.
    pub fn warning(topic: Topic, text: String) -> Finding {
        Finding {
            degrades: false,
            ..Finding::problem(topic, text)
        }
    }

    pub(super) fn assessed(kind: Kind, node_id: Option<u64>, degrades: bool, text: String) -> Finding {
        Finding {
            kind,
            node_id,
            degrades,
            text,
            topic: kind.into(),
        }
    }
}

/// Fields may be added, never renamed or removed. Words are strings, because later releases may know more of them.
#[derive(Serialize, Deserialize)]
struct Json {
    topic: String,
    severity: String,
    node_id: Option<u64>,
    text: String,
    runbook: Option<String>,
}

const WARNING: &str = "warning";

impl From<Finding> for Json {
    fn from(finding: Finding) -> Json {
        Json {
            topic: finding.topic.anchor().to_owned(),
            severity: if finding.degrades { "degraded" } else { WARNING }.to_owned(),
            node_id: finding.node_id,
            text: finding.text,
            runbook: finding.topic.runbook(),
        }
    }
}

impl From<Json> for Finding {
    fn from(json: Json) -> Finding {
        Finding {
            node_id: json.node_id,
            degrades: json.severity != WARNING,
            ..Finding::problem(Topic::of_anchor(&json.topic), json.text)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_finding_survives_its_json() {
        let finding = Finding::warning(Topic::Backup, "it failed".to_owned());
        let json = json!({
            "topic": "backups-fail", "severity": "warning", "node_id": null, "text": "it failed",
            "runbook": "docs/operating/troubleshooting.md#backups-fail",
        });
        assert_eq!(json!(finding), json);
        assert_eq!(from_value::<Finding>(json).unwrap(), finding);
    }

    #[test]
    fn a_finding_of_a_later_release_is_kept() {
        let json = json!({"topic": "new", "severity": "grave", "text": "it failed", "more": 1});
        let expected = Finding::problem(Topic::Unknown, "it failed".to_owned());
        assert_eq!(from_value::<Finding>(json).unwrap(), expected);
    }
}

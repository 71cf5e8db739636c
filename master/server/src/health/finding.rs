//! The one value by which a fault reaches `mesoraft status`, the web UI, `/raft/status` and the metrics.

use serde::{Deserialize, Serialize};

use super::{Certificates, FindingKind, Report};

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Json", into = "Json")]
pub struct Finding {
    /// What it is about.
    pub kind: FindingKind,
    /// The member that has it; `None` for the cluster as a whole.
    pub node_id: Option<u64>,
    /// Whether the cluster is degraded by it. Otherwise it is a warning.
    pub degrades: bool,
    /// For people: in lower case, without a full stop.
    pub text: String,
}

impl Finding {
    /// A finding that degrades the cluster.
    pub fn problem(kind: FindingKind, text: String) -> Finding {
        Finding {
            kind,
            node_id: None,
            degrades: true,
            text,
        }
    }

    /// A finding that does not.
    pub fn warning(kind: FindingKind, text: String) -> Finding {
        Finding {
            degrades: false,
            ..Finding::problem(kind, text)
        }
    }

    pub(super) fn assessed(kind: FindingKind, node_id: Option<u64>, degrades: bool, text: String) -> Finding {
        Finding {
            kind,
            node_id,
            degrades,
            text,
        }
    }
}

/// Fields may be added, never renamed or removed. Words are strings, because later releases may know more of them.
#[derive(Serialize, Deserialize)]
struct Json {
    /// Release 0.7.0 sends only the topic.
    #[serde(default)]
    kind: String,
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
            kind: finding.kind.name().to_owned(),
            topic: finding.kind.topic().to_owned(),
            severity: if finding.degrades { "degraded" } else { WARNING }.to_owned(),
            node_id: finding.node_id,
            text: finding.text,
            runbook: finding.kind.runbook(),
        }
    }
}

impl From<Json> for Finding {
    fn from(json: Json) -> Finding {
        Finding {
            node_id: json.node_id,
            degrades: json.severity != WARNING,
            ..Finding::problem(
                json.kind.parse().unwrap_or_else(|_| FindingKind::of_topic(&json.topic)),
                json.text,
            )
        }
    }
}

/// The fields of `/raft/status` with a master's findings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reported {
    /// The texts of its own findings that degrade the cluster.
    pub notices: Vec<String>,
    /// The texts of the others, and of its certificates.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warning_topics: Vec<String>,
    /// Its own, or those of the whole cluster if they were asked for.
    pub findings: Vec<Finding>,
}

impl Reported {
    pub(crate) fn new(own: &[Finding], health: &Report, findings: Vec<Finding>) -> Reported {
        let of_certificates = health.certificates.iter().flat_map(Certificates::messages);
        let warnings = own.iter().filter(|it| !it.degrades).map(|it| (&it.text, it.kind));
        let warnings = warnings.chain(of_certificates.map(|text| (text, FindingKind::CertificateWarning)));
        let (warnings, warning_topics) = warnings
            .map(|(text, kind)| (text.clone(), kind.topic().to_owned()))
            .unzip();
        Reported {
            notices: own.iter().filter(|it| it.degrades).map(|it| it.text.clone()).collect(),
            warnings,
            warning_topics,
            findings,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_finding_survives_its_json() {
        let finding = Finding::warning(FindingKind::Backup, "it failed".to_owned());
        let json = json!({
            "kind": "backup", "topic": "backups-fail", "severity": "warning", "node_id": null, "text": "it failed",
            "runbook": "docs/operating/troubleshooting.md#backups-fail",
        });
        assert_eq!(json!(finding), json);
        assert_eq!(from_value::<Finding>(json).unwrap(), finding);
        for kind in FindingKind::of_verdict() {
            let finding = Finding::problem(kind, String::new());
            assert_eq!(from_value::<Finding>(json!(finding)).unwrap(), finding);
        }
    }

    #[test]
    fn a_finding_of_a_later_release_is_kept() {
        let json = json!({"topic": "new", "severity": "grave", "text": "it failed", "more": 1});
        let expected = Finding::problem(FindingKind::Unknown, "it failed".to_owned());
        assert_eq!(from_value::<Finding>(json).unwrap(), expected);
    }
}

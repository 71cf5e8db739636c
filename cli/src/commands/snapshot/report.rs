//! What is in a snapshot, for people and for programs.

use master_core::registry::Contents;
use master_server::{Inspection, SnapshotHead};
use serde::Serialize;

use crate::output::{table, time};

/// Where a snapshot comes from, and what it holds.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    #[serde(flatten)]
    head: SnapshotHead,
    #[serde(flatten)]
    contents: Contents,
    /// The id of the key that encrypts it.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip)]
    is_opened: bool,
}

impl Report {
    pub(super) fn new(
        Inspection {
            head,
            contents,
            key,
            is_opened,
        }: Inspection,
    ) -> Self {
        Report {
            head,
            contents,
            key,
            is_opened,
        }
    }

    /// One line.
    pub(super) fn summary(&self) -> String {
        let Contents {
            frameworks,
            agents,
            tasks,
            ..
        } = self.contents;
        format!(
            "cluster '{}' as of {}, term {} index {}: {frameworks} frameworks, {agents} agents, {tasks} tasks",
            self.head.cluster,
            time(self.head.taken_at),
            self.head.term,
            self.head.index
        )
    }

    /// How far the log of a member went that did not run, and what that means.
    pub(super) fn of_stopped(&self) -> Option<String> {
        let SnapshotHead {
            node_id, term, index, ..
        } = self.head;
        let known = self.head.known_committed?;
        let unsure = match index.saturating_sub(known) {
            0 => "all entries known to be committed".to_owned(),
            1 => "including the last entry, which is not known to be committed".to_owned(),
            count => format!("including the last {count} entries, which are not known to be committed"),
        };
        Some(format!(
            "the log of member {node_id} ends at term {term} index {index}, {unsure}"
        ))
    }

    /// For people.
    pub(super) fn lines(&self) -> Vec<String> {
        let (head, contents) = (&self.head, &self.contents);
        let mut rows = vec![
            ("cluster", head.cluster.clone()),
            ("as of", time(head.taken_at)),
            ("last change", time(contents.changed_at.0)),
            ("position", format!("term {} index {}", head.term, head.index)),
        ];
        rows.push(match self.of_stopped() {
            Some(text) => ("taken from", format!("a stopped member: {text}")),
            None => ("taken from", format!("member {}, confirmed by a quorum", head.node_id)),
        });
        let Contents {
            agents,
            agents_unreachable,
            agents_gone,
            agents_with_reservations,
            tasks,
            tasks_unreachable,
            tasks_completed,
            ..
        } = contents;
        rows.extend([
            ("frameworks", contents.frameworks.to_string()),
            (
                "agents",
                format!(
                    "{agents}, {agents_with_reservations} of them with reservations; {agents_unreachable} unreachable, \
                     {agents_gone} gone"
                ),
            ),
            (
                "tasks",
                format!("{tasks}; {tasks_unreachable} unreachable, {tasks_completed} ended"),
            ),
            (
                "settings",
                format!(
                    "{} quotas, {} weights, {} machines in maintenance",
                    contents.quotas, contents.weights, contents.machines
                ),
            ),
            (
                "encryption",
                match (&self.key, self.is_opened) {
                    (None, _) => "none".to_owned(),
                    (Some(key), true) => format!("key {key:.8}; decrypted and verified"),
                    (Some(key), false) => format!("key {key:.8}; checksums verified, and --secrets_key verifies more"),
                },
            ),
            ("written by", format!("mesoraft {}", head.version)),
            ("state hash", contents.state_hash.clone()),
        ]);
        let rows: Vec<Vec<String>> = rows
            .into_iter()
            .map(|(name, value)| vec![name.to_owned(), value])
            .collect();
        table(&rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(known_committed: Option<u64>) -> Report {
        let mut head = SnapshotHead::default();
        (head.cluster, head.version) = ("prod".to_owned(), "0.1.0".to_owned());
        (head.node_id, head.term, head.index) = (2, 7, 1_234);
        (head.taken_at, head.known_committed) = (1_800_000_000_000_000, known_committed);
        let contents = Contents {
            agents: 5,
            ..Contents::default()
        };
        Report::new(Inspection {
            head,
            contents,
            key: None,
            is_opened: true,
        })
    }

    #[test]
    fn a_snapshot_says_of_when_it_is_and_how_far_it_goes() {
        let text = report(None).lines().join("\n");
        for expected in [
            "2027-01-15 08:00:00 UTC",
            "term 7 index 1234",
            "member 2, confirmed by a quorum",
        ] {
            assert!(text.contains(expected), "{text}");
        }
        assert_eq!(report(None).of_stopped(), None);
    }

    #[test]
    fn what_a_stopped_member_was_not_sure_of_is_said() {
        for (known, expected) in [
            (1_234, "all entries known"),
            (1_233, "the last entry, which is not"),
            (1_200, "34 entries, which are not"),
        ] {
            let text = report(Some(known)).lines().join("\n");
            assert!(text.contains(expected), "{text}");
        }
    }
}

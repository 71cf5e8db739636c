//! The register operations of a history as a Jepsen history: one EDN map per line, in the order of time.

use std::collections::BTreeMap;

use super::{Call, History, Micros, Operation, Outcome};
use crate::check::Facts;
use crate::check::parts::parts;

impl History {
    /// The reads, writes and compare-and-sets of all registers, with `[register value]` as in `jepsen.independent`, or of
    /// only one, with plain values as Knossos reads them. The history ends at its first [`Rollback`](super::Rollback).
    ///
    /// # Errors
    /// The history is truncated, or has no such register.
    pub fn to_jepsen(&self, only: Option<&str>) -> anyhow::Result<Vec<String>> {
        let missing = Facts::of(self).missing_calls();
        anyhow::ensure!(
            missing == 0,
            "the history is truncated: {missing} in-flight calls are missing"
        );
        let parts = parts(self);
        let facts = Facts::of(&parts[0]);
        let expected = facts.expected_values();
        let mut events = Vec::new();
        for call in facts.calls.iter().map(|call| call.is) {
            if let Operation::Write { object, .. } | Operation::Read { object, .. } = &call.operation
                && only.is_none_or(|only| only == object)
            {
                // Calls that meet at one instant are concurrent. An unknown outcome has no time, and may follow at once.
                events.push((call.called, false, call.id, call, object));
                events.push((call.returned.unwrap_or(call.called), true, call.id, call, object));
            }
        }
        match only {
            Some(only) if events.is_empty() => anyhow::bail!("the history has no register '{only}'"),
            _ => events.sort_by_key(|(at, is_end, id, ..)| (*at, *is_end, *id)),
        }
        let (mut processes, mut lines) = (Processes::default(), Vec::new());
        for (index, (at, is_end, id, call, object)) in events.into_iter().enumerate() {
            let kind = if is_end { completion(call) } else { "invoke" };
            let process = processes.of(call, kind);
            let (function, mut value) = match (&call.operation, expected.get(&id)) {
                (Operation::Write { value, .. }, Some(old)) => ("cas", format!("[{} {}]", edn(old), edn(value))),
                (Operation::Write { value, .. }, None) => ("write", edn(value)),
                _ => ("read", edn(call.value().filter(|_| is_end).unwrap_or_default())),
            };
            if only.is_none() {
                value = format!("[{} {value}]", edn(object));
            }
            let time = Micros::saturating_mul(at, 1_000);
            lines.push(format!(
                "{{:index {index}, :time {time}, :type :{kind}, :process {process}, :f :{function}, :value {value}}}"
            ));
        }
        Ok(lines)
    }
}

/// A read without a response has no effect, so it has failed.
fn completion(call: &Call) -> &'static str {
    match call.outcome {
        Outcome::Ok { .. } => "ok",
        Outcome::Unknown { .. } if call.is_write() => "info",
        Outcome::Unknown { .. } | Outcome::Refused { .. } => "fail",
    }
}

/// The empty text is the value of a register that was never written.
fn edn(text: &str) -> String {
    match text {
        "" => "nil".to_owned(),
        _ => format!(
            "\"{}\"",
            text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
        ),
    }
}

/// A Jepsen process makes one call at a time, and none after an unknown outcome.
#[derive(Default)]
struct Processes<'a> {
    idle: BTreeMap<&'a str, u64>,
    calling: BTreeMap<u64, u64>,
    count: u64,
}

impl<'a> Processes<'a> {
    fn of(&mut self, call: &'a Call, kind: &str) -> u64 {
        let process = *self.calling.entry(call.id).or_insert_with(|| {
            self.idle.remove(call.client.as_str()).unwrap_or_else(|| {
                self.count += 1;
                self.count - 1
            })
        });
        if matches!(kind, "ok" | "fail") {
            self.idle.insert(&call.client, process);
        }
        process
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::Story;
    use crate::history::note::Note;

    #[test]
    fn outcomes_and_processes_follow_the_conventions_of_jepsen() {
        let mut story = Story::default();
        story.read("r", "");
        let lost = story.write("r", "a\"b");
        story.unknown(lost);
        let (call, value) = (story.write("r", "c"), String::new());
        story.saw("harness", crate::history::Sight::Note(Note::Expects { call, value }));
        story.refused(call);
        story.read("other", "d");
        let history = story.history();
        assert_eq!(
            history.to_jepsen(Some("r")).unwrap(),
            [
                "{:index 0, :time 1000, :type :invoke, :process 0, :f :read, :value nil}",
                "{:index 1, :time 2000, :type :ok, :process 0, :f :read, :value nil}",
                r#"{:index 2, :time 3000, :type :invoke, :process 1, :f :write, :value "a\"b"}"#,
                r#"{:index 3, :time 3000, :type :info, :process 1, :f :write, :value "a\"b"}"#,
                r#"{:index 4, :time 5000, :type :invoke, :process 2, :f :cas, :value [nil "c"]}"#,
                r#"{:index 5, :time 7000, :type :fail, :process 2, :f :cas, :value [nil "c"]}"#,
            ]
        );
        assert_eq!(
            history.to_jepsen(None).unwrap()[7],
            r#"{:index 7, :time 9000, :type :ok, :process 0, :f :read, :value ["other" "d"]}"#
        );
        assert!(history.to_jepsen(Some("none")).is_err());
    }
}

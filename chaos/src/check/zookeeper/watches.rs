//! Between two reads of a node, a session gets exactly the events that the difference of the versions calls for.

use std::collections::BTreeMap;

use super::{Observation, Observed, observations};
use crate::check::verdict::Findings;
use crate::check::{Facts, Finding, Rule};

pub(crate) const RULE: Rule = Rule {
    name: "zk-watches",
    what: "a watch event arrives before any read that shows the change, exactly once, and never without a change",
    judge,
};

/// One node, as one session knows it.
#[derive(Default)]
struct Watched {
    /// Version and line of the last read.
    read: Option<(i32, usize)>,
    /// Lines of the events since then.
    events: Vec<usize>,
    one_shot: bool,
    persistent: bool,
}

fn judge(facts: &Facts<'_>) -> Finding {
    let mut findings = Findings::default();
    let mut sessions: BTreeMap<&str, BTreeMap<String, Watched>> = BTreeMap::new();
    for Observed {
        line, session, what, ..
    } in observations(facts)
    {
        let nodes = sessions.entry(session).or_default();
        match what {
            Observation::Disconnected => nodes.retain(|_, node| !node.persistent),
            Observation::Subscribed(path) => {
                let node = nodes.entry(path).or_default();
                (node.persistent, node.read) = (true, None);
            }
            Observation::Notified(path) => nodes.entry(path).or_default().events.push(line),
            Observation::Read { path, version, watch } => {
                let node = nodes.entry(path.clone()).or_default();
                let events = std::mem::take(&mut node.events);
                if node.one_shot || node.persistent {
                    findings.look();
                }
                if let Some((before, earlier)) = node.read.replace((version, line)) {
                    let changes = version.abs_diff(before) as usize;
                    let expected = if node.persistent {
                        changes
                    } else {
                        changes.min(node.one_shot.into())
                    };
                    if events.len() != expected {
                        let what = format!(
                            "session {session} got {} events between versions {before} and {version} of {path}: expected {expected}",
                            events.len()
                        );
                        findings.violated(what, events.iter().copied().chain([earlier, line]));
                    }
                }
                node.one_shot = watch || (node.one_shot && events.is_empty());
            }
            _ => {}
        }
    }
    findings.finding()
}

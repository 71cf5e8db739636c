//! Requests of a session take effect in order, and its view never goes back, also on another server.

use std::collections::BTreeMap;

use super::{Observation, Observed, observations};
use crate::check::verdict::Findings;
use crate::check::{Facts, Finding, Rule};

pub(crate) const RULE: Rule = Rule {
    name: "zk-order",
    what: "a session's requests take effect in order, its view never goes back, and each version of a node is written once",
    judge,
};

fn judge(facts: &Facts<'_>) -> Finding {
    let mut findings = Findings::default();
    let (mut newest, mut writes) = (BTreeMap::new(), BTreeMap::new());
    for Observed {
        line, session, what, ..
    } in observations(facts)
    {
        if let Observation::Wrote {
            path,
            version,
            expected,
        } = &what
        {
            if let Some(other) = writes.insert((path.clone(), *version), line) {
                findings.violated(
                    format!("two writes produced version {version} of {path}"),
                    [other, line],
                );
            }
            if let Some(expected) = expected.filter(|expected| expected.wrapping_add(1) != *version) {
                findings.violated(
                    format!("a write of {path} that expected version {expected} produced {version}"),
                    [line],
                );
            }
        }
        match what {
            Observation::Read { path, version, .. } | Observation::Wrote { path, version, .. } => {
                findings.look();
                if let Some((before, earlier)) = newest.insert((session, path.clone()), (version, line))
                    && before > version
                {
                    let what = format!("session {session} saw version {version} of {path} after {before}");
                    findings.violated(what, [earlier, line]);
                }
            }
            Observation::ReadBack { written, read } => {
                findings.look();
                if read != written {
                    let what = format!("session {session} wrote version {written}, and its next request read {read}");
                    findings.violated(what, [line]);
                }
            }
            Observation::Unexpected(text) => {
                findings.violated(format!("session {session} got an unexpected response: {text}"), [line]);
            }
            _ => {}
        }
    }
    findings.finding()
}

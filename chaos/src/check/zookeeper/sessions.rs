//! A session that stays in contact does not expire, whichever master it uses and whoever leads.
//!
//! Only a sync proves contact with the leader. A session is checked as long as less than half its timeout passes from the start
//! of one sync to the end of the next; the other half is the time that a follower has to report it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Observation, Observed, observations};
use crate::check::verdict::Findings;
use crate::check::{Facts, Finding, Rule};

pub(crate) const RULE: Rule = Rule {
    name: "zk-sessions",
    what: "session ids are unique, and a session that keeps reaching the leader does not expire, even if it never writes",
    judge,
};

fn judge(facts: &Facts<'_>) -> Finding {
    let mut findings = Findings::default();
    let (mut opened, mut in_contact) = (BTreeSet::new(), BTreeMap::new());
    for Observed {
        line,
        at,
        session,
        what,
    } in observations(facts, &mut findings)
    {
        let contact = in_contact.get(session).copied();
        let unbroken = contact.filter(|&(sent, timeout, _)| at.saturating_sub(sent) < timeout / 2);
        match (what, unbroken) {
            (Observation::Opened { sent, timeout }, _) => {
                if !opened.insert(session) {
                    findings.violated(format!("session id {session} was assigned twice"), [line]);
                }
                in_contact.insert(session, (sent, timeout, line));
            }
            (Observation::Synced { sent }, Some((_, timeout, _))) => {
                findings.look();
                in_contact.insert(session, (sent, timeout, line));
            }
            (Observation::Expired, Some((sent, timeout, earlier))) => {
                let what = format!(
                    "session {session} expired {} ms after it reached the leader, with a timeout of {} ms",
                    at.saturating_sub(sent) / 1_000,
                    timeout / 1_000
                );
                findings.violated(what, [earlier, line]);
            }
            _ => {}
        }
    }
    findings.finding()
}

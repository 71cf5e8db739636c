//! A session that stays in contact does not expire, whichever master it uses and whoever leads.
//!
//! Only a sync proves contact with the leader. A session is in contact as long as less than half its timeout passes from the
//! start of one sync to the end of the next; the other half is the time that a follower has to report it. After a gap, it is
//! checked again once it has been in contact for a whole timeout, by when any expiry that the gap has caused is committed.

use std::collections::BTreeMap;

use super::{Observation, Observed, observations};
use crate::check::excuses::SESSION_OUT_OF_CONTACT;
use crate::check::starvation::Starvation;
use crate::check::verdict::Findings;
use crate::check::{Facts, Rule};
use crate::history::Micros;

pub(crate) const RULE: Rule = Rule {
    name: "zk-sessions",
    what: "session ids are unique, and a session that keeps reaching the leader does not expire, even if it never writes",
    judge: |facts| examine(facts).finding(),
};

struct Contact {
    timeout: Micros,
    /// The start and the line of the latest request that reached the leader.
    sent: Micros,
    line: usize,
    /// The session is checked if `sent` is not earlier.
    checked_from: Micros,
}

pub(in crate::check) fn examine(facts: &Facts<'_>) -> Findings {
    let mut findings = Findings::default();
    let (mut contacts, starvation) = (BTreeMap::new(), Starvation::of(facts));
    for Observed {
        line,
        at,
        session,
        what,
    } in observations(facts)
    {
        if let Observation::Opened { sent, timeout } = what {
            let contact = Contact {
                timeout,
                sent,
                line,
                checked_from: sent,
            };
            if contacts.insert(session, contact).is_some() {
                findings.violated(format!("session id {session} was assigned twice"), [line]);
            }
        }
        let Some(contact) = contacts.get_mut(session) else {
            continue;
        };
        let silence = at.saturating_sub(contact.sent);
        let has_gap = silence >= contact.timeout / 2;
        let is_checked = !has_gap && contact.sent >= contact.checked_from;
        match what {
            Observation::Synced { sent } => {
                if is_checked {
                    findings.look();
                } else if has_gap {
                    contact.checked_from = at + contact.timeout;
                }
                (contact.sent, contact.line) = (sent, line);
            }
            Observation::Expired if is_checked => {
                let what = format!(
                    "session {session} expired {} ms after it reached the leader, with a timeout of {} ms",
                    silence / 1_000,
                    contact.timeout / 1_000
                );
                // A follower that lacks CPU time reports the contact late.
                let starved = starvation.explains_timeout(&(at.saturating_sub(contact.timeout)..at));
                findings.late(starved, what, [contact.line, line]);
            }
            Observation::Expired => findings.excuse(SESSION_OUT_OF_CONTACT),
            _ => {}
        }
    }
    findings
}

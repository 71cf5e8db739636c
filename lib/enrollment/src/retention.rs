//! How long identities and tokens are kept.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::change::{with_identity, with_token};
use crate::{Authority, Cause, DAY, Denial, Directory, Identity, Placement, Record, Role, Token};

/// After its expiry, so that its user learns why it fails.
const TOKEN_RETENTION: u64 = 7 * DAY;
/// Between two log entries that say that a machine still exists.
const SEEN_INTERVAL: u64 = 7 * DAY;
/// A time that lies further ahead was written by a wrong clock.
const CLOCK_SKEW_MAX: u64 = DAY / 24;

impl Token {
    /// Whether a clock that was ahead has dated it. It would outlast its lifetime, and count as newer than revocations.
    pub fn is_postdated(&self, now: u64) -> bool {
        is_ahead(self.created_at, now)
    }
}

impl Directory {
    /// The live identities of the machines that have been away for longer than their certificates last, unless the cluster
    /// still counts on one of those identities.
    pub fn vanished(&self, now: u64, is_expected: impl Fn(&Identity) -> bool) -> Result<Vec<String>, Denial> {
        let limit = self.authority()?.lifetime.saturating_add(SEEN_INTERVAL);
        let of_machines = || self.identities().filter(|it| it.is_live() && it.address.is_some());
        let is_recent = |it: &Identity| {
            let stored = self.placements.get(&it.id);
            stored.is_none_or(|it| now <= it.seen_at.saturating_add(limit))
        };
        let present = of_machines().filter(|it| is_recent(it) || is_expected(it));
        let present = BTreeSet::from_iter(present.map(|it| self.placement(it).machine));
        let vanished = of_machines().filter(|it| !present.contains(&self.placement(it).machine));
        Ok(vanished.map(|it| it.id.clone()).collect())
    }

    pub(crate) fn note_refresh(&self, identity: &Identity, now: u64) -> Option<Record> {
        let is_due = identity.address.is_some() && self.placement(identity).seen_at.abs_diff(now) > SEEN_INTERVAL;
        is_due.then(|| self.seen(identity, now))
    }

    fn seen(&self, identity: &Identity, now: u64) -> Record {
        Record::Placement(Arc::new(Placement {
            seen_at: now,
            ..self.placement(identity)
        }))
    }

    pub(crate) fn forgettable(&self, now: u64) -> Result<Vec<Record>, Denial> {
        let authority = self.authority()?;
        let usable = self.tokens().filter(|it| self.usable_token(&it.digest, now).is_ok());
        let oldest_token = usable.map(|it| it.created_at).min().unwrap_or(u64::MAX);
        let mut records = Vec::new();
        for record in self.records().filter(|it| is_obsolete(authority, it, now)) {
            if let Record::Identity(identity) = &record {
                if matches!(identity.ended, Some((at, Cause::Revoked)) if at >= oldest_token) {
                    continue;
                }
                records.extend(self.placements.get(&identity.id).cloned().map(Record::Placement));
            }
            records.push(record);
        }
        Ok(records)
    }

    pub(crate) fn normalize(&self, now: u64) -> Vec<Record> {
        let postdated = self.tokens().filter(|it| it.is_postdated(now));
        let mut records =
            Vec::from_iter(postdated.map(|token| with_token(token, |it| (it.created_at, it.lifetime) = (now, 0))));
        for identity in self.identities() {
            match identity.ended {
                Some((at, cause)) if is_ahead(at, now) => {
                    records.push(with_identity(identity, |it| it.ended = Some((now, cause))));
                }
                None if identity.address.is_some() && !self.placements.contains_key(&identity.id) => {
                    records.push(self.seen(identity, now));
                }
                _ => {}
            }
        }
        records
    }
}

fn is_ahead(time: u64, now: u64) -> bool {
    time > now.saturating_add(CLOCK_SKEW_MAX)
}

pub(crate) fn is_obsolete(authority: &Authority, record: &Record, now: u64) -> bool {
    match record {
        Record::Token(token) => token.expires_at().saturating_add(TOKEN_RETENTION) < now,
        // A master can renew its own certificates, and its node id and address stay reserved.
        Record::Identity(it) if it.role != Role::Master => it
            .ended
            .is_some_and(|(at, _)| at.saturating_add(authority.lifetime_of(&it.role)).saturating_add(DAY) < now),
        _ => false,
    }
}

//! The connection on which each agent has reregistered last.
//!
//! After a partition, TCP can still deliver what the agent wrote to a connection that it has since abandoned. Such a report or
//! update would revive tasks that have ended. Dropping them is safe, because agents retry both.

use std::collections::HashMap;
use std::time::Duration;

use libprocess::{Message, Upid};
use master_core::decide::{Claim, TaskDigest};
use tokio::time::Instant;

/// Linux retransmits the data of a closed socket for about 100 s, with the default `tcp_orphan_retries`.
const RETENTION: Duration = Duration::from_secs(120);
/// An agent that keeps using an older connection, such as one that it had opened in advance, is heard again after this time.
const LATE_BURST: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Latest {
    accepted_at: Instant,
    expires_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Inbound {
    latest: HashMap<Upid, Latest>,
    prune_at: Option<Instant>,
}

impl Inbound {
    /// Whether a message is current that arrives on a connection from `accepted_at`.
    pub(crate) fn admits(&mut self, message: &Message, accepted_at: Instant, now: Instant) -> bool {
        let is_report = match message.name.strip_prefix("mesos.internal.").unwrap_or(&message.name) {
            "ReregisterSlaveMessage" | TaskDigest::MESSAGE | Claim::MESSAGE => true,
            "StatusUpdateMessage" | "UpdateOperationStatusMessage" => false,
            _ => return true,
        };
        let Some(from) = &message.from else { return true };
        if self.prune_at.is_none_or(|at| at <= now) {
            self.latest.retain(|_, it| now < it.expires_at);
            self.prune_at = Some(now + RETENTION);
        }
        if let Some(latest) = self
            .latest
            .get_mut(from)
            .filter(|it| accepted_at < it.accepted_at && now < it.expires_at)
        {
            latest.expires_at = latest.expires_at.min(now + LATE_BURST);
            return false;
        }
        if is_report {
            self.latest.insert(
                from.clone(),
                Latest {
                    accepted_at,
                    expires_at: now + RETENTION,
                },
            );
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leadership::fixture::{reregistration, status_update};

    #[test]
    fn a_report_supersedes_older_connections_unless_the_agent_keeps_using_them() {
        let (pid, id) = (Upid::parse("slave(1)@10.0.0.1:5051").unwrap(), "S0".into());
        let (report, update) = (reregistration(&id, &pid), status_update(&id, &pid));
        let (mut inbound, old) = (Inbound::default(), Instant::now());
        let (new, now) = (old + LATE_BURST, old + RETENTION);
        assert!(inbound.admits(&update, old, new) && inbound.admits(&report, new, new));
        assert!(!inbound.admits(&report, old, now) && !inbound.admits(&update, old, now));
        assert!(inbound.admits(&update, new, now));
        assert!(inbound.admits(&update, old, now + LATE_BURST));
        assert!(inbound.latest.is_empty());
    }
}

//! The operator replaces all masters: a new one joins on an unused machine, an old one leaves, and so on.

use anyhow::Result;

use crate::network::HostId;
use crate::run::Run;
use crate::time::{SECOND, now_micros};

/// Time without faults before the last old master leaves, in place of the manual's check that all agents are active.
const CALM: u64 = 6 * SECOND;

#[derive(Default)]
pub(super) struct Replacement {
    /// The last one is next.
    pub(super) old: Vec<HostId>,
    /// Since when it has a successor.
    joined_at: Option<u64>,
}

impl Run {
    /// Returns the old masters. A run has machines for one replacement.
    pub(super) fn replace_all(&mut self) -> Option<Vec<HostId>> {
        let old = self.intended_voters();
        if self.is_replacing() || self.unused_machines().count() < old.len() {
            return None;
        }
        self.faults.members_change();
        self.faults.replacement.old.clone_from(&old);
        Some(old)
    }

    pub(crate) fn is_replacing(&self) -> bool {
        !self.faults.replacement.old.is_empty()
    }

    fn unused_machines(&self) -> impl Iterator<Item = HostId> {
        self.hosts
            .machines
            .clone()
            .filter(|host| self.machines[*host].starts == 0)
    }

    pub(crate) fn continue_replacement(&mut self) -> Result<()> {
        let Some(&host) = self.faults.replacement.old.last() else {
            return Ok(());
        };
        if !self.members().into_iter().all(|member| self.is_ready(member)) {
            return Ok(());
        }
        let (unused, Replacement { old, joined_at }) = (self.unused_machines().next(), &self.faults.replacement);
        let is_calm =
            |since: u64| self.faults.active.is_empty() && self.faults.changed_at.max(since) + CALM < now_micros();
        match (*joined_at, unused) {
            _ if !self.machines[host].is_member => {}
            (None, Some(new)) => {
                self.faults.replacement.joined_at = Some(now_micros());
                return self.join(new, (false, false));
            }
            (Some(since), _) if old.len() == 1 && !is_calm(since) => return Ok(()),
            (Some(_), _) if self.can_replace(host) => self.ask_to_remove(host, false)?,
            // Another membership change has taken the machine, or the successor.
            _ => {}
        }
        self.faults.replacement.old.pop();
        self.faults.replacement.joined_at = None;
        self.counters
            .add("membership/all-replaced", (!self.is_replacing()).into());
        Ok(())
    }
}

//! A restore is whole and final, and no rollback makes the cluster give an id again.

use std::collections::BTreeMap;

use chaos::history::{Call, History, Operation, Record, Seen, Sight};

use super::{IDS_UNIQUE, RESTORE_FINAL, RESTORE_WHOLE};
use crate::excuses::{RESTORE, SECOND_CLUSTER};
use crate::run::Run;

impl Run {
    /// Ends the excuse of a restore once its cluster serves.
    pub(super) fn check_restore_is_whole(&mut self) {
        if !self.oracle.excuses.is_in_force(RESTORE) {
            return;
        }
        let current = self.machines.iter().filter(|it| self.checks.identity.is_current(it));
        let mut registries = current.filter_map(|it| Some(it.master()?.registry()));
        if let Some(registry) = registries.find(|it| it.cluster().leader.is_some()) {
            self.oracle.excuses.set(RESTORE, None, false);
            let was_interrupted = self.faults.restore.finish();
            let what = (!registry.is_restored()).then(|| "the cluster serves a part of its backup".to_owned());
            self.verdict_if(was_interrupted, RESTORE_WHOLE, what);
        }
    }

    pub(super) fn check_restore_is_final(&mut self) {
        let identity = &self.checks.identity;
        let mut retired = self.machines.iter().filter(|it| identity.is_retired(it));
        let is_challenged = retired.clone().any(|it| it.leads())
            && (self.machines.iter()).any(|it| identity.is_current(it) && it.master().is_some());
        let yielded = retired.find(|it| it.is_member && it.master().is_some() && identity.has_marker(it));
        let what = yielded.map(|it| format!("node {} has returned to the replaced cluster", it.node()));
        self.verdict_if(is_challenged, RESTORE_FINAL, what);
        self.check_clients_stay(is_challenged);
    }

    fn check_clients_stay(&mut self, is_challenged: bool) {
        // A client that has met a cluster in place of the restore knows neither of the two any more.
        if !self.has_old_masters() || self.oracle.excuses.has_begun(SECOND_CLUSTER) {
            return;
        }
        let restore = &mut self.faults.restore;
        let followed = restore.old.iter().copied().find(|host| !self.load.ignores(*host));
        restore.was_known |= followed.is_some();
        restore.is_followed |= restore.was_known && followed.is_none();
        if restore.is_followed {
            self.counters.add("restore/clients-challenged", is_challenged.into());
            let what = followed.map(|host| format!("the clients have returned to {}", self.net.name(host)));
            self.verdict_if(is_challenged, RESTORE_FINAL, what);
        }
    }

    pub(crate) fn check_ids(&mut self, history: &History) {
        let (mut lines, mut last_at, mut repeated) = (BTreeMap::new(), 0, None);
        for (line, record) in (1..).zip(&history.records) {
            let (id, at) = match record {
                Record::Call(
                    call @ Call {
                        operation: Operation::Subscribe { framework },
                        ..
                    },
                ) if framework.is_empty() => (call.value(), call.called),
                Record::Seen(Seen {
                    at,
                    what: Sight::Registered {
                        agent, again: false, ..
                    },
                    ..
                }) => (Some(agent.as_str()), *at),
                _ => continue,
            };
            let Some(id) = id else { continue };
            last_at = last_at.max(at);
            if let Some(first) = lines.insert(id, line) {
                repeated.get_or_insert(format!("the id {id} was given twice (lines {first} and {line})"));
            }
        }
        let follows_rollback = self.oracle.excuses.first_rollback().is_some_and(|at| at < last_at);
        self.verdict_if(follows_rollback, IDS_UNIQUE, repeated);
    }
}

//! Reports the agents that respond but do not register: they cannot find the leader, or it rejects them.

pub(crate) mod state;

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Message, Upid};
use master_core::ids::AgentId;
use prost::Message as _;
use proto::internal::PingSlaveMessage;
use tokio::time::Instant;
use user_text::printable;

use self::state::{Cause, Entry};
use crate::leadership::handlers::UnregisteredHandler;

/// Our agents respond to such a name without a token, and do not take its pings for their leader's. Apache's respond to nudges.
pub(crate) const PROBER: &str = "agent-prober(unregistered)";
/// In each round, of the silent agents and of the responding ones.
const PROBES_MAX: usize = 32;
/// While others have reregistered within this time, the missing agents probably wait in the backlog.
const BACKLOG_TIME: Duration = Duration::from_secs(5);
const NAME_CHARS_MAX: usize = 100;

/// For `mesoraft status`.
#[derive(Debug, Default)]
pub(crate) struct Excluded {
    /// Degrades the cluster.
    pub(crate) problem: Option<String>,
    /// Agents that were never admitted, while others are connected.
    pub(crate) strangers: Option<String>,
    /// Frameworks whose secret was removed.
    pub(crate) frameworks: Option<String>,
}

impl UnregisteredHandler<'_> {
    pub(crate) fn note_response(&mut self, pong: &Message) {
        if let Some(from) = &pong.from {
            self.note_unregistered(from, Cause::Unknown);
        }
    }

    /// Records a failed authentication. Returns whether it is that of an admitted agent.
    pub(crate) fn note_lockout(&mut self, pid: &Upid) -> bool {
        let is_admitted = self.admitted_at(pid).is_some();
        if is_admitted {
            self.note_unregistered(pid, Cause::LockedOut);
        }
        is_admitted
    }

    pub(super) fn note_unregistered(&mut self, pid: &Upid, cause: Cause) {
        // A revoked machine is meant to stay out, and must not degrade the cluster or delay its own removal.
        let is_revoked = self
            .registry
            .enrollment()
            .agent_at(*pid.address.ip())
            .is_some_and(|it| !it.is_live());
        if is_revoked || self.agents.at(pid).is_some_and(|id| self.agents.is_connected(id)) {
            return;
        }
        let agent_id = self.admitted_at(pid);
        // An imported agent may still belong to the other cluster.
        let is_awaited = agent_id
            .as_ref()
            .and_then(|id| self.registry.agent(id))
            .is_some_and(|it| it.is_awaited());
        if !is_awaited || cause != Cause::Unknown {
            self.agents.unregistered.note(pid, agent_id, cause, Instant::now());
        }
    }

    /// Includes an agent that was marked unreachable while it kept responding.
    fn admitted_at(&self, pid: &Upid) -> Option<AgentId> {
        let admitted = self
            .registry
            .agents_at(&pid.to_string().into())
            .next()
            .map(|it| it.id.clone());
        admitted.or_else(|| self.agents.unregistered.agent_id(pid).cloned())
    }

    pub(crate) fn check_unregistered(&mut self, now: Instant) {
        self.forget_settled(now);
        let mut excluded = Excluded {
            frameworks: self.revoked_frameworks_warning(),
            ..Excluded::default()
        };
        let last_arrival = self.roll_call.latest_agent_at().unwrap_or(self.tenure.started());
        if now >= last_arrival + BACKLOG_TIME {
            self.probe_unregistered();
            // A stranger must not be able to degrade a cluster that works.
            let has_agents = self.agents.iter().any(|(_, it)| it.is_connected());
            let degrades = |entry: &Entry| entry.agent_id.is_some() || !has_agents;
            excluded.problem = self.describe_unregistered(degrades);
            excluded.strangers = self.describe_unregistered(|it| !degrades(it));
        }
        self.context.service.excluded.store(Arc::new(excluded));
    }

    /// An agent may also have come back at another address, or have been marked gone.
    fn forget_settled(&mut self, now: Instant) {
        self.agents.unregistered.expire(now);
        let is_settled = |id| self.agents.is_connected(id) || self.registry.last_record(id).is_none();
        let settled = self
            .agents
            .unregistered
            .iter()
            .filter(|(_, it)| it.agent_id.as_ref().is_some_and(is_settled));
        for pid in Vec::from_iter(settled.map(|(pid, _)| pid.clone())) {
            self.agents.unregistered.remove(&pid);
        }
    }

    fn probe_unregistered(&self) {
        let is_ours = |id: &AgentId| self.registry.last_record(id).is_some_and(|it| it.deduplicates_launches);
        let responding = self
            .agents
            .unregistered
            .iter()
            .filter(|(_, it)| it.agent_id.as_ref().is_some_and(is_ours));
        let mut pids = std::collections::BTreeSet::from_iter(responding.map(|(pid, _)| pid.clone()).take(PROBES_MAX));
        if self.agents.iter().filter(|(_, it)| it.is_connected()).count() < self.registry.agent_count() {
            let ours = self
                .registry
                .agents()
                .filter(|it| it.deduplicates_launches && !it.is_awaited());
            let missing = Vec::from_iter(ours.filter(|it| !self.agents.is_connected(&it.id)));
            // From a random one, so that dead agents do not hide the others.
            let first = self.context.seams.random_u64() as usize % missing.len().max(1);
            let sample = missing[first..].iter().chain(&missing[..first]).take(PROBES_MAX);
            pids.extend(sample.filter_map(|it| Upid::parse(&it.pid)));
        }
        for pid in pids {
            let ping = PingSlaveMessage { connected: true }.encode_to_vec();
            self.messenger().send_encoded::<PingSlaveMessage>(PROBER, &pid, ping);
        }
    }

    fn describe_unregistered(&self, counts: impl Fn(&Entry) -> bool) -> Option<String> {
        let mut overdue = self
            .agents
            .unregistered
            .iter()
            .filter(|(_, it)| it.is_overdue() && counts(it));
        let (pid, entry) = overdue.next()?;
        let cause = match (entry.cause, self.senders.get(pid)) {
            (Cause::Unknown, _) => "check its log, and whether its --master leads it to the leader".to_owned(),
            (Cause::Rejected(reason), _) => reason.to_owned(),
            (Cause::LockedOut, None) => "its secret is not in --credentials".to_owned(),
            (Cause::LockedOut, Some(last)) => {
                let principal = printable(last.proof.principal(), NAME_CHARS_MAX);
                format!("its secret for '{principal}' is not in --credentials")
            }
        };
        let agent = entry
            .agent_id
            .as_ref()
            .map_or("an agent".to_owned(), |id| format!("agent {id}"));
        let text = format!("{agent} at {} responds but does not register: {cause}", pid.address);
        Some(match overdue.count() {
            0 => text,
            others => format!("{text}; other such agents: at least {others}"),
        })
    }

    pub(crate) fn revoked_frameworks_warning(&self) -> Option<String> {
        let mut locked_out = self.frameworks.iter().filter(|(_, it)| it.is_locked_out());
        let (id, _) = locked_out.next()?;
        let text = format!(
            "framework {id} has not subscribed since a secret of its principal was removed; its tasks are kept for at \
             least a day, or until `mesoraft frameworks teardown`"
        );
        Some(match locked_out.count() {
            0 => text,
            others => format!("{text}; other such frameworks: {others}"),
        })
    }
}

//! The agents that registered or reregistered with this leadership, and those that are about to.
//!
//! Invariant: an address belongs to one agent at most, the one that connected from there last.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use libprocess::Upid;
use master_core::ids::AgentId;
use tokio::time::Instant;

use super::unregistered::state::Unregistered;

/// Soft state of one agent.
#[derive(Debug)]
pub(crate) struct AgentConnection {
    pid: Upid,
    /// Generation of the outbound connection, so that the end of an older one does not count.
    link: u64,
    /// Names this registration; pings of an older one stop.
    registration: u64,
    /// Names the disconnection that is being timed; `None` while the outbound connection stands.
    disconnection: Option<u64>,
    /// Whether the last ping was answered.
    answered: bool,
    /// Unanswered pings in a row.
    missed: u32,
    heard_at: Instant,
    removing: bool,
    registered_at: u64,
    linked_at: u64,
    /// Number of the first operation that it has not got with the answer to its registration.
    operations_from: u64,
    /// Digest of the report that was answered last, until the agent shows that something of ours has reached it.
    answered_report: Option<u64>,
}

impl AgentConnection {
    pub(crate) fn pid(&self) -> &Upid {
        &self.pid
    }

    /// Whether the outbound connection stands.
    pub(crate) fn is_connected(&self) -> bool {
        self.disconnection.is_none()
    }

    /// Whether it is connected over this generation of the outbound connection.
    pub(crate) fn is_behind(&self, link: u64) -> bool {
        self.is_connected() && self.link == link
    }

    /// Whether it has stayed away since this disconnection.
    pub(crate) fn is_away_since(&self, disconnection: u64) -> bool {
        self.disconnection == Some(disconnection)
    }

    pub(crate) fn was_heard_since(&self, moment: Instant) -> bool {
        self.heard_at >= moment
    }

    /// Unanswered pings in a row.
    pub(crate) fn missed_pings(&self) -> u32 {
        self.missed
    }

    /// Whether its unreachability is on its way through the log.
    pub(crate) fn is_removing(&self) -> bool {
        self.removing
    }

    /// When it first registered over its current link, microseconds of the wall clock.
    pub(crate) fn linked_at(&self) -> u64 {
        self.linked_at
    }

    /// When it (re)registered with this leadership, microseconds of the wall clock.
    pub(crate) fn registered_at(&self) -> u64 {
        self.registered_at
    }
}

/// What came of [`Agents::connect`].
#[derive(Debug)]
pub(crate) struct Connected {
    /// Names this registration, for its pings.
    pub(crate) registration: u64,
    /// This leadership did not know the agent.
    pub(crate) is_new: bool,
    /// Another agent that was at the address until now.
    pub(crate) displaced: Option<AgentId>,
}

/// The connections of all agents.
#[derive(Debug, Default)]
pub(crate) struct Agents {
    by_id: BTreeMap<AgentId, AgentConnection>,
    by_pid: HashMap<Upid, AgentId>,
    by_link: BTreeSet<(u64, AgentId)>,
    /// Pids whose registration is on its way through the log, and whether their operations wait for its end.
    registering: HashMap<Upid, bool>,
    /// Those whose books in the allocator are made anew before it is asked again.
    to_recount: BTreeSet<AgentId>,
    /// Those that were counted anew without their launches and operations in flight, and are not offered until these end.
    withheld: BTreeSet<AgentId>,
    /// When `--agent_removal_rate_limit` lets the next one be given up.
    next_removal: Option<Instant>,
    /// Counts registrations and disconnections, so that a late timer knows it is late.
    generation: u64,
    has_heard: bool,
    pub(crate) unregistered: Unregistered,
}

impl Agents {
    pub(crate) fn get(&self, agent_id: &AgentId) -> Option<&AgentConnection> {
        self.by_id.get(agent_id)
    }

    /// In order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&AgentId, &AgentConnection)> {
        self.by_id.iter()
    }

    /// In order of their ids.
    pub(crate) fn pids(&self) -> impl Iterator<Item = &Upid> {
        self.by_id.values().map(AgentConnection::pid)
    }

    pub(crate) fn contains(&self, agent_id: &AgentId) -> bool {
        self.by_id.contains_key(agent_id)
    }

    pub(crate) fn is_connected(&self, agent_id: &AgentId) -> bool {
        self.get(agent_id).is_some_and(AgentConnection::is_connected)
    }

    /// The generation of the outbound connection over which it has registered.
    pub(crate) fn link(&self, agent_id: &AgentId) -> Option<u64> {
        Some(self.get(agent_id)?.link)
    }

    /// Those that are connected over this generation of the outbound connection, in order of their ids.
    pub(crate) fn behind(&self, link: u64) -> impl Iterator<Item = &AgentId> {
        let from_first = self.by_link.range((link, AgentId::from(""))..);
        let ids = from_first.take_while(move |(its, _)| *its == link).map(|(_, id)| id);
        ids.filter(|id| self.is_connected(id))
    }

    /// The agent that has this address.
    pub(crate) fn at(&self, pid: &Upid) -> Option<&AgentId> {
        self.by_pid.get(pid)
    }

    /// The agent's address, unless another one has taken it since.
    pub(crate) fn own_pid(&self, agent_id: &AgentId) -> Option<&Upid> {
        let pid = self.get(agent_id)?.pid();
        (self.at(pid) == Some(agent_id)).then_some(pid)
    }

    pub(crate) fn is_registering(&self, pid: &Upid) -> bool {
        self.registering.contains_key(pid)
    }

    pub(crate) fn begin_registration(&mut self, pid: &Upid) {
        self.registering.insert(pid.clone(), true);
    }

    /// The same for an agent that has stayed connected. It keeps getting launches, and so the operations that they need.
    pub(crate) fn begin_repeated_registration(&mut self, pid: &Upid) {
        self.registering.insert(pid.clone(), false);
    }

    /// It is through, refused, or cannot be decided now: the agent is heard when it asks again.
    pub(crate) fn end_registration(&mut self, pid: &Upid) {
        self.registering.remove(pid);
    }

    /// The agent is registered at `pid` behind `link`; `registered_at` is in microseconds of the wall clock.
    pub(crate) fn connect(&mut self, agent_id: &AgentId, pid: &Upid, link: u64, registered_at: u64) -> Connected {
        self.generation += 1;
        self.has_heard = true;
        self.unregistered.remove(pid);
        let former = self.remove(agent_id);
        let is_new = former.is_none();
        let connection = AgentConnection {
            pid: pid.clone(),
            link,
            registration: self.generation,
            disconnection: None,
            answered: true,
            missed: 0,
            heard_at: Instant::now(),
            removing: false,
            registered_at,
            linked_at: former
                .filter(|it| it.link == link)
                .map_or(registered_at, |it| it.linked_at),
            operations_from: 0,
            answered_report: None,
        };
        self.by_id.insert(agent_id.clone(), connection);
        self.by_link.insert((link, agent_id.clone()));
        Connected {
            registration: self.generation,
            is_new,
            displaced: self.by_pid.insert(pid.clone(), agent_id.clone()),
        }
    }

    /// Returns the number of this disconnection and where the agent was.
    pub(crate) fn disconnect(&mut self, agent_id: &AgentId) -> Option<(u64, &Upid)> {
        let agent = self.by_id.get_mut(agent_id)?;
        self.generation += 1;
        agent.disconnection = Some(self.generation);
        Some((self.generation, &agent.pid))
    }

    pub(crate) fn remove(&mut self, agent_id: &AgentId) -> Option<AgentConnection> {
        let agent = self.by_id.remove(agent_id)?;
        self.by_link.remove(&(agent.link, agent_id.clone()));
        if self.at(&agent.pid) == Some(agent_id) {
            self.by_pid.remove(&agent.pid);
        }
        Some(agent)
    }

    /// Counts a ping that is about to be sent. `None` if that registration is over.
    pub(crate) fn ping(&mut self, agent_id: &AgentId, registration: u64) -> Option<&AgentConnection> {
        let agent = self.by_id.get_mut(agent_id);
        let agent = agent.filter(|agent| agent.registration == registration)?;
        agent.missed = if agent.answered { 0 } else { agent.missed + 1 };
        agent.answered = false;
        Some(agent)
    }

    /// The agent at this address has answered.
    pub(crate) fn pong(&mut self, pid: &Upid) {
        if let Some(agent) = self.by_pid.get(pid).and_then(|id| self.by_id.get_mut(id)) {
            self.has_heard = true;
            agent.answered = true;
            agent.heard_at = Instant::now();
            agent.missed = 0;
            agent.answered_report = None;
        }
    }

    /// Whether any agent has answered or registered since the last [`Agents::take_heard`].
    pub(crate) fn has_heard(&self) -> bool {
        self.has_heard
    }

    pub(crate) fn take_heard(&mut self) -> bool {
        std::mem::take(&mut self.has_heard)
    }

    /// The answer to the report with this digest is on its way, and a ping behind it.
    pub(crate) fn answer_report(&mut self, agent_id: &AgentId, digest: u64) {
        if let Some(agent) = self.by_id.get_mut(agent_id) {
            agent.answered_report = Some(digest);
        }
    }

    /// The agent has got that answer, so its next report is a new one.
    pub(crate) fn forget_report(&mut self, agent_id: &AgentId) {
        if let Some(agent) = self.by_id.get_mut(agent_id) {
            agent.answered_report = None;
        }
    }

    /// Whether this report has crossed the answer to its twin: it has come before the pong to the ping behind that answer.
    pub(crate) fn has_crossed_answer(&self, pid: &Upid, digest: u64) -> bool {
        let agent = self.at(pid).and_then(|id| self.get(id));
        agent.is_some_and(|agent| agent.answered_report == Some(digest) && agent.is_connected() && agent.missed == 0)
    }

    /// Lets one removal pass in each `interval`. Errors: not now, but then.
    pub(crate) fn pace_removal(&mut self, interval: Duration, now: Instant) -> Result<(), Instant> {
        if let Some(next) = self.next_removal.filter(|next| now < *next) {
            return Err(next);
        }
        self.next_removal = Some(now + interval);
        Ok(())
    }

    /// Notes whether its unreachability is on its way through the log.
    pub(crate) fn set_removing(&mut self, agent_id: &AgentId, removing: bool) {
        if let Some(agent) = self.by_id.get_mut(agent_id) {
            agent.removing = removing;
        }
    }

    /// The agent got the operations up to this one, inclusive, with the answer to its registration.
    pub(crate) fn sent_operations_upto(&mut self, agent_id: &AgentId, number: u64) {
        if let Some(agent) = self.by_id.get_mut(agent_id) {
            agent.operations_from = number + 1;
        }
    }

    /// Whether this operation, sent now, would reach the agent once and behind all earlier ones.
    pub(crate) fn awaits_operation(&self, agent_id: &AgentId, number: u64) -> bool {
        self.get(agent_id).is_some_and(|agent| {
            agent.is_connected() && number >= agent.operations_from && self.registering.get(&agent.pid) != Some(&true)
        })
    }

    /// The allocator's books of this agent are out of date.
    pub(crate) fn recount_later(&mut self, agent_id: &AgentId) {
        self.to_recount.insert(agent_id.clone());
    }

    pub(crate) fn withhold(&mut self, agent_id: &AgentId) {
        self.withheld.insert(agent_id.clone());
    }

    pub(crate) fn is_withheld(&self, agent_id: &AgentId) -> bool {
        self.withheld.contains(agent_id)
    }

    /// Has the withheld agents counted again that are settled.
    pub(crate) fn release_withheld(&mut self, is_settled: impl Fn(&AgentId) -> bool) {
        self.to_recount
            .extend(self.withheld.extract_if(.., |id| is_settled(id)));
    }

    pub(crate) fn next_to_recount(&mut self) -> Option<AgentId> {
        self.to_recount.pop_first()
    }
}

#[cfg(test)]
impl Agents {
    pub(crate) fn miss_pings(&mut self, agent_id: &AgentId, count: u32) {
        self.by_id.get_mut(agent_id).unwrap().missed = count;
    }
}

//! A new leader calls its agents, a few at a time and those that it needs first.
//!
//! A call is a ping with `connected = false`, which makes any Mesos agent look for the leader and reregister. Ours wait for it.
//! Apache's come by themselves, so they are called only in later rounds: one may have missed that the leadership has left this
//! master and returned to it.

mod order;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeSet;
use std::time::Duration;

use libprocess::Upid;
use master_core::Registry;
use master_core::ids::AgentId;
use proto::v1::TaskState;
use tokio::time::Instant;

use self::window::Window;
use crate::leadership::handlers::AgentHandler;

/// Before the second round, and before each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(750);
const ROUND_PAUSE: Duration = Duration::from_secs(5);
/// No round begins while agents have come this recently. The missing ones probably wait in line, and would come twice.
const CALM: Duration = Duration::from_millis(250);
/// Agents whose tasks are searched in one turn of the actor.
const SEARCHES_PER_TURN: usize = 128;

/// The calls of one leadership.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    window: Window,
    /// The rest of this round, last first.
    queue: Vec<AgentId>,
    /// Those that a request waits for.
    needed: BTreeSet<AgentId>,
    /// Those that may have a request from an earlier leader.
    unsearched: Vec<AgentId>,
    /// In this round.
    called: BTreeSet<AgentId>,
    /// `None` once all are back.
    next_round: Option<Instant>,
    began: Option<Instant>,
}

impl Calls {
    pub(crate) fn new(registry: &Registry, now: Instant) -> Calls {
        let ours = registry.agents().filter(|it| it.deduplicates_launches);
        let queue = order::by_usefulness(ours.map(AsRef::as_ref));
        Calls {
            unsearched: queue.clone(),
            queue,
            next_round: Some(now + FIRST_PAUSE),
            began: Some(now),
            ..Calls::default()
        }
    }

    /// When [`AgentHandler::call_agents`] has something to do, at the latest.
    pub(crate) fn due(&self) -> Option<Instant> {
        let search = self.began.filter(|_| !self.unsearched.is_empty());
        [search, self.window.due(), self.next_round].into_iter().flatten().min()
    }

    pub(crate) fn answer(&mut self, agent_id: &AgentId) {
        self.window.answer(agent_id, Instant::now());
    }

    fn next(&mut self) -> Option<AgentId> {
        let needed = self.window.has_room(true).then(|| self.needed.pop_first()).flatten();
        needed.or_else(|| self.window.has_room(false).then(|| self.queue.pop())?)
    }
}

fn has_request(registry: &Registry, agent_id: &AgentId) -> bool {
    let mut tasks = registry.tasks_of_agent(agent_id).filter(|it| !it.is_terminal());
    tasks.any(|it| it.kill.is_some() || it.state == TaskState::TaskStaging)
        || registry.operations_of_agent(agent_id).next().is_some()
}

impl AgentHandler<'_> {
    /// Has the agent called next, if it is not back yet.
    pub(crate) fn need_agent(&mut self, agent_id: &AgentId) {
        if self.roll_call.calls.next_round.is_some() && !self.agents.contains(agent_id) {
            self.roll_call.calls.needed.insert(agent_id.clone());
        }
    }

    /// Makes as many calls as the window has room for.
    pub(crate) fn call_agents(&mut self, now: Instant) {
        let calls = &mut self.roll_call.calls;
        calls.window.expire(now, self.context.mailbox.messages_waiting() > 0);
        let rest = calls.unsearched.len().saturating_sub(SEARCHES_PER_TURN);
        let searched = calls.unsearched.drain(rest..);
        calls
            .needed
            .extend(searched.filter(|id| has_request(self.registry, id)));
        if calls.next_round.is_some_and(|at| at <= now) {
            self.begin_round(now);
        }
        while let Some(agent_id) = self.roll_call.calls.next() {
            if let Some(pid) = self.pid_to_call(&agent_id)
                && self.roll_call.calls.called.insert(agent_id.clone())
            {
                self.messenger().nudge(&pid);
                self.roll_call.calls.window.call(agent_id, now);
            }
        }
    }

    fn pid_to_call(&self, agent_id: &AgentId) -> Option<Upid> {
        // The cluster in a backup may still be running, and its agents would reregister there with every call.
        let agent = self.registry.agent(agent_id).filter(|it| !it.is_restored())?;
        Upid::parse(&agent.pid).filter(|pid| !self.agents.contains(agent_id) && !self.agents.is_registering(pid))
    }

    fn begin_round(&mut self, now: Instant) {
        let is_calm = self.roll_call.latest_agent_at().is_none_or(|at| at + CALM <= now);
        let calls = &mut self.roll_call.calls;
        if !is_calm || !calls.queue.is_empty() {
            calls.next_round = Some(now + CALM);
            return;
        }
        let missing = self.registry.agents().filter(|it| !self.agents.contains(&it.id));
        calls.queue = order::by_usefulness(missing.map(AsRef::as_ref));
        calls.called.clear();
        calls.window.is_repeating = true;
        // Pings and timeouts look after the agents that leave from now on.
        calls.next_round = (!calls.queue.is_empty()).then_some(now + ROUND_PAUSE);
    }
}

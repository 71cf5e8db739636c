//! Pings a sample of the agents.
//!
//! Every Mesos agent responds to a ping from any sender, over a connection of its own, so a pong proves both directions.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt;
use libprocess::{Message, Upid};
use master_core::Registry;
use prost::{Message as _, Name};
use proto::internal::PingSlaveMessage;
use seams::Seams;

use super::evidence::Reach;
use super::{ROUND_TICKS, SILENT_TICKS};
use crate::actor::{self, Context};

const SAMPLE_SIZE: usize = 15;
/// Drawing a sample walks over all agents, so it is kept for one more round for each so many.
const AGENTS_PER_ROUND: usize = 1000;
const SILENT_ROUNDS: u32 = SILENT_TICKS / ROUND_TICKS;
/// Longer than the leader's connections take to recover or time out.
const RECOVERY_ROUNDS: u32 = 30;

pub(crate) struct AgentProbes {
    /// The sender of the pings. It is random, so that only those who were pinged can respond.
    actor: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Agents that share a process count once.
    sample: BTreeMap<SocketAddrV4, Probed>,
    sample_age: usize,
    recovery_rounds: u32,
    all_unreachable: bool,
}

struct Probed {
    pid: Upid,
    has_responded: bool,
    unanswered: u32,
}

impl AgentProbes {
    pub(super) fn new(seams: &Seams) -> Self {
        AgentProbes {
            actor: format!("agent-prober({})", seams.random_u64()),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_actor(&self, id: &str) -> bool {
        id == self.actor
    }

    /// Pongs bypass the actor, whose backlog says nothing about the network.
    pub(crate) fn receive(&self, pong: &Message) {
        let mut state = self.state();
        if let Some(agent) = pong.from.as_ref().and_then(|from| state.sample.get_mut(&from.address)) {
            (agent.has_responded, agent.unanswered) = (true, 0);
        }
    }

    pub(super) fn start_round(&self, context: &Context, leads: bool) {
        let pids = self.state().next_round(&context.published.load().registry);
        let (actor, ping) = (self.actor.clone(), PingSlaveMessage { connected: true }.encode_to_vec());
        if !leads {
            let send = |pid| {
                context
                    .links
                    .send(&actor, pid, &PingSlaveMessage::full_name(), ping.clone().into())
            };
            return pids.iter().for_each(send);
        }
        // Authenticated agents up to 0.4.0 respond only to the leader's token. A full mailbox drops the round.
        let sending = actor::ask(context, move |leadership| {
            for pid in &pids {
                leadership.send_encoded::<PingSlaveMessage>(&actor, pid, ping.clone());
            }
        });
        sending.now_or_never();
    }

    pub(super) fn stop(&self) {
        *self.state() = State::default();
    }

    pub(super) fn reach(&self) -> Reach {
        self.state().reach()
    }
}

impl State {
    /// Returns whom to ping.
    fn next_round(&mut self, registry: &Registry) -> Vec<Upid> {
        self.recovery_rounds = match self.count(|it| it.unanswered > 0) > self.count(|_| true) / 2 {
            true => RECOVERY_ROUNDS,
            false => self.recovery_rounds.saturating_sub(1),
        };
        self.all_unreachable = registry.agent_count() == 0 && registry.unreachable_agents().next().is_some();
        if self.sample_age == 0 {
            self.draw(registry);
        }
        self.sample_age = (self.sample_age + 1) % (1 + registry.agent_count() / AGENTS_PER_ROUND);
        let ping = |agent: &mut Probed| {
            agent.unanswered = agent.unanswered.saturating_add(1);
            agent.pid.clone()
        };
        self.sample.values_mut().map(ping).collect()
    }

    /// Evenly spread, and the same on every master. Imported agents that are not back may belong to another cluster.
    fn draw(&mut self, registry: &Registry) {
        let agents = || registry.agents().filter(|agent| !agent.is_awaited());
        let step = agents().count().div_ceil(SAMPLE_SIZE).max(1);
        let mut former = std::mem::take(&mut self.sample);
        for pid in agents().step_by(step).filter_map(|agent| Upid::parse(&agent.pid)) {
            self.sample.entry(pid.address).or_insert_with(|| {
                let known = former.remove(&pid.address).filter(|it| it.pid == pid);
                known.unwrap_or(Probed {
                    pid,
                    has_responded: false,
                    unanswered: 0,
                })
            });
        }
    }

    fn count(&self, matches: impl Fn(&Probed) -> bool) -> u8 {
        self.sample.values().map(|agent| u8::from(matches(agent))).sum()
    }

    fn reach(&self) -> Reach {
        Reach {
            sampled: self.count(|_| true),
            responding: self.count(|it| it.has_responded && it.unanswered <= SILENT_ROUNDS),
            silent: self.count(|it| it.unanswered > SILENT_ROUNDS),
            recovering: self.recovery_rounds > 0,
            all_unreachable: self.all_unreachable,
        }
    }
}

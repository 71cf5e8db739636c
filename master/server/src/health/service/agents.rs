//! Pings a sample of the agents.
//!
//! Every Mesos agent responds to a ping from any sender, over a connection of its own, so a pong proves both directions. The
//! pings are padded, and have their own links: on a path that drops large packets, they must not block other messages.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::FutureExt;
use libprocess::{Links, Message, Upid};
use master_core::Registry;
use prost::{Message as _, Name};
use proto::internal::PingSlaveMessage;
use seams::{PADDING_BYTES, Peek, Seams};
use tokio::sync::mpsc;

use super::evidence::Reach;
use super::sample::{SAMPLE_SIZE, Sample};
use crate::actor::{self, Context};
use crate::security::exposure::Protection;

/// Drawing a sample walks over all agents, so it is kept for one more round for each so many.
const AGENTS_PER_ROUND: usize = 1000;
/// A new leader first sends plain pings over its ordinary links. Others would compete with the failover for handshakes.
const FAILOVER_ROUNDS: u32 = 1;
/// With TLS. Each such round delays the detection of dropped large packets.
const TLS_FAILOVER_ROUNDS: u32 = 3;
/// No agent knows this field, so all skip it.
const PADDING_FIELD: u32 = 1000;
const PING: PingSlaveMessage = PingSlaveMessage { connected: true };

pub(crate) struct AgentProbes {
    /// The sender of the pings. It is random, so that only those who were pinged can respond.
    actor: String,
    links: Links,
    ping: Bytes,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Agents that share a process count once.
    pids: BTreeMap<SocketAddrV4, Upid>,
    age: usize,
    sample: Sample,
    rounds_led: u32,
}

impl AgentProbes {
    pub(super) fn new(seams: &Seams, address: SocketAddrV4) -> Self {
        let mut ping = PING.encode_to_vec();
        prost::encoding::bytes::encode(PADDING_FIELD, &vec![0; PADDING_BYTES], &mut ping);
        AgentProbes {
            actor: format!("agent-prober({})", seams.random_u64()),
            // A broken link shows as a missing pong.
            links: Links::new(seams.clone(), address, mpsc::channel(1).0),
            ping: ping.into(),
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
        if let Some(from) = &pong.from {
            self.state().sample.responded(from.address);
        }
    }

    pub(super) fn start_round(&self, context: &Context, leads: bool) {
        let pids = self.next_round(&context.published.load().registry, leads);
        let has_tls = context.config.encryption.api != Protection::Plain;
        let failover_rounds = if has_tls { TLS_FAILOVER_ROUNDS } else { FAILOVER_ROUNDS };
        let (links, ping) = if (1..=failover_rounds).contains(&self.state().rounds_led) {
            (context.links.clone(), PING.encode_to_vec().into())
        } else {
            for pid in &pids {
                self.links.link(pid.address);
            }
            (self.links.clone(), self.ping.clone())
        };
        let actor = self.actor.clone();
        let send = move |pid: &Upid, token| {
            links.send_with_token(&actor, pid, &PingSlaveMessage::full_name(), ping.clone(), token);
        };
        if !context.leader.peek().is_here() {
            return pids.iter().for_each(|pid| send(pid, None));
        }
        // A full mailbox drops the round.
        let sending = actor::ask(context, move |leadership| {
            pids.iter()
                .for_each(|pid| send(pid, leadership.messenger().token_of(pid)));
        });
        sending.now_or_never();
    }

    /// Returns whom to ping. A link that has missed a pong is replaced, because TCP backs off.
    fn next_round(&self, registry: &Registry, leads: bool) -> Vec<Upid> {
        let State {
            pids,
            age,
            sample,
            rounds_led,
        } = &mut *self.state();
        *rounds_led = if leads { rounds_led.saturating_add(1) } else { 0 };
        let linked = Vec::from_iter(pids.keys().copied());
        if *age == 0 {
            *pids = draw(registry);
        }
        *age = (*age + 1) % (1 + registry.agent_count() / AGENTS_PER_ROUND);
        sample.start_round(pids.keys().copied());
        for address in linked.into_iter().filter(|it| !sample.is_current(*it)) {
            self.links.unlink(address);
        }
        pids.values().cloned().collect()
    }

    pub(super) fn stop(&self) {
        for address in std::mem::take(&mut *self.state()).pids.into_keys() {
            self.links.unlink(address);
        }
    }

    pub(super) fn reach(&self) -> Reach {
        self.state().sample.reach()
    }
}

/// Evenly spread, and the same on every master. Imported agents that are not back may belong to another cluster.
fn draw(registry: &Registry) -> BTreeMap<SocketAddrV4, Upid> {
    let agents = || registry.agents().filter(|agent| !agent.is_awaited());
    let step = agents().count().div_ceil(SAMPLE_SIZE).max(1);
    let pids = agents().step_by(step).filter_map(|agent| Upid::parse(&agent.pid));
    pids.map(|pid| (pid.address, pid)).collect()
}

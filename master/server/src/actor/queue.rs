//! The inputs that wait for the actor, in one [`Lane`] for each client.
//!
//! The messages of one sender keep their order, because an update that overtook its agent's report would be undone by it. Only
//! pongs and messages about different frameworks may pass each other.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::BuildHasher;
use std::time::Duration;

use libprocess::{Message, Upid};
use tokio::time::Instant;

use super::Input;
use super::lane::Lane;
use super::mailbox::Ticket;

/// Room for the full reports of 40,000 agents with ten tasks each.
const BYTES_MAX: usize = 256 << 20;
/// What a queued input takes besides a message's body and names.
const OVERHEAD_BYTES: usize = 512;
/// Inputs of one lane that are handled while the log is congested. A quiet client never needs more.
const CONGESTION_ALLOWANCE: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// By their number of arrival. Boxed, because removing a node's first entry moves all its others.
    inputs: BTreeMap<u64, Box<Queued>>,
    next_number: u64,
    /// An input can be listed in two lanes. The first to reach it takes it.
    lanes: BTreeMap<Lane, VecDeque<u64>>,
    /// Each key of `lanes` is here or in `paused`.
    rotation: VecDeque<Lane>,
    paused: Vec<Lane>,
    /// By the hash of their pid. A collision would only put two senders' messages in one order.
    senders: HashMap<u64, Sender>,
    /// While the log is congested: the inputs that each lane has had since.
    congestion: Option<BTreeMap<Lane, usize>>,
    bytes: usize,
}

#[derive(Debug)]
struct Queued {
    input: Input,
    ticket: Ticket,
    /// Of [`Queue::senders`].
    key: Option<u64>,
    since: Instant,
}

#[derive(Debug, Default)]
struct Sender {
    queued: usize,
    /// Its messages that may pass each other.
    unordered: VecDeque<u64>,
    /// Its latest other message. While that waits, all later ones join its lane.
    barrier: Option<(u64, Lane)>,
}

fn sent(input: &Input) -> Option<(&Message, &Upid)> {
    match input {
        Input::Message(message, _) => Some((message, message.from.as_ref()?)),
        _ => None,
    }
}

fn size(input: &Input) -> usize {
    let of_message = |(it, from): (&Message, &Upid)| it.body.len() + it.name.len() + it.to.len() + from.id.len();
    OVERHEAD_BYTES + sent(input).map_or(0, of_message)
}

impl Queue {
    pub(super) fn push(&mut self, input: Input, ticket: Ticket) {
        let (number, mut lane, mut earlier) = (self.next_number, ticket.lane.clone(), VecDeque::new());
        self.next_number += 1;
        let key = sent(&input).map(|(_, from)| self.senders.hasher().hash_one(from));
        if let Some(key) = key {
            let sender = self.senders.entry(key).or_default();
            let waits = |number: &u64| self.inputs.contains_key(number);
            sender.queued += 1;
            if let Some((latest, its_lane)) = sender.barrier.as_mut().filter(|(latest, _)| waits(latest)) {
                (*latest, lane) = (number, its_lane.clone());
            } else if matches!(lane, Lane::Framework(_) | Lane::Pongs) {
                while sender.unordered.pop_front_if(|first| !waits(first)).is_some() {}
                sender.unordered.push_back(number);
            } else {
                earlier = std::mem::take(&mut sender.unordered);
                sender.barrier = Some((number, lane.clone()));
            }
        }
        let numbers = self.lanes.entry(lane).or_insert_with_key(|lane| {
            self.rotation.push_back(lane.clone());
            VecDeque::new()
        });
        numbers.extend(earlier.into_iter().chain([number]));
        self.bytes += size(&input);
        let since = Instant::now();
        self.inputs.insert(
            number,
            Box::new(Queued {
                input,
                ticket,
                key,
                since,
            }),
        );
    }

    /// Gives the next lane its turn, which lasts while `handle` returns true. Returns that lane.
    pub(super) fn serve(&mut self, mut handle: impl FnMut(Input) -> bool) -> Option<Lane> {
        let lane = self.rotation.pop_front()?;
        let mut numbers = self.lanes.remove(&lane)?;
        // Pongs that waited for a slow disk would get their agents marked unreachable.
        let is_exempt = matches!(lane, Lane::Pongs | Lane::Other);
        let congestion = self.congestion.as_ref().filter(|_| !is_exempt);
        let mut served = congestion.map(|it| it.get(&lane).copied().unwrap_or(0));
        while served < Some(CONGESTION_ALLOWANCE)
            && let Some(number) = numbers.pop_front()
        {
            let Some((input, _ticket)) = self.take(number) else {
                continue;
            };
            served = served.map(|count| count + 1);
            if !handle(input) {
                break;
            }
        }
        if let Some((congestion, served)) = self.congestion.as_mut().zip(served) {
            congestion.insert(lane.clone(), served);
        }
        if !numbers.is_empty() {
            self.lanes.insert(lane.clone(), numbers);
            match served < Some(CONGESTION_ALLOWANCE) {
                true => self.rotation.push_back(lane.clone()),
                false => self.paused.push(lane.clone()),
            }
        }
        Some(lane)
    }

    fn take(&mut self, number: u64) -> Option<(Input, Ticket)> {
        let Queued { input, ticket, key, .. } = *self.inputs.remove(&number)?;
        self.bytes -= size(&input);
        if let Some(key) = key
            && let Entry::Occupied(mut sender) = self.senders.entry(key)
        {
            sender.get_mut().queued -= 1;
            if sender.get().queued == 0 {
                sender.remove();
            }
        }
        Some((input, ticket))
    }

    /// The log's queue is first in, first out. While it is long, busy lanes wait here, where others can overtake them.
    pub(super) fn set_congested(&mut self, is_congested: bool) {
        if is_congested {
            self.congestion.get_or_insert_default();
        } else if self.congestion.take().is_some() {
            self.rotation.extend(self.paused.drain(..));
        }
    }

    /// How long the oldest message has waited that could keep an agent from being marked unreachable.
    pub(super) fn delay_of_agents(&self) -> Duration {
        let oldest = match self.is_full() {
            // It may be one in front of the queue.
            true => self.inputs.first_key_value().map(|(_, it)| it.since),
            false => [Lane::Reports, Lane::Authentications, Lane::Agents, Lane::Pongs]
                .iter()
                .filter_map(|lane| self.lanes.get(lane)?.iter().find_map(|number| self.inputs.get(number)))
                .map(|it| it.since)
                .min(),
        };
        oldest.map(|it| it.elapsed()).unwrap_or_default()
    }

    pub(super) fn is_ready(&self) -> bool {
        !self.rotation.is_empty()
    }

    /// While it is, the mailbox is not read, which slows the senders down.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }
}

#[cfg(test)]
mod tests;

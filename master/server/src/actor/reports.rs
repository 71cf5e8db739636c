//! The queue of reregistrations. After a failover it holds most of the fleet, and other inputs overtake it.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use libprocess::{Message, Upid};
use master_core::decide::TaskDigest;

use super::Input;
use crate::mailbox::Ticket;

/// Room for the full reports of 40,000 agents with ten tasks each.
const BYTES_MAX: usize = 256 << 20;
/// What a queued message takes besides its body and names.
const OVERHEAD_BYTES: usize = 512;

#[derive(Debug, Default)]
pub(super) struct Reports {
    queue: VecDeque<(Input, Ticket)>,
    /// Queued messages by sender. An update that overtook its agent's report would be undone by it, so it queues too.
    senders: HashMap<Upid, usize>,
    bytes: usize,
}

fn sent(input: &Input) -> Option<(&Message, &Upid)> {
    match input {
        Input::Message(message, _) => Some((message, message.from.as_ref()?)),
        _ => None,
    }
}

fn size(message: &Message, from: &Upid) -> usize {
    OVERHEAD_BYTES + message.body.len() + message.name.len() + message.to.len() + from.id.len()
}

impl Reports {
    /// Queues the input, or returns it if it may be handled now.
    pub(super) fn admit(&mut self, input: Input, ticket: Ticket) -> Option<(Input, Ticket)> {
        let is_report = |name: &str| name == TaskDigest::MESSAGE || name == "mesos.internal.ReregisterSlaveMessage";
        let waits = |(message, from): &(&Message, &Upid)| is_report(&message.name) || self.senders.contains_key(from);
        let Some((message, from)) = sent(&input).filter(waits) else {
            return Some((input, ticket));
        };
        *self.senders.entry(from.clone()).or_default() += 1;
        self.bytes += size(message, from);
        self.queue.push_back((input, ticket));
        None
    }

    pub(super) fn pop(&mut self) -> Option<(Input, Ticket)> {
        let (input, ticket) = self.queue.pop_front()?;
        if let Some((message, from)) = sent(&input)
            && let Entry::Occupied(mut count) = self.senders.entry(from.clone())
        {
            self.bytes -= size(message, from);
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if self.queue.is_empty() {
            // Releases the capacity.
            *self = Reports::default();
        }
        Some((input, ticket))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// While it is, the mailbox is not read, which slows the senders down.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leadership::fixture::{reregistration, status_update};
    use crate::mailbox::Mailbox;

    async fn is_queued(reports: &mut Reports, message: Message) -> bool {
        let (mailbox, mut receiver) = Mailbox::new(1);
        mailbox.send(Input::Message(message, None)).await.unwrap();
        let (input, ticket) = receiver.recv().await.unwrap();
        reports.admit(input, ticket).is_none()
    }

    #[tokio::test]
    async fn a_report_is_overtaken_only_by_other_senders() {
        let [waiting, other] = [1, 2].map(|port| Upid::parse(&format!("slave(1)@127.0.0.1:{port}")).unwrap());
        let (mut reports, id) = (Reports::default(), "agent".into());
        assert!(is_queued(&mut reports, reregistration(&id, &waiting)).await);
        assert!(!is_queued(&mut reports, status_update(&id, &other)).await);
        assert!(is_queued(&mut reports, status_update(&id, &waiting)).await);
        assert!(is_queued(&mut reports, reregistration(&id, &other)).await);
        for name in ["ReregisterSlaveMessage", "StatusUpdateMessage"] {
            assert!(sent(&reports.pop().unwrap().0).unwrap().0.name.ends_with(name));
        }
        assert!(!is_queued(&mut reports, status_update(&id, &waiting)).await);
    }

    #[tokio::test]
    async fn the_queue_is_full_at_its_limit_until_a_report_is_taken() {
        let mut report = reregistration(&"agent".into(), &Upid::parse("slave(1)@127.0.0.1:1").unwrap());
        report.body = vec![0; BYTES_MAX / 256].into();
        let mut reports = Reports::default();
        for _ in 0..256 {
            assert!(!reports.is_full() && is_queued(&mut reports, report.clone()).await);
        }
        assert!(reports.is_full() && reports.pop().is_some() && !reports.is_full());
    }
}

//! Sends some calls and tickets a second time, on another connection and up to seconds later.

use std::net::SocketAddr;
use std::time::Duration;

use seams::Network;
use tokio::io::AsyncWriteExt;

use super::seam::HostNetwork;
use super::{Net, State, address_of};

/// The names of the messages, with their counters. A call is a ping.
const MESSAGES: [(&str, &str); 2] = [
    ("mesos.internal.PingSlaveMessage", "network/call-repeated"),
    (credentials::tickets::MESSAGE, "network/ticket-repeated"),
];
const PERCENT: usize = 50;
const DELAYS_MILLIS: [u64; 4] = [0, 20, 300, 3_000];

impl State {
    /// `bytes` were written to the end `id`.
    pub(super) fn echo(&mut self, net: &Net, id: u64, bytes: &[u8]) {
        if !self.has_tickets {
            return;
        }
        let text = String::from_utf8_lossy(bytes);
        let head = text.lines().next().filter(|_| text.matches("POST /").count() == 1);
        let Some((name, counter)) = MESSAGES
            .into_iter()
            .find(|it| head.is_some_and(|head| head.contains(it.0)))
        else {
            return;
        };
        // The body of a call is `connected = false`.
        let is_routine = name == MESSAGES[0].0 && !text.contains("\x08\x00");
        if is_routine || !self.random.percent(PERCENT) {
            return;
        }
        let (delay, bytes) = (
            Duration::from_millis(*self.random.one_of(&DELAYS_MILLIS)),
            bytes.to_vec(),
        );
        let (counters, end) = (self.counters.clone(), self.end(id));
        let to = SocketAddr::from((address_of(end.peer), end.ports.1)).to_string();
        let network = HostNetwork {
            net: net.clone(),
            me: end.me,
        };
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            // A repetition can be lost like its original.
            if let Ok(mut stream) = network.connect(&to).await
                && stream.write_all(&bytes).await.is_ok()
            {
                counters.add(counter, 1);
            }
        });
    }
}

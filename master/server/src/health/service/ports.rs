//! Probes the client ports of the other voters.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

use seams::Seams;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::SILENT_TICKS;
use super::evidence::{ClientPort, Voters};

type Target = (u64, ClientPort, SocketAddrV4);

#[derive(Default)]
pub(super) struct PortProbes {
    targets: BTreeMap<Target, History>,
    in_flight: JoinSet<(Target, bool)>,
}

#[derive(Default)]
struct History {
    has_accepted: bool,
    /// Since it last accepted a connection, or else since the first probe.
    ticks: u32,
}

impl PortProbes {
    /// Probes all at the same moment, so that the end of a common outage shows for all at once. A member that has been down
    /// starts with no history.
    pub(super) fn start_round(&mut self, others: &Voters, seams: &Seams, limit: Duration) {
        let mut former = std::mem::take(&mut self.targets);
        for (member, evidence) in &others.0 {
            for (&port, &address) in &evidence.addresses {
                let (target, seams) = ((*member, port, address), seams.unencrypted());
                self.targets.insert(target, former.remove(&target).unwrap_or_default());
                let probe = async move { (target, timeout(limit, accepts(&seams, address)).await == Ok(true)) };
                self.in_flight.spawn(probe);
            }
        }
    }

    /// Returns whether each port accepts connections, as far as that is known.
    pub(super) fn tick(&mut self) -> BTreeMap<u64, BTreeMap<ClientPort, bool>> {
        while let Some(outcome) = self.in_flight.try_join_next() {
            if let Ok((target, true)) = outcome
                && let Some(history) = self.targets.get_mut(&target)
            {
                (history.has_accepted, history.ticks) = (true, 0);
            }
        }
        let mut ports = BTreeMap::<_, BTreeMap<_, _>>::new();
        for ((member, port, _), history) in &mut self.targets {
            history.ticks = history.ticks.saturating_add(1);
            let is_silent = history.ticks > SILENT_TICKS;
            if is_silent || history.has_accepted {
                ports.entry(*member).or_default().insert(*port, !is_silent);
            }
        }
        ports
    }
}

/// The kernel completes a connection even for a process that is stuck, but only the process closes it. This needs no TLS
/// handshake, and also succeeds with a port that a flood of clients has filled.
async fn accepts(seams: &Seams, address: SocketAddrV4) -> bool {
    let Ok(mut stream) = seams.network.connect(&address.to_string()).await else {
        return false;
    };
    // A reset is a response too.
    if stream.shutdown().await.is_ok() {
        drop(stream.read_u8().await);
    }
    true
}

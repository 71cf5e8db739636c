//! Connects to a sample of the v0 drivers. Unlike clients of the v1 API, they cannot be served through a follower.
//!
//! Only those with tasks count. A client that may run tasks is trusted with the agents, and so with this evidence too.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::evidence::Reach;
use super::sample::{SAMPLE_SIZE, Sample};
use crate::actor::{self, Context};

/// A new leader knows no driver, and never will if they cannot reach it. For this long it probes those of its predecessor.
const INHERITED_ROUNDS: u32 = 30;

type Addresses = BTreeSet<SocketAddrV4>;

#[derive(Default)]
pub(super) struct DriverProbes {
    pub(super) addresses: Addresses,
    /// Rounds since a leader named them.
    age: u32,
    from_actor: Arc<ArcSwapOption<Addresses>>,
    sample: Sample,
    in_flight: JoinSet<Option<SocketAddrV4>>,
}

impl DriverProbes {
    /// Takes the addresses from another member that leads, or else from this one's actor.
    pub(super) fn choose(&mut self, context: &Context, of_leader: Option<&Addresses>) {
        let own = self.from_actor.swap(None);
        match of_leader.or(own.as_deref()).filter(|it| !it.is_empty()) {
            Some(named) => (self.addresses, self.age) = (named.clone(), 0),
            None if self.age < INHERITED_ROUNDS => self.age += 1,
            None => self.addresses.clear(),
        }
        if of_leader.is_none() {
            let slot = self.from_actor.clone();
            let asking = actor::ask(context, move |leadership| {
                slot.store(Some(Arc::new(
                    leadership.view().drivers_with_tasks().take(SAMPLE_SIZE).collect(),
                )));
            });
            asking.now_or_never();
        }
    }

    pub(super) fn start_round(&mut self, context: &Context, limit: Duration) {
        self.sample.start_round(self.addresses.iter().copied());
        for &address in &self.addresses {
            crate::security::drivers::declare(context, address);
            let network = context.migration_usage.seams.network.clone();
            self.in_flight.spawn(async move {
                let connected = timeout(limit, network.connect(&address.to_string())).await;
                matches!(connected, Ok(Ok(_))).then_some(address)
            });
        }
    }

    pub(super) fn stop(&mut self) {
        self.sample = Sample::default();
    }

    pub(super) fn reach(&mut self) -> Reach {
        while let Some(outcome) = self.in_flight.try_join_next() {
            if let Ok(Some(address)) = outcome {
                self.sample.responded(address);
            }
        }
        self.sample.reach()
    }
}

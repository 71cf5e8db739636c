//! Spare connections to a changing set of peers: those that this process has to reach at once after a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use seams::{Network, Seams, SpareGuard};

/// Has the network [keep spare connections](Network::keep_spare), which links and requests then use. Does nothing without TLS.
#[derive(Debug)]
pub struct Spares<Address> {
    network: Arc<dyn Network>,
    per_address: usize,
    guards: BTreeMap<Address, Vec<SpareGuard>>,
}

impl<Address: Ord + Display> Spares<Address> {
    /// None yet; later so many to each address.
    pub fn new(seams: &Seams, per_address: usize) -> Self {
        Spares {
            network: seams.network.clone(),
            per_address,
            guards: BTreeMap::new(),
        }
    }

    /// Keeps spares to these addresses, and to no others. Must be called within a Tokio runtime.
    pub fn keep(&mut self, addresses: BTreeSet<Address>) {
        self.guards.retain(|address, _| addresses.contains(address));
        for address in addresses {
            self.guards.entry(address).or_insert_with_key(|address| {
                let address = address.to_string();
                let guards = (0..self.per_address).map_while(|_| self.network.keep_spare(&address));
                guards.collect()
            });
        }
    }
}

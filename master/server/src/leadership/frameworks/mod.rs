//! Frameworks and their schedulers: subscriptions, event streams, reconciliation, and v0 drivers.

mod calls;
mod connections;
pub(crate) mod drivers;
mod events;
pub(crate) mod metrics;
mod reconcile;
pub(crate) mod relayed;
pub(crate) mod state;
pub(crate) mod stream;
pub(crate) mod subscribe;
pub(crate) mod subscriber;
#[cfg(test)]
mod tests;

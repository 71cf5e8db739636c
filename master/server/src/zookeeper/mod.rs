//! The ZooKeeper port: leader detection, and the store.

pub(crate) mod detection;
pub(crate) mod store;
mod tenants;

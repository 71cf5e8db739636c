//! The ZooKeeper server of the store. Its code is in [`detection`], whose released read-only server is a mode of it.

pub use detection::store::{AppliedBatch, ENTRY_HEADER, ImportError, Members, Settings, Store, describe_limit};

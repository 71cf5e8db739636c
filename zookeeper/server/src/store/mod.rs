//! A ZooKeeper server on top of a replicated [`Tree`](zookeeper_tree::Tree).
//!
//! It knows neither Raft nor Mesos. Its owner carries the batches from [`Store::resubmit`] to a log, and reports what the
//! log applies to [`Store::deliver`]. `docs/internals/zookeeper-store.md` explains the design.
//!
//! | file | contents |
//! | --- | --- |
//! | `handle.rs`, `connection.rs` | the handle, its tasks and all I/O |
//! | `hub.rs`, `client.rs` | the state behind one lock |
//! | `delivery.rs`, `memory.rs`, `output.rs` | turns effects into responses and events; bounds their memory |
//! | `requests.rs`, `reads.rs` | the order of a session's requests; those answered locally |
//! | `outbox.rs` | commands on their way through the log |
//! | `expiry.rs` | session timeouts |
//! | `watches.rs`, `pace.rs`, `monitoring.rs` | watches; rate limits; metrics and four-letter words |
//! | `relay.rs` | the leader's node as a relay's clients see it |
//! | `tenants.rs` | whose trees a client may use |
//! | `read_only.rs`, `statistics.rs` | the mode that serves only leader detection, without a log |

mod client;
mod connection;
mod delivery;
mod expiry;
mod handle;
mod hub;
mod memory;
mod monitoring;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod offline;
mod outbox;
mod output;
mod pace;
pub(crate) mod read_only;
mod reads;
mod relay;
mod requests;
mod settings;
pub(crate) mod statistics;
mod tenants;
#[cfg(test)]
mod tests;
mod watches;

pub use delivery::describe_limit;
pub use handle::{AppliedBatch, ENTRY_HEADER, ImportError, Store};
pub use monitoring::Members;
pub use settings::Settings;

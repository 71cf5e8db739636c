//! The parts of a leadership's soft state. Each keeps its fields private and knows neither the leadership nor another part:
//! whatever concerns two of them is done by the handlers in the folder above.

pub(super) mod agents;
pub(super) mod claims;
pub(super) mod deliveries;
pub(super) mod frameworks;
pub(super) mod inverse_offers;
pub(super) mod launches;
pub(super) mod offer_history;
pub(super) mod offers;
pub(super) mod outage;
pub(super) mod proposals;
pub(super) mod provider_reports;
pub(super) mod questions;
pub(super) mod remainders;
pub(super) mod roll_call;
pub(super) mod senders;
pub(super) mod tenure;
pub(super) mod throttle;
pub(super) mod unregistered;

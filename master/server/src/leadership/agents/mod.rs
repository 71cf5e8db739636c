//! Agents: registration and reregistration, pings, removal, and the requests that they have yet to confirm.

mod admission;
pub(crate) mod calls;
pub(crate) mod connections;
mod deactivation;
pub(crate) mod impaired;
pub(crate) mod moved;
pub(crate) mod outage;
mod outcomes;
pub(crate) mod registration;
mod removals;
pub(crate) mod roll_call;
pub(crate) mod state;
pub(crate) mod unconfirmed;
pub(crate) mod unregistered;
mod updates;

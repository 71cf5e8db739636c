//! What the endpoints share: callers and their rights, forwarding, views of the state, and encoding.

pub(super) mod answer;
pub(super) mod caller;
pub(super) mod endpoint_format;
pub(super) mod gateway;
pub(super) mod guard;
pub(super) mod limits;
pub(super) mod proxy;
pub(super) mod redirect;
pub(super) mod reservations;
pub(super) mod roles;
pub(super) mod state;
pub(super) mod version_info;
pub(super) mod view;

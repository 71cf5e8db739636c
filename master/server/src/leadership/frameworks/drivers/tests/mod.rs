//! Drivers of real sockets against one leading master: a recorded exchange of an unmodified one, and what can go wrong.

mod apis;
mod authentication;
mod framework;
mod impostors;
mod leaderships;
mod older_messages;
mod peer;
mod rate_limits;
mod recorded;
mod relayed;
mod senders;

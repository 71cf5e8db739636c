//! Authentication, identities, secrets, auditing, and what TLS needs to know of the agents.

pub(crate) mod access;
pub(crate) mod agent_names;
pub(crate) mod audited;
pub(crate) mod authentication;
pub(crate) mod drivers;
pub(crate) mod exposure;
pub(crate) mod identities;
pub(crate) mod kubernetes;
pub(crate) mod migration;
pub(crate) mod secrets;
pub(crate) mod spare_connections;
pub(crate) mod visible;

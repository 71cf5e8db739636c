//! Who somebody is to a master: principals, their secrets, and how a secret is shown to be known.
//!
//! | file | holds |
//! | --- | --- |
//! | `credential.rs` | a principal with its secret, and the list a master knows |
//! | `file.rs` | the two forms of credential files, those of Mesos |
//! | `cram_md5.rs` | CRAM-MD5: agents and v0 drivers, the secret never travels |
//! | `sessions.rs` | the conversations in which masters ask for that, and what came of them |
//! | `tickets.rs` | the same in one message, after a failover |
//! | `basic.rs` | HTTP basic: the APIs |
//!
//! Used by masters, agents and clients. A secret must never reach a log, an error or a debug text: it is a
//! [`secrecy::SecretString`] from the moment its file is read. Secrets are compared in constant time.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod basic;
pub mod cram_md5;
mod credential;
mod file;
mod keys;
pub mod sessions;
pub mod tickets;

pub use basic::{BasicVerifier, basic_authorization, basic_principal};
pub use credential::{Credential, Credentials};
pub use file::CredentialsError;
pub use keys::parse_keys;
pub use secrecy::{ExposeSecret, SecretString};

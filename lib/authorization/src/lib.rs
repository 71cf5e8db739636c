//! What a principal may do: the access control lists of Apache Mesos (`--acls`), for masters and agents.
//!
//! | file | holds |
//! | --- | --- |
//! | `action.rs` | everything that can be allowed, and its entry in the file |
//! | `acls.rs` | rules, and how they decide |
//! | `parse.rs` | the JSON format |
//! | `principals.rs` | warnings about misspelt principals |
//! | `rights.rs` | the rules as they apply to one caller; start here |
//! | `privileges.rs` | what a launch needs a grant for |
//! | `objects.rs` | which users and roles a task, an operation or an agent is judged by |
//!
//! Must never do I/O. Who the caller is has been settled before, with the `credentials` crate.
//!
//! Source: Mesos `docs/security/authorization.md` and the behaviour of its local authorizer.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod acls;
mod action;
pub mod audit;
mod objects;
mod parse;
mod principals;
mod privileges;
mod rights;
#[cfg(test)]
mod tests;

pub use acls::Acls;
pub use action::Action;
pub use objects::{Demand, executor_user, launch_users, operation_demands, process_user};
pub use parse::{ACLS_BYTES_MAX, ParseError};
pub use principals::PrincipalCheck;
pub use privileges::{Launched, SANDBOXES, VOLUMES, covers_privilege, parse_grant, privileges_of};
pub use rights::Rights;

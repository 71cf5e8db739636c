//! The identities of machines and clients: the replicated directory, join tokens, grants, and the calls of `/enrollment`.
//!
//! Must never do I/O, read a clock or draw random numbers. Times are microseconds since the Unix epoch.
//! `docs/internals/enrollment.md` has the design.

mod arrival;
mod change;
mod claims;
mod denial;
mod directory;
mod frameworks;
mod join_token;
mod migration;
mod protocol;
mod records;
mod retention;
mod secrets;
#[cfg(test)]
mod tests;

pub use arrival::{Arrival, Replacement};
pub use change::Change;
pub use claims::{Claim, Inspection, Standing, State, Voucher};
pub use denial::Denial;
pub use directory::Directory;
pub use frameworks::{EXECUTOR_TOKENS_LABEL, FrameworkUpdate, ISOLATION_LABEL, RESTRICTED, ZNODE};
pub use join_token::JoinToken;
pub use migration::{Migration, MigrationProgress, is_restriction};
pub use protocol::{Admission, Bundle, Call, Certificates, Issuer, Join, Overview, Pems, Retirement, Review, Trust};
pub use records::{Authority, Cause, Identity, Placement, Record, Role, Token};
pub use secrets::Secrets;

/// One second, in the unit of all times here.
pub const SECOND: u64 = 1_000_000;
const DAY: u64 = 86_400 * SECOND;

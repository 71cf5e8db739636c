//! Who is a member: bootstrap, joins and removals, and the addresses, versions and settings of the members.

pub(crate) mod admission;
pub(crate) mod changes;
pub(crate) mod incarnation;
pub(crate) mod restore;
mod settings;
pub(crate) mod start;
pub(crate) mod versions;
mod voters;
pub(crate) mod whereabouts;

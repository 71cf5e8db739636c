//! `mesoraft init`, `join` and `leave`. They write the settings of the services, and start or stop them.
//!
//! `survey` reads the machine and asks the cluster, `plan` decides, and `converge` takes the steps. Every step looks at what is
//! there, so that each command can be repeated after any interruption.

pub(crate) mod after_upgrade;
mod checks;
mod configure;
mod converge;
mod defaults;
mod fleet;
pub(crate) mod init;
pub(crate) mod installed;
pub(crate) mod join;
pub(crate) mod leave;
mod lending;
mod machine;
mod plan;
mod relay;
mod removal;
mod restored;
mod service;
mod settings;
mod survey;

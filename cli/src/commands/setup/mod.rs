//! `mesoraft init`, `join` and `leave`. They write the settings that an operator could write, and start or stop the services.
//!
//! `survey` reads the machine and asks the cluster, `plan` decides, and `converge` takes the steps. Every step looks at what is
//! there, so that each command can be repeated after any interruption.

mod checks;
mod configure;
mod converge;
mod defaults;
mod fleet;
pub(crate) mod init;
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

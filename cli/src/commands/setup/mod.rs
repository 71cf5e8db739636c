//! `mesoraft init` and `mesoraft join`. They write the settings that an operator could write, and start the services.
//!
//! Every step looks at what is there, so that both can be repeated after any interruption.

mod checks;
mod configure;
mod defaults;
pub(crate) mod init;
pub(crate) mod join;
mod machine;
mod service;
mod settings;

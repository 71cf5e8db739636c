//! Lets a build with `--no-default-features` share its libraries with the full build.
//!
//! Cargo selects each library's features for all default members together, and recompiles a library and its dependents
//! when they differ. As a default member, this empty crate keeps the selection the same. `cargo run` and `cargo test`
//! compile neither it nor its dependencies.

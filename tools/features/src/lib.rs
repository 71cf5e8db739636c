//! Lets `cargo run` and `cargo test` share their libraries, with and without `--no-default-features`.
//!
//! Cargo selects each library's features for all default members together, and recompiles a library and its dependents
//! when they differ. As a default member, this empty crate keeps the selection the same. `cargo run` and `cargo test`
//! compile neither it nor its dependencies. `cargo install` and the packages select only `cli`, and get no test feature.

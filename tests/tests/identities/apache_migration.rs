//! The unmodified master, agents and drivers of Apache Mesos, from their own cluster into an installed one.

use anyhow::Result;
use cluster_tests::framework::client;

use super::run;

#[test]
#[ignore = "needs root, Python, and Apache's libmesos with OpenSSL 1.0.2"]
fn a_mixed_fleet_keeps_its_tasks_through_the_migration_failovers_a_renewal_and_a_rotation() -> Result<()> {
    let library = client("MESORAFT_LIBMESOS", "apache/libmesos.so")?;
    run(&[
        &format!("export MESORAFT_LIBMESOS='{}'", library.display()),
        concat!("APACHE='", env!("CARGO_MANIFEST_DIR"), "/apache'"),
        include_str!("apache_migration.sh"),
    ])
}

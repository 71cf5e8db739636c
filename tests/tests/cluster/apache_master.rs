//! The unmodified master of Apache Mesos 1.11.0 gets the same calls as ours. `tests/apache/README.md` has the method.

use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::cluster::binary;
use cluster_tests::framework::{client, python};

#[test]
#[ignore = "needs Python and Apache's libmesos"]
fn both_masters_treat_random_calls_alike() -> Result<()> {
    let mut command = Command::new(python()?);
    command
        .args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/apache/differential")])
        .arg(binary()?);
    command
        .arg("--ports")
        .args([(); 3].map(|()| local_cluster::ports::free_port().to_string()));
    command.args(std::env::var("MESORAFT_SEEDS").map(|seeds| format!("--seeds={seeds}")));
    let output = command
        .env("MESORAFT_LIBMESOS", client("MESORAFT_LIBMESOS", "apache/libmesos.so")?)
        .output()?;
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "{report}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    println!("{report}");
    Ok(())
}

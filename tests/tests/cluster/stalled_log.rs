//! A master whose standard error is not read, as when journald hangs.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

#[test]
fn a_master_drops_and_counts_log_lines_instead_of_waiting_for_their_reader() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).lay_out()?;
    let (log, port) = (cluster.masters[0].log().clone(), cluster.port(0));
    nix::unistd::mkfifo(&log, Mode::S_IRWXU)?;
    let mut reader = File::options()
        .read(true)
        .custom_flags(OFlag::O_NONBLOCK.bits())
        .open(&log)?;
    cluster.masters[0].set_flag("logging_level", "TRACE");
    cluster.masters[0].start()?;
    // The test's own diagnostics would block on it.
    std::fs::remove_file(&log)?;
    cluster.wait_for_leader()?;
    let subscribe = || Subscriber::open(port, &framework_info("job"))?.framework_id();
    wait_until("lines are dropped", PATIENCE, || {
        subscribe()?;
        Ok(http::get(port, "/metrics/snapshot", PATIENCE)?.json()?["logging/dropped_lines"].as_f64() > Some(0.0))
    })?;
    subscribe()?;

    let mut text = Vec::new();
    wait_until("the log reports its gap", PATIENCE, || {
        let known = text.len().saturating_sub(100);
        let error = reader.read_to_end(&mut text).err().map(|error| error.kind());
        ensure!(error == Some(std::io::ErrorKind::WouldBlock), "the master has exited");
        Ok(String::from_utf8_lossy(&text[known..]).contains("dropped log lines"))
    })?;
    cluster.terminate_master(0)?;
    cluster.passed()
}

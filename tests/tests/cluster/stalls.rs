//! Hung file systems and stuck threads.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use cluster_tests::{http, processes};
use nix::sys::signal::Signal;

#[test]
#[ignore = "needs root and FUSE"]
fn a_master_whose_files_hang_keeps_launching_and_names_each() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).tls().lay_out()?;
    let (mount, pki) = (cluster.folder().join("nfs"), cluster.pki().context("no certificates")?);
    let (path, operator) = (
        |name: &str| mount.join(name).display().to_string(),
        pki.flag("operator"),
    );
    fs::create_dir(&mount)?;
    let arguments = vec!["chaos".to_owned(), "volume".to_owned(), path("")];
    let mut server = Node::new("volume", binary()?, arguments, cluster.folder().join("volume.log"));
    server.start()?;
    wait_until("it is mounted", PATIENCE, || {
        Ok(fs::read_to_string("/proc/thread-self/mountinfo")?.contains(&*mount.to_string_lossy()))
    })?;
    local_cluster::run("cp", &["-r", &pki.path("master"), &path("tls_dir")], "")?;
    fs::write(path("whitelist"), "listed\n")?;
    fs::write(path("credentials"), "someone secret\n")?;
    let master = &mut cluster.masters[0];
    for flag in ["tls_dir", "whitelist", "credentials", "audit_log", "backup_dir"] {
        master.set_flag(flag, &path(flag));
    }
    master.set_flag("backup_interval", "1secs");
    std::os::unix::fs::symlink(path("log"), master.log())?;
    cluster.agents[0].set_flag("hostname", "listed");
    cluster.start()?;
    // The test's own diagnostics would block on it.
    fs::remove_file(cluster.masters[0].log())?;

    server.pause()?;
    // On a busy machine, it could otherwise serve the reload before the signal takes effect.
    let threads = format!("/proc/{}/task", server.pid().context("it has exited")?);
    wait_until("all its threads are stopped", PATIENCE, || {
        fs::read_dir(&threads)?.try_fold(true, |all, thread| {
            Ok(all && fs::read_to_string(thread?.path().join("stat"))?.contains(") T "))
        })
    })?;
    processes::signal(cluster.masters[0].pid().context("it has exited")?, Signal::SIGHUP)?;
    let mesoraft = |words: &[&str]| {
        let mut command = Command::new("timeout");
        let command = command.arg("60").arg(binary()?).args(words);
        let output = command.args(["--master", &cluster.addresses(), &operator]).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    };
    mesoraft(&["run", "--command=true"])?;
    for what in [
        "--whitelist",
        "--audit_log",
        "--backup_dir",
        "certificate files",
        "SIGHUP",
        "standard error",
    ] {
        let warning = format!("{what} has stalled");
        wait_for_slowly(&warning, PATIENCE, || {
            let texts = [
                mesoraft(&["status"])?,
                http::get(cluster.port(0), "/ui/masters", PATIENCE)?.text(),
            ];
            Ok(texts.iter().all(|text| text.contains(&warning)).then_some(()))
        })?;
    }
    let metrics = http::get(cluster.port(0), "/metrics/snapshot", PATIENCE)?.json()?;
    ensure!(metrics["system/host_warnings"].as_f64() == Some(6.0));
    mesoraft(&["run", "--command=true"])?;

    server.resume()?;
    wait_until("the logs catch up", PATIENCE, || {
        let has = |file, words| fs::read_to_string(path(file)).map(|text| text.contains(words));
        Ok(has("log", "SIGHUP handled")? && has("audit_log", "TEARDOWN")?)
    })?;
    cluster.terminate_master(0)?;
    local_cluster::run("umount", &["--lazy", &path("")], "")?;
    cluster.passed()
}

/// The runtime that sends the notifications keeps running in both cases.
#[test]
#[ignore = "needs root and strace"]
fn the_watchdog_is_fed_only_while_the_event_loop_makes_progress() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).lay_out()?;
    let path = cluster.folder().join("notify");
    let nodes = cluster.masters.iter_mut().chain(&mut cluster.agents);
    for (node, thread) in nodes.zip(["replicated-log", "mesoraft"]) {
        let path = path.with_extension(node.name());
        let systemd = UnixDatagram::bind(&path)?;
        systemd.set_read_timeout(Some(PATIENCE))?;
        let next = || {
            let mut message = [0; 64];
            systemd.recv(&mut message).map(|bytes| message[..bytes].to_vec())
        };
        node.set_env("NOTIFY_SOCKET", &path.to_string_lossy());
        node.set_env("WATCHDOG_USEC", "60000000");
        node.start()?;
        ensure!(next()? == b"READY=1" && next()? == b"WATCHDOG=1");

        let frozen = processes::freeze_threads(node, thread)?;
        systemd.set_nonblocking(true)?;
        wait_until("it stops feeding", PATIENCE, || {
            Ok(node.log_text().contains("event loop makes no progress") & next().is_err())
        })?;
        drop(frozen);
        systemd.set_nonblocking(false)?;
        ensure!(next()? == b"WATCHDOG=1");
    }
    cluster.wait_for_agents(1)?;
    cluster.passed()
}

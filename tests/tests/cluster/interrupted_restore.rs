//! A restore or an import that is interrupted serves nothing, and can be finished.

use std::fs::{self, File};
use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::releases::unpack;
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::zookeeper::wire::mode::PERSISTENT;
use cluster_tests::zookeeper::{Session, store};
use cluster_tests::{http, master};

/// With [`NODE_BYTES`], a restore of four parts.
const NODES: usize = 8;
const NODE_BYTES: usize = 400_000;

/// The exit code and all output.
fn mesoraft(arguments: &[&str]) -> Result<(Option<i32>, String)> {
    let output = Command::new(binary()?).args(arguments).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok((output.status.code(), text))
}

fn session(cluster: &Cluster) -> Result<Session> {
    wait_for("a session", PATIENCE, || Ok(Session::open(cluster.zk_port(0)).ok()))
}

/// Waits until `status` fails with `text`, and returns its output.
fn reported(cluster: &Cluster, text: &str) -> Result<String> {
    let (code, output) = wait_for(text, PATIENCE, || {
        let status = mesoraft(&["status", &format!("--master={}", cluster.addresses())])?;
        Ok(Some(status).filter(|(_, output)| output.contains(text)))
    })?;
    ensure!(
        code != Some(0) && output.contains("#a-restore-is-incomplete"),
        "{output}"
    );
    Ok(output)
}

/// A master has checked its file when its port opens.
fn start_with(cluster: &mut Cluster, index: usize, file: &str) -> Result<()> {
    cluster.masters[index].set_flag("initial_state", file);
    cluster.masters[index].start()?;
    wait_until("the port is open", PATIENCE, || {
        Ok(http::get(cluster.port(index), "/health", PATIENCE).is_ok())
    })
}

fn stop_and_remove_flag(master: &mut Node) -> Result<()> {
    master.remove_flag("initial_state");
    master.kill9()
}

/// Leaves stopped masters with the first parts of a backup, and returns its path.
fn interrupt_restore(cluster: &mut Cluster) -> Result<String> {
    cluster.masters.iter_mut().try_for_each(Node::start)?;
    wait_until("the store accepts writes", PATIENCE, || {
        Ok(session(cluster)?.create("/data", b"", PERSISTENT).is_ok())
    })?;
    let mut client = session(cluster)?;
    for number in 0..NODES {
        client.create(&format!("/data/{number}"), &vec![7; NODE_BYTES], PERSISTENT)?;
    }
    let [backup, copy] = ["backup", "copy"].map(|name| cluster.folder().join(name).display().to_string());
    let (code, output) = mesoraft(&[
        "snapshot",
        "save",
        &backup,
        &format!("--master={}", cluster.addresses()),
    ])?;
    ensure!(code == Some(0), "{output}");
    for index in 0..3 {
        cluster.masters[index].kill9()?;
        fs::remove_dir_all(cluster.master_folder(index).join("replicated_log"))?;
    }
    // The bootstrap waits for the paused master, so the file loses its end between its check and its use.
    let bytes = fs::copy(&backup, &copy)?;
    start_with(cluster, 0, &copy)?;
    cluster.masters[0].pause()?;
    (1..3).try_for_each(|index| start_with(cluster, index, &copy))?;
    File::options().write(true).open(&copy)?.set_len(bytes - 1)?;
    cluster.masters[0].resume()?;
    wait_until("the restore fails", PATIENCE, || {
        Ok((cluster.masters.iter()).any(|it| it.log_text().contains("cannot import the initial state")))
    })?;
    cluster.masters.iter_mut().try_for_each(stop_and_remove_flag)?;
    Ok(backup)
}

fn ensure_nothing_is_served(cluster: &Cluster) -> Result<()> {
    let paths = ["/state", "/weights", "/raft/snapshot", "/zookeeper/nodes?path=/"];
    // Each request waits for a leader first.
    std::thread::scope(|scope| {
        let requests = (0..3).flat_map(|index| paths.map(|path| (cluster.port(index), path)));
        for (port, path) in requests {
            scope.spawn(move || {
                let status = http::get(port, path, PATIENCE).map(|it| it.status);
                assert!(matches!(status, Ok(503)), "{path}: {status:?}");
            });
        }
    });
    Ok(())
}

#[test]
fn a_part_of_a_backup_is_neither_served_nor_saved_and_one_master_with_the_file_finishes_it() -> Result<()> {
    let mut cluster = store().lay_out()?;
    let backup = interrupt_restore(&mut cluster)?;
    let folder = cluster.folder().display().to_string();
    let work_dir = format!("--work_dir={}", cluster.master_folder(0).display());
    let (code, output) = mesoraft(&["snapshot", "save", &format!("{folder}/part"), &work_dir])?;
    ensure!(code != Some(0) && output.contains("is incomplete"), "{output}");

    for index in 0..3 {
        // As after an interruption under an earlier release: the log alone has to tell.
        fs::remove_file(cluster.master_folder(index).join("initial_state.expected"))?;
        cluster.masters[index].set_flag("backup_dir", &format!("{folder}/backups"));
        cluster.masters[index].start()?;
    }
    let output = reported(&cluster, "To finish it, restart a master with --initial_state")?;
    ensure!(!output.contains("restored"), "{output}");
    ensure!(output.contains("the leader serves nothing yet"), "{output}");
    ensure_nothing_is_served(&cluster)?;
    ensure!(Session::open(cluster.zk_port(0)).is_err());
    ensure!(!fs::exists(format!("{folder}/backups"))?);

    // An import would be added to the part.
    let import = format!("{folder}/state.json");
    fs::write(&import, "{}")?;
    cluster.masters[2].kill9()?;
    start_with(&mut cluster, 2, &import)?;
    reported(&cluster, "It began with another file")?;

    cluster.masters[2].kill9()?;
    start_with(&mut cluster, 2, &backup)?;
    assert_eq!(session(&cluster)?.children("/data")?.len(), NODES);
    wait_until("the cluster is healthy", PATIENCE, || {
        let (code, output) = mesoraft(&["status", &format!("--master={}", cluster.addresses())])?;
        Ok(code == Some(0) && output.contains("restored  from a snapshot"))
    })?;
    cluster.passed()
}

#[test]
fn masters_that_stopped_before_the_first_part_of_an_import_do_not_serve_an_empty_cluster() -> Result<()> {
    let mut cluster = store().lay_out()?;
    let file = cluster.folder().join("state.json").display().to_string();
    fs::write(
        &file,
        r#"{"get_weights": {"weight_infos": [{"role": "web", "weight": 2.0}]}}"#,
    )?;
    for index in 0..3 {
        start_with(&mut cluster, index, &file)?;
        wait_until("the log exists", PATIENCE, || {
            let entries = cluster.master_folder(index).join("replicated_log").read_dir();
            Ok(entries.is_ok_and(|mut it| it.next().is_some()))
        })?;
        stop_and_remove_flag(&mut cluster.masters[index])?;
    }
    cluster.masters.iter_mut().try_for_each(Node::start)?;
    reported(&cluster, "and the same file (the state ")?;
    ensure_nothing_is_served(&cluster)?;

    cluster.masters[1].kill9()?;
    start_with(&mut cluster, 1, &file)?;
    let weights = master::operator(cluster.leader_port()?, "GET_WEIGHTS")?;
    assert_eq!(weights["weight_infos"][0]["weight"], 2.0);

    // Without their logs, the masters expect nothing.
    for index in 0..3 {
        stop_and_remove_flag(&mut cluster.masters[index])?;
        fs::remove_dir_all(cluster.master_folder(index).join("replicated_log"))?;
    }
    cluster.start()?;
    cluster.passed()
}

#[test]
fn status_reports_a_cluster_that_an_earlier_release_has_left_half_restored() -> Result<()> {
    let mut cluster = store().masters(1).lay_out()?;
    unpack("stored-by-13fa515-half-restored.tar.gz", &cluster.master_folder(0))?;
    cluster.masters[0].set_flag("cluster", "gold");
    cluster.masters[0].start()?;
    cluster.wait_for_leader()?;
    let output = reported(&cluster, "an earlier release began to serve a part of the snapshot")?;
    ensure!(output.contains("restore   incomplete"), "{output}");
    // It may have newer writes, so it keeps serving.
    ensure!(session(&cluster)?.children("/data")?.len() == 16);
    cluster.passed()
}

//! `--relay_zk_store`: one ZooKeeper address for a scheduler's state and for finding its relay.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::relay::{self, Fault, LEARNER};
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::zookeeper::wire::code;
use cluster_tests::zookeeper::wire::mode::{EPHEMERAL, PERSISTENT};
use cluster_tests::zookeeper::{Acl, Request, Session};

const DIRECTORY: &str = "/mesos";

fn open(port: u16) -> Result<Session> {
    wait_for("a session", PATIENCE, || Ok(Session::open(port).ok()))
}

/// The path and the content of the only leader's node.
fn leader(session: &mut Session) -> Result<(String, String)> {
    let mut names = session.children(DIRECTORY)?;
    names.retain(|name| name.starts_with("json.info_"));
    ensure!(names.len() == 1, "{names:?}");
    let path = format!("{DIRECTORY}/{}", names[0]);
    Ok((path.clone(), String::from_utf8(session.get(&path)?)?))
}

#[test]
fn its_clients_share_the_store_and_see_no_change_of_the_leader() -> Result<()> {
    let mut cluster = relay::lay_out(Cluster::builder().agents(0).detection().master_flag("--zk_store"))?;
    relay::start(&mut cluster)?;
    let port = cluster.masters[LEARNER]
        .flag("relay_zk_port")
        .context("no port")?
        .parse()?;
    ensure!(open(port)?.call(&Request::create("/lock", b"", EPHEMERAL))?.error == code::NO_AUTH);
    cluster.terminate_master(LEARNER)?;
    cluster.masters[LEARNER].set_flag("relay_zk_store", "true");
    relay::repair(&mut cluster)?;

    let (mut scheduler, mut direct) = (open(port)?, open(cluster.zk_port(LEARNER))?);
    let (own, real) = (leader(&mut scheduler)?, leader(&mut direct)?);
    ensure!(own.1.contains("relay(") && real.1.contains("master(") && scheduler.stat(&real.0)?.is_none());
    scheduler.create("/lock", b"held", EPHEMERAL)?;
    direct.authenticate("owner:secret")?;
    direct.create("/private", b"", PERSISTENT)?;
    direct.must(&Request::SetAcl("/private".into(), vec![Acl::new(31, "auth", "")], -1))?;
    ensure!(scheduler.call(&Request::GetData("/private".into(), false))?.error == code::NO_AUTH);

    for session in [&mut scheduler, &mut direct] {
        session.must(&Request::GetChildren(DIRECTORY.into(), true))?;
    }
    let index = cluster.wait_for_leader()?;
    Fault::Kill.inject(&mut cluster, index)?;
    ensure!(direct.next_event()?.path == DIRECTORY && direct.get("/lock")? == b"held");
    scheduler.sync()?;
    ensure!(
        leader(&mut scheduler)? == own && scheduler.events.is_empty(),
        "{:?}",
        scheduler.events
    );
    // The watch is still set, for the other nodes in that directory.
    direct.create("/mesos/state", b"", PERSISTENT)?;
    ensure!(scheduler.next_event()?.path == DIRECTORY && scheduler.children(DIRECTORY)?.len() == 2);

    // A restarted relay has forgotten its frameworks, so they must learn of a new master.
    cluster.masters[LEARNER].kill9()?;
    cluster.masters[LEARNER].start()?;
    let mut resumed = wait_for("the session resumes", PATIENCE, || Ok(scheduler.resume(port).ok()))?;
    resumed.must(&Request::SetWatches {
        zxid: scheduler.last_zxid,
        paths: vec![vec![], vec![], vec![DIRECTORY.into()]],
    })?;
    ensure!(resumed.next_event()?.path == DIRECTORY && leader(&mut resumed)?.0 != own.0);
    ensure!(resumed.get("/lock")? == b"held");
    cluster.passed()
}

#[test]
fn it_does_not_bypass_zk_tls_only() -> Result<()> {
    let builder = Cluster::builder().masters(1).agents(0).tls().detection();
    let mut cluster = ["--zk_store", "--zk_tls_only", "--relay_zk_store"]
        .iter()
        .fold(builder, |it, flag| it.master_flag(flag))
        .lay_out()?;
    relay::enable(&mut cluster, 0);
    let master = &mut cluster.masters[0];
    master.set_flag("zk_tls_port", &local_cluster::ports::free_port().to_string());
    master.start()?;
    wait_until("the master exits", PATIENCE, || Ok(!master.is_running()))?;
    ensure!(
        master.log_text().contains("conflicts with --zk_tls_only"),
        "{}",
        master.log_text()
    );
    master.kill9()?;
    cluster.passed()
}

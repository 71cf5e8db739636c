//! `import` and `export`. The copies are compared through the tests' own client.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::zookeeper::wire::mode;
use cluster_tests::zookeeper::{self, Acl, Ensemble, Request, Session};

use super::{expect, file, superuser};

/// A tree with gaps in a sequence, high versions, null and empty data, ACLs, and more data than fits one batch.
fn populate(port: u16) -> Result<Session> {
    let mut owner = Session::open(port)?;
    owner.authenticate("marathon:pw")?;
    for path in [
        "/app",
        "/app/queue",
        "/app/a b+ü",
        "/app/frozen",
        "/app/frozen/child",
        "/app-2",
    ] {
        owner.create(path, b"", mode::PERSISTENT)?;
    }
    owner.must(&Request::SetData("/app/queue".into(), None, -1))?;
    owner.must(&Request::Multi(vec![
        Request::create(
            "/app/queue/n-",
            b"job",
            mode::SEQUENTIAL
        );
        150
    ]))?;
    owner.must(&Request::Delete("/app/queue/n-0000000149".into(), -1))?;
    owner.create("/app/queue/lock-", b"", mode::EPHEMERAL_SEQUENTIAL)?;
    owner.must(&Request::Multi(vec![
        Request::SetData(
            "/app/frozen".into(),
            Some(vec![0, 255]),
            -1
        );
        1500
    ]))?;
    for number in 0..3 {
        owner.create(
            &format!("/app/a b+ü/{number}"),
            &vec![number; 1_024_000],
            mode::PERSISTENT,
        )?;
    }
    let readable = Acl::new(1, "world", "anyone");
    for (path, acl) in [
        ("/app/frozen", vec![Acl::new(31, "ip", "127.0.0.0/8")]),
        ("/app/frozen", vec![readable.clone()]),
        ("/app/queue", vec![Acl::new(31, "auth", ""), readable]),
        ("/app-2", vec![Acl::new(31, "auth", "")]),
    ] {
        owner.must(&Request::SetAcl(path.into(), acl, -1))?;
    }
    owner.set("/", b"root")?;
    Ok(owner)
}

fn compare(ports: [u16; 2], with_times: bool) -> Result<()> {
    let mut sessions = [superuser(ports[0])?, superuser(ports[1])?];
    let mut paths = vec!["/app".to_owned(), "/app-2".to_owned()];
    while let Some(path) = paths.pop() {
        let [a, b] = sessions.each_mut().map(|session| {
            let stat = session.stat(&path)?.context("missing")?;
            let times = with_times.then_some([stat.ctime, stat.mtime, stat.czxid, stat.mzxid]);
            let acl = session.must(&Request::GetAcl(path.clone()))?.acl;
            let metadata = (
                session.children(&path)?,
                [stat.version, stat.cversion, stat.aversion],
                times,
                acl,
            );
            anyhow::Ok((metadata, session.must(&Request::GetData(path.clone(), false))?.data))
        });
        let (a, b) = (a?, b?);
        ensure!(a == b, "{path}: {:?} and {:?}", a.0, b.0);
        paths.extend(a.0.0.iter().map(|name| format!("{path}/{name}")));
    }
    ensure!(sessions[0].get("/")? == sessions[1].get("/")?);
    Ok(())
}

fn there_and_back(cluster: &Cluster, port: u16) -> Result<()> {
    let (mut theirs, mut ours) = (superuser(port)?, superuser(cluster.zk_port(0))?);
    theirs.create("/unrelated", b"", mode::PERSISTENT)?;
    let (mut owner, ports) = (populate(port)?, [port, cluster.zk_port(0)]);
    // The first server is down.
    let url = format!("zk://127.0.0.1:{},127.0.0.1:{port}", local_cluster::ports::free_port());
    let credential = file(cluster, "digest", "marathon pw")?;
    let [import, export] = ["import", "export"].map(|verb| format!("{verb} {url} --zk_credential={credential}"));
    expect(cluster, &format!("import {url}/app-2"), 1, "/app-2 with NoAuth")?;
    expect(
        cluster,
        &format!("import {url}/app/queue"),
        1,
        "hides the ACL of /app/queue",
    )?;
    expect(cluster, &format!("import {url}/typo"), 1, "no persistent node /typo")?;
    expect(
        cluster,
        &format!("{import} --dry_run"),
        0,
        "would delete 0 and create 159 nodes",
    )?;
    ensure!(ours.stat("/app")?.is_none());
    expect(cluster, &import, 0, "skipping 1 ephemeral node")?;
    owner.must(&Request::Close)?;
    compare(ports, true)?;

    superuser(port)?.must(&Request::Delete("/app/queue/n-0000000000".into(), -1))?;
    expect(cluster, &import, 1, "/app/queue/n-0000000000 exists on one side only")?;
    expect(cluster, &format!("{import} --replace"), 0, "verified 158 nodes")?;
    compare(ports, true)?;

    let mut ours = superuser(cluster.zk_port(0))?;
    ensure!(ours.create("/app/queue/n-", b"", mode::SEQUENTIAL)? == "/app/queue/n-0000000151");
    ensure!(ours.last_zxid > owner.last_zxid);
    ours.set("/app-2", b"new")?;
    ours.set("/", b"new")?;
    ours.must(&Request::Delete("/unrelated".into(), -1))?;
    for (opcode, mode, path) in [(19, mode::CONTAINER, "/app/container"), (21, mode::TTL, "/app/ttl")] {
        ours.must(&Request::Create {
            opcode,
            path: path.into(),
            data: None,
            acl: Acl::open(),
            mode,
            ttl: 3_600_000,
        })?;
    }
    expect(cluster, &export, 1, "--replace")?;
    let mut theirs = superuser(port)?;
    theirs.create("/app/leader", b"", mode::EPHEMERAL)?;
    expect(
        cluster,
        &format!("{export} --replace"),
        1,
        "the ephemeral node /app/leader",
    )?;
    // Its ACL forbids even the owner to delete this.
    theirs.must(&Request::Delete("/app/frozen/child".into(), -1))?;
    theirs.must(&Request::Close)?;
    expect(cluster, &format!("{export} --replace"), 0, "verified 160 nodes")?;
    ensure!(superuser(port)?.stat("/unrelated")?.is_some());
    compare(ports, false)
}

#[test]
fn a_tree_moves_from_another_store_and_back() -> Result<()> {
    let (cluster, other) = (
        zookeeper::store().masters(1).start()?,
        zookeeper::store().masters(1).start()?,
    );
    there_and_back(&cluster, other.zk_port(0))?;
    other.passed()?;
    cluster.passed()
}

#[test]
#[ignore = "needs Java and Maven"]
fn a_tree_moves_from_zookeeper_and_back() -> Result<()> {
    let cluster = zookeeper::store().start()?;
    let ensemble = Ensemble::start(cluster.folder(), 3)?;
    there_and_back(&cluster, ensemble.ports[0])?;
    drop(ensemble);
    cluster.passed()
}

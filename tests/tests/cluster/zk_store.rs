//! The ZooKeeper store as part of the masters: failovers, snapshots, upgrades, limits and TLS.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::zookeeper::wire::mode::{EPHEMERAL, PERSISTENT, SEQUENTIAL};
use cluster_tests::zookeeper::wire::{Handshake, code};
use cluster_tests::zookeeper::{Acl, Request, Session, store, word};
use cluster_tests::{http, network};
use openssl::ssl::{SslConnector, SslMethod};

fn open(cluster: &Cluster, index: usize) -> Result<Session> {
    wait_for("a session", PATIENCE, || Ok(Session::open(cluster.zk_port(index)).ok()))
}

fn logs(master: &Node, text: &str) -> Result<()> {
    wait_until(text, PATIENCE, || Ok(master.log_text().contains(text)))
}

fn create(session: &mut Session, path: &str, bytes: usize) -> Result<i32> {
    Ok(session.call(&Request::create(path, &vec![0; bytes], PERSISTENT))?.error)
}

#[test]
fn writes_in_flight_cross_a_failover_once_and_in_order_on_the_same_connection() -> Result<()> {
    let mut cluster = store().agents(1).start()?;
    let leader = cluster.wait_for_leader()?;
    let follower = (leader + 1) % 3;
    let (mut orphan, mut client) = (open(&cluster, leader)?, open(&cluster, follower)?);
    orphan.create("/mesos/lock", b"", EPHEMERAL)?;
    client.create("/queue", b"", PERSISTENT)?;
    let before = client.must(&Request::GetChildren("/mesos".to_owned(), true))?.names;
    for number in 0..600 {
        client.send(&Request::create("/queue/", b"", SEQUENTIAL))?;
        if number == 300 {
            cluster.masters[leader].kill9()?;
        }
    }
    for number in 0..600 {
        assert_eq!(client.receive()?.body.path, format!("/queue/{number:010}"));
    }
    assert_eq!(client.next_event()?.path, "/mesos");
    let mut resumed = wait_for("the session", PATIENCE, || {
        Ok(orphan.resume(cluster.zk_port(follower)).ok())
    })?;
    let after = resumed.children("/mesos")?;
    ensure!(after[0] != before[0] && after[1..] == ["lock"], "{after:?}");
    assert_eq!(resumed.children("/queue")?.len(), 600);
    cluster.wait_for_agents(1)?;
    cluster.passed()
}

#[test]
fn a_session_that_only_reads_at_a_follower_outlives_silent_ones() -> Result<()> {
    let mut cluster = store().master_flag("--zk_min_session_timeout=1secs").start()?;
    let leader = cluster.wait_for_leader()?;
    let holder = |index, timeout_ms, path| -> Result<Session> {
        let connect = || Ok(Session::connect(cluster.zk_port(index), &Handshake::new(timeout_ms), 0).ok());
        let mut session = wait_for("a session", PATIENCE, connect)?;
        session.create(path, b"", EPHEMERAL)?;
        Ok(session)
    };
    // It outlasts even the time after which the other masters would expire the reader.
    let silent = holder(leader, 6_000, "/silent")?;
    let mut reader = holder((leader + 1) % 3, 3_000, "/reader")?;
    wait_until("the silent session expires", PATIENCE, || {
        Ok(reader.stat("/silent")?.is_none())
    })?;
    reader.set("/reader", b"alive")?;
    ensure!(
        silent
            .resume(cluster.zk_port(leader))
            .is_err_and(|error| error.to_string().contains("expired"))
    );
    cluster.passed()
}

#[test]
fn a_master_that_installs_a_snapshot_gets_nodes_and_sessions() -> Result<()> {
    let mut cluster = store()
        .master_flag("--snapshot_every=10")
        .master_flag("--entries_kept=1")
        .start()?;
    let leader = cluster.wait_for_leader()?;
    let late = (leader + 1) % 3;
    let mut client = open(&cluster, leader)?;
    cluster.masters[late].kill9()?;
    client.create("/lock", b"", EPHEMERAL)?;
    let index = |name: &str| {
        let status = http::get(cluster.port(leader), "/raft/status", PATIENCE)?.json()?;
        anyhow::Ok(status[name]["index"].as_u64())
    };
    let missed = index("applied")?;
    wait_until("the leader purges the missed entries", PATIENCE, || {
        client.set("/lock", b"changed")?;
        Ok(index("purged")? > missed)
    })?;
    let stat = client.stat("/lock")?;
    cluster.masters[late].start()?;
    logs(&cluster.masters[late], "installed a snapshot")?;
    let mut resumed = wait_for("the session", PATIENCE, || {
        Ok(client.resume(cluster.zk_port(late)).ok())
    })?;
    assert_eq!(resumed.stat("/lock")?, stat);
    resumed.must(&Request::Close)?;
    assert_eq!(open(&cluster, late)?.stat("/lock")?, None);
    cluster.passed()
}

#[test]
fn a_backup_of_a_running_or_stopped_master_restores_the_tree_without_sessions() -> Result<()> {
    let mut cluster = store().masters(1).start()?;
    let running = format!("--master={}", cluster.addresses());
    let stopped = format!("--work_dir={}", cluster.master_folder(0).display());
    for (path, source) in [("/running", running), ("/stopped", stopped)] {
        let mut client = open(&cluster, 0)?;
        client.create(path, b"data", PERSISTENT)?;
        client.create(&format!("{path}/lock"), b"", EPHEMERAL)?;
        let leader = client.children("/mesos")?;
        if path == "/stopped" {
            cluster.masters[0].kill9()?;
        }
        let backup = format!("{}{path}.snapshot", cluster.folder().display());
        let saved = Command::new(binary()?)
            .args(["snapshot", "save", &backup, &source])
            .output()?;
        ensure!(saved.status.success(), "{saved:?}");
        if cluster.masters[0].is_running() {
            cluster.masters[0].kill9()?;
        }
        fs::remove_dir_all(cluster.master_folder(0).join("replicated_log"))?;
        cluster.masters[0].set_flag("initial_state", &backup);
        cluster.masters[0].start()?;

        let mut restored = open(&cluster, 0)?;
        assert_eq!(restored.get(path)?, b"data");
        restored.create(&format!("{path}/"), b"", SEQUENTIAL)?;
        assert_eq!(restored.children(path)?, ["0000000001"]);
        let names = restored.children("/mesos")?;
        ensure!(names.len() == 1 && names != leader, "{names:?}");
        ensure!(restored.last_zxid >> 32 > client.last_zxid >> 32);
        ensure!(client.resume(cluster.zk_port(0)).is_err());
    }
    cluster.passed()
}

#[test]
fn the_port_is_read_only_without_the_flag() -> Result<()> {
    let mut cluster = Cluster::builder().masters(2).detection().lay_out()?;
    cluster.masters[1].set_flag("zk_store", "true");
    cluster.masters.iter_mut().try_for_each(Node::start)?;
    let mut client = open(&cluster, 0)?;
    assert_eq!(client.children("/mesos")?.len(), 1);
    assert_eq!(create(&mut client, "/state", 0)?, code::NO_AUTH);
    logs(&cluster.masters[0], "start all masters with --zk_store")?;
    assert_eq!(create(&mut open(&cluster, 1)?, "/state", 0)?, 0);
    assert_eq!(open(&cluster, 0)?.children("/")?, ["mesos"]);
    cluster.masters[0].set_flag("zk_store", "true");
    cluster.restart_master(0)?;
    ensure!(open(&cluster, 0)?.stat("/state")?.is_some());
    cluster.passed()
}

#[test]
fn each_limit_is_enforced_and_logged_with_its_flag() -> Result<()> {
    let limits = [
        ("node_bytes", 2000),
        ("total_bytes", 4000),
        ("nodes", 8),
        ("sessions", 2),
        ("watches_per_session", 1),
    ];
    let limit = |builder: cluster_tests::cluster::Builder, (name, value): &(&str, i32)| {
        builder.master_flag(&format!("--zk_max_{name}={value}"))
    };
    let cluster = limits.iter().fold(store().masters(1), limit).start()?;
    let (mut client, mut other) = (open(&cluster, 0)?, open(&cluster, 0)?);
    ensure!(Session::open(cluster.zk_port(0)).is_err());
    for (path, bytes, fits) in [
        ("/a", 2001, false),
        ("/a", 2000, true),
        ("/b", 2000, false),
        ("/b", 0, true),
        ("/c", 0, false),
    ] {
        assert_eq!(
            create(&mut client, path, bytes)?,
            if fits { 0 } else { code::QUOTA_EXCEEDED }
        );
    }
    client.must(&Request::Exists("/a".to_owned(), true))?;
    ensure!(client.call(&Request::Exists("/b".to_owned(), true)).is_err());
    ensure!(create(&mut other, "/c", 2 << 20).is_err());
    for (name, _) in limits {
        logs(&cluster.masters[0], &format!("--zk_max_{name}"))?;
    }
    let metrics = http::get(cluster.port(0), "/metrics/snapshot", PATIENCE)?.json()?;
    assert_eq!(metrics["zookeeper/nodes"].as_f64(), Some(8.0));
    cluster.passed()
}

#[test]
fn unsupported_features_are_rejected_and_logged_and_monitoring_sees_the_quorum() -> Result<()> {
    let mut cluster = store().masters(2).master_flag("--follower_wait=2secs").start()?;
    for (opcode, error, feature) in [(16, -123, "reconfiguration"), (102, -115, "SASL")] {
        assert_eq!(
            open(&cluster, 0)?.call(&Request::Raw(opcode, vec![0; 20]))?.error,
            error
        );
        logs(&cluster.masters[0], &format!("{feature} is not supported"))?;
    }
    let port = cluster.zk_port(0);
    for (name, expected) in [
        ("ruok", "imok"),
        ("isro", "rw"),
        ("srvr", "Node count: 6\n"),
        ("stat", "Clients:\n /127.0.0.1:"),
        ("mntr", "zk_znode_count\t6\n"),
        ("conf", "maxSessionTimeout=40000\n"),
        ("wchs", "Total watches:0\n"),
    ] {
        wait_until(name, PATIENCE, || Ok(word(port, name)?.contains(expected)))?;
    }
    cluster.masters[1].kill9()?;
    wait_until("the quorum is missed", PATIENCE, || Ok(word(port, "isro")? == "null"))?;
    let mut handshake = Handshake::new(4_000).frame(0);
    *handshake.last_mut().context("no read-only flag")? = 1;
    let mut stream = TcpStream::connect(http::address(port))?;
    stream.write_all(&handshake)?;
    logs(&cluster.masters[0], "read-only mode is not supported")?;
    assert_eq!(stream.read(&mut [0])?, 0);
    cluster.passed()
}

#[test]
fn with_tls_only_the_plain_port_serves_just_the_leader() -> Result<()> {
    let port = local_cluster::ports::free_port();
    let builder = store().masters(1).tls().master_flag("--zk_tls_only");
    let cluster = builder.master_flag(&format!("--zk_tls_port={port}")).start()?;
    let mut plain = open(&cluster, 0)?;
    let mut connector = SslConnector::builder(SslMethod::tls())?;
    connector.set_ca_file(cluster.pki().context("no TLS")?.path("ca.pem"))?;
    let connector = connector.build();
    let mut stream = wait_for("a session with TLS", PATIENCE, || {
        let stream = TcpStream::connect(http::address(port))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let mut stream = connector.connect("127.0.0.1", stream)?;
        stream.write_all(&Handshake::new(40_000).frame(0))?;
        Ok((stream.read(&mut [0])? > 0).then_some(stream))
    })?;
    let data = vec![b'x'; 500_000];
    stream.write_all(&Request::create("/secret", &data, PERSISTENT).frame(1))?;
    stream.write_all(&Request::GetData("/secret".to_owned(), false).frame(2))?;
    stream.write_all(&Request::Close.frame(3))?;
    let mut responses = Vec::new();
    stream.read_to_end(&mut responses)?;
    ensure!(responses.windows(data.len()).any(|window| window == data));

    ensure!(Session::open(port).is_err());
    assert_eq!(plain.children("/")?, ["mesos"]);
    assert_eq!(create(&mut plain, "/plain", 0)?, code::NO_AUTH);
    logs(&cluster.masters[0], "connect to --zk_tls_port")?;
    cluster.passed()
}

#[test]
#[ignore = "needs root"]
fn an_open_store_is_a_warning_until_acls_close_it() -> Result<()> {
    const WARNING: &str = "the ZooKeeper store is open";
    network::enter_own("192.0.2.1")?;
    let mut cluster = store().masters(1).lay_out()?;
    cluster.masters[0].open_at("0.0.0.0");
    cluster.masters[0].set_flag("advertise_ip", "127.0.0.1");
    cluster.masters[0].start()?;
    logs(&cluster.masters[0], WARNING)?;
    let warns = || {
        anyhow::Ok(
            http::get(cluster.port(0), "/raft/status", PATIENCE)?
                .text()
                .contains(WARNING),
        )
    };
    let mut client = open(&cluster, 0)?;
    for path in ["/", "/mesos", "/zookeeper", "/zookeeper/quota"] {
        ensure!(warns()?);
        client.must(&Request::SetAcl(
            path.to_owned(),
            vec![Acl::new(1, "world", "anyone")],
            -1,
        ))?;
    }
    ensure!(!warns()?);
    cluster.passed()
}

#[test]
fn hard_quotas_are_enforced_and_soft_ones_reported_also_after_a_restart() -> Result<()> {
    let mut cluster = store().masters(1).start()?;
    let mut session = open(&cluster, 0)?;
    for (name, limits) in [
        ("hard", "count=-1,bytes=-1=;byteHardLimit=100;countHardLimit=3"),
        ("soft", "count=1,bytes=-1"),
    ] {
        session.create(&format!("/{name}"), b"", PERSISTENT)?;
        let quota = session.create(&format!("/zookeeper/quota/{name}"), b"", PERSISTENT)?;
        session.create(&format!("{quota}/zookeeper_limits"), limits.as_bytes(), PERSISTENT)?;
        session.create(&format!("{quota}/zookeeper_stats"), b"count=0,bytes=0", PERSISTENT)?;
    }
    for (path, bytes, expected) in [
        ("/hard/a", 60, 0),
        ("/hard/b", 41, code::QUOTA_EXCEEDED),
        ("/hard/a/b", 40, 0),
        ("/soft/a", 9, 0),
    ] {
        assert_eq!(create(&mut session, path, bytes)?, expected, "{path}");
    }
    cluster.restart_master(0)?;
    let mut session = open(&cluster, 0)?;
    assert_eq!(create(&mut session, "/hard/c", 0)?, code::QUOTA_EXCEEDED);
    assert_eq!(
        session.get("/zookeeper/quota/hard/zookeeper_stats")?,
        b"count=3,bytes=100"
    );
    logs(&cluster.masters[0], "its subtree has reached a hard quota")?;
    logs(&cluster.masters[0], "/soft exceeds its quota")?;
    assert_eq!(
        http::get(cluster.port(0), "/metrics/snapshot", PATIENCE)?.json()?["zookeeper/quotas_exceeded"],
        1.0
    );
    session.must(&Request::Delete("/zookeeper/quota/hard/zookeeper_limits".into(), -1))?;
    assert_eq!(create(&mut session, "/hard/c", 500)?, 0);
    cluster.passed()
}

#[test]
fn exporters_see_the_sessions_and_a_follower_that_is_down() -> Result<()> {
    let mut cluster = store().own_timers().start()?;
    let reports = |cluster: &mut Cluster, line: &str| {
        wait_until(line, PATIENCE, || {
            let leader = cluster.wait_for_leader()?;
            Ok(word(cluster.zk_port(leader), "mntr")?.contains(line))
        })
    };
    reports(
        &mut cluster,
        "zk_followers\t2\nzk_learners\t2\nzk_synced_followers\t2\n",
    )?;
    let follower = (cluster.wait_for_leader()? + 1) % 3;
    let mut session = open(&cluster, follower)?;
    session.create("/lock", b"", EPHEMERAL)?;
    let owner = session.stat("/lock")?.context("no node")?.ephemeral_owner;
    ensure!(word(cluster.zk_port(follower), "cons")?.contains(&format!(",sid={owner:#x},")));
    ensure!(word(cluster.zk_port(follower), "mntr")?.contains("zk_open_file_descriptor_count\t"));
    cluster.masters[follower].kill9()?;
    reports(
        &mut cluster,
        "zk_followers\t1\nzk_learners\t1\nzk_synced_followers\t1\n",
    )?;
    cluster.masters[follower].start()?;
    reports(&mut cluster, "zk_synced_followers\t2\n")?;
    cluster.passed()
}

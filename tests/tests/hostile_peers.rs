//! Hostile peers of the one port, thousands at once: idle ones, slow ones, such that close half of their connection, and such
//! that speak in the name of others. Leadership does not move, the calls of others are answered, and when the flood is over
//! nothing of it is left.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http::{self, TIMEOUT};
use cluster_tests::master;
use cluster_tests::wait::wait_until;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, bind, getsockname, socket};
use serde_json::{Value, json};

/// Connections that say nothing.
const IDLE: usize = 10_000;
/// Connections of each kind that begin a request and do not end it.
const UNFINISHED: usize = 300;
/// Addresses that the liars give as theirs.
const ADDRESSES: usize = 1_000;
/// Calls that others make meanwhile.
const CALLS: usize = 100;
/// Files that a master may have open more than before: connections of its own that come and go.
const FILES_MORE: usize = 50;

/// Beginnings of requests: within the head, within a body with a length, within a chunk, behind a lie about the length.
const BEGINNINGS: [&str; 4] = [
    "GET /state HTTP/1.1\r\nHost: x\r\nX-Never",
    "POST /api/v1 HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 200000000\r\n\r\n{",
    "POST /master/mesos.internal.ReregisterSlaveMessage HTTP/1.1\r\nLibprocess-From: slave(1)@127.0.0.1:9\r\n\
     Transfer-Encoding: chunked\r\n\r\nfffffff\r\nx",
    "POST /api/v1/scheduler HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n{}",
];

fn open_files(pid: u32) -> Result<usize> {
    Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count())
}

fn raft_status(port: u16) -> Result<Value> {
    http::get(port, "/raft/status", TIMEOUT)?.json()
}

/// A port that rejects connections for as long as the socket lives. The master connects to it, so nobody else may own it.
fn closed_port() -> Result<(OwnedFd, u16)> {
    let socket = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    bind(socket.as_raw_fd(), &SockaddrIn::new(127, 0, 0, 1, 0))?;
    let address: SockaddrIn = getsockname(socket.as_raw_fd())?;
    Ok((socket, address.port()))
}

/// Connections that stay as they are; half of the unfinished ones are closed by halves.
fn besiege(port: u16) -> Result<Vec<TcpStream>> {
    let mut connections = Vec::with_capacity(IDLE + BEGINNINGS.len() * UNFINISHED);
    for _ in 0..IDLE {
        connections.push(http::connect(port, TIMEOUT)?);
    }
    for number in 0..UNFINISHED {
        for beginning in BEGINNINGS {
            let mut connection = http::connect(port, TIMEOUT)?;
            connection.write_all(beginning.as_bytes())?;
            if number % 2 == 0 {
                connection.shutdown(Shutdown::Write)?;
            }
            connections.push(connection);
        }
    }
    Ok(connections)
}

/// Goes on sending messages in the names of others until told to stop: of actors that are nowhere, and of the real agent.
fn lie(port: u16, agent: &str, closed: &[u16], stop: &AtomicBool, told: &AtomicU64) -> Result<()> {
    let mut connection = http::connect(port, TIMEOUT)?;
    let master = format!("master@127.0.0.1:{}", closed[0]);
    while !stop.load(Ordering::Relaxed) {
        let number = told.fetch_add(1, Ordering::Relaxed);
        let nobody = format!(
            "liar({number})@127.0.0.1:{}",
            closed[usize::try_from(number)? % closed.len()]
        );
        // The pid in an AuthenticateMessage, and a body that is no RegisterSlaveMessage.
        let asking = format!("\x0a{}{nobody}", char::from(u8::try_from(nobody.len())?));
        let mut requests = String::new();
        for (from, name, body) in [
            (nobody.as_str(), "AuthenticateMessage", asking.as_str()),
            (&nobody, "SubmitSchedulerRequest", "\x0a\x01x"),
            (&nobody, "RegisterSlaveMessage", "\x0a\x03abc"),
            (agent, "RegisterSlaveMessage", "nonsense"),
            (&master, "PongSlaveMessage", "x"),
        ] {
            requests.push_str(&format!(
                "POST /master/mesos.internal.{name} HTTP/1.1\r\nLibprocess-From: {from}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            ));
        }
        if connection.write_all(requests.as_bytes()).is_err() {
            // Nobody reads the answers, so that the master gives the connection up at some time.
            connection = http::connect(port, TIMEOUT)?;
        }
    }
    Ok(())
}

#[test]
fn a_flood_of_hostile_peers_moves_no_leadership_and_keeps_nobody_waiting() -> Result<()> {
    cluster_tests::processes::raise_open_files()?;
    let mut cluster = Cluster::builder().agents(1).start()?;
    let leader = cluster.wait_for_leader()?;
    let port = cluster.port(leader);
    let before = raft_status(port)?;
    let pid = cluster.masters[leader].pid().context("the leader runs")?;
    let files = open_files(pid)?;

    let (_sockets, closed): (Vec<_>, Vec<_>) = (0..ADDRESSES).map(|_| closed_port()).collect::<Result<_>>()?;
    let connections = besiege(port)?;
    let stop = Arc::new(AtomicBool::new(false));
    let told = Arc::new(AtomicU64::new(0));
    let agent = format!("slave(1)@127.0.0.1:{}", cluster.agent_port(0));
    let liars: Vec<JoinHandle<Result<()>>> = (0..2)
        .map(|_| {
            let (agent, closed, stop, told) = (agent.clone(), closed.clone(), Arc::clone(&stop), Arc::clone(&told));
            std::thread::spawn(move || lie(port, &agent, &closed, &stop, &told))
        })
        .collect();
    for number in 1..=CALLS {
        let call =
            json!({"type": "UPDATE_WEIGHTS", "update_weights": {"weight_infos": [{"role": "r", "weight": number}]}});
        let answer = http::post_json(port, "/api/v1", &call, &[])?;
        ensure!(answer.status == 200, "call {number}: {answer:?}");
    }
    wait_until("the liars have said much", PATIENCE, || {
        Ok(told.load(Ordering::Relaxed) > 2_000)
    })?;
    let during = raft_status(port)?;
    for field in ["term", "leader", "node_id"] {
        ensure!(during[field] == before[field], "{field}: {before} became {during}");
    }
    ensure!(
        master::active_agents(port)?.len() == 1,
        "the agent is not active any more"
    );

    stop.store(true, Ordering::Relaxed);
    for liar in liars {
        liar.join().map_err(|_| anyhow!("a liar panicked"))??;
    }
    drop(connections);
    wait_until(
        "the leader has let everything go",
        PATIENCE + Duration::from_secs(30),
        || {
            let now = open_files(pid)?;
            ensure!(now <= files + FILES_MORE, "{now} files are open, {files} were");
            Ok(true)
        },
    )?;
    cluster.passed()
}

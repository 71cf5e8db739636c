//! The measurements that are taken of both systems.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench::cost::{Meter, per};
use bench::load::{Figures, Length, closed_loop};
use bench::spread::Spread;
use cluster_tests::cluster::PATIENCE;
use cluster_tests::node::Node;
use cluster_tests::processes::resident_bytes;
use cluster_tests::zookeeper::wire::mode::PERSISTENT;
use cluster_tests::zookeeper::{Request, Servers, Session};

use bench::repeater::Repeater;

pub(crate) const VALUE: [u8; 256] = [b'v'; 256];
pub(crate) const NODE_BYTES: usize = 100;
const CHILDREN_PER_PARENT: usize = 1000;
const CLIENTS_MAX: usize = 256;

/// ZooKeeper's own client waits up to a second, which would count against its servers.
const RECONNECT_PAUSE: Duration = Duration::from_millis(2);

/// A closed-loop load in which each client has a node of its own.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    writes: bool,
    clients: usize,
    /// The server of the first client, counted from the leader. The others follow round-robin.
    first_server: usize,
}

impl Load {
    pub(crate) fn all() -> Vec<Load> {
        let shapes = [(CLIENTS_MAX, 1), (16, 1), (1, 1), (1, 0)];
        let loads = |writes| {
            shapes.map(|(clients, first_server)| Load {
                writes,
                clients,
                first_server,
            })
        };
        [loads(true), loads(false)].concat()
    }

    /// The least rate, as a multiple of ZooKeeper's.
    pub(crate) fn goal(self) -> f64 {
        match (self.writes, self.clients) {
            (false, _) => 1.0,
            (true, 1) => 1.0,
            (true, _) => 2.0,
        }
    }

    pub(crate) fn name(self) -> String {
        let kind = if self.writes { "writes" } else { "reads" };
        match (self.clients, self.first_server) {
            (1, 0) => format!("{kind}, 1 client at the leader"),
            (1, _) => format!("{kind}, 1 client at a follower"),
            (clients, _) => format!("{kind}, {clients} clients"),
        }
    }

    /// Returns the figures and the servers' CPU time per request.
    async fn run(self, servers: &mut Servers, measured: Duration) -> Result<(Figures, String)> {
        let first = servers.wait_for_leader()? + self.first_server;
        let mut clients = Vec::new();
        for index in 0..self.clients {
            let request = match self.writes {
                true => Request::SetData(format!("/{index}"), Some(VALUE.to_vec()), -1),
                false => Request::GetData(format!("/{index}"), false),
            };
            clients.push(Repeater::open(servers.ports()[(first + index) % 3], &request, 1).await?);
        }
        let meter = Meter::of(&*servers.nodes())?;
        let figures = closed_loop(
            clients,
            Length {
                warm_up: Duration::ZERO,
                measured,
            },
        )
        .await;
        ensure!(figures.failed == 0, "{}: {:?}", self.name(), figures.first_failure);
        let cost = per(meter.spent()?, figures.times.count());
        Ok((figures, cost))
    }
}

/// Runs [`Load::all`] twice: first for `warm_up` in total, so that the JVM compiles every path.
pub(crate) async fn throughput(
    servers: &mut Servers,
    warm_up: Duration,
    each: Duration,
) -> Result<Vec<(Figures, String)>> {
    let mut session = Session::open(servers.ports()[0])?;
    for index in 0..CLIENTS_MAX {
        session.create(&format!("/{index}"), &VALUE, PERSISTENT)?;
    }
    for load in Load::all() {
        // The write path has most of the code.
        let share = if load.writes { 0.2 } else { 0.05 };
        load.run(servers, warm_up.mul_f64(share)).await?;
    }
    let mut results = Vec::new();
    for load in Load::all() {
        results.push(load.run(servers, each).await?);
    }
    Ok(results)
}

/// The time from `kill -9` of the leader until a client of a follower has completed a write.
pub(crate) fn failover(servers: &mut Servers, trials: usize) -> Result<Spread> {
    Session::open(servers.ports()[0])?.create("/failover", &VALUE, PERSISTENT)?;
    let mut times = Spread::default();
    for trial in 0..trials {
        let leader = servers.wait_for_leader()?;
        let port = servers.ports()[(leader + 1 + trial % 2) % 3];
        let mut session = Session::open(port)?;
        let begin = Instant::now();
        while begin.elapsed() < Duration::from_secs(1) {
            session.set("/failover", &VALUE)?;
        }
        let killed = Instant::now();
        servers.nodes()[leader].kill9()?;
        let mut written = session.set("/failover", &VALUE);
        while let Err(error) = written {
            ensure!(killed.elapsed() < PATIENCE, "no write after the kill: {error:#}");
            std::thread::sleep(RECONNECT_PAUSE);
            written = session
                .resume(port)
                .and_then(|mut resumed| resumed.set("/failover", &VALUE));
        }
        times.record(killed.elapsed());
        servers.restart(leader)?;
    }
    Ok(times)
}

/// Creates the nodes, and returns the resident bytes of the largest server.
pub(crate) fn memory(servers: &mut Servers, nodes: usize) -> Result<u64> {
    let mut session = Session::open(servers.ports()[servers.wait_for_leader()?])?;
    session.create("/nodes", b"", PERSISTENT)?;
    for first in (0..nodes).step_by(CHILDREN_PER_PARENT) {
        let create = |index| {
            let child = if index == first {
                String::new()
            } else {
                format!("/node-{index:010}")
            };
            Request::create(
                &format!("/nodes/{first}{child}"),
                &rand::random::<[u8; NODE_BYTES]>(),
                PERSISTENT,
            )
        };
        let creates: Vec<Request> = (first..nodes.min(first + CHILDREN_PER_PARENT)).map(create).collect();
        for part in creates.chunks(100) {
            session.send(&Request::Multi(part.to_vec()))?;
        }
        for _ in creates.chunks(100) {
            ensure!(session.receive()?.error == 0, "cannot create the nodes from {first} on");
        }
    }
    for port in servers.ports() {
        let mut session = Session::open(port)?;
        session.sync()?;
        let count = session
            .must(&Request::GetAllChildrenNumber("/nodes".to_owned()))?
            .number;
        ensure!(count as usize == nodes, "a server has {count} of {nodes} nodes");
    }
    let mut pids = servers.nodes().iter().filter_map(Node::pid);
    pids.try_fold(0, |most, pid| Ok(resident_bytes(pid)?.max(most)))
}

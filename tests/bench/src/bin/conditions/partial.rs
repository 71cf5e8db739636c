//! Leaders that still commit but cannot serve. etcd has no agents or frameworks, and is left out.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use cluster_tests::cluster::{Cluster, binary};
use cluster_tests::testbed::{Conditions, Host};
use cluster_tests::wait::wait_until;
use cluster_tests::{master, processes};

use crate::measure::Trials;

const RECOVERY_MAX: Duration = Duration::from_secs(40);
/// Until every master has probed the others.
const WARM_UP: Duration = Duration::from_secs(3);

pub(crate) struct Partial {
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    pub(crate) goal: Duration,
    fault: Fault,
}

#[derive(PartialEq)]
enum Fault {
    /// It drops all packets from this host.
    From(Host),
    HttpPort,
    ZooKeeperPort,
    Stuck,
}

#[rustfmt::skip]
pub(crate) const PARTIALS: &[Partial] = &[
    partial("leader-no-agents", "it is cut off from the agents", 10, Fault::From(Host::Agents)),
    partial("leader-http-port", "its HTTP port is unreachable", 5, Fault::HttpPort),
    partial("leader-zk-port", "its ZooKeeper port is unreachable", 5, Fault::ZooKeeperPort),
    partial("leader-stuck", "its HTTP runtime is stuck", 5, Fault::Stuck),
    partial("leader-no-frameworks", "it is cut off from the frameworks", 15, Fault::From(Host::Clients)),
];

const fn partial(name: &'static str, what: &'static str, seconds: u64, fault: Fault) -> Partial {
    let goal = Duration::from_secs(seconds);
    Partial {
        name,
        what,
        goal,
        fault,
    }
}

impl Partial {
    /// Times `mesoraft run` from the fault to the end of its task, on a new cluster each time.
    pub(crate) fn measure(&self, count: usize) -> Result<Trials> {
        let mut trials = Trials::default();
        for _ in 0..count {
            let builder = Cluster::builder().agents(3).own_timers().under(Conditions::default());
            let has_zookeeper = self.fault == Fault::ZooKeeperPort;
            let mut cluster = if has_zookeeper { builder.detection() } else { builder }.start()?;
            sleep(WARM_UP.mul_f64(1.0 + rand::random::<f64>()));
            let leader = cluster.wait_for_leader()?;
            let drop_packets = |rule| {
                cluster
                    .testbed()
                    .set_firewall(Host::member(leader), &[rule])
                    .map(|()| None)
            };
            let frozen = match self.fault {
                Fault::From(host) => drop_packets(format!("ip saddr {}", host.ip())),
                Fault::HttpPort => drop_packets(format!("tcp dport {}", cluster.port(leader))),
                Fault::ZooKeeperPort => drop_packets(format!("tcp dport {}", cluster.zk_port(leader))),
                Fault::Stuck => processes::freeze_threads(&cluster.masters[leader], "tokio").map(Some),
            }?;
            let began = Instant::now();
            // That port does not hold up a launch.
            let moved = wait_until("it hands over", RECOVERY_MAX, || {
                Ok(!has_zookeeper || !master::is_elected(cluster.port(leader))?)
            });
            let mut run = Command::new("timeout");
            run.args(["--signal=KILL", &RECOVERY_MAX.as_secs().to_string()])
                .arg(binary()?);
            let output = run
                .args(["run", "--command=true", "--master", &cluster.addresses()])
                .output()?;
            trials.record((moved.is_ok() && output.status.success()).then(|| began.elapsed()));
            drop(frozen);
            cluster.passed()?;
        }
        Ok(trials)
    }
}

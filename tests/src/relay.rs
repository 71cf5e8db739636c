//! Three voters and a learner that is a relay, as the manual sets them up for Marathon.

use std::process::Command;

use anyhow::{Result, ensure};
use local_cluster::ports::free_port;

use crate::cluster::{Builder, Cluster, PATIENCE, binary};
use crate::http;
use crate::wait::wait_until;

/// The index of the learner among the masters; the voters come before it.
pub const LEARNER: usize = 3;

/// Lays out the cluster, without starting it.
pub fn lay_out(builder: Builder) -> Result<Cluster> {
    let mut cluster = builder.masters(LEARNER + 1).lay_out()?;
    let addresses: Vec<String> = (0..LEARNER).map(|index| raft_address(&cluster, index)).collect();
    let members: Vec<String> = (1..)
        .zip(&addresses)
        .map(|(id, address)| format!("{id}={address}"))
        .collect();
    for voter in &mut cluster.masters[..LEARNER] {
        voter.set_flag("initial_cluster", &members.join(","));
    }
    let learner = &mut cluster.masters[LEARNER];
    learner.remove_flag("initial_cluster");
    learner.set_flag("join", &addresses.join(","));
    learner.set_flag("learner", "true");
    enable(&mut cluster, LEARNER);
    Ok(cluster)
}

/// Makes a master a relay from its next start on.
pub fn enable(cluster: &mut Cluster, index: usize) {
    cluster.masters[index].set_flag("follower_mode", "relay");
    cluster.masters[index].set_flag("relay_zk_port", &free_port().to_string());
}

/// Starts what [`lay_out`] has returned.
pub fn start(cluster: &mut Cluster) -> Result<()> {
    cluster.masters[..LEARNER]
        .iter_mut()
        .try_for_each(|voter| voter.start())?;
    cluster.wait_for_leader()?;
    cluster.masters[LEARNER].start()?;
    cluster.wait_until_follows(LEARNER)?;
    cluster.agents.iter_mut().try_for_each(|agent| agent.start())?;
    cluster.wait_for_agents(cluster.agents.len())
}

/// The URL at which drivers find this relay.
pub fn url(cluster: &Cluster, index: usize) -> String {
    let port = cluster.masters[index].flag("relay_zk_port").unwrap_or_default();
    format!("zk://127.0.0.1:{port}/mesos")
}

/// One of a relay's metrics.
pub fn metric(cluster: &Cluster, index: usize, name: &str) -> Result<f64> {
    let snapshot = http::get(cluster.port(index), "/metrics/snapshot", PATIENCE)?.json()?;
    let value = snapshot[format!("relay/{name}")].as_f64();
    value.ok_or_else(|| anyhow::anyhow!("there is no metric relay/{name}"))
}

fn raft_address(cluster: &Cluster, index: usize) -> String {
    http::address(cluster.raft_port(index)).to_string()
}

/// The failures of the voters that a relay hides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `mesoraft members transfer-leader`.
    Transfer,
    /// SIGTERM of the leader.
    Stop,
    /// `kill -9` of the leader.
    Kill,
    /// SIGTERM and start of each voter in turn.
    RollingRestart,
    /// `kill -9` of all voters, which start again after two seconds.
    KillAll,
}

impl Fault {
    /// Every one.
    pub const ALL: [Fault; 5] = [
        Fault::Transfer,
        Fault::Stop,
        Fault::Kill,
        Fault::RollingRestart,
        Fault::KillAll,
    ];

    /// Returns as soon as it has happened; [`repair`] starts what it leaves down.
    pub fn inject(self, cluster: &mut Cluster, leader: usize) -> Result<()> {
        match self {
            Fault::Transfer => {
                let raft = format!("--raft={}", raft_address(cluster, leader));
                let output = Command::new(binary()?)
                    .args(["members", &raft, "transfer-leader"])
                    .output()?;
                ensure!(output.status.success(), "{output:?}");
                Ok(())
            }
            Fault::Stop => cluster.terminate_master(leader),
            Fault::Kill => cluster.masters[leader].kill9(),
            Fault::RollingRestart => (0..LEARNER).try_for_each(|voter| {
                cluster.terminate_master(voter)?;
                repair(cluster)
            }),
            Fault::KillAll => {
                cluster.masters[..LEARNER]
                    .iter_mut()
                    .try_for_each(|voter| voter.kill9())?;
                std::thread::sleep(std::time::Duration::from_secs(2));
                cluster.masters[..LEARNER]
                    .iter_mut()
                    .try_for_each(|voter| voter.start())
            }
        }
    }
}

/// Starts the masters that are down, and waits until all follow a leader.
pub fn repair(cluster: &mut Cluster) -> Result<()> {
    for master in &mut cluster.masters {
        if !master.is_running() {
            master.start()?;
        }
    }
    (0..cluster.masters.len()).try_for_each(|index| cluster.wait_until_follows(index))?;
    wait_until("a master leads", PATIENCE, || Ok(cluster.leader()?.is_some()))
}

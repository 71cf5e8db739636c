//! The faults that programs which use the store have to survive.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::cluster::{Cluster, binary};

/// A fault of the masters.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// `mesoraft members transfer-leader`.
    Transfer,
    /// SIGTERM to the leader.
    Stop,
    /// `kill -9` of the leader.
    Kill,
    /// `kill -9` of all masters at once.
    Outage,
}

impl Fault {
    /// Each of them.
    pub const ALL: [Fault; 4] = [Fault::Transfer, Fault::Stop, Fault::Kill, Fault::Outage];

    /// One word in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Transfer => "transfer",
            Fault::Stop => "stop",
            Fault::Kill => "kill",
            Fault::Outage => "outage",
        }
    }

    /// Injects the fault and waits for a new leader. A stopped or killed leader stays down until the next fault.
    pub fn inject(self, cluster: &mut Cluster) -> Result<()> {
        start_all(cluster)?;
        let leader = cluster.wait_for_leader()?;
        match self {
            Fault::Transfer => {
                let raft = format!("--raft=127.0.0.1:{}", cluster.raft_port(leader));
                let output = Command::new(binary()?)
                    .args(["members", &raft, "transfer-leader"])
                    .output()?;
                ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            }
            Fault::Stop => cluster.terminate_master(leader)?,
            Fault::Kill => cluster.masters[leader].kill9()?,
            Fault::Outage => {
                cluster.masters.iter_mut().try_for_each(|master| master.kill9())?;
                return start_all(cluster);
            }
        }
        cluster.wait_for_other_leader(leader).map(drop)
    }
}

fn start_all(cluster: &mut Cluster) -> Result<()> {
    for master in &mut cluster.masters {
        if !master.is_running() {
            master.start()?;
        }
    }
    (0..cluster.masters.len()).try_for_each(|index| cluster.wait_until_follows(index))
}

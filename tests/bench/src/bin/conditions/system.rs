//! A cluster of mesoraft or of etcd on a testbed, with default settings, behind one interface: the same code measures both.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use bench::etcd::{self, EtcdClient};
use bench::load::Client;
use bench::weights::WeightClient;
use cluster_tests::cluster::Cluster;
use cluster_tests::http;
use cluster_tests::node::Node;
use cluster_tests::testbed::{Conditions, Host, Testbed};
use local_cluster::ports::free_port;
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::matrix::Steady;

/// Longest wait for the status of a member.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest wait for a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of a value in etcd: about that of the command that changes a weight.
const VALUE_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Mesoraft,
    Etcd,
}

/// Running members. Dropping it ends them.
pub(crate) struct System {
    pub(crate) runtime: Runtime,
    /// One for each member.
    pub(crate) writers: Vec<Writer>,
    ports: Vec<u16>,
    processes: Processes,
}

enum Processes {
    Mesoraft(Box<Cluster>),
    Etcd(Etcd),
}

/// Each field is used by the one before it.
struct Etcd {
    members: Vec<Node>,
    testbed: Testbed,
    _folder: TempDir,
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // A process cannot end while its disk hangs.
        self.testbed.set(Conditions::default());
    }
}

/// What a member says of itself.
pub(crate) struct Status {
    pub(crate) term: u64,
    pub(crate) leads: bool,
    pub(crate) applied: u64,
}

impl System {
    /// Starts the members under a condition, without waiting for a leader. This thread moves into their network.
    pub(crate) fn start(kind: Kind, members: usize, condition: &Steady) -> Result<System> {
        let (processes, ports) = match kind {
            Kind::Mesoraft => lay_out_masters(members)?,
            Kind::Etcd => lay_out_etcd(members)?,
        };
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build()?;
        let writers = ports.iter().map(|port| Writer::new(kind, http::address(*port)));
        let mut system = System {
            writers: runtime.block_on(async { writers.collect::<Result<_>>() })?,
            runtime,
            ports,
            processes,
        };
        condition.impose(system.testbed());
        (0..members).try_for_each(|member| system.member(member).start())?;
        Ok(system)
    }

    pub(crate) fn testbed(&self) -> &Testbed {
        match &self.processes {
            Processes::Mesoraft(cluster) => cluster.testbed(),
            Processes::Etcd(etcd) => &etcd.testbed,
        }
    }

    pub(crate) fn member(&mut self, index: usize) -> &mut Node {
        match &mut self.processes {
            Processes::Mesoraft(cluster) => &mut cluster.masters[index],
            Processes::Etcd(etcd) => &mut etcd.members[index],
        }
    }

    pub(crate) fn status(&self, member: usize) -> Result<Status> {
        let port = self.ports[member];
        if let Processes::Mesoraft(_) = self.processes {
            let status = http::get(port, "/raft/status", STATUS_TIMEOUT)?.json()?;
            return Ok(Status {
                term: status["term"].as_u64().context("no term")?,
                leads: status["role"] == "leader",
                applied: status["applied"]["index"].as_u64().unwrap_or(0),
            });
        }
        let status = http::request(port, "POST", "/v3/maintenance/status", &[], b"{}", STATUS_TIMEOUT)?.json()?;
        let number = |value: &Value| value.as_str().and_then(|text| text.parse::<u64>().ok());
        Ok(Status {
            term: number(&status["raftTerm"]).context("no term")?,
            leads: status["leader"] == status["header"]["member_id"],
            applied: number(&status["raftAppliedIndex"]).unwrap_or(0),
        })
    }

    /// Ends the members. The logs of masters are kept unless this is called.
    pub(crate) fn finish(self) -> Result<()> {
        drop(self.runtime);
        match self.processes {
            Processes::Mesoraft(cluster) => cluster.passed(),
            Processes::Etcd(_) => Ok(()),
        }
    }
}

fn lay_out_masters(members: usize) -> Result<(Processes, Vec<u16>)> {
    let builder = Cluster::builder().masters(members).own_timers();
    let cluster = builder.under(Conditions::default()).lay_out()?;
    let ports = (0..members).map(|index| cluster.port(index)).collect();
    Ok((Processes::Mesoraft(Box::new(cluster)), ports))
}

fn lay_out_etcd(count: usize) -> Result<(Processes, Vec<u16>)> {
    let folder = tempfile::tempdir()?;
    let disks: Vec<_> = (0..count)
        .map(|index| etcd::data_folder(folder.path(), index))
        .collect();
    let testbed = Testbed::new(&disks)?;
    let address = |index| {
        let port = free_port();
        http::set_host(port, Host::member(index).ip());
        http::address(port)
    };
    let addresses: Vec<_> = (0..count).map(|index| (address(index), address(index))).collect();
    let mut members = etcd::members(folder.path(), &addresses);
    for (index, member) in members.iter_mut().enumerate() {
        member.set_host(testbed.namespace(Host::member(index))?);
    }
    let etcd = Etcd {
        members,
        testbed,
        _folder: folder,
    };
    let ports = addresses.iter().map(|(client, _)| client.port()).collect();
    Ok((Processes::Etcd(etcd), ports))
}

/// Makes durable writes at one member, on connections that stay open.
#[derive(Clone)]
pub(crate) enum Writer {
    Mesoraft(WeightClient),
    Etcd(EtcdClient),
}

impl Writer {
    fn new(kind: Kind, address: SocketAddr) -> Result<Writer> {
        Ok(match kind {
            Kind::Mesoraft => Writer::Mesoraft(WeightClient::new(address)),
            Kind::Etcd => Writer::Etcd(EtcdClient::of_member(address, VALUE_BYTES)?),
        })
    }

    pub(crate) async fn write(mut self) -> Result<()> {
        self.call().await
    }
}

impl Client for Writer {
    async fn call(&mut self) -> Result<()> {
        let write = async {
            match self {
                Writer::Mesoraft(client) => client.call().await,
                Writer::Etcd(client) => client.call().await,
            }
        };
        tokio::time::timeout(WRITE_TIMEOUT, write).await?
    }
}

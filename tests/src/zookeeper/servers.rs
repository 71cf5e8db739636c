//! Three masters or three ZooKeeper servers behind one interface, for comparing them.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::{Ensemble, Request, SMALL_JVM, SUPERUSER_DIGEST, Session, word};
use crate::cluster::{Builder, Cluster, PATIENCE};
use crate::node::Node;
use crate::wait::{wait_for, wait_until};

/// Masters with the store and [`super::SUPERUSER`].
pub fn store() -> Builder {
    Cluster::builder()
        .detection()
        .master_flag("--zk_store")
        .master_flag(&format!("--zk_super_digest={SUPERUSER_DIGEST}"))
}

/// A new cluster serves the store only after it has raised its version. Until then, no port answers `wchs`.
pub(crate) fn wait_for_store(cluster: &Cluster) -> Result<()> {
    (0..cluster.masters.len()).try_for_each(|index| {
        wait_until("the store serves", PATIENCE, || {
            Ok(word(cluster.zk_port(index), "wchs")?.contains("Total watches"))
        })
    })
}

/// The connect string of the masters.
pub fn hosts(cluster: &Cluster) -> String {
    let host = |index| crate::http::address(cluster.zk_port(index)).to_string();
    (0..cluster.masters.len()).map(host).collect::<Vec<_>>().join(",")
}

/// An implementation of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    /// The masters.
    Mesoraft,
    /// ZooKeeper 3.9.
    ZooKeeper,
}

/// Three running servers. Their directory is kept unless [`Servers::passed`] is called.
pub enum Servers {
    /// Masters.
    Mesoraft(Box<Cluster>),
    /// An ensemble and its directory.
    ZooKeeper(Ensemble, PathBuf),
}

impl Servers {
    /// Starts servers with the settings for tests, and waits until all serve.
    pub fn start(system: System) -> Result<Self> {
        match system {
            // Some third-party tests expect nothing but /zookeeper in an empty tree, and others frequent sweeps.
            System::Mesoraft => Self::mesoraft(
                store()
                    .master_flag("--zk_path=/zookeeper/mesos")
                    .master_flag("--zk_sweep_interval=100ms"),
            ),
            System::ZooKeeper => {
                Self::zookeeper(&[&SMALL_JVM[..], &["-Dznode.container.checkIntervalMs=100"]].concat())
            }
        }
    }

    /// Starts these masters.
    pub fn mesoraft(builder: Builder) -> Result<Self> {
        let servers = Servers::Mesoraft(Box::new(builder.start()?));
        (0..3).try_for_each(|index| servers.wait_until_serves(index))?;
        Ok(servers)
    }

    /// Starts an ensemble with these JVM options.
    pub fn zookeeper(options: &[&str]) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("mesoraft-test-").tempdir()?.keep();
        Ok(Servers::ZooKeeper(Ensemble::start_with(&folder, 3, options)?, folder))
    }

    /// The directory with the data and the logs.
    pub fn folder(&self) -> &Path {
        match self {
            Servers::Mesoraft(cluster) => cluster.folder(),
            Servers::ZooKeeper(_, folder) => folder,
        }
    }

    /// The client ports.
    pub fn ports(&self) -> [u16; 3] {
        std::array::from_fn(|index| match self {
            Servers::Mesoraft(cluster) => cluster.zk_port(index),
            Servers::ZooKeeper(ensemble, _) => ensemble.ports[index],
        })
    }

    /// The processes.
    pub fn nodes(&mut self) -> &mut [Node] {
        match self {
            Servers::Mesoraft(cluster) => &mut cluster.masters,
            Servers::ZooKeeper(ensemble, _) => &mut ensemble.servers,
        }
    }

    /// Waits until a server leads.
    pub fn wait_for_leader(&mut self) -> Result<usize> {
        match self {
            Servers::Mesoraft(cluster) => cluster.wait_for_leader(),
            Servers::ZooKeeper(ensemble, _) => ensemble.wait_for_leader(),
        }
    }

    /// Starts a stopped server and waits until it serves.
    pub fn restart(&mut self, index: usize) -> Result<()> {
        self.nodes()[index].start()?;
        self.wait_until_serves(index)
    }

    fn wait_until_serves(&self, index: usize) -> Result<()> {
        wait_for(&format!("server {index} accepts writes"), 3 * PATIENCE, || {
            let mut session = Session::open(self.ports()[index])?;
            session.must(&Request::Multi(vec![Request::Check("/".to_owned(), -1)]))?;
            session.must(&Request::Close).map(|_| Some(()))
        })
    }

    /// Stops the servers and removes their directory. Fails if a master has panicked.
    pub fn passed(self) -> Result<()> {
        match self {
            Servers::Mesoraft(cluster) => cluster.passed(),
            Servers::ZooKeeper(ensemble, folder) => {
                drop(ensemble);
                Ok(std::fs::remove_dir_all(folder)?)
            }
        }
    }
}

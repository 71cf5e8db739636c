//! A real ZooKeeper 3.9 ensemble on loopback ports.

use std::fs;
use std::path::Path;

use anyhow::Result;
use local_cluster::ports::free_port;

use super::{SMALL_JVM, SUPERUSER_DIGEST, java, word};
use crate::cluster::PATIENCE;
use crate::node::Node;
use crate::wait::{wait_for, wait_for_slowly};

/// The servers. They sync to disk, accept TTL nodes and know [`super::SUPERUSER`]. Dropping them kills them.
pub struct Ensemble {
    /// The processes.
    pub servers: Vec<Node>,
    /// The client port of each.
    pub ports: Vec<u16>,
}

impl Ensemble {
    /// Starts `count` servers with their data and logs in `folder`, and waits until all serve.
    pub fn start(folder: &Path, count: usize) -> Result<Self> {
        Self::start_with(folder, count, &SMALL_JVM)
    }

    /// The same with other JVM options.
    pub fn start_with(folder: &Path, count: usize, options: &[&str]) -> Result<Self> {
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let member = |id| format!("server.{id}=127.0.0.1:{}:{}\n", free_port(), free_port());
        let members: String = (1..=count).filter(|_| count > 1).map(member).collect();
        let mut servers = Vec::new();
        for (id, port) in (1..).zip(&ports) {
            let name = format!("zookeeper-{id}");
            let data = folder.join(&name).display().to_string();
            fs::create_dir_all(&data)?;
            fs::write(format!("{data}/myid"), format!("{id}\n"))?;
            // The timers are those of the distribution's zoo_sample.cfg.
            let settings = format!(
                "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={data}\nclientPort={port}\n\
                 clientPortAddress=127.0.0.1\nmaxClientCnxns=0\nadmin.enableServer=false\n4lw.commands.whitelist=*\n\
                 extendedTypesEnabled=true\nDigestAuthenticationProvider.superDigest={SUPERUSER_DIGEST}\n{members}"
            );
            let file = format!("{data}/zoo.cfg");
            fs::write(&file, settings)?;
            let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
            let mut server = java("server", folder, &name, options, &[main, &file])?;
            server.start()?;
            servers.push(server);
        }
        let ensemble = Ensemble { servers, ports };
        (0..count).try_for_each(|index| ensemble.wait_until_serves(index))?;
        Ok(ensemble)
    }

    /// The connect string.
    pub fn hosts(&self) -> String {
        let hosts: Vec<String> = self.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        hosts.join(",")
    }

    /// Waits until the server accepts sessions.
    pub fn wait_until_serves(&self, index: usize) -> Result<()> {
        wait_for_slowly(&format!("{} serves", self.servers[index].name()), 3 * PATIENCE, || {
            Ok(word(self.ports[index], "srvr")?.contains("Mode: ").then_some(()))
        })
    }

    /// Waits until one of several servers leads.
    pub fn wait_for_leader(&self) -> Result<usize> {
        let leads = |port: &u16| word(*port, "srvr").is_ok_and(|text| text.contains("Mode: leader"));
        wait_for("a ZooKeeper server leads", PATIENCE, || {
            Ok(self.ports.iter().position(leads))
        })
    }
}

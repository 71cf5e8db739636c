//! [Partial failures](crate::partial) of real processes, each in a network namespace.

mod firewall;
mod log_pipe;
mod name_server;
pub(super) mod one_at_a_time;

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use local_cluster::arguments;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statvfs::statvfs;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use self::log_pipe::LogPipe;
pub(super) use self::name_server::name_of;
use super::arena::Arena;
use super::cluster::Cluster;
use super::cluster::agent::Agent;
use super::config::Config;
use super::disks::Disk;
use super::network::{Host, wires};
use crate::fault::FaultKind;
use crate::partial::{Fault, Node};

/// Enough for the sandboxes of several hours; then the agents remove old ones.
const INODES: u64 = 200_000;
const CGROUPS: &str = "/sys/fs/cgroup";

struct Machine {
    node: Node,
    host: Host,
    disk: PathBuf,
    log: LogPipe,
    /// The process that is out of descriptors, and its former limit.
    limited: Mutex<Option<(i32, String)>>,
}

/// The disks, logs and name servers of the masters and agents.
pub(crate) struct Hosts {
    machines: Vec<Machine>,
    /// The hosts whose packets can be dropped.
    nodes: BTreeMap<Ipv4Addr, Node>,
    mounts: Vec<PathBuf>,
    _name_servers: JoinSet<io::Result<()>>,
}

impl Hosts {
    /// Must be called before other disks are mounted, and before the cluster starts.
    pub(super) async fn prepare(config: &Config, cluster: &mut Cluster) -> Result<Hosts> {
        let name_servers = name_server::start(&config.directory).await?;
        let (places, mut nodes) = match config.partial {
            Some(_) => (config.masters, BTreeMap::from([(wires::OBSERVER, Node::Framework)])),
            None => {
                let own = [
                    (Host::Clients, Node::Framework),
                    (Host::Hollow, Node::Agent(config.real_agents)),
                ];
                (
                    cluster.masters.len(),
                    own.map(|(host, node)| (wires::address(host), node)).into(),
                )
            }
        };
        let (mut machines, mut mounts) = (Vec::new(), vec![PathBuf::from(name_server::RESOLV_CONF)]);
        let mut add = |node, host: Host, disk: &Path| {
            std::fs::create_dir_all(disk)?;
            mount_disk(disk, INODES, MsFlags::empty())?;
            mounts.push(disk.to_owned());
            nodes.insert(wires::address(host), node);
            let log = LogPipe::open(&config.directory.join(format!("{host}.log")))?;
            let output = log.writer.clone();
            machines.push(Machine {
                node,
                host,
                disk: disk.to_owned(),
                log,
                limited: Mutex::default(),
            });
            anyhow::Ok(Some(output))
        };
        let mut members = Vec::new();
        for master in &mut cluster.masters[..places] {
            master.output = add(Node::Master(master.place), Host::Master(master.place), &master.disk)?;
            let (name, port) = (name_of(master.address.ip), master.address.raft.port());
            members.push(format!("{}={name}:{port}", master.place + 1));
        }
        cluster.named_founders = Some(arguments::list(&members[..config.masters]));
        for agent in cluster.agents.iter_mut().chain(&mut cluster.operated) {
            agent.launch.output = add(Node::Agent(agent.place), Host::Agent(agent.place), &agent.address.data)?;
        }
        // Agents name their cgroups after their port, which is the same for all unless they have an operator.
        if cluster.operated.is_empty() {
            mount_disk(Path::new(CGROUPS), INODES, MsFlags::empty())?;
            mounts.push(CGROUPS.into());
        }
        Ok(Hosts {
            machines,
            nodes,
            mounts,
            _name_servers: name_servers,
        })
    }

    fn victims(&self, arena: &Arena, fault: Fault) -> Vec<&Machine> {
        let is_possible = |machine: &Machine| match machine.node {
            // A volume has no limit on inodes.
            Node::Master(place) => fault.kind() != FaultKind::Inodes || !matches!(arena.disks[place], Disk::Volume(_)),
            _ => true,
        };
        self.machines
            .iter()
            .filter(|it| fault.hits(it.node) && is_possible(it))
            .collect()
    }

    /// The names of the members and real agents that a fault would hit.
    pub(super) fn targets(&self, arena: &Arena, fault: Fault) -> Vec<String> {
        let mut victims = self.victims(arena, fault);
        victims.retain(|it| !matches!(it.node, Node::Master(place) if !arena.cluster.masters[place].is_member()));
        victims.iter().map(|it| it.host.to_string()).collect()
    }

    /// Injects a fault, or repairs it. Only one at a time can drop packets.
    pub(super) async fn set(&self, arena: &Arena, fault: Fault, is_active: bool) -> Result<()> {
        if !matches!(
            fault.kind(),
            FaultKind::StalledLog | FaultKind::Descriptors | FaultKind::Inodes
        ) {
            let wires = arena.wires.as_ref().context("there are no network namespaces")?;
            wires.set_filter(is_active.then(|| firewall::filter(fault, self.nodes.clone())));
        }
        for machine in self.victims(arena, fault) {
            match fault.kind() {
                FaultKind::StalledLog => machine.log.set_stalled(is_active).await?,
                FaultKind::Descriptors | FaultKind::Inodes => {
                    machine.starve(&arena.cluster, fault.kind(), is_active).await?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes the mounts. The processes have ended.
    pub(super) fn end(&self) -> Result<()> {
        self.mounts.iter().try_for_each(|path| {
            umount2(path, MntFlags::MNT_DETACH).with_context(|| format!("cannot unmount {}", path.display()))
        })
    }
}

impl Machine {
    fn agent<'a>(&self, cluster: &'a Cluster) -> Option<&'a Agent> {
        cluster.all_agents().find(|it| self.node == Node::Agent(it.place))
    }

    async fn pid(&self, cluster: &Cluster) -> Option<i32> {
        match self.node {
            Node::Master(place) => cluster.masters[place].pid().await,
            _ => self.agent(cluster)?.pid().await,
        }
    }

    /// The fault ends with its process, which something else may restart at any time.
    async fn limit_descriptors(&self, cluster: &Cluster, is_active: bool) -> Result<()> {
        let mut limited = self.limited.lock().await;
        let Some(pid) = self.pid(cluster).await else {
            return Ok(());
        };
        let process = format!("--pid={pid}");
        let set = |limit: &str| local_cluster::run("prlimit", &[&process, &format!("--nofile={limit}:")], "");
        let result = match limited.take() {
            _ if is_active => {
                let former =
                    local_cluster::run("prlimit", &[&process, "--nofile", "--output=SOFT", "--noheadings"], "");
                former.and_then(|former| {
                    *limited = Some((pid, former));
                    // Those that are open stay so, and the standard streams occupy the first three.
                    set("3")
                })
            }
            Some((victim, former)) if victim == pid => set(former.trim()),
            _ => return Ok(()),
        };
        if self.pid(cluster).await == Some(pid) {
            result?;
        }
        Ok(())
    }

    /// Takes its descriptors or inodes away, or returns them.
    async fn starve(&self, cluster: &Cluster, kind: FaultKind, is_active: bool) -> Result<()> {
        let agent = self.agent(cluster);
        if let Some(agent) = agent.filter(|_| is_active) {
            agent.set_out_of_inodes(kind == FaultKind::Inodes);
            agent.starve();
        }
        match kind {
            FaultKind::Inodes if is_active => exhaust_inodes(&self.disk)?,
            FaultKind::Inodes => mount_disk(&self.disk, INODES, MsFlags::MS_REMOUNT)?,
            _ => self.limit_descriptors(cluster, is_active).await?,
        }
        if let Some(agent) = agent.filter(|_| !is_active) {
            agent.set_out_of_inodes(false);
        }
        Ok(())
    }
}

fn mount_disk(at: &Path, inodes: u64, flags: MsFlags) -> nix::Result<()> {
    mount(
        Some("tmpfs"),
        at,
        Some("tmpfs"),
        flags,
        Some(format!("nr_inodes={inodes}").as_str()),
    )
}

/// Lowers the limit to what is in use, and retries if a file was created meanwhile.
fn exhaust_inodes(disk: &Path) -> Result<()> {
    for _ in 0..100 {
        let usage = statvfs(disk)?;
        if mount_disk(disk, usage.files() - usage.files_free(), MsFlags::MS_REMOUNT).is_ok() {
            return Ok(());
        }
    }
    bail!("cannot lower the limit on inodes of {}", disk.display())
}

//! [Partial failures](crate::partial) of real processes, each in a network namespace.
//!
//! The framework has this process's default address, so that it uses the product's own sockets. `status` runs on a spare host.

mod log_pipe;
mod name_server;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail};
use client::MasterList;
use futures_util::future::BoxFuture;
use local_cluster::arguments;
use local_cluster::network::{Filter, Packet};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statvfs::statvfs;
use tokio::task::JoinSet;

use self::log_pipe::LogPipe;
pub(super) use self::name_server::name_of;
use super::arena::Arena;
use super::cluster::Cluster;
use super::config::{Config, UsageError};
use super::network::wires::{self, Wires};
use super::network::{Host, NetworkKind};
use crate::check::live::{EXAMINED, remark};
use crate::history::{Coverage, Record, Remark, RemarkKind};
use crate::partial::{self, CHECKS, Fault, Kind, Node, SMALL_PACKET_BYTES, Settings, Site};

/// Enough for the sandboxes of several hours; then the agents remove old ones.
const INODES: u64 = 200_000;
const CGROUPS: &str = "/sys/fs/cgroup";

/// Checks that a run can have partial failures.
///
/// # Errors
/// The reason why not.
pub fn validate_partial(config: &Config) -> Result<(), UsageError> {
    let problem = if config.cluster.is_some() || config.network != NetworkKind::NameSpaces {
        "needs --network=namespaces"
    } else if config.real_agents < 3 || config.hollow_agents > 0 {
        "needs at least three real agents, and no hollow ones"
    } else if local_cluster::run("prlimit", &["--version"], "").is_err() {
        "needs the program 'prlimit' (package util-linux)"
    } else {
        return Ok(());
    };
    Err(UsageError(format!("--partial {problem}")))
}

struct Machine {
    node: Node,
    address: Ipv4Addr,
    disk: PathBuf,
    log: LogPipe,
    /// Its limit on open files before the fault.
    open_files: Mutex<String>,
}

/// The disks, logs and name servers of the masters and agents.
pub(super) struct Hosts {
    kinds: Vec<Kind>,
    machines: Vec<Machine>,
    _name_servers: JoinSet<io::Result<()>>,
}

impl Hosts {
    /// Must be called before the cluster starts.
    pub(super) async fn prepare(config: &Config, cluster: &mut Cluster, kinds: &[Kind]) -> Result<Hosts> {
        let name_servers = name_server::start(&config.directory).await?;
        let mut machines = Vec::new();
        let mut add = |node, host: Host, disk: &Path| {
            std::fs::create_dir_all(disk)?;
            mount_disk(disk, INODES, MsFlags::empty())?;
            let log = LogPipe::open(&config.directory.join(format!("{host}.log")))?;
            let output = log.writer.clone();
            machines.push(Machine {
                node,
                address: wires::address(host),
                disk: disk.to_owned(),
                log,
                open_files: Mutex::default(),
            });
            anyhow::Ok(Some(output))
        };
        let mut members = Vec::new();
        for master in &mut cluster.masters[..config.masters] {
            master.output = add(Node::Master(master.place), Host::Master(master.place), &master.disk)?;
            let (name, port) = (name_server::name_of(master.address.ip), master.address.raft.port());
            members.push(format!("{}={name}:{port}", master.place + 1));
        }
        cluster.named_founders = Some(arguments::list(members));
        for agent in &mut cluster.agents {
            agent.launch.output = add(Node::Agent(agent.place), Host::Agent(agent.place), &agent.address.data)?;
        }
        // Agents name their cgroups after their port, which is the same for all here.
        mount_disk(Path::new(CGROUPS), INODES, MsFlags::empty())?;
        Ok(Hosts {
            kinds: if kinds.is_empty() { Kind::ALL } else { kinds }.to_vec(),
            machines,
            _name_servers: name_servers,
        })
    }

    /// Injects the faults, and records the results in the history and in `faults.log`.
    pub(super) async fn run(&self, arena: &Arena) -> Result<()> {
        let Arena { config, recorder, .. } = arena;
        let settings = Settings {
            duration: config.duration,
            shares_host: true,
            ..Settings::new(config.seed, config.masters, config.real_agents, self.kinds.clone())
        };
        let site = RealSite {
            arena,
            wires: arena.wires.as_ref().context("there are no network namespaces")?,
            machines: &self.machines,
            masters: arguments::list(arena.cluster.members().map(|it| it.address.http)),
        };
        let masters = site
            .masters
            .parse::<MasterList>()?
            .with_credential(arena.masters.credential().cloned());
        let report = partial::run(&site, masters, arena.masters.seams(), &settings).await?;
        let examined = |check| {
            (
                format!("{EXAMINED}{check}"),
                report.examined.get(check).copied().unwrap_or(0),
            )
        };
        let (mut counts, mut log) = (BTreeMap::from(CHECKS.map(examined)), String::new());
        for (fault, gap) in &report.faults {
            *counts.entry(format!("partial/{}", fault.kind().name())).or_default() += 1;
            log += &format!("{:5.1} s without a launch: {fault}\n", gap.as_secs_f64());
        }
        for (name, count) in counts {
            recorder.record(Record::Coverage(Coverage { name, count }));
        }
        for (check, what) in &report.violations {
            let (kind, text) = (RemarkKind::Defect, remark(check, what));
            recorder.record(Record::Remark(Remark { kind, text }));
        }
        std::fs::write(config.directory.join("faults.log"), log).context("cannot write faults.log")
    }

    /// Removes the mounts. The processes have ended.
    pub(super) fn end(&self) -> Result<()> {
        let disks = self.machines.iter().map(|it| it.disk.as_path());
        disks
            .chain([name_server::RESOLV_CONF, CGROUPS].map(Path::new))
            .try_for_each(|path| {
                umount2(path, MntFlags::MNT_DETACH).with_context(|| format!("cannot unmount {}", path.display()))
            })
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

struct RealSite<'a> {
    arena: &'a Arena,
    wires: &'a Wires,
    machines: &'a [Machine],
    masters: String,
}

impl RealSite<'_> {
    fn filter(&self, fault: Fault) -> Filter {
        let machines = self.machines.iter().map(|it| (it.address, it.node));
        let nodes = BTreeMap::from_iter(machines.chain([(wires::OBSERVER, Node::Framework)]));
        let mut opened = BTreeSet::new();
        Filter::new(
            move |&Packet {
                      from,
                      to,
                      bytes,
                      is_syn,
                      ..
                  }| {
                let Some(&sender) = nodes.get(from.ip()) else {
                    return false;
                };
                let is_covered = nodes
                    .get(to.ip())
                    .is_some_and(|it| fault.covers(sender, *it, to.port()));
                let is_lookup = fault.hits(sender) && to.port() == name_server::PORT;
                match fault.kind() {
                    Kind::FirstNameServer => is_lookup && *to.ip() == name_server::addresses()[0],
                    Kind::AllNameServers => is_lookup,
                    Kind::LargePackets => is_covered && bytes > SMALL_PACKET_BYTES,
                    Kind::Forgotten => {
                        opened.extend(is_syn.then_some((from, to)));
                        is_covered && !opened.contains(&(from, to))
                    }
                    _ => is_covered,
                }
            },
        )
    }

    async fn limit_descriptors(&self, machine: &Machine, is_active: bool) -> Result<()> {
        let pid = match machine.node {
            Node::Master(place) => self.arena.cluster.masters[place].pid().await,
            Node::Agent(place) => self.arena.cluster.agents[place].pid().await,
            Node::Framework => None,
        };
        let pid = format!(
            "--pid={}",
            pid.with_context(|| format!("{:?} does not run", machine.node))?
        );
        let mut former = machine.open_files.lock().unwrap_or_else(PoisonError::into_inner);
        if is_active {
            *former = local_cluster::run("prlimit", &[&pid, "--nofile", "--output=SOFT", "--noheadings"], "")?;
        }
        // Those that are open stay so, and the standard streams occupy the first three.
        let limit = format!("--nofile={}:", if is_active { "3" } else { former.trim() });
        local_cluster::run("prlimit", &[&pid, &limit], "").map(drop)
    }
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

impl Site for RealSite<'_> {
    fn set(&self, fault: Fault, is_active: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.wires.set_filter(is_active.then(|| self.filter(fault)));
            for machine in self.machines.iter().filter(|it| fault.hits(it.node)) {
                match fault.kind() {
                    Kind::StalledLog => machine.log.set_stalled(is_active).await?,
                    Kind::Descriptors => self.limit_descriptors(machine, is_active).await?,
                    Kind::Inodes if is_active => exhaust_inodes(&machine.disk)?,
                    Kind::Inodes => mount_disk(&machine.disk, INODES, MsFlags::MS_REMOUNT)?,
                    _ => {}
                }
            }
            Ok(())
        })
    }

    fn restart(&self, master: usize) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let master = &self.arena.cluster.masters[master];
            master.kill().await?;
            self.arena.cluster.start_master(master).await
        })
    }

    fn is_healthy(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let spare = self.wires.namespace(Host::Master(self.arena.config.masters))?;
            let arguments = ["status", "--master", &self.masters];
            let said = self.arena.cluster.command_in(Some(spare), &arguments).await?;
            tracing::debug!(status = said.text, "asked for the status");
            Ok(said.well)
        })
    }
}

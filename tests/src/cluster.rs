//! A cluster: N masters that agree through Raft, M agents, each a process of the real binary.
//!
//! Folders and logs lie in one temporary folder. It is removed when the test has called [`Cluster::passed`] and kept,
//! with its path printed, otherwise. Dropping the cluster kills every process of it, tasks included.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use local_cluster::arguments;
use local_cluster::ports::free_port;
use nix::sys::signal::Signal;

use crate::node::Node;
use crate::pki::Pki;
use crate::testbed::{Conditions, Host, Testbed};
use crate::wait::{wait_for, wait_until};
use crate::{http, master, processes};

/// Within this time a cluster must have elected a leader, an agent registered, a framework subscribed. Generous: a
/// bound against hanging, not a measure.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Within this time a process must end after SIGTERM.
const EXIT: Duration = Duration::from_secs(30);

/// Election timers for tests in which no leader may change without a reason. Heartbeats are rare because they are most of what an
/// unoptimised master has to do.
const PATIENT: [&str; 3] = [
    "--raft_heartbeat=250ms",
    "--raft_election_min=1000ms",
    "--raft_election_max=2000ms",
];

const AGENT_RESOURCES: &str = "cpus:4;mem:4096;disk:10000;ports:[31000-32000]";

/// How a cluster is to be started.
pub struct Builder {
    masters: usize,
    agents: usize,
    master_flags: Vec<String>,
    agent_flags: Vec<String>,
    agent_ip: Ipv4Addr,
    patient: bool,
    detection: bool,
    tls: bool,
    conditions: Option<Conditions>,
}

impl Builder {
    /// Number of masters; three unless told.
    #[must_use]
    pub fn masters(mut self, count: usize) -> Self {
        self.masters = count;
        self
    }

    /// Number of agents; none unless told.
    #[must_use]
    pub fn agents(mut self, count: usize) -> Self {
        self.agents = count;
        self
    }

    /// Leaves the masters their own election timers. Otherwise they are long enough that a busy machine, on which a
    /// leader may be silent for a while, elects nobody without need; a killed leader is noticed by its broken
    /// connections all the same.
    #[must_use]
    pub fn own_timers(mut self) -> Self {
        self.patient = false;
        self
    }

    /// Opens the detection port of every master; the agents find their leader there, like those of an old cluster.
    #[must_use]
    pub fn detection(mut self) -> Self {
        self.detection = true;
        self
    }

    /// Gives masters and agents `--tls_dir`; requests of this thread use TLS then.
    #[must_use]
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Puts each master, and the agents, on a host of a [`Testbed`] that begins with these conditions. Needs root.
    #[must_use]
    pub fn under(mut self, conditions: Conditions) -> Self {
        self.conditions = Some(conditions);
        self.agent_ip = Host::Agents.ip();
        self
    }

    /// A further flag of every master, such as `--agent_ping_timeout=1secs`.
    #[must_use]
    pub fn master_flag(mut self, flag: &str) -> Self {
        self.master_flags.push(flag.to_owned());
        self
    }

    /// Address of every agent; that of the loopback device unless told.
    ///
    /// # Panics
    /// It is not an IPv4 address.
    #[must_use]
    pub fn agent_ip(mut self, ip: &str) -> Self {
        self.agent_ip = ip.parse().expect("an IPv4 address");
        self
    }

    /// A further flag of every agent.
    #[must_use]
    pub fn agent_flag(mut self, flag: &str) -> Self {
        self.agent_flags.push(flag.to_owned());
        self
    }

    /// Starts every process and waits until a leader is elected and every agent is registered.
    pub fn start(self) -> Result<Cluster> {
        let has = |flag| self.master_flags.iter().any(|it| it == flag);
        let serves_store = self.detection && has("--zk_store") && !has("--zk_tls_only");
        let mut cluster = self.lay_out()?;
        cluster.start()?;
        if serves_store {
            crate::zookeeper::wait_for_store(&cluster)?;
        }
        Ok(cluster)
    }

    /// Prepares folders and command lines without starting anything.
    pub fn lay_out(mut self) -> Result<Cluster> {
        let binary = binary()?;
        // Every second master runs this one, to try a mixed cluster with another release.
        let second_binary = std::env::var_os("MESORAFT_SECOND_BIN").map(PathBuf::from);
        let folder = tempfile::Builder::new()
            .prefix("mesoraft-test-")
            .tempdir()
            .context("no temporary folder")?;
        let folder = folder.keep();
        let pki = self.tls.then(|| self.certificates(&folder.join("pki"))).transpose()?;
        if let Some(pki) = &pki {
            self.master_flags.push(pki.flag("master"));
            self.agent_flags.push(pki.flag("agent"));
            http::trust(Some(&pki.path("ca.pem")))?;
        }
        let name = folder
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or("test")
            .to_owned();
        let (ports, raft_ports) = (self.port_of_each_master(), self.port_of_each_master());
        let zk_ports: Vec<u16> = match self.detection {
            true => self.port_of_each_master(),
            false => Vec::new(),
        };
        let initial = arguments::initial_cluster(raft_ports.iter().map(|port| http::address(*port)));
        let masters = (0..self.masters)
            .map(|index| {
                let id = index + 1;
                let (address, work_dir) = (http::address(ports[index]), folder.join(format!("master-{id}")));
                let mut arguments = arguments::master(&name, id as u64, address, raft_ports[index], &work_dir);
                arguments.push(initial.clone());
                if let Some(port) = zk_ports.get(index) {
                    arguments.push(format!("--zk_port={port}"));
                }
                if self.patient {
                    arguments.extend(PATIENT.map(str::to_owned));
                }
                arguments.extend(self.master_flags.iter().cloned());
                let binary = second_binary.as_ref().filter(|_| id % 2 == 0).unwrap_or(&binary);
                node(format!("master-{id}"), binary, arguments, &folder)
            })
            .collect();
        let masters_for_agents = match self.detection {
            true => directory(&zk_ports),
            false => list(&ports),
        };
        let agent_ports: Vec<u16> = (0..self.agents).map(|_| free_port()).collect();
        let agents = (0..self.agents)
            .map(|index| {
                let id = index + 1;
                let (address, work_dir) = ((self.agent_ip, agent_ports[index]), folder.join(format!("agent-{id}")));
                let mut arguments = arguments::agent(&masters_for_agents, address.into(), &work_dir, AGENT_RESOURCES);
                arguments.extend(self.agent_flags.iter().cloned());
                arguments.extend(
                    (!self.agent_ip.is_loopback() && self.conditions.is_none()).then(|| "--insecure".to_owned()),
                );
                node(format!("agent-{id}"), &binary, arguments, &folder)
            })
            .collect();
        let mut cluster = Cluster {
            folder,
            masters,
            ports,
            raft_ports,
            zk_ports,
            agents,
            agent_ports,
            pki,
            testbed: None,
            passed: false,
        };
        if let Some(conditions) = self.conditions {
            cluster.move_to_testbed(conditions)?;
        }
        Ok(cluster)
    }

    fn port_of_each_master(&self) -> Vec<u16> {
        let ports: Vec<u16> = (0..self.masters).map(|_| free_port()).collect();
        if self.conditions.is_some() {
            for (index, port) in ports.iter().enumerate() {
                http::set_host(*port, Host::member(index).ip());
            }
        }
        ports
    }

    fn certificates(&self, folder: &Path) -> Result<Pki> {
        if self.conditions.is_none() {
            return Pki::new(folder);
        }
        let hosts = (0..self.masters).map(Host::member).chain([Host::Agents, Host::Clients]);
        let hosts: Vec<String> = hosts.map(|host| host.ip().to_string()).collect();
        Pki::for_hosts(folder, &format!("127.0.0.1,{}", hosts.join(",")))
    }
}

/// `host:port` texts, separated by commas.
fn list(ports: &[u16]) -> String {
    arguments::list(ports.iter().map(|port| http::address(*port)))
}

/// The URL of the directory that these ports serve.
fn directory(zk_ports: &[u16]) -> String {
    format!("zk://{}/mesos", list(zk_ports))
}

fn node(name: String, binary: &Path, arguments: Vec<String>, folder: &Path) -> Node {
    let log = folder.join(format!("{name}.log"));
    Node::new(name, binary, arguments, log).env("RUST_BACKTRACE", "1")
}

/// The binary under test: `MESORAFT_BIN`, or what `cargo build -p mesoraft` puts beside the test program.
pub fn binary() -> Result<PathBuf> {
    let binary = match std::env::var_os("MESORAFT_BIN") {
        Some(path) => PathBuf::from(path),
        None => profile_folder()?.join("mesoraft"),
    };
    if !binary.exists() {
        bail!(
            "{} does not exist: build it with `cargo build -p mesoraft` or set MESORAFT_BIN",
            binary.display()
        );
    }
    Ok(binary)
}

/// `target/<profile>`, below which the running test program lies.
pub fn profile_folder() -> Result<PathBuf> {
    let program = std::env::current_exe().context("the test program has no path")?;
    let folder = program.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    Ok(folder
        .with_context(|| format!("{} lies in no target folder", program.display()))?
        .to_path_buf())
}

/// The running processes. Masters and agents are counted from 0; master `i` has node id `i + 1`.
pub struct Cluster {
    folder: PathBuf,
    /// The masters.
    pub masters: Vec<Node>,
    ports: Vec<u16>,
    raft_ports: Vec<u16>,
    zk_ports: Vec<u16>,
    /// The agents.
    pub agents: Vec<Node>,
    agent_ports: Vec<u16>,
    pki: Option<Pki>,
    testbed: Option<Testbed>,
    passed: bool,
}

impl Cluster {
    /// Three masters and no agent unless told otherwise.
    pub fn builder() -> Builder {
        Builder {
            masters: 3,
            agents: 0,
            master_flags: Vec::new(),
            agent_flags: Vec::new(),
            agent_ip: Ipv4Addr::LOCALHOST,
            patient: true,
            detection: false,
            tls: false,
            conditions: None,
        }
    }

    /// Starts what [`Builder::lay_out`] has prepared, and waits for a leader and for the agents.
    pub fn start(&mut self) -> Result<()> {
        self.masters.iter_mut().try_for_each(Node::start)?;
        self.wait_for_leader()?;
        self.agents.iter_mut().try_for_each(Node::start)?;
        self.wait_for_agents(self.agents.len())
    }

    /// The folder that holds everything of this cluster.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The certificates of a cluster with [`Builder::tls`].
    pub fn pki(&self) -> Option<&Pki> {
        self.pki.as_ref()
    }

    /// The links and disks of a cluster with [`Builder::under`].
    ///
    /// # Panics
    /// It was built without.
    pub fn testbed(&self) -> &Testbed {
        self.testbed.as_ref().expect("the cluster is built under conditions")
    }

    /// The address at which the masters reach this process.
    pub fn client_ip(&self) -> Ipv4Addr {
        self.testbed
            .as_ref()
            .map_or(Ipv4Addr::LOCALHOST, |_| Host::Clients.ip())
    }

    fn move_to_testbed(&mut self, conditions: Conditions) -> Result<()> {
        let folders: Vec<PathBuf> = (0..self.masters.len()).map(|index| self.master_folder(index)).collect();
        let testbed = self.testbed.insert(Testbed::new(&folders)?);
        testbed.set(conditions);
        for (index, master) in self.masters.iter_mut().enumerate() {
            master.set_host(testbed.namespace(Host::member(index))?);
        }
        for (agent, port) in self.agents.iter_mut().zip(&self.agent_ports) {
            agent.set_host(testbed.namespace(Host::Agents)?);
            http::set_host(*port, Host::Agents.ip());
        }
        Ok(())
    }

    /// The HTTP port of a master.
    pub fn port(&self, index: usize) -> u16 {
        self.ports[index]
    }

    /// The Raft port of a master.
    pub fn raft_port(&self, index: usize) -> u16 {
        self.raft_ports[index]
    }

    /// The detection port of a master, in a cluster with [`Builder::detection`].
    pub fn zk_port(&self, index: usize) -> u16 {
        self.zk_ports[index]
    }

    /// The URL of the directory that names the leader, at all masters.
    pub fn directory(&self) -> String {
        directory(&self.zk_ports)
    }

    /// The HTTP port of an agent.
    pub fn agent_port(&self, index: usize) -> u16 {
        self.agent_ports[index]
    }

    /// The working folder of a master.
    pub fn master_folder(&self, index: usize) -> PathBuf {
        self.folder.join(format!("master-{}", index + 1))
    }

    /// Addresses of all masters, separated by commas.
    pub fn addresses(&self) -> String {
        list(&self.ports)
    }

    /// The masters that run and are not paused.
    pub fn awake(&mut self) -> Vec<usize> {
        (0..self.masters.len())
            .filter(|index| self.masters[*index].is_running() && !self.masters[*index].is_paused())
            .collect()
    }

    /// The leading master, if exactly one of the awake ones says that it leads and the others that answer agree.
    pub fn leader(&mut self) -> Result<Option<usize>> {
        let mut elected = Vec::new();
        let awake = self.awake();
        for index in &awake {
            // A master that has only just started may not answer yet; it does not lead then.
            if let Ok(true) = master::is_elected(self.ports[*index]) {
                elected.push(*index);
            }
        }
        let [leader] = elected[..] else { return Ok(None) };
        for index in awake {
            match master::leader_port(self.ports[index]) {
                Ok(Some(port)) if port != self.ports[leader] => return Ok(None),
                _ => {}
            }
        }
        Ok(Some(leader))
    }

    /// Waits until one master leads.
    pub fn wait_for_leader(&mut self) -> Result<usize> {
        let found = wait_for("a master is elected", PATIENCE, || self.leader());
        match found {
            Ok(leader) => Ok(leader),
            Err(error) => bail!("{error:#}\n{}", self.ends_of_logs()),
        }
    }

    /// Waits until a master other than `old` leads.
    pub fn wait_for_other_leader(&mut self, old: usize) -> Result<usize> {
        let what = format!("a master other than {} is elected", self.masters[old].name());
        wait_for(&what, PATIENCE, || Ok(self.leader()?.filter(|leader| *leader != old)))
    }

    /// The HTTP port of the leading master; waits until there is one.
    pub fn leader_port(&mut self) -> Result<u16> {
        let leader = self.wait_for_leader()?;
        Ok(self.ports[leader])
    }

    /// Waits until exactly `count` agents are registered and active with the leading master.
    pub fn wait_for_agents(&mut self, count: usize) -> Result<()> {
        wait_until(&format!("{count} agents are active"), PATIENCE, || {
            let Some(leader) = self.leader()? else { return Ok(false) };
            Ok(master::active_agents(self.ports[leader])?.len() == count)
        })
    }

    /// Waits until the master answers `/health`, whether it leads or follows.
    pub fn wait_for_answer(&mut self, index: usize) -> Result<()> {
        let port = self.ports[index];
        wait_until(&format!("{} answers", self.masters[index].name()), PATIENCE, || {
            Ok(http::get(port, "/health", Duration::from_secs(2))?.status == 200)
        })
    }

    /// Waits until the master follows a leader (or leads).
    pub fn wait_until_follows(&mut self, index: usize) -> Result<()> {
        let port = self.ports[index];
        wait_until(
            &format!("{} knows the leader", self.masters[index].name()),
            PATIENCE,
            || Ok(master::leader_port(port)?.is_some()),
        )
    }

    /// `kill -9` of a master and its start again, which must succeed.
    pub fn restart_master(&mut self, index: usize) -> Result<()> {
        self.masters[index].kill9()?;
        self.masters[index].start()?;
        self.wait_for_answer(index)
    }

    /// `kill -9` of the leader, which is restarted once another master leads.
    pub fn fail_over(&mut self) -> Result<()> {
        let old = self.wait_for_leader()?;
        self.masters[old].kill9()?;
        self.wait_for_other_leader(old)?;
        self.masters[old].start()?;
        self.wait_until_follows(old)
    }

    /// The orderly stop of a master: hands over if it leads, then ends with success.
    pub fn terminate_master(&mut self, index: usize) -> Result<()> {
        let status = self.masters[index].terminate(EXIT)?;
        if !status.success() {
            bail!("{} ended with {status} after SIGTERM", self.masters[index].name());
        }
        Ok(())
    }

    /// Pauses every agent, so that none can come back to a new leader.
    pub fn pause_agents(&mut self) -> Result<()> {
        self.agents
            .iter_mut()
            .filter(|agent| !agent.is_paused())
            .try_for_each(Node::pause)
    }

    /// Continues every paused agent.
    pub fn resume_agents(&mut self) -> Result<()> {
        self.agents
            .iter_mut()
            .filter(|agent| agent.is_paused())
            .try_for_each(Node::resume)
    }

    /// Fails when a process that is supposed to run has ended, or any log speaks of a panic.
    pub fn check_health(&mut self) -> Result<()> {
        for node in self.masters.iter_mut().chain(self.agents.iter_mut()) {
            if let Some(line) = node.log_text().lines().find(|line| line.contains("panicked at")) {
                bail!("{} panicked: {line}", node.name());
            }
        }
        Ok(())
    }

    /// To be called at the end of a test that has passed: checks that nothing panicked and lets the folder go.
    pub fn passed(mut self) -> Result<()> {
        self.check_health()?;
        self.passed = true;
        Ok(())
    }

    fn ends_of_logs(&self) -> String {
        let mut text = String::new();
        for node in &self.masters {
            let log = node.log_text();
            let lines: Vec<&str> = log.lines().collect();
            let end = &lines[lines.len().saturating_sub(15)..];
            text.push_str(&format!("--- {}\n{}\n", node.log().display(), end.join("\n")));
        }
        text
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(testbed) = &self.testbed {
            // A process cannot end while its disk hangs.
            testbed.set(Conditions::default());
        }
        for node in self.agents.iter_mut().chain(self.masters.iter_mut()) {
            if let Err(error) = node.kill9() {
                eprintln!("{error:#}");
            }
        }
        // Tasks outlive their agent by design. One that was just being started may show up behind the first look.
        let ended = wait_until("every task of the cluster has ended", PATIENCE, || {
            let pids = processes::tasks_below(&self.folder);
            for pid in &pids {
                // It may have ended meanwhile; the next look tells.
                processes::signal(*pid, Signal::SIGKILL).ok();
            }
            Ok(pids.is_empty())
        });
        if let Err(error) = ended {
            eprintln!("{error:#}");
        }
        // Unmounts the disks.
        self.testbed = None;
        if self.passed {
            if let Err(error) = std::fs::remove_dir_all(&self.folder) {
                eprintln!("cannot remove {}: {error}", self.folder.display());
            }
        } else {
            eprintln!("logs and data of the failed test are kept in {}", self.folder.display());
        }
    }
}

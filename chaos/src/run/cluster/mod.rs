//! The cluster under test: masters and agents as processes of the program, each behind proxies or in a network name space of
//! its own.

pub(crate) mod agent;
pub(crate) mod layout;
pub(crate) mod master;
pub(crate) mod process;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use local_cluster::network::Namespace;
use local_cluster::{Launch, arguments};
use tokio::time::{sleep, timeout};

use self::agent::Agent;
use self::layout::{Entry, FREE_PLACES, MasterAddress};
use self::master::Master;
use super::config::Config;
use super::network::wires::Wires;
use super::network::{Host, Switchboard};
use super::security::Security;

/// How often it is looked whether a process has ended by itself.
const KEEP_INTERVAL: Duration = Duration::from_millis(100);
/// Limit of one command of an operator; it has limits of its own, which are shorter.
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

/// Restored masters answer no reconciliation for an agent that is gone until this expires; by default after ten minutes.
const REREGISTER_TIMEOUT: &str = "--agent_reregister_timeout=20secs";

/// Places for masters; none for a cluster that is given.
pub(crate) fn places(config: &Config) -> usize {
    match config.cluster {
        Some(_) => 0,
        None => config.masters + config.spares + FREE_PLACES,
    }
}

/// Where the disk of the master at a place is.
pub(crate) fn disk_directory(directory: &Path, place: usize) -> PathBuf {
    directory.join(format!("disk-{}", place + 1))
}

/// What an operator's command said.
#[derive(Clone, Debug)]
pub(crate) struct Said {
    /// Whether it ended with success.
    pub(crate) well: bool,
    /// Its output.
    pub(crate) output: String,
    /// What it complained about, or its output.
    pub(crate) text: String,
}

/// The processes.
pub(crate) struct Cluster {
    config: Arc<Config>,
    directory: PathBuf,
    /// Places for masters, those of the founders first.
    pub(crate) masters: Vec<Master>,
    /// The real agents, unless they belong to an operator.
    pub(crate) agents: Vec<Agent>,
    /// Those that do. The operator starts and ends them.
    pub(crate) operated: Vec<Agent>,
    pub(crate) security: Option<Security>,
    founders: Vec<MasterAddress>,
    /// See [`Entry::Named`].
    pub(crate) named_founders: Option<String>,
    next_node_id: AtomicU64,
    spares: usize,
    /// The nodes that have the flag `--spare`, whatever their role is by now.
    spare_ids: Mutex<BTreeSet<u64>>,
    tuning: Vec<String>,
    /// Whether masters of two builds run side by side throughout, with a held cluster version.
    pub(crate) mixes_builds: bool,
    /// Which of the two programs each place runs.
    programs: Mutex<Vec<PathBuf>>,
    /// Ends that nobody had planned, one sentence each.
    deaths: Mutex<Vec<String>>,
    /// Variables of the environment of the master at each place, beyond those of the configuration.
    extra_environment: Vec<Vec<(String, String)>>,
    /// Further flags of every master since a restore.
    restored_flags: Mutex<Vec<String>>,
    /// What connects the processes, where that is the system itself.
    wires: Option<Arc<Wires>>,
}

impl Cluster {
    /// Reserves addresses; starts nothing. Of a cluster that is given nothing is known.
    pub(crate) async fn lay_out(
        config: Arc<Config>,
        switchboard: &Arc<Switchboard>,
        wires: Option<Arc<Wires>>,
        extra_environment: Vec<Vec<(String, String)>>,
        has_store: bool,
    ) -> Result<Cluster> {
        let directory = config.directory.clone();
        let places = places(&config);
        let (agent_count, below, network) = (config.real_agents, directory.clone(), config.network);
        let (is_secure, is_operated) = (config.secure.is_some(), config.lifecycle.is_some());
        // Where there is no port left the reservation panics; that is a failure of this harness like any other.
        let reserved = tokio::task::spawn_blocking(move || {
            let masters: Vec<_> = (0..places)
                .map(|place| MasterAddress::reserve(place, network, has_store, is_secure))
                .collect();
            let agents: Vec<_> = (0..agent_count)
                .map(|place| layout::AgentAddress::reserve(place, network, &below, is_operated))
                .collect();
            (masters, agents)
        });
        let (addresses, agents) = reserved.await.context("no free ports")?;
        let masters: Vec<Master> = (0..)
            .zip(&addresses)
            .map(|(place, address)| {
                Master::new(
                    place,
                    address.clone(),
                    disk_directory(&directory, place),
                    Arc::clone(switchboard),
                )
            })
            .collect();
        let http = arguments::list(addresses.iter().map(|address| address.http));
        let agents = (0..).zip(agents).map(|(place, address)| {
            let namespace = namespace(wires.as_deref(), Host::Agent(place))?;
            Ok(Agent::new(place, address, &http, &config, switchboard, namespace))
        });
        let agents = agents.collect::<Result<_>>()?;
        let (agents, operated) = if is_operated {
            (Vec::new(), agents)
        } else {
            (agents, Vec::new())
        };
        let programs = vec![config.program.clone(); places];
        let founders = addresses.into_iter().take(config.masters).collect();
        Ok(Cluster {
            mixes_builds: can_mix_builds(&config),
            next_node_id: AtomicU64::new(config.masters as u64 + 1),
            directory,
            masters,
            agents,
            operated,
            security: None,
            founders,
            named_founders: None,
            spares: config.spares,
            spare_ids: Mutex::default(),
            tuning: layout::tuning(&config),
            config,
            programs: Mutex::new(programs),
            deaths: Mutex::default(),
            extra_environment,
            restored_flags: Mutex::default(),
            wires,
        })
    }

    /// Must be called before the start.
    pub(crate) fn secure(&mut self, security: Security) {
        for agent in self.agents.iter_mut().chain(&mut self.operated) {
            agent.launch.arguments.extend(security.flags(Host::Agent(agent.place)));
        }
        self.security = Some(security);
    }

    pub(crate) fn all_agents(&self) -> std::slice::Iter<'_, Agent> {
        if self.operated.is_empty() {
            &self.agents
        } else {
            &self.operated
        }
        .iter()
    }

    /// Starts masters and agents; does not wait for them.
    pub(crate) async fn start(&self) -> Result<()> {
        self.start_masters(&[]).await?;
        for agent in &self.agents {
            agent.start().await?;
        }
        Ok(())
    }

    /// Starts the founders with `flags`, and the spares.
    async fn start_masters(&self, flags: &[String]) -> Result<()> {
        for place in 0..self.masters.len() {
            self.set_program(place, self.nth_build(place));
        }
        for (master, node_id) in self.masters.iter().zip(1..).take(self.founders.len()) {
            master.set_node_id(node_id);
            self.start_master_with(master, flags).await?;
            master.keep(true);
        }
        for master in self.masters.iter().skip(self.founders.len()).take(self.spares) {
            master.set_node_id(self.fresh_node_id(true));
            self.start_master(master).await?;
            master.keep(true);
        }
        Ok(())
    }

    /// Replaces all masters by new ones that start from a snapshot; does not wait for them.
    pub(crate) async fn restore(&self, snapshot: &Path) -> Result<()> {
        for master in &self.masters {
            master.keep(false);
            master.kill().await?;
        }
        for master in &self.masters {
            master.wipe()?;
            master.set_node_id(0);
        }
        let mut given = self.config.master_flags.iter();
        if !given.any(|flag| flag.contains("_reregister_timeout")) {
            *lock(&self.restored_flags) = vec![REREGISTER_TIMEOUT.to_owned()];
        }
        self.start_masters(&[format!("--initial_state={}", snapshot.display())])
            .await
    }

    /// Where clients find all masters, `host:port,…`.
    pub(crate) fn master_list(&self) -> String {
        arguments::list(self.masters.iter().map(|master| master.address.http))
    }

    /// Masters that are members, by their places.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Master> {
        self.masters.iter().filter(|master| master.is_member())
    }

    /// A place without a member.
    pub(crate) fn free_place(&self) -> Option<&Master> {
        self.masters.iter().find(|master| !master.is_member())
    }

    /// A node id that was never used.
    pub(crate) fn fresh_node_id(&self, is_spare: bool) -> u64 {
        let node_id = self.next_node_id.fetch_add(1, Ordering::Relaxed);
        lock(&self.spare_ids).extend(is_spare.then_some(node_id));
        node_id
    }

    /// The two builds in turn, if they are mixed.
    pub(crate) fn nth_build(&self, number: usize) -> &Path {
        let other = self.config.other_program.as_ref();
        let other = other.filter(|_| self.mixes_builds && number % 2 == 1);
        other.unwrap_or(&self.config.program)
    }

    /// Which program the master at this place runs from its next start on.
    pub(crate) fn set_program(&self, place: usize, program: &Path) {
        if let Some(slot) = lock(&self.programs).get_mut(place) {
            *slot = program.to_path_buf();
        }
    }

    /// Which program the master at this place runs.
    pub(crate) fn program(&self, place: usize) -> PathBuf {
        lock(&self.programs).get(place).unwrap_or(&self.config.program).clone()
    }

    /// A founder that has moved no longer has the address in `--initial_cluster`.
    fn is_founder(&self, master: &Master) -> bool {
        master.place < self.founders.len() && master.node_id() == master.place as u64 + 1
    }

    /// The Raft address that this member advertises. That of a founder may be a name.
    pub(crate) fn advertised_address(&self, master: &Master) -> String {
        let founders = self.named_founders.iter().filter(|_| self.is_founder(master));
        let prefix = format!("{}=", master.node_id());
        let named = founders
            .flat_map(|it| it.split(','))
            .find_map(|it| it.strip_prefix(&prefix));
        named.map_or_else(|| master.address.raft.to_string(), str::to_owned)
    }

    /// Starts the master at its place as the member it is: a founder, or one that joins.
    pub(crate) async fn start_master(&self, master: &Master) -> Result<()> {
        self.start_master_with(master, &[]).await
    }

    async fn start_master_with(&self, master: &Master, flags: &[String]) -> Result<()> {
        let node_id = master.node_id();
        let others = self.members().filter(|other| other.place != master.place);
        let others: Vec<SocketAddr> = others.map(|other| other.address.raft).collect();
        let entry = match self.is_founder(master) {
            true => self
                .named_founders
                .as_deref()
                .map_or(Entry::Founding(&self.founders), Entry::Named),
            false => Entry::Joining(&others),
        };
        let mut defaults = self.tuning.clone();
        defaults.extend(lock(&self.spare_ids).contains(&node_id).then(|| "--spare".to_owned()));
        defaults.extend(self.security.iter().flat_map(|it| it.flags(Host::Master(master.place))));
        let mut arguments =
            layout::master_arguments(&self.config, &master.address, node_id, &master.data(), entry, &defaults);
        arguments.extend(lock(&self.restored_flags).iter().chain(flags).cloned());
        let log = self.directory.join(format!("{}.log", master.name()));
        let mut launch = Launch::new(master.name(), self.program(master.place), arguments, log);
        let extra = self.extra_environment.get(master.place).into_iter().flatten();
        launch.environment = self.config.environment.iter().chain(extra).cloned().collect();
        launch.namespace = namespace(self.wires.as_deref(), Host::Master(master.place))?;
        launch.output.clone_from(&master.output);
        master.start(&launch).await
    }

    /// Runs a command that uses the Raft ports, as an operator would.
    pub(crate) async fn raft_command(&self, name: &str, arguments: &[&str]) -> Result<Said> {
        let raft = arguments::list(self.members().map(|member| member.address.raft));
        let raft = format!("--raft={raft}");
        self.command(&[&[name, &raft], arguments].concat()).await
    }

    /// Runs a command of the program under test.
    pub(crate) async fn command(&self, arguments: &[&str]) -> Result<Said> {
        self.command_in(None, arguments).await
    }

    /// The same on another host.
    pub(crate) async fn command_in(&self, host: Option<Namespace>, arguments: &[&str]) -> Result<Said> {
        let name = format!("'mesoraft {}'", arguments.join(" "));
        let mut command = process::command(&self.config.program);
        command
            .args(arguments)
            .envs(self.security.iter().flat_map(Security::environment))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let child = match host {
            Some(host) => host.within(|| command.spawn())?,
            None => command.spawn(),
        };
        let running = child
            .with_context(|| format!("cannot start {name}"))?
            .wait_with_output();
        let Ok(output) = timeout(COMMAND_LIMIT, running).await else {
            bail!("{name} timed out");
        };
        let output = output.with_context(|| format!("cannot wait for {name}"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        let (said, complained) = (text(&output.stdout), text(&output.stderr));
        Ok(Said {
            well: output.status.success(),
            text: if complained.is_empty() {
                said.clone()
            } else {
                complained
            },
            output: said,
        })
    }

    /// Starts again, for ever, what ends although nobody planned it, and keeps a sentence about it.
    pub(crate) async fn keep(&self) {
        loop {
            sleep(KEEP_INTERVAL).await;
            for master in self.masters.iter().filter(|master| master.is_kept()) {
                if let Some((status, words)) = master.take_ended().await {
                    let sentence = format!("{} exited unexpectedly with {status}: {words}", master.name());
                    tracing::warn!("{sentence}");
                    // A master that cannot reach its cluster leaves the retry to its service manager. Its fault checks that it joins.
                    if !(words.contains("joining the cluster at") && words.contains(", tried for ")) {
                        lock(&self.deaths).push(sentence);
                    }
                    if let Err(error) = self.start_master(master).await {
                        tracing::error!("{error:#}");
                    }
                }
            }
        }
    }

    /// The sentences about ends that nobody had planned.
    pub(crate) fn deaths(&self) -> Vec<String> {
        lock(&self.deaths).clone()
    }

    /// Ends every process.
    pub(crate) async fn end(&self) -> Result<()> {
        let mut result = Ok(());
        for master in &self.masters {
            master.keep(false);
            result = result.and(master.kill().await);
        }
        for agent in &self.agents {
            result = result.and(agent.kill().await);
        }
        result
    }
}

/// The release that can hold the cluster version by a command also introduced repairs.
fn can_mix_builds(config: &Config) -> bool {
    let can_hold = |program: &PathBuf| {
        let help = std::process::Command::new(program).args(["members", "--help"]).output();
        help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("hold-version"))
    };
    config.other_program.as_ref().is_some_and(can_hold) && can_hold(&config.program)
}

fn namespace(wires: Option<&Wires>, host: Host) -> Result<Option<Namespace>> {
    wires.map(|wires| wires.namespace(host)).transpose()
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

//! One machine under the operator: its agent's process, flags, release and disk.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

use super::containers::Containers;
use super::harness;
use super::host::Host;
use crate::lifecycle::{FleetError, Machine, MachineAction, resources_flag};
use crate::run::arena::Arena;
use crate::run::cluster::agent::Agent;
use crate::run::disks::{Disk, Small};
use crate::workload::OPERATED_HOSTS;

/// Time for an agent to respond after its start, and to exit after SIGTERM, on a busy host.
const AGENT_LIMIT: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(50);

pub(super) struct RealMachine {
    arena: Arc<Arena>,
    place: usize,
    pub(super) host: Host,
    disk: Arc<Disk>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The previous release, while the machine has it.
    previous: Option<PathBuf>,
    added_cpus: u32,
    detects_disk: bool,
    is_disk_full: bool,
    /// Whether the running agent has had a reason to fail: a full disk, or being the previous release.
    may_fail: bool,
    /// Whether it has responded since its start.
    has_started: bool,
    deaths: Vec<String>,
}

impl RealMachine {
    pub(super) fn new(
        place: usize,
        arena: Arc<Arena>,
        has_small_disk: bool,
        containers: Option<Arc<Containers>>,
    ) -> Result<RealMachine> {
        let agent = &arena.cluster.operated[place];
        let mount = &agent.address.data;
        let disk = match has_small_disk {
            true => Disk::Small(Small::start(mount)?),
            false => Disk::Plain,
        };
        // A container's mount would create a directory in its place.
        let starts = mount.with_extension("starts");
        std::fs::File::create(&starts).with_context(|| format!("cannot create {}", starts.display()))?;
        Ok(RealMachine {
            host: Host {
                work_dir: mount.join("work"),
                starts,
                containers,
                port: agent.address.outward.port(),
            },
            arena,
            place,
            disk: Arc::new(disk),
            state: Mutex::default(),
        })
    }

    fn agent(&self) -> &Agent {
        &self.arena.cluster.operated[self.place]
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn describe(&self) -> Machine {
        Machine {
            hostname: format!("{OPERATED_HOSTS}{}", self.place + 1),
            address: self.agent().address.outward.to_string(),
        }
    }

    pub(super) fn deaths(&self) -> Vec<String> {
        self.state().deaths.clone()
    }

    /// Runs blocking work on the host.
    pub(super) async fn on_host<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Host) -> Result<T> + Send + 'static,
    ) -> Result<T, FleetError> {
        let host = self.host.clone();
        let done = tokio::task::spawn_blocking(move || work(&host)).await;
        done.context("a thread failed").flatten().map_err(harness)
    }

    /// The last words of an agent that has exited by itself.
    async fn take_exit(&self) -> Option<String> {
        let (status, words) = self.agent().take_ended().await?;
        let mut state = self.state();
        let is_explained = state.may_fail || (!state.has_started && self.agent().has_been_starved());
        if !status.success() && !is_explained {
            let name = self.agent().name();
            state
                .deaths
                .push(format!("{name} exited unexpectedly with {status}: {words}"));
        }
        Some(format!("{status}: {words}"))
    }

    pub(super) async fn runs(&self) -> bool {
        self.take_exit().await;
        self.agent().is_started().await
    }

    pub(super) async fn start(&self) -> Result<(), FleetError> {
        if self.runs().await {
            return Ok(());
        }
        let mut launch = self.agent().launch.clone();
        {
            let mut state = self.state();
            state.may_fail = state.is_disk_full || state.previous.is_some();
            state.has_started = false;
            launch.program = state.previous.clone().unwrap_or(launch.program);
            let flags = &mut launch.arguments;
            flags.retain(|flag| !flag.starts_with("--work_dir=") && !flag.starts_with("--resources="));
            flags.push(format!("--work_dir={}", self.host.work_dir.display()));
            flags.push(format!(
                "--resources={}",
                resources_flag(state.added_cpus, state.detects_disk)
            ));
            flags.push(format!("--hostname={}", self.describe().hostname));
            if state.added_cpus > 0 {
                flags.push("--reconfiguration_policy=additive".to_owned());
            }
            if self.host.containers.is_some() {
                flags.push("--containerizers=docker,mesos".to_owned());
            }
            // Without this flag, an agent on a host with cgroups v1 has no cgroups that it could leave behind.
            if self.place % 2 == 1 && nix::unistd::geteuid().is_root() {
                flags.push("--isolation=cgroups/cpu,cgroups/mem".to_owned());
            }
        }
        self.agent().start_as(&launch).await.map_err(harness)?;
        let (address, deadline) = (self.agent().address.inner().to_string(), Instant::now() + AGENT_LIMIT);
        while self.arena.get_from(&address, "/state").await.is_none() {
            if let Some(words) = self.take_exit().await {
                return Err(FleetError::Refused(words));
            }
            if Instant::now() > deadline {
                return Err(FleetError::Refused(format!("no response within {AGENT_LIMIT:?}")));
            }
            sleep(START_POLL).await;
        }
        self.state().has_started = true;
        Ok(())
    }

    async fn signal(&self, signal: Signal) -> Result<(), FleetError> {
        self.take_exit().await;
        self.agent().signal(signal).await.map_err(harness)
    }

    async fn kill(&self) -> Result<(), FleetError> {
        self.take_exit().await;
        self.agent().kill().await.map_err(harness)
    }

    async fn stop(&self) -> Result<(), FleetError> {
        // Without descriptors it cannot save its last changes, and rightly exits with an error.
        self.take_exit().await;
        self.state().may_fail |= self.agent().has_been_starved();
        self.signal(Signal::SIGTERM).await?;
        let deadline = Instant::now() + AGENT_LIMIT;
        while self.runs().await {
            if Instant::now() > deadline {
                self.kill().await?;
                let what = format!("the agent did not exit within {AGENT_LIMIT:?} of SIGTERM");
                return Err(FleetError::Defect(what));
            }
            sleep(START_POLL).await;
        }
        Ok(())
    }

    async fn set_disk_full(&self, is_full: bool) -> Result<(), FleetError> {
        {
            let mut state = self.state();
            state.is_disk_full = is_full;
            state.may_fail = true;
        }
        let disk = Arc::clone(&self.disk);
        let change = self.on_host(move |_| match &*disk {
            Disk::Small(small) if is_full => small.fill().map(Some),
            Disk::Small(small) => small.free().map(Some),
            _ => Ok(None),
        });
        change.await?.ok_or(FleetError::Unsupported)
    }

    pub(super) fn set_disk(&self, megabytes: u32) -> Result<(), FleetError> {
        let Disk::Small(small) = &*self.disk else {
            return Err(FleetError::Unsupported);
        };
        self.state().detects_disk = true;
        // An agent offers half of a small disk.
        small.resize(2 * megabytes).map_err(harness)
    }

    pub(super) async fn act(&self, action: MachineAction) -> Result<(), FleetError> {
        use MachineAction as A;
        match action {
            A::Stop => self.stop().await?,
            A::Kill => self.kill().await?,
            A::Freeze => self.signal(Signal::SIGSTOP).await?,
            A::Thaw => self.signal(Signal::SIGCONT).await?,
            A::Usr1 => self.signal(Signal::SIGUSR1).await?,
            A::Reboot | A::Reinstall => {
                self.kill().await?;
                self.on_host(Host::power_off).await?;
                let next = if action == A::Reboot {
                    Host::change_boot_id
                } else {
                    Host::wipe
                };
                self.on_host(next).await?;
            }
            A::AddCpu => self.state().added_cpus += 1,
            A::FillDisk | A::FreeDisk => self.set_disk_full(action == A::FillDisk).await?,
            A::InstallPrevious => {
                let previous = self.arena.config.other_program.clone();
                self.state().previous = Some(previous.ok_or(FleetError::Unsupported)?);
            }
            A::Upgrade => self.state().previous = None,
        }
        Ok(())
    }

    pub(super) async fn end(&self) -> Result<()> {
        self.kill().await?;
        self.on_host(Host::power_off).await?;
        self.disk.end().await
    }
}

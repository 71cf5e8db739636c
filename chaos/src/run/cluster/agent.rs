//! An agent that is a process, behind a proxy.

use std::fs;
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use local_cluster::Launch;
use local_cluster::network::Namespace;
use nix::sys::signal::Signal;
use tokio::sync::Mutex;

use super::layout::AgentAddress;
use super::process::Process;
use crate::run::config::Config;
use crate::run::network::{Host, Proxy, Switchboard};

/// One agent.
pub(crate) struct Agent {
    pub(crate) place: usize,
    pub(crate) address: AgentAddress,
    pub(crate) launch: Launch,
    /// In front of it, unless it has an address of its own.
    proxy: Option<Proxy>,
    switchboard: Arc<Switchboard>,
    process: Mutex<Option<Process>>,
    is_out_of_inodes: AtomicBool,
    has_been_starved: AtomicBool,
}

impl Agent {
    pub(super) fn new(
        place: usize,
        address: AgentAddress,
        masters: &str,
        config: &Config,
        switchboard: &Arc<Switchboard>,
        namespace: Option<Namespace>,
    ) -> Agent {
        let host = Host::Agent(place);
        let log = config.directory.join(format!("{host}.log"));
        let mut launch = Launch::new(host.to_string(), &config.program, address.arguments(masters), log);
        launch.environment.clone_from(&config.environment);
        launch.namespace = namespace;
        let (outward, inner) = (address.outward, address.inner());
        Agent {
            place,
            proxy: (outward != inner).then(|| Proxy::new(Arc::clone(switchboard), host, outward, inner)),
            address,
            launch,
            switchboard: Arc::clone(switchboard),
            process: Mutex::new(None),
            is_out_of_inodes: AtomicBool::new(false),
            has_been_starved: AtomicBool::new(false),
        }
    }

    pub(crate) fn name(&self) -> String {
        Host::Agent(self.place).to_string()
    }

    /// Processes that start meanwhile are starved.
    pub(crate) fn set_out_of_inodes(&self, is_out: bool) {
        self.is_out_of_inodes.store(is_out, Ordering::Relaxed);
    }

    /// Notes that the current process gets no inodes or no descriptors.
    pub(crate) fn starve(&self) {
        self.has_been_starved.store(true, Ordering::Relaxed);
    }

    /// Whether the latest process has lacked either, which explains a failed start.
    pub(crate) fn has_been_starved(&self) -> bool {
        self.has_been_starved.load(Ordering::Relaxed)
    }

    /// Starts it, unless it runs. Its proxy is open from then on: what arrives too early is reset.
    pub(crate) async fn start(&self) -> Result<()> {
        self.start_as(&self.launch).await
    }

    /// The same with another command line.
    pub(crate) async fn start_as(&self, launch: &Launch) -> Result<()> {
        let mut process = self.process.lock().await;
        if process.is_some() {
            return Ok(());
        }
        let data = &self.address.data;
        fs::create_dir_all(data).with_context(|| format!("cannot create {}", data.display()))?;
        self.has_been_starved
            .store(self.is_out_of_inodes.load(Ordering::Relaxed), Ordering::Relaxed);
        let started = Process::spawn(launch)?;
        self.switchboard
            .identities
            .started(started.pid(), Host::Agent(self.place));
        *process = Some(started);
        match &self.proxy {
            Some(proxy) => proxy
                .open()
                .await
                .with_context(|| format!("cannot listen for {}", self.name())),
            None => Ok(()),
        }
    }

    /// `kill -9`; its executors live on.
    pub(crate) async fn kill(&self) -> Result<()> {
        let Some(process) = self.process.lock().await.take() else {
            return Ok(());
        };
        self.disconnect(&process);
        process.kill().await
    }

    fn disconnect(&self, process: &Process) {
        if let Some(proxy) = &self.proxy {
            proxy.close();
        }
        self.switchboard.identities.ended(process.pid());
    }

    pub(crate) async fn pid(&self) -> Option<i32> {
        self.process.lock().await.as_ref().map(Process::pid)
    }

    /// Whether it was started, and neither killed nor found to have ended.
    pub(crate) async fn is_started(&self) -> bool {
        self.process.lock().await.is_some()
    }

    /// Takes the process away if it has ended: how, and its last words.
    pub(crate) async fn take_ended(&self) -> Option<(ExitStatus, String)> {
        let mut guard = self.process.lock().await;
        let status = guard.as_mut()?.ended()?;
        let process = guard.take()?;
        self.disconnect(&process);
        Some((status, process.last_words()))
    }

    /// Does nothing unless it is started.
    pub(crate) async fn signal(&self, signal: Signal) -> Result<()> {
        match self.process.lock().await.as_ref() {
            Some(process) => process.signal(signal),
            None => Ok(()),
        }
    }
}

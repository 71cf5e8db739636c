//! The product's agent, with the product's TLS, on machines whose processes and disks are simulated.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use agent::AgentConfig;
use agent::simulated::{Machine, Process};
use anyhow::{Context, Result};
use credentials::Credential;
use seams::{Network, Seams};
use tls::pki::Authority;
use tls::{Settings, TlsNetwork};
use tokio::runtime::Runtime;
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;

use crate::agents::{Counts, Plan, RESOURCES, Request};

const WORK_DIR: &str = "/var/lib/mesoraft/agent";
/// Of the first start, which is not measured.
const STARTS_AT_ONCE: usize = 64;

struct Host {
    machine: Machine,
    config: AgentConfig,
    folder: PathBuf,
}

/// What a `kill -9` of all agents ends.
struct Life {
    _runtime: Runtime,
    networks: Vec<Arc<TlsNetwork>>,
}

pub(crate) struct RealAgents {
    hosts: Arc<Vec<Host>>,
    life: Arc<Mutex<Option<Life>>>,
    /// For the next life. Loading them is no work of the machine that is measured.
    networks: Vec<Arc<TlsNetwork>>,
    finish: Arc<Notify>,
    /// The registrations of each agent at the last [`Request::Mark`].
    marks: Vec<u64>,
    /// So many of the first agents are known to be back.
    back: usize,
}

fn networks(hosts: &[Host]) -> Result<Vec<Arc<TlsNetwork>>> {
    let defaults = Settings::api(None, None);
    let network = |host: &Host| {
        let settings = Settings {
            identity: Some(Authority::Api.identity(&host.folder)),
            ca_file: Some(Authority::Api.ca_file(&host.folder)),
            ..defaults.clone()
        };
        Ok(Arc::new(TlsNetwork::without_reloading(
            Seams::real().network,
            settings,
        )?))
    };
    hosts.iter().map(network).collect()
}

async fn run_processes(mut processes: mpsc::Receiver<Process>, finish: Arc<Notify>) {
    while let Some(process) = processes.recv().await {
        let seconds = process
            .command()
            .value
            .strip_prefix("sleep ")
            .and_then(|it| it.parse().ok());
        let finished = finish.clone().notified_owned();
        let program = async move {
            tokio::select! {
                () = sleep(Duration::from_secs(seconds.unwrap_or(0))) => 0,
                () = finished => 0,
            }
        };
        tokio::spawn(process.supervise(Duration::ZERO, Duration::ZERO, program));
    }
}

impl Host {
    fn new(plan: &Plan, (ip, folder): &(Ipv4Addr, PathBuf), finish: &Arc<Notify>) -> Result<Host> {
        let (machine, processes) = Machine::new(Path::new(WORK_DIR));
        tokio::spawn(run_processes(processes, finish.clone()));
        let mut config = AgentConfig::new(plan.masters.split(',').map(str::to_owned).collect(), WORK_DIR.into());
        (config.ip, config.port) = (*ip, TcpListener::bind((*ip, 0))?.local_addr()?.port());
        config.credential = Some(Credential::read(&folder.join("credential"))?);
        config.resources = format!("{RESOURCES};disk:1000;ports:[31000-32000]");
        (config.switch_user, config.authenticate_http_executors) = (false, true);
        Ok(Host {
            machine,
            config,
            folder: folder.clone(),
        })
    }

    fn start(&self, runtime: &Runtime, network: &Arc<TlsNetwork>) {
        let seams = Seams::real().with_network(network.clone());
        let starting = self.machine.start_agent(self.config.clone(), seams);
        runtime.spawn(async move {
            let outcome = async { starting.await?.run_until(std::future::pending()).await }.await;
            eprintln!("an agent has exited: {outcome:?}");
            std::process::exit(1);
        });
    }
}

impl RealAgents {
    pub(crate) async fn start(plan: &Plan) -> Result<RealAgents> {
        let finish = Arc::new(Notify::new());
        let hosts = plan.agents.iter().flatten().map(|it| Host::new(plan, it, &finish));
        let hosts = hosts.collect::<Result<Vec<_>>>()?;
        let (runtime, networks) = (Runtime::new()?, networks(&hosts)?);
        for (number, (host, network)) in hosts.iter().zip(&networks).enumerate() {
            if let Some(earlier) = number.checked_sub(STARTS_AT_ONCE) {
                crate::until("an agent registers", || hosts[earlier].machine.registrations() > 0).await?;
            }
            host.start(&runtime, network);
        }
        let life = Life {
            _runtime: runtime,
            networks,
        };
        Ok(RealAgents {
            marks: vec![0; hosts.len()],
            hosts: Arc::new(hosts),
            life: Arc::new(Mutex::new(Some(life))),
            networks: Vec::new(),
            finish,
            back: 0,
        })
    }

    pub(crate) fn handle(&mut self, request: Request) -> Result<Counts> {
        let mut counts = Counts::default();
        match request {
            Request::Count => {}
            Request::CountAll => {
                let all = self.hosts.iter().zip(&self.marks);
                counts.back = all.filter(|(host, mark)| host.machine.registrations() > **mark).count() as u64;
                return Ok(counts);
            }
            Request::CountHandshakes => {
                let life = self.life.lock().unwrap_or_else(PoisonError::into_inner);
                let networks = &life.as_ref().context("the agents are down")?.networks;
                let statistics = networks.iter().filter_map(|it| it.tls_statistics());
                counts.handshakes = statistics
                    .map(|it| it.handshakes_accepted + it.handshakes_initiated)
                    .sum();
            }
            Request::Mark => {
                self.marks = self.hosts.iter().map(|it| it.machine.registrations()).collect();
                self.back = 0;
            }
            Request::PrepareRestart => self.networks = networks(&self.hosts)?,
            Request::Restart => self.restart()?,
            Request::FinishTasks => self.finish.notify_waiters(),
        }
        let others = self.hosts.iter().zip(&self.marks).skip(self.back);
        self.back += others
            .take_while(|(host, mark)| host.machine.registrations() > **mark)
            .count();
        counts.back = self.back as u64;
        Ok(counts)
    }

    fn restart(&mut self) -> Result<()> {
        let (hosts, life) = (self.hosts.clone(), self.life.clone());
        let (runtime, networks) = (Runtime::new()?, std::mem::take(&mut self.networks));
        std::thread::spawn(move || {
            let mut life = life.lock().unwrap_or_else(PoisonError::into_inner);
            drop(life.take());
            for (host, network) in hosts.iter().zip(&networks) {
                host.start(&runtime, network);
            }
            *life = Some(Life {
                _runtime: runtime,
                networks,
            });
        });
        Ok(())
    }
}

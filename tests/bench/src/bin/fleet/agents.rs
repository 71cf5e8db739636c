//! The simulated agents. They run in several processes, because one may not be allowed to open all their sockets.

use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use bench::fleet::resources;
use chaos::hollow::{Fleet, FleetConfig};
use credentials::Credential;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::port::Port;
use crate::real::RealAgents;
use crate::system::master_list;

/// Set in the processes that [`Agents::start`] starts.
pub(crate) const CHILD_VARIABLE: &str = "BENCH_FLEET_AGENTS";
pub(crate) const RESOURCES: &str = "cpus:64;mem:262144";
/// The default of `--registration_backoff_factor`.
const APACHE_BACKOFF: Duration = Duration::from_secs(1);
/// Its port, and up to three connections with each master.
const FILES_PER_AGENT: usize = 10;
/// For the connections that are being replaced.
const SPARE_FILES_PER_AGENT: usize = 1;

/// The first line that a process reads.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Plan {
    pub(crate) masters: String,
    pub(crate) is_hollow: bool,
    pub(crate) is_like_apache: bool,
    /// The identity that finds the leader.
    pub(crate) operator: Option<PathBuf>,
    /// The address and identity of each agent, if the cluster is secured.
    pub(crate) agents: Vec<Option<(Ipv4Addr, PathBuf)>>,
}

/// Each further line. The response is a line with [`Counts`].
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum Request {
    Count,
    /// The exact number of those that are back, which costs more.
    CountAll,
    CountHandshakes,
    /// From now on, an agent is back when it has registered again.
    Mark,
    PrepareRestart,
    /// Continues after the response.
    Restart,
    FinishTasks,
}

#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(crate) struct Counts {
    /// At least so many agents.
    pub(crate) back: u64,
    /// Only of hollow agents.
    pub(crate) acknowledged: u64,
    /// Since their start. Hollow agents count only those that they initiate.
    pub(crate) handshakes: u64,
}

struct Process {
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
}

pub(crate) struct Agents {
    pub(crate) count: u64,
    pub(crate) are_hollow: bool,
    processes: Mutex<Vec<Process>>,
}

impl Agents {
    pub(crate) fn start(plan: &Plan) -> Result<Agents> {
        let files = usize::try_from(cluster_tests::processes::raise_open_files()?)?;
        let start = |agents: &[_]| {
            let mut child = Command::new(std::env::current_exe()?)
                .env(CHILD_VARIABLE, "1")
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?;
            let mut requests = child.stdin.take().context("no input")?;
            let responses = BufReader::new(child.stdout.take().context("no output")?);
            let agents = agents.to_vec();
            writeln!(requests, "{}", serde_json::to_string(&Plan { agents, ..plan.clone() })?)?;
            Ok(Process {
                child,
                requests,
                responses,
            })
        };
        let shares = plan.agents.chunks(files / (FILES_PER_AGENT + SPARE_FILES_PER_AGENT));
        Ok(Agents {
            count: plan.agents.len() as u64,
            are_hollow: plan.is_hollow,
            processes: Mutex::new(shares.map(start).collect::<Result<_>>()?),
        })
    }

    /// Returns the sums of all processes.
    pub(crate) fn request(&self, request: Request) -> Result<Counts> {
        let mut sums = Counts::default();
        let mut processes = self.processes.lock().unwrap_or_else(PoisonError::into_inner);
        for process in &mut *processes {
            let line = serde_json::to_string(&request)? + "\n";
            process.requests.write_all(line.as_bytes())?;
        }
        for process in &mut *processes {
            let mut line = String::new();
            process.responses.read_line(&mut line)?;
            let counts: Counts = serde_json::from_str(&line).context("the agents' process has ended")?;
            sums.back += counts.back;
            sums.handshakes += counts.handshakes;
            sums.acknowledged += counts.acknowledged;
        }
        Ok(sums)
    }

    pub(crate) fn counts(&self) -> Result<Counts> {
        self.request(Request::Count)
    }

    pub(crate) async fn until(&self, what: &str, condition: impl Fn(Counts) -> bool) -> Result<()> {
        crate::until(what, || self.counts().map_or(true, &condition)).await?;
        self.counts().map(drop)
    }

    pub(crate) fn handshakes(&self) -> Result<u64> {
        Ok(self.request(Request::CountHandshakes)?.handshakes)
    }

    /// Waits until each agent has registered since its first start, or since [`Request::Mark`].
    pub(crate) async fn come_back(&self) -> Result<()> {
        self.until("the agents register", |now| now.back >= self.count).await
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        let processes = self.processes.lock().unwrap_or_else(PoisonError::into_inner);
        processes.iter().map(|it| it.child.id()).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("cannot stop the agents: {error}");
        }
    }
}

/// The main function of a child. It ends with its input.
pub(crate) async fn serve() -> Result<()> {
    let mut lines = std::io::stdin().lines();
    let plan: Plan = serde_json::from_str(&lines.next().context("no plan")??)?;
    if plan.is_hollow {
        return serve_hollow(&plan, lines).await;
    }
    let mut agents = RealAgents::start(&plan).await?;
    for line in lines {
        let counts = agents.handle(serde_json::from_str(&line?)?)?;
        println!("{}", serde_json::to_string(&counts)?);
    }
    // Their runtime cannot be dropped within this one.
    std::process::exit(0)
}

async fn serve_hollow(plan: &Plan, lines: impl Iterator<Item = std::io::Result<String>>) -> Result<()> {
    let masters = master_list(&plan.masters, plan.operator.as_deref(), false)?;
    let identity = |(ip, folder): &(Ipv4Addr, PathBuf)| {
        let credential = Credential::read(&folder.join("credential"))?;
        let own = masters.clone().with_network(Arc::new(Port::with_identity(folder)?));
        Ok((*ip, own.with_credential(Some(credential))))
    };
    let identities = plan.agents.iter().flatten().map(identity).collect::<Result<_>>()?;
    let config = FleetConfig {
        agents_per_port: 1,
        starting_updates: false,
        heeds_commands: true,
        hostname_prefix: format!("hollow-{}", std::process::id()),
        identities,
        are_unmodified: plan.is_like_apache,
        registration_spread: if plan.is_like_apache {
            APACHE_BACKOFF
        } else {
            Duration::ZERO
        },
        ..FleetConfig::new(masters.clone(), plan.agents.len(), resources(RESOURCES)?.to_proto())
    };
    let fleet = Arc::new(Fleet::start(config, masters.seams()).await?);
    if plan.is_like_apache {
        fleet.send_digests(false);
    }
    let mut mark = None;
    for line in lines {
        match serde_json::from_str(&line?)? {
            Request::Count | Request::CountAll | Request::CountHandshakes | Request::PrepareRestart => {}
            Request::Mark => mark = Some(fleet.counts().snapshot().reregistrations),
            Request::Restart => drop(tokio::spawn(restart(fleet.clone()))),
            Request::FinishTasks => fleet.finish_all_tasks().await,
        }
        let now = fleet.counts().snapshot();
        let counts = Counts {
            back: mark.map_or(now.registered, |mark| now.registered.min(now.reregistrations - mark)),
            handshakes: fleet.tls_statistics().map_or(0, |it| it.handshakes_initiated),
            acknowledged: now.acknowledged,
        };
        println!("{}", serde_json::to_string(&counts)?);
    }
    Ok(())
}

async fn restart(fleet: Arc<Fleet>) {
    let restarts = (0..fleet.hosts()).map(async |host| {
        fleet.kill(host).await?;
        fleet.restart(host).await
    });
    if let Err(error) = try_join_all(restarts).await {
        eprintln!("cannot restart an agent: {error}");
        std::process::exit(1);
    }
}

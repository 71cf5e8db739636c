//! `mesoraft chaos run`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use chaos::check::Conclusion;
use chaos::fault::FaultKind;
use chaos::history::{History, Progress, Record};
use chaos::lifecycle::Operation;
use chaos::run::{Config, Lifecycle, NetworkKind, Selection, UsageError};
use chaos::workload::Workload;
use client::{Encoding, MasterList, Operator};
use credentials::Credential;
use seams::{Network, Peek, Seams};
use tls::TlsNetwork;
use tls::pki::Authority;
use tokio::sync::watch;

use super::Failure;
use super::verdict::{self, PorcupineFlags};
use crate::credential::CredentialFlag;
use crate::logging::{self, LogFlags};
use crate::output::{complain, say};
use crate::process::LOCAL_PID_VARIABLE;
use crate::shutdown::StopSignals;

/// Time in which a cluster that is there must name a leader.
const CLUSTER_LIMIT: Duration = Duration::from_secs(10);

/// Default of `--real_agents` with `--lifecycle` or `--partial`.
const OPERATED_AGENTS: usize = 3;

/// Flags of `chaos run`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Number of masters to start
    #[arg(long = "masters", value_name = "N", default_value_t = 3)]
    masters: usize,

    /// Number of further masters that start as spares, and replace a voter that is down for 10 seconds
    #[arg(long = "spares", value_name = "N", default_value_t = 0)]
    spares: usize,

    /// Number of hollow agents, which simulate the agent protocol and run no processes
    #[arg(long = "agents", value_name = "N", default_value_t = 10, conflicts_with = "partial")]
    agents: usize,

    /// Number of real agent processes [default: 0, or 3 with --lifecycle or --partial]
    #[arg(long = "real_agents", value_name = "N")]
    real_agents: Option<usize>,

    /// Start the cluster with TLS, authentication, ACLs, audit logs and encrypted task secrets, as the installation guide
    /// does, and renew certificates and rotate secrets during the faults
    #[arg(long = "secure")]
    secure: bool,

    /// Also carry out routine operations on the real agents, on frameworks and on the masters, and check that everything
    /// works again afterwards
    #[arg(long = "lifecycle")]
    lifecycle: bool,

    /// Comma-separated operations of --lifecycle, such as stop,drain,restore [default: all available]
    #[arg(
        long = "operations",
        value_name = "NAMES",
        value_delimiter = ',',
        requires = "lifecycle"
    )]
    operations: Vec<Operation>,

    /// Image with a shell, such as busybox:1, in which --lifecycle runs half of its tasks; needs root and containerd
    #[arg(long = "image", value_name = "IMAGE", requires = "lifecycle")]
    image: Option<String>,

    /// Time within which each stage of the checks of --lifecycle must pass, in seconds
    #[arg(long = "settle_seconds", value_name = "S", default_value_t = 180, requires = "lifecycle",
        value_parser = clap::value_parser!(u64).range(1..=86_400))]
    settle_seconds: u64,

    /// Instead of the usual faults, inject partial failures one at a time, and check that launches resume while they last.
    /// Takes comma-separated kinds, such as one-port,forgotten [default: all]; needs root
    #[arg(long = "partial", value_parser = FaultKind::parse_partial, value_name = "NAMES", value_delimiter = ',', num_args = 0..,
        conflicts_with_all = ["lifecycle", "cluster", "network", "faults", "workloads", "faults_per_minute", "leader_kills", "other_binary"])]
    partial: Option<Vec<FaultKind>>,

    /// Network between masters and agents: 'proxies' (in-process proxies) or 'namespaces' (a network namespace and
    /// address per host, whose packets are delayed and dropped; needs root)
    #[arg(long = "network", value_name = "KIND", default_value = "proxies")]
    network: NetworkKind,

    /// Duration of fault injection, in seconds
    #[arg(long = "seconds", value_name = "S", conflicts_with = "minutes")]
    seconds: Option<u64>,

    /// Duration of fault injection, in minutes [default: 2]
    #[arg(long = "minutes", value_name = "M")]
    minutes: Option<u64>,

    /// Extend the run, to at most three times its duration, until the 'kill' fault has hit the leader N times
    #[arg(long = "leader_kills", value_name = "N", default_value_t = 0)]
    leader_kills: u64,

    /// Seed of the fault schedule [default: different for each run]
    #[arg(long = "seed", value_name = "S")]
    seed: Option<u64>,

    /// Comma-separated faults to inject; see 'mesoraft chaos faults' [default: the available ones up to 'corrupt']
    #[arg(long = "faults", value_name = "NAMES", value_delimiter = ',')]
    faults: Vec<FaultKind>,

    /// Inject every available fault, including partial failures (with --network=namespaces) and outages (with --spares)
    #[arg(long = "all_faults", conflicts_with = "faults")]
    all_faults: bool,

    /// Comma-separated workloads to run; see 'mesoraft chaos workloads' [default: all]
    #[arg(long = "workloads", value_name = "NAMES", value_delimiter = ',')]
    workloads: Vec<Workload>,

    /// Average number of faults injected per minute
    #[arg(long = "faults_per_minute", value_name = "R", default_value_t = 20.0)]
    faults_per_minute: f64,

    /// Write the history to this file as JSON lines [default: history.jsonl in the work directory]
    #[arg(long = "history", value_name = "FILE")]
    history: Option<PathBuf>,

    /// Write report.html and report.json to this directory
    #[arg(long = "report", value_name = "DIR")]
    report: Option<PathBuf>,

    /// The mesoraft binary to test [default: this binary]
    #[arg(long = "binary", value_name = "PATH")]
    binary: Option<PathBuf>,

    /// A second mesoraft binary, for every other master and the 'upgrade' fault; with --lifecycle, also the release that agents are upgraded from
    #[arg(long = "other_binary", value_name = "PATH")]
    other_binary: Option<PathBuf>,

    /// Extra flag for every master, such as --master_flag=--snapshot_every=500; may be repeated
    #[arg(long = "master_flag", value_name = "FLAG", allow_hyphen_values = true)]
    master_flags: Vec<String>,

    /// Directory for the cluster's data and logs [default: a temporary directory]
    #[arg(long = "work_dir", value_name = "DIR")]
    work_dir: Option<PathBuf>,

    /// Keep the work directory. It is always kept if the run does not pass, or if --work_dir is set and contains the
    /// history
    #[arg(long = "keep")]
    keep: bool,

    /// Test an existing cluster instead of starting one; list all its masters as host:port[,host:port…]
    #[arg(long = "cluster", value_name = "MASTERS")]
    cluster: Option<MasterList>,

    #[command(flatten)]
    credential: CredentialFlag,

    /// File with the credential of the hollow agents in --cluster [default: --credential]
    #[arg(long = "agent_credential", value_name = "FILE", requires = "cluster")]
    agent_credential: Option<PathBuf>,

    /// Certificate directory of the hollow agents in --cluster, from `mesoraft certs issue agent` for this host's address
    /// [default: --tls_dir]
    #[arg(long = "agent_tls_dir", value_name = "DIR", requires = "cluster")]
    agent_tls_dir: Option<PathBuf>,

    /// Executable that injects faults into --cluster; called with FAULT TARGET begin, then with FAULT TARGET end
    #[arg(long = "hook", value_name = "PROGRAM", requires = "cluster")]
    hook: Option<PathBuf>,

    #[command(flatten)]
    porcupine: PorcupineFlags,

    #[command(flatten)]
    log: LogFlags,
}

/// Runs, judges, says so.
pub(super) fn main(args: Args) -> Result<ExitCode, Failure> {
    logging::start(&args.log)?;
    let keep = args.keep;
    let porcupine = args.porcupine.clone();
    let report = args.report.clone();
    let is_directory_named = args.work_dir.is_some();
    let has_containers = args.image.is_some();
    let config = args
        .into_config()
        .map_err(|error| Failure::BadInput(format!("{error:#}")))?;
    let bad = |error: UsageError| Failure::BadInput(error.to_string());
    config.validate().map_err(bad)?;
    let deck = Selection::of(&config).map_err(bad)?;
    let left_out = config.lifecycle.as_ref().map(|it| it.left_out(&config));
    let left_out = left_out.transpose().map_err(bad)?;
    let has_operator = left_out.is_some();
    announce(&config, config.partial.is_none().then_some(&deck));
    for (operation, reason) in left_out.into_iter().flatten() {
        say(&format!("without the operation {}: {reason}", operation.name()));
    }
    let (directory, history) = (config.directory.clone(), config.history.clone());
    // There may be other things in it.
    let is_history_of_named_directory = is_directory_named && history.starts_with(&directory);
    // Before there is any thread: what is mounted and connected from now on is gone with the last process of this run.
    // Agents with containers have to stay in the namespaces of containerd.
    let home = (!has_containers).then(|| chaos::run::enter_name_spaces(config.network));
    let home = home.transpose()?;
    let runtime = crate::commands::runtime()?;
    let ended = runtime.block_on(run_until_stopped(config));
    runtime.shutdown_background();
    // Whoever judges may have to fetch a tool.
    home.map(|home| home.come_back()).transpose()?;
    let recorded = ended?;
    let judged = porcupine.judge(&recorded, &history);
    let faults = ["fault/", "partial/"].map(|prefix| counts(&recorded, prefix)).concat();
    say(&format!("faults: {}", faults.join(", ")));
    if has_operator {
        say(&format!(
            "operations: {}",
            counts(&recorded, "lifecycle/done/").join(", ")
        ));
    }
    let rotations = counts(&recorded, "rotation/");
    if !rotations.is_empty() {
        say(&format!("rotations: {}", rotations.join(", ")));
    }
    verdict::print(&judged);
    if let Some(folder) = &report {
        super::report::write(&recorded, &judged.verdicts, folder)?;
    }
    let conclusion = judged.verdicts.conclusion();
    if keep || conclusion != Conclusion::Held || is_history_of_named_directory {
        say(&format!("data and logs are in {}", directory.display()));
    } else {
        clear(&directory, &history)?;
    }
    say(&format!("history: {}", history.display()));
    Ok(ExitCode::from(conclusion.exit_code()))
}

/// The names below `prefix`, each with its count.
fn counts(history: &History, prefix: &str) -> Vec<String> {
    let counted = |record: &Record| match record {
        Record::Coverage(it) => Some(format!("{} {}", it.name.strip_prefix(prefix)?, it.count)),
        _ => None,
    };
    history.records.iter().filter_map(counted).collect()
}

/// Removes the directory, but for the history if that is in it.
fn clear(directory: &Path, history: &Path) -> anyhow::Result<()> {
    let problem = || format!("cannot remove {}", directory.display());
    if !history.starts_with(directory) {
        return std::fs::remove_dir_all(directory).with_context(problem);
    }
    for entry in std::fs::read_dir(directory).with_context(problem)? {
        let path = entry.with_context(problem)?.path();
        match path.is_dir() {
            true => std::fs::remove_dir_all(&path).with_context(problem)?,
            false if path != history => std::fs::remove_file(&path).with_context(problem)?,
            false => {}
        }
    }
    Ok(())
}

fn announce(config: &Config, deck: Option<&Selection>) {
    match &config.cluster {
        Some(cluster) => say(&format!(
            "cluster {}, seed {}",
            cluster.addresses().join(","),
            config.seed
        )),
        None => say(&format!(
            "{} masters, {} hollow and {} real agents, connected by {}, seed {}",
            config.masters,
            config.hollow_agents,
            config.real_agents,
            config.network.name(),
            config.seed
        )),
    }
    let Some(deck) = deck else {
        let seconds = config.duration.as_secs();
        return say(&format!(
            "partial failures for {seconds} s, and at least one of each kind"
        ));
    };
    for (kind, reason) in &deck.left_out {
        say(&format!("without {kind}: {reason}"));
    }
    let names: Vec<&str> = deck.kinds.iter().map(|kind| kind.name()).collect();
    say(&format!(
        "{} s of faults, {} per minute: {}",
        config.duration.as_secs(),
        config.faults_per_minute,
        names.join(", ")
    ));
}

fn tell(progress: Progress) {
    let Progress {
        at,
        faults,
        acknowledged,
        unknown,
    } = progress;
    let seconds = at / 1_000_000;
    say(&format!(
        "after {seconds} s: {faults} faults, {acknowledged} calls acknowledged, {unknown} without a response"
    ));
}

async fn run_until_stopped(config: Config) -> Result<History, Failure> {
    let mut signals = StopSignals::catch()?;
    if let Some(cluster) = &config.cluster {
        crate::ports::check_masters(cluster)
            .await
            .map_err(|error| Failure::BadInput(error.to_string()))?;
        let operator = Operator::new(cluster, Encoding::Protobuf, cluster.seams()).with_limit(CLUSTER_LIMIT);
        if let Err(error) = operator.get_master().await {
            let cluster = cluster.addresses().join(",");
            return Err(Failure::BadInput(format!(
                "--cluster={cluster}: there is no cluster: {error}"
            )));
        }
    }
    let (stop, stopped) = watch::channel(false);
    let mut running = std::pin::pin!(chaos::run::run(config, stopped, tell));
    loop {
        tokio::select! {
            outcome = &mut running => return outcome.map_err(Failure::Harness),
            signal = signals.next() => {
                complain(&format!("{signal}: healing all faults and stopping; repeat to exit immediately"));
                if *stop.peek() {
                    // Processes and mounts end with this one.
                    return Err(Failure::Harness(anyhow::anyhow!("interrupted twice")));
                }
                stop.send_replace(true);
            }
        }
    }
}

/// What the program under test says of its version, without its name; empty when it says nothing, which the run itself will show.
fn version_of(program: &Path) -> String {
    let Ok(output) = std::process::Command::new(program).arg("--version").output() else {
        return String::new();
    };
    let said = String::from_utf8_lossy(&output.stdout);
    let version = said.trim().strip_prefix("mesoraft");
    version.unwrap_or(&said).trim().to_owned()
}

/// Adds TLS to a network, with a directory of `mesoraft certs issue`.
fn add_tls(below: Arc<dyn Network>, directory: &Path) -> anyhow::Result<Arc<dyn Network>> {
    let (identity, ca_file) = (Authority::Api.identity(directory), Authority::Api.ca_file(directory));
    let settings = tls::Settings::api(Some(identity), Some(ca_file));
    Ok(Arc::new(TlsNetwork::new(below, settings)?))
}

impl Args {
    fn cluster_for_agents(&self, cluster: &MasterList) -> anyhow::Result<MasterList> {
        let mut masters = self.credential.for_masters(cluster.clone())?;
        if let Some(file) = &self.agent_credential {
            masters = masters.with_credential(Some(Credential::read(file).context("--agent_credential")?));
        }
        if let Some(directory) = &self.agent_tls_dir {
            masters = masters.with_network(add_tls(Seams::real().network, directory).context("--agent_tls_dir")?);
        }
        Ok(masters)
    }

    fn into_config(self) -> anyhow::Result<Config> {
        if self
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.addresses().is_empty())
        {
            anyhow::bail!("--cluster: list every master as host:port; a zk:// URL only identifies the leader");
        }
        let cluster_for_agents = self
            .cluster
            .as_ref()
            .map(|it| self.cluster_for_agents(it))
            .transpose()?;
        let harness = std::env::current_exe().context("cannot find the path of this binary")?;
        let program = self.binary.unwrap_or_else(|| harness.clone());
        let directory = match self.work_dir {
            Some(directory) => std::path::absolute(directory).context("--work_dir")?,
            None => std::env::temp_dir().join(format!("mesoraft-chaos-{}", std::process::id())),
        };
        let cluster = self.cluster.map(|masters| self.credential.for_masters(masters));
        let duration = match (self.seconds, self.minutes) {
            (Some(seconds), _) => Duration::from_secs(seconds),
            (None, minutes) => Duration::from_secs(minutes.unwrap_or(2).saturating_mul(60)),
        };
        let is_partial = self.partial.is_some();
        Ok(Config {
            version: version_of(&program),
            harness,
            program,
            other_program: self.other_binary,
            environment: vec![(LOCAL_PID_VARIABLE.to_owned(), std::process::id().to_string())],
            masters: self.masters,
            master_flags: self.master_flags,
            hollow_agents: if is_partial { 0 } else { self.agents },
            real_agents: self.real_agents.unwrap_or(if self.lifecycle || is_partial {
                OPERATED_AGENTS
            } else {
                0
            }),
            network: if is_partial {
                NetworkKind::NameSpaces
            } else {
                self.network
            },
            duration,
            leader_kills: self.leader_kills,
            seed: self.seed.unwrap_or_else(|| Seams::real().random_u64() >> 16),
            faults: self.faults,
            workloads: self.workloads,
            faults_per_minute: self.faults_per_minute,
            history: self.history.unwrap_or_else(|| directory.join("history.jsonl")),
            directory,
            keep: self.keep,
            cluster: cluster.transpose()?,
            hook: self.hook,
            all_faults: self.all_faults,
            spares: self.spares,
            lifecycle: self.lifecycle.then(|| {
                let mut lifecycle = Lifecycle::new(self.operations, Duration::from_secs(self.settle_seconds));
                lifecycle.image = self.image;
                lifecycle
            }),
            partial: self.partial,
            secure: self.secure.then_some(add_tls),
            cluster_for_agents,
        })
    }
}

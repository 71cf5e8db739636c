//! `mesoraft debug bundle`: what a bug report needs, in one file. It has to work on a broken cluster, so whatever cannot be
//! read is noted and the rest is collected all the same.

mod bundle;
mod redact;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Subcommand;
use client::{AgentClient, Encoding, MasterList, Operator};
use futures_util::future::join_all;
use pages::path;
use pages::view::{AgentRow, AgentState, List, Masters};

use self::bundle::Bundle;
use crate::credential::MasterFlags;
use crate::output::say;

/// For one answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// How many agents in trouble are asked without being named.
const AGENTS_MAX: usize = 20;

/// Files and where they come from. None of these answers holds commands, variables, labels or data of tasks.
const OF_PROCESS: [(&str, &str); 2] = [("version.json", "/version"), ("metrics.json", "/metrics/snapshot")];
const OF_MASTER: [(&str, &str); 4] = [
    ("flags.json", "/flags"),
    ("raft.json", "/raft/status"),
    ("masters.json", path::MASTERS),
    ("recent.log", "/logging/recent"),
];
const OF_LEADER: [(&str, &str); 7] = [
    ("overview.json", path::OVERVIEW),
    ("failovers.json", path::FAILOVERS),
    ("roles.json", path::ROLES),
    ("agents.json", "/ui/agents?limit=1000"),
    ("frameworks.json", "/ui/frameworks?limit=1000"),
    ("tasks.json", "/ui/tasks?limit=1000"),
    ("maintenance.json", "/maintenance/status"),
];

/// Flags of `debug`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Save status, settings, metrics and recent logs of the cluster, without secrets
    Bundle {
        /// File to write [default: mesoraft-debug-TIME.tar.gz]
        file: Option<PathBuf>,
        /// Also collect from these agents, such as one that cannot register
        #[arg(long = "agent", value_name = "HOST:PORT", value_delimiter = ',')]
        agents: Vec<String>,
    },
}

/// Writes the bundle and prints its summary; exit code 0 however the cluster stands.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    let Action::Bundle { file, agents } = args.action;
    for agent in &agents {
        ensure!(super::has_port(agent), "--agent: '{agent}' is not <host>:<port>");
    }
    let name = jiff::Timestamp::now()
        .strftime("mesoraft-debug-%Y%m%d-%H%M%S")
        .to_string();
    let file = file.unwrap_or_else(|| format!("{name}.tar.gz").into());
    ensure!(!file.exists(), "{} already exists", file.display());
    let bundle = super::run_command(async { collect(&args.masters.masters()?, agents).await })?;
    bundle
        .save(&file, &name)
        .with_context(|| format!("cannot write {}", file.display()))?;
    bundle.summary().lines().for_each(say);
    say("");
    say(&format!("Saved as {}", file.display()));
    Ok(ExitCode::SUCCESS)
}

async fn collect(masters: &MasterList, agents: Vec<String>) -> anyhow::Result<Bundle> {
    let operator = &Operator::new(masters, Encoding::Protobuf, masters.seams()).with_limit(PATIENCE);
    let status = cli_status::look(masters, &masters.seams()).await;
    let mut bundle = Bundle::new([status.lines(), status.problems.clone(), status.notes.clone()].concat());
    bundle.add("status.json".to_owned(), Ok(serde_json::to_vec(&status)?));

    let of_master = [&OF_PROCESS[..], &OF_MASTER].concat();
    let named: BTreeSet<String> = masters.addresses().iter().chain(&status.leader).cloned().collect();
    ask(operator, &mut bundle, "masters", &named, &of_master).await;
    let members = bundle.views::<Masters>("masters.json").flat_map(|view| view.masters);
    let others = members
        .filter_map(|master| master.address)
        .filter(|address| !named.contains(address))
        .collect();
    ask(operator, &mut bundle, "masters", &others, &of_master).await;
    ask(
        operator,
        &mut bundle,
        "leader",
        &status.leader.into_iter().collect(),
        &OF_LEADER,
    )
    .await;

    let rows = bundle
        .views::<List<AgentRow>>("agents.json")
        .flat_map(|list| list.items);
    let away = rows.filter(|agent| {
        matches!(
            agent.state,
            AgentState::Unreachable | AgentState::Disconnected | AgentState::Recovered
        )
    });
    let agents: BTreeSet<String> = away
        .filter_map(|agent| {
            agent
                .address
                .inspect(|it| masters.seams().network.set_peer_name(it, &agent.hostname))
        })
        .take(AGENTS_MAX)
        .chain(agents)
        .collect();
    let files = join_all(agents.iter().map(|address| ask_agent(masters, address))).await;
    files
        .into_iter()
        .flatten()
        .for_each(|(name, content)| bundle.add(name, content));

    if Path::new("/run/systemd/system").exists() {
        bundle.add("this-host/journal.log".to_owned(), journal().await);
    }
    Ok(bundle)
}

/// Asks everything at once, so that silent hosts cost one timeout together.
async fn ask(
    operator: &Operator,
    bundle: &mut Bundle,
    folder: &str,
    addresses: &BTreeSet<String>,
    files: &[(&str, &str)],
) {
    let questions = addresses.iter().flat_map(|address| {
        files.iter().map(move |(file, path)| async move {
            (file_name(folder, address, file), operator.get_from(address, path).await)
        })
    });
    for (name, answer) in join_all(questions).await {
        bundle.add(name, answer.map(Vec::from).map_err(Into::into));
    }
}

/// Addresses come from the cluster, and must not lead out of their folder.
fn file_name(folder: &str, address: &str, file: &str) -> String {
    let host = address.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-', "_");
    format!("{folder}/{host}/{file}")
}

async fn ask_agent(masters: &MasterList, address: &str) -> Vec<(String, anyhow::Result<Vec<u8>>)> {
    let agent = AgentClient::new(address, Encoding::Json, &masters.seams()).authorized_by(masters);
    let files = OF_PROCESS.map(async |(file, path)| (file, agent.get(path).await.map(Vec::from).map_err(Into::into)));
    let (mut files, settings) = tokio::join!(join_all(files), agent_settings(&agent));
    files.push(("settings.json", settings));
    files
        .into_iter()
        .map(|(file, content)| (file_name("agents", address, file), content))
        .collect()
}

/// What an agent's `/state` says of the agent itself; the rest of it holds the labels of tasks.
async fn agent_settings(agent: &AgentClient) -> anyhow::Result<Vec<u8>> {
    let mut state: BTreeMap<String, serde_json::Value> = serde_json::from_slice(&agent.state().await?)?;
    state.retain(|name, _| ["id", "pid", "hostname", "resources", "attributes", "flags"].contains(&name.as_str()));
    Ok(serde_json::to_vec(&state)?)
}

/// What our services on this host have logged, also those that no longer run.
async fn journal() -> anyhow::Result<Vec<u8>> {
    let mut command = tokio::process::Command::new("journalctl");
    command
        .args(["--unit=mesoraft*", "--lines=5000", "--output=cat"])
        .kill_on_drop(true);
    let output = tokio::time::timeout(PATIENCE, command.output())
        .await
        .context("journalctl")??;
    ensure!(
        output.status.success(),
        "journalctl: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    let text = String::from_utf8_lossy(&output.stdout);
    let kept = text
        .split_inclusive('\n')
        .filter(|line| bundle::after_level(line, ["DEBUG", "TRACE"]).is_none());
    Ok(kept.collect::<String>().into_bytes())
}

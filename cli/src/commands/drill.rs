//! `mesoraft drill`: rehearsing a failover on a real cluster, and measuring it as a client sees it.

use std::cell::Cell;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Subcommand;
use client::Operator;
use pages::page::OverviewPage;
use pages::path;
use pages::view::{AgentState, FrameworkState, Masters};
use replicated_log::Admin;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::credential::MasterFlags;
use crate::duration::MesosDuration;
use crate::output::{Form, fields, say, say_json};
use crate::question::is_agreed;
use crate::tls_flags::{self, RaftTlsFlags};
use crate::views;

/// Between two reads while the lead is handed over.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);
/// Between two counts of who is back.
const COUNT_INTERVAL: Duration = Duration::from_millis(50);
/// The states of tasks that the cluster has lost track of.
const LOST: [&str; 4] = ["TASK_LOST", "TASK_DROPPED", "TASK_GONE", "TASK_UNREACHABLE"];

/// Flags of `drill`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(flatten)]
    raft_tls: RaftTlsFlags,

    #[command(subcommand)]
    drill: Drill,
}

#[derive(Debug, Subcommand)]
enum Drill {
    /// Transfer leadership to another master and measure how fast agents and frameworks reconnect
    Failover(FailoverArgs),
}

#[derive(Debug, clap::Args)]
struct FailoverArgs {
    /// Node id of the next leader [default: the most up-to-date voter]
    #[arg(long, value_name = "NODE")]
    to: Option<u64>,
    /// Timeout for agents and frameworks to reconnect
    #[arg(long, value_name = "DURATION", default_value = "1mins")]
    timeout: MesosDuration,
    /// Skip the confirmation prompt, which only appears in a terminal
    #[arg(long)]
    yes: bool,
    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
    output: Form,
}

#[derive(Serialize)]
struct Report {
    passed: bool,
    former_leader: u64,
    leader: u64,
    /// The longest time for which a read that a quorum confirms went unanswered.
    longest_wait_ms: u128,
    agents: Return,
    frameworks: Return,
    tasks_lost: u64,
}

#[derive(Serialize)]
struct Return {
    expected: u64,
    back: u64,
    /// From the beginning of the drill until all were seen to be back.
    within_ms: Option<u128>,
}

/// Exit code 0 when everybody came back in time and no task was lost.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    let Drill::Failover(drill) = args.drill;
    let report = super::run_command(async {
        let raft_seams = tls_flags::secured(seams::Seams::real(), args.raft_tls.settings(args.masters.tls_dir())?)?;
        let operator = args.masters.operator().await?;
        let masters: Masters = views::read(&operator, path::MASTERS, &[]).await?;
        let former = leader_to_replace(&masters, &drill)?;
        let admin = Admin::new(
            masters.masters.into_iter().map(|master| master.raft_address).collect(),
            raft_seams,
        );
        admin
            .members()
            .await
            .map_err(|error| anyhow::anyhow!("{error}. {}", super::members::NEEDS_RAFT_PORT))?;
        failover(&operator, &admin, former, &drill).await
    })?;
    match drill.output {
        Form::Json => say_json(&report)?,
        Form::Table => report.lines().iter().for_each(|line| say(line)),
    }
    Ok(ExitCode::from(u8::from(!report.passed)))
}

/// The node that leads, if the drill is safe and wanted.
fn leader_to_replace(masters: &Masters, args: &FailoverArgs) -> anyhow::Result<u64> {
    let leader = masters.leader.as_ref().context("no drill: the cluster has no leader")?;
    let (quorum, node_id) = (&masters.quorum, leader.node_id);
    ensure!(
        quorum.failure_tolerance > 0,
        "no drill: the cluster cannot tolerate a master failure ({} of {} are healthy)",
        quorum.healthy,
        quorum.voters
    );
    ensure!(
        args.to != Some(node_id),
        "no drill: node {node_id} is already the leader"
    );
    let question = format!(
        "Node {node_id} ({}) will transfer leadership. Agents and frameworks reconnect, and outstanding offers become \
         invalid. Continue?",
        leader.address
    );
    ensure!(args.yes || is_agreed(&question), "no drill: node {node_id} still leads");
    Ok(node_id)
}

async fn failover(
    operator: &Operator,
    admin: &Admin,
    former_leader: u64,
    args: &FailoverArgs,
) -> anyhow::Result<Report> {
    let before = Census::take(operator).await?;
    let (started, is_over) = (Instant::now(), Cell::new(false));
    let hand_over = async {
        let leader = admin.transfer_leadership(args.to).await?;
        is_over.set(true);
        anyhow::Ok(leader)
    };
    let (leader, longest_wait) = tokio::try_join!(hand_over, longest_wait(operator, &is_over))?;
    let [mut agents, mut frameworks] = [before.agents, before.frameworks].map(|expected| Return {
        expected,
        back: 0,
        within_ms: None,
    });
    loop {
        let now = Census::take(operator).await?;
        agents.count(now.agents, started);
        frameworks.count(now.frameworks, started);
        let are_back = agents.within_ms.is_some() && frameworks.within_ms.is_some();
        if are_back || started.elapsed() > args.timeout.0 {
            let tasks_lost = now.tasks_lost.saturating_sub(before.tasks_lost);
            return Ok(Report {
                passed: are_back && tasks_lost == 0,
                former_leader,
                leader,
                longest_wait_ms: longest_wait.as_millis(),
                agents,
                frameworks,
                tasks_lost,
            });
        }
        sleep(COUNT_INTERVAL).await;
    }
}

/// Reads again and again, the last time from the new leader.
async fn longest_wait(operator: &Operator, is_over: &Cell<bool>) -> anyhow::Result<Duration> {
    let mut longest = Duration::ZERO;
    loop {
        let (asked, is_last) = (Instant::now(), is_over.get());
        operator.get(&path::with(path::FRAMEWORKS, &[("limit", "1")])).await?;
        longest = longest.max(asked.elapsed());
        if is_last {
            return Ok(longest);
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Who is connected to the leader.
struct Census {
    agents: u64,
    frameworks: u64,
    tasks_lost: u64,
}

impl Census {
    async fn take(operator: &Operator) -> anyhow::Result<Self> {
        let view: OverviewPage = views::read(operator, path::OVERVIEW, &[]).await?;
        let connected = [
            AgentState::Active,
            AgentState::Deactivated,
            AgentState::Draining,
            AgentState::Drained,
        ];
        let mut tasks_lost = 0;
        for state in LOST {
            let tasks = views::list::<serde::de::IgnoredAny>(operator, path::TASKS, &[("state", state)], 1).await?;
            tasks_lost += tasks.total as u64;
        }
        Ok(Census {
            agents: connected.iter().filter_map(|state| view.agents.get(state)).sum(),
            frameworks: view.frameworks.get(&FrameworkState::Connected).copied().unwrap_or(0),
            tasks_lost,
        })
    }
}

impl Return {
    fn count(&mut self, connected: u64, started: Instant) {
        if self.within_ms.is_none() {
            self.back = connected.min(self.expected);
            self.within_ms = (self.back == self.expected).then(|| started.elapsed().as_millis());
        }
    }

    fn text(&self) -> String {
        let time = self
            .within_ms
            .map_or("at the timeout".to_owned(), |ms| format!("within {ms} ms"));
        format!("{} of {} reconnected {time}", self.back, self.expected)
    }
}

impl Report {
    fn lines(&self) -> Vec<String> {
        fields([
            ("drill", if self.passed { "passed" } else { "FAILED" }.to_owned()),
            (
                "leader",
                format!("node {}, was node {}", self.leader, self.former_leader),
            ),
            ("longest wait", format!("{} ms for a read", self.longest_wait_ms)),
            ("agents", self.agents.text()),
            ("frameworks", self.frameworks.text()),
            ("tasks lost", self.tasks_lost.to_string()),
        ])
    }
}

//! `mesoraft tasks`: finding tasks, looking into them, and killing them.

pub(super) mod by_name;
mod exec;
mod logs;
pub(super) mod table;

use std::num::NonZeroUsize;
use std::process::ExitCode;

use anyhow::ensure;
use clap::Subcommand;
use client::{Encoding, MasterList, Operator};
use pages::page::{TaskItem, TaskPage};
use pages::path;
use pages::view::{Directory, List, Pod, TaskRow};

use crate::credential::MasterFlags;
use crate::output::{complain, say, shown};
use crate::question::{is_agreed, require_whole_name};
use crate::views::{self, PAGE_ROWS, of_task};
use crate::watch::{INTERVAL, ViewFlags};

/// Flags of `tasks`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List tasks, newest first, with their usage and addresses
    List(ListArgs),
    /// Show a task and its status history; for a failed task also the cause and the end of stderr
    Show {
        #[command(flatten)]
        task: TaskName,
        #[command(flatten)]
        view: ViewFlags,
    },
    /// Print the output of a task, or another file of its sandbox
    Logs(logs::Args),
    /// List the files in the sandbox of a task
    Files {
        #[command(flatten)]
        task: TaskName,
        /// Directory in the sandbox
        directory: Option<String>,
        #[command(flatten)]
        view: ViewFlags,
    },
    /// Run a command in the container of a task
    Exec(exec::Args),
    /// Kill a task; its framework may start another
    Kill {
        #[command(flatten)]
        task: TaskName,
        /// Skip the confirmation prompt, which only appears in a terminal
        #[arg(long)]
        yes: bool,
        /// Wait until the task has terminated
        #[arg(long)]
        wait: bool,
    },
}

#[derive(Debug, clap::Args)]
struct TaskName {
    /// Id or name of the task, or a unique part of either
    task: String,
    /// Search only the tasks of this framework
    #[arg(long)]
    framework: Option<String>,
}

impl TaskName {
    async fn find(&self, operator: &Operator) -> anyhow::Result<TaskRow> {
        views::task(operator, &self.task, self.framework.as_deref()).await
    }
}

#[derive(Debug, clap::Args)]
struct ListArgs {
    /// Only tasks whose id or name contains this text
    search: Option<String>,
    /// Only tasks of this framework
    #[arg(long)]
    framework: Option<String>,
    /// Only tasks on this agent
    #[arg(long)]
    agent: Option<String>,
    /// Only tasks in this state: active, ended, unhealthy, all, or a task state such as running or failed
    #[arg(long, default_value = "active")]
    state: String,
    /// Sort order
    #[arg(long, default_value = "newest", value_parser = ["newest", "oldest", "name", "state"])]
    sort: String,
    /// Group tasks by framework and name, and count their states
    #[arg(long = "by_name", conflicts_with = "sort")]
    by_name: bool,
    /// Maximum number of tasks to list
    #[arg(long, value_name = "N", default_value = "100")]
    limit: NonZeroUsize,
    #[command(flatten)]
    view: ViewFlags,
}

/// Does what is asked; exit code 0 when it is done, and for `exec` that of the command.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async { run(&args.masters.checked().await?, args.action).await })
}

async fn run(masters: &MasterList, action: Action) -> anyhow::Result<ExitCode> {
    let operator = &Operator::new(masters, Encoding::Protobuf, masters.seams());
    match action {
        Action::List(args) => list(operator, args).await?,
        Action::Show { task, view } => {
            let task = task.find(operator).await?;
            let read = async |details| page(operator, &task, &[details]).await;
            view.show_with_usage(read, |page| page.condition.usage.iter().collect(), table::details)
                .await?;
        }
        Action::Logs(args) => logs::print(operator, args).await?,
        Action::Files { task, directory, view } => {
            let (task, directory) = (task.find(operator).await?, directory.unwrap_or_default());
            if let Some(pod) = Pod::of_task(&task.id, &task.name) {
                complain(&format!(
                    "these are the files of the pod's node; for its own, use: {} -- ls",
                    pod.kubectl("exec")
                ));
            }
            view.show(async || files(operator, &task, &directory).await, table::files)
                .await?;
        }
        Action::Exec(args) => return Ok(exec::run(masters, operator, args).await),
        Action::Kill { task, yes, wait } => kill(operator, &task, yes, wait).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(operator: &Operator, args: ListArgs) -> anyhow::Result<()> {
    let framework = views::framework_id(operator, args.framework.as_deref()).await?;
    let agent = views::agent_id(operator, args.agent.as_deref()).await?;
    let filter = [
        ("q", args.search.as_deref().unwrap_or_default()),
        ("framework", &framework),
        ("agent", &agent),
        ("state", if args.state == "all" { "" } else { &args.state }),
        ("sort", &args.sort),
    ];
    let limit = args.limit.get();
    if args.by_name {
        return args
            .view
            .show(
                async || crate::views::list(operator, pages::path::TASKS_BY_NAME, &filter, limit).await,
                by_name::lines,
            )
            .await;
    }
    args.view
        .show_with_usage(
            async |details| views::list(operator, path::TASKS, &[&filter[..], &[details]].concat(), limit).await,
            |tasks: &List<TaskItem>| tasks.items.iter().flat_map(|task| &task.condition.usage).collect(),
            table::list,
        )
        .await
}

/// The page of this run of the task.
pub(super) async fn page(operator: &Operator, task: &TaskRow, more: &[(&str, &str)]) -> anyhow::Result<TaskPage> {
    let run = task.launched_at.to_string();
    views::read(
        operator,
        path::TASK,
        &of_task(task, &[&[("launched_at", run.as_str())], more].concat()),
    )
    .await
}

async fn details(operator: &Operator, task: &TaskRow) -> anyhow::Result<TaskPage> {
    page(operator, task, &[]).await
}

/// The whole directory, however many pages it has.
async fn files(operator: &Operator, task: &TaskRow, directory: &str) -> anyhow::Result<Directory> {
    let page = async |offset: usize| {
        let (offset, limit) = (offset.to_string(), PAGE_ROWS.to_string());
        let parameters = of_task(task, &[("path", directory), ("offset", &offset), ("limit", &limit)]);
        views::read::<Directory>(operator, path::FILES, &parameters).await
    };
    let mut all = page(0).await?;
    for offset in (PAGE_ROWS..all.entries.total).step_by(PAGE_ROWS) {
        all.entries.items.extend(page(offset).await?.entries.items);
        all.entries.limit += PAGE_ROWS;
    }
    Ok(all)
}

async fn kill(operator: &Operator, name: &TaskName, yes: bool, wait: bool) -> anyhow::Result<()> {
    let mut task = name.find(operator).await?;
    require_whole_name(&name.task, &task.id, &task.name, yes)?;
    let id = shown(&task.id);
    if !task.ended {
        let question = format!(
            "Kill task {id} of {} on {}?",
            shown(task.framework.label()),
            shown(task.agent.label())
        );
        ensure!(yes || is_agreed(&question), "task {id} was not killed");
        operator
            .submit(path::ACTION, path::query(&of_task(&task, &[("action", "kill")])))
            .await?;
        if Pod::of_task(&task.id, &task.name).is_some() {
            complain(Pod::KILL_EFFECT);
        }
    }
    while wait && !task.ended {
        tokio::time::sleep(INTERVAL / 4).await;
        task = details(operator, &task).await?.task;
    }
    match task.ended {
        true => say(&format!("task {id} has ended: {}", task.state)),
        false => say(&format!("task {id} is being killed")),
    }
    Ok(())
}

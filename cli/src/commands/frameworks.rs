//! `mesoraft frameworks`: who is subscribed, what they hold, and tearing one down.

use std::num::NonZeroUsize;
use std::process::ExitCode;

use anyhow::ensure;
use clap::Subcommand;
use client::Operator;
use pages::page::FrameworkPage;
use pages::path;
use pages::text::{amounts, date, duration};
use pages::view::{FrameworkRow, FrameworkState, List, Preview};

use super::tasks;
use crate::credential::MasterFlags;
use crate::output::{fields, from_now, listing, say, shown};
use crate::question::{is_agreed, require_whole_name};
use crate::views;
use crate::watch::ViewFlags;

/// Flags of `frameworks`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List frameworks, those that need attention first
    List {
        /// Only frameworks whose id or name contains this text
        search: Option<String>,
        /// Only frameworks in this state: connected, disconnected, inactive or removed
        #[arg(long)]
        state: Option<String>,
        /// Maximum number of frameworks to list
        #[arg(long, value_name = "N", default_value = "100")]
        limit: NonZeroUsize,
        #[command(flatten)]
        view: ViewFlags,
    },
    /// Show a framework with its offers and newest tasks
    Show {
        /// Id or name of the framework, or a unique part of either
        framework: String,
        #[command(flatten)]
        view: ViewFlags,
    },
    /// Permanently remove a framework and kill all its tasks
    Teardown {
        /// Id or name of the framework; a unique part is accepted only with the confirmation prompt
        framework: String,
        /// Skip the confirmation prompt, which only appears in a terminal
        #[arg(long)]
        yes: bool,
    },
}

/// Does what is asked; exit code 0 when it is done.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async { run(&args.masters.operator().await?, args.action).await })?;
    Ok(ExitCode::SUCCESS)
}

async fn run(operator: &Operator, action: Action) -> anyhow::Result<()> {
    match action {
        Action::List {
            search,
            state,
            limit,
            view,
        } => {
            let filter = [
                ("q", search.as_deref().unwrap_or_default()),
                ("state", state.as_deref().unwrap_or_default()),
            ];
            view.show(
                async || views::list(operator, path::FRAMEWORKS, &filter, limit.get()).await,
                list,
            )
            .await
        }
        Action::Show { framework, view } => {
            let id = views::framework_id(operator, Some(&framework)).await?;
            view.show_with_usage(
                async |details| views::read(operator, path::FRAMEWORK, &[("id", &id), details]).await,
                |page: &FrameworkPage| tasks::table::usages(&page.tasks),
                details,
            )
            .await
        }
        Action::Teardown { framework, yes } => teardown(operator, &framework, yes).await,
    }
}

async fn teardown(operator: &Operator, typed: &str, yes: bool) -> anyhow::Result<()> {
    let id = &views::framework_id(operator, Some(typed)).await?;
    let FrameworkPage { framework, .. } = views::read(operator, path::FRAMEWORK, &[("id", id)]).await?;
    require_whole_name(typed, id, &framework.name, yes)?;
    let name = format!("framework {} ({})", shown(&framework.name), shown(id));
    if framework.state != FrameworkState::Removed {
        let action = [("action", "teardown"), ("id", id)];
        let preview: Preview = views::read(operator, path::ACTION, &action).await?;
        let question = format!("{} Tear down {name}?", shown(&preview.consequences.join(" ")));
        ensure!(yes || is_agreed(&question), "{name} was not torn down");
        operator.submit(path::ACTION, path::query(&action)).await?;
    }
    say(&format!("{name} is removed"));
    Ok(())
}

fn state(framework: &FrameworkRow) -> String {
    match framework.removal_at {
        Some(time) => format!("{}, removed {}", framework.state, from_now(time)),
        None => framework.state.to_string(),
    }
}

fn list(frameworks: &List<FrameworkRow>) -> Vec<String> {
    listing(
        "framework",
        frameworks,
        ["framework", "name", "state", "roles", "tasks", "allocated"],
        |row| {
            [
                row.id.clone(),
                row.name.clone(),
                state(row),
                row.roles.join(","),
                tasks::table::counts(&row.tasks),
                amounts(&row.used),
            ]
        },
    )
}

fn details(view: &FrameworkPage) -> Vec<String> {
    let row = &view.framework;
    let timeout = view
        .failover_timeout_seconds
        .map(|seconds| duration((seconds * 1e6) as u64));
    let head = fields([
        ("framework", row.id.clone()),
        ("name", row.name.clone()),
        ("state", state(row)),
        ("since", row.since.map(date).unwrap_or_default()),
        ("user", view.user.clone()),
        ("principal", view.principal.clone().unwrap_or_default()),
        ("host", view.hostname.clone().unwrap_or_default()),
        ("roles", row.roles.join(", ")),
        ("suppressed roles", view.suppressed_roles.join(", ")),
        ("capabilities", view.capabilities.join(", ")),
        ("failover timeout", timeout.unwrap_or_else(|| "unlimited".to_owned())),
        ("checkpoint", view.checkpoint.to_string()),
        ("tasks", tasks::table::counts(&row.tasks)),
        ("allocated", amounts(&row.used)),
        ("offered", amounts(&row.offered)),
    ]);
    let offers = listing(
        "open offer",
        &view.offers,
        ["offer", "agent", "role", "resources"],
        |offer| {
            [
                offer.id.clone(),
                offer.agent.label().to_owned(),
                offer.role.clone(),
                amounts(&offer.resources),
            ]
        },
    );
    [head, offers, tasks::table::list(&view.tasks)].join(&String::new())
}

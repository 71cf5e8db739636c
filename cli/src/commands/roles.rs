//! `mesoraft roles`: each role with its weight, quota and resources.

use std::process::ExitCode;

use pages::path;
use pages::text::amounts;
use pages::view::Roles;

use crate::credential::MasterFlags;
use crate::output::columns;
use crate::views;
use crate::watch::ViewFlags;

/// Flags of `roles`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Accepted because the other commands have this verb.
    #[arg(value_parser = ["list"], hide = true)]
    verb: Option<String>,

    #[command(flatten)]
    masters: MasterFlags,

    #[command(flatten)]
    view: ViewFlags,
}

pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        let operator = args.masters.operator().await?;
        args.view
            .show(async || views::read(&operator, path::ROLES, &[]).await, lines)
            .await?;
        Ok(ExitCode::SUCCESS)
    })
}

fn lines(Roles { roles }: &Roles) -> Vec<String> {
    if roles.is_empty() {
        return vec!["no roles".to_owned()];
    }
    let rows = roles.iter().map(|role| {
        [
            role.name.clone(),
            role.weight.to_string(),
            role.frameworks.to_string(),
            format!("{:.0}%", role.share * 100.0),
            amounts(&role.used),
            amounts(&role.reserved),
            amounts(&role.guarantees),
            amounts(&role.limits),
        ]
    });
    columns(
        [
            "role",
            "weight",
            "frameworks",
            "share",
            "allocated",
            "reserved",
            "guarantee",
            "limit",
        ],
        rows,
    )
}

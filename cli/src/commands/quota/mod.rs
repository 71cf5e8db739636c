//! `mesoraft quota`: what roles are guaranteed and limited to, and changing that.

mod amounts;
mod table;

use std::process::ExitCode;

use clap::Subcommand;
use client::Operator;
use proto::v1::quota::QuotaConfig;

use self::amounts::Amounts;
use crate::credential::MasterFlags;
use crate::output::{Form, say, say_json};

/// Flags of `quota`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// List quotas
    List {
        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Set a role's quota, replacing both its guarantees and its limits
    #[command(group = clap::ArgGroup::new("amounts").args(["guarantee", "limit"]).required(true).multiple(true))]
    Set {
        /// Top-level role; its nested roles count towards the quota
        role: String,
        /// Resources guaranteed to the role, such as cpus:2;mem:1024
        #[arg(long, value_name = "RESOURCES")]
        guarantee: Option<Amounts>,
        /// Maximum resources allocated to the role; omitted resources are unlimited
        #[arg(long, value_name = "RESOURCES")]
        limit: Option<Amounts>,
        /// Set the quota even if guarantees exceed the cluster's capacity or the role already exceeds the limit
        #[arg(long)]
        force: bool,
    },
    /// Remove the quota of a role
    Remove {
        /// Top-level role
        role: String,
    },
}

/// Does what is asked; exit code 0 when it is done.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        let operator = args.masters.operator().await?;
        run(&operator, args.action).await?;
        Ok(ExitCode::SUCCESS)
    })
}

async fn run(operator: &Operator, action: Action) -> anyhow::Result<()> {
    match action {
        Action::List { output } => {
            let configs = operator.get_quota().await?.configs;
            match output {
                Form::Json => say_json(&configs)?,
                Form::Table => table::lines(&configs).iter().for_each(|line| say(line)),
            }
        }
        Action::Set {
            role,
            guarantee,
            limit,
            force,
        } => {
            let quota = QuotaConfig {
                role: role.clone(),
                guarantees: guarantee.unwrap_or_default().into_scalars(),
                limits: limit.unwrap_or_default().into_scalars(),
            };
            operator.update_quota(vec![quota], force).await?;
            say(&format!("quota set for role {role}"));
        }
        Action::Remove { role } => {
            operator.remove_quota(&role).await?;
            say(&format!("quota removed for role {role}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Tool {
        #[command(flatten)]
        args: Args,
    }

    fn parse(text: &str) -> Result<Action, String> {
        let words = std::iter::once("quota").chain(text.split(' '));
        let tool = Tool::try_parse_from(words).map_err(|error| error.to_string())?;
        Ok(tool.args.action)
    }

    #[test]
    fn a_quota_needs_guarantees_or_limits() {
        let Action::Set {
            role,
            guarantee,
            limit,
            force,
        } = parse("set web --limit=cpus:4;mem:512 --force").unwrap()
        else {
            panic!("another action");
        };
        assert_eq!((role.as_str(), force, guarantee.is_none()), ("web", true, true));
        assert_eq!(limit.unwrap().into_scalars()["mem"].value, 512.0);
        assert!(parse("set web --guarantee=cpus:1 --limit=cpus:2").is_ok());
        let error = parse("set web").unwrap_err();
        assert!(error.contains("--guarantee") && error.contains("--limit"), "{error}");
        assert!(matches!(
            parse("list -o json").unwrap(),
            Action::List { output: Form::Json }
        ));
        assert!(matches!(parse("remove web").unwrap(), Action::Remove { role } if role == "web"));
    }
}

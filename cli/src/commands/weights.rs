//! `mesoraft weights`: how much more than others roles are offered, and changing that.

use std::process::ExitCode;

use clap::Subcommand;
use client::Operator;
use proto::v1::WeightInfo;

use crate::credential::MasterFlags;
use crate::output::{Form, say, say_json, table};

/// Flags of `weights`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// List the configured weights; other roles have weight 1
    List {
        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Set the weights of one or more roles atomically
    Set {
        /// Weights, separated by spaces or commas; a role's fair share is proportional to its weight
        #[arg(value_name = "ROLE=WEIGHT", required = true, value_parser = parse_weights)]
        weights: Vec<Weights>,
    },
}

/// The weights that one argument names.
#[derive(Clone, Debug)]
struct Weights(Vec<WeightInfo>);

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
            let weights = operator.get_weights().await?;
            match output {
                Form::Json => say_json(&weights)?,
                Form::Table => lines(&weights).iter().for_each(|line| say(line)),
            }
        }
        Action::Set { weights } => {
            let weights: Vec<WeightInfo> = weights.into_iter().flat_map(|Weights(weights)| weights).collect();
            let count = weights.len();
            operator.update_weights(weights).await?;
            say(&format!("{count} weights are set"));
        }
    }
    Ok(())
}

fn lines(weights: &[WeightInfo]) -> Vec<String> {
    if weights.is_empty() {
        return vec!["no weight is set; every role has weight 1".to_owned()];
    }
    let head = ["role", "weight"].map(str::to_owned).to_vec();
    let rows = weights
        .iter()
        .map(|info| vec![info.role.clone().unwrap_or_default(), info.weight.to_string()]);
    table(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
}

/// One weight, or a list. A role may have a comma in its name: what is no list is one weight.
fn parse_weights(text: &str) -> Result<Weights, String> {
    let list: Result<Vec<WeightInfo>, String> = text.split(',').map(parse_weight).collect();
    list.or_else(|_| Ok(vec![parse_weight(text)?])).map(Weights)
}

fn parse_weight(text: &str) -> Result<WeightInfo, String> {
    let wrong = || format!("'{text}' is not <role>=<positive number>");
    let (role, weight) = text.rsplit_once('=').ok_or_else(wrong)?;
    let weight: f64 = weight.parse().map_err(|_| wrong())?;
    if role.is_empty() || !weight.is_finite() || weight <= 0.0 {
        return Err(wrong());
    }
    Ok(WeightInfo {
        weight,
        role: Some(role.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_read_and_shown() {
        let weights = ["web=2.5", "a/b=1"].map(|text| parse_weight(text).unwrap());
        assert_eq!(lines(&weights), ["role  weight", "web   2.5", "a/b   1"]);
        assert_eq!(lines(&[]), ["no weight is set; every role has weight 1"]);
        let roles = |text: &str| -> Vec<String> {
            let Weights(weights) = parse_weights(text).unwrap();
            weights.into_iter().filter_map(|info| info.role).collect()
        };
        assert_eq!(roles("web=2,a/b=1"), ["web", "a/b"]);
        assert_eq!(roles("odd,name=2"), ["odd,name"]);
        for wrong in ["web", "web=", "=1", "web=0", "web=-1", "web=inf", "web=x"] {
            assert_eq!(
                parse_weight(wrong).unwrap_err(),
                format!("'{wrong}' is not <role>=<positive number>")
            );
        }
    }
}

//! Released functions, as adapters of [`run_plan`] and [`Selection`].

use std::collections::BTreeMap;

use anyhow::Result;
use tokio::sync::watch;

use crate::fault::{AnyFault, FaultKind};
use crate::history::Progress;
use crate::run::{Config, Deck, Lifecycle, NetworkKind, Outcome, Plan, Selection, UsageError, run_plan};
use crate::workload::WorkloadKind;

/// Superseded by [`run_plan`].
pub async fn run(config: Config, stop: watch::Receiver<bool>, tell: impl Fn(Progress)) -> Result<Outcome> {
    run_workloads(config, &[], stop, tell).await
}

/// Superseded by [`run_plan`].
pub async fn run_workloads(
    config: Config,
    workloads: &[WorkloadKind],
    stop: watch::Receiver<bool>,
    tell: impl Fn(Progress),
) -> Result<Outcome> {
    run_with(config, workloads, None, stop, tell).await
}

/// Superseded by [`run_plan`].
pub async fn run_with(
    config: Config,
    workloads: &[WorkloadKind],
    lifecycle: Option<&Lifecycle>,
    stop: watch::Receiver<bool>,
    tell: impl Fn(Progress),
) -> Result<Outcome> {
    let plan = Plan {
        workloads: workloads.to_vec(),
        lifecycle: lifecycle.cloned(),
        ..Plan::default()
    };
    run_plan(config, &plan, stop, tell).await
}

/// Superseded by [`run_plan`].
pub async fn run_partial(
    config: Config,
    kinds: &[crate::partial::Kind],
    stop: watch::Receiver<bool>,
) -> Result<Outcome> {
    let plan = Plan {
        partial: Some(kinds.to_vec()),
        ..Plan::default()
    };
    run_plan(config, &plan, stop, |_| {}).await
}

/// Superseded by [`Selection::available`].
pub fn unavailable(network: NetworkKind) -> Result<BTreeMap<FaultKind, &'static str>, UsageError> {
    Ok(basic(&Selection::available(network)?).left_out.into_iter().collect())
}

/// Superseded by [`Selection::of`].
pub fn faults_of(config: &Config) -> Result<Deck, UsageError> {
    Ok(basic(&Selection::of(config, &Plan::default())?))
}

fn basic(selection: &Selection) -> Deck {
    let basic = |fault: &AnyFault| match fault {
        AnyFault::Basic(kind) => Some(*kind),
        _ => None,
    };
    Deck {
        kinds: selection.kinds.iter().filter_map(basic).collect(),
        left_out: selection
            .left_out
            .iter()
            .filter_map(|(it, why)| Some((basic(it)?, *why)))
            .collect(),
    }
}

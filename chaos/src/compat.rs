//! Released functions, as adapters of [`run_plan`].

use anyhow::Result;
use tokio::sync::watch;

use crate::history::Progress;
use crate::run::{Config, Lifecycle, Outcome, Plan, run_plan};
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

//! Released functions, as adapters of [`run_with`].

use anyhow::Result;
use tokio::sync::watch;

use crate::history::Progress;
use crate::run::{Config, Outcome, run_with};
use crate::workload::WorkloadKind;

/// Superseded by [`run_with`].
pub async fn run(config: Config, stop: watch::Receiver<bool>, tell: impl Fn(Progress)) -> Result<Outcome> {
    run_workloads(config, &[], stop, tell).await
}

/// Superseded by [`run_with`].
pub async fn run_workloads(
    config: Config,
    workloads: &[WorkloadKind],
    stop: watch::Receiver<bool>,
    tell: impl Fn(Progress),
) -> Result<Outcome> {
    run_with(config, workloads, None, stop, tell).await
}

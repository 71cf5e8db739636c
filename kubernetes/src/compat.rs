//! A released function, as an adapter of [`run_kubelets_with`].

use crate::{Config, KubeletsConfig, RunError, run_kubelets_with};

/// Superseded by [`run_kubelets_with`].
pub async fn run_kubelets(
    config: Config,
    kubelets: KubeletsConfig,
    seams: seams::Seams,
    stop: impl Future<Output = ()>,
) -> Result<(), RunError> {
    run_kubelets_with(config, kubelets.into(), seams, stop).await
}

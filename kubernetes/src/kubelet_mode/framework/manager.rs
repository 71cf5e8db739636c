//! Passes the manager's ConfigMap to the state, with a source of programs that is up.

use std::time::Duration;

use futures_util::StreamExt;
use seams::Recurring;
use seams::{Network, TokioNetwork};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::state::Input;
use crate::cluster::Cluster;
use crate::kubelet_mode::nodes_config;

const WATCH_RETRY: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

async fn is_up(url: &str) -> bool {
    let connect = TokioNetwork.connect(url.trim_start_matches("http://"));
    matches!(timeout(CONNECT_TIMEOUT, connect).await, Ok(Ok(_)))
}

/// The ConfigMap names a former manager for as long as admission blocks its update. `fallback` then stands in.
pub(super) async fn follow(cluster: Cluster, fallback: Option<String>, inputs: mpsc::Sender<Input>) {
    let (mut versions, mut trouble, mut latest) = (nodes_config::watch(&cluster), Recurring::default(), None);
    loop {
        match timeout(PROBE_INTERVAL, versions.next()).await {
            Ok(None) => return,
            Ok(Some(Ok(version))) => latest = Some(version),
            Ok(Some(Err(error))) => {
                if trouble.is_due(Instant::now()) {
                    tracing::warn!(error, "cannot read the manager's ConfigMap; retrying");
                }
                sleep(WATCH_RETRY).await;
            }
            Err(_) => {}
        }
        let Some((mut config, generation)) = latest.clone() else {
            continue;
        };
        if let Some(fallback) = fallback.as_ref().filter(|it| **it != config.release.base_url)
            && !is_up(&config.release.base_url).await
            && is_up(fallback).await
        {
            config.release.base_url.clone_from(fallback);
        }
        if inputs.send(Input::Managed(config, generation)).await.is_err() {
            return;
        }
    }
}

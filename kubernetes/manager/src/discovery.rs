//! Notices a restore of the masters, and finds the clusters that are newer than their backup.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use client::Operator;
use kubernetes_api::Phase;
use proto::v1::master::response::get_frameworks::Framework;
use seams::Recurring;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::fleet::cluster_of;
use crate::leadership::Leadership;
use crate::record::{Record, name_of};
use crate::service::Shared;

/// Each search lists all agents, and most of them return soon.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(60);

/// When the masters began with a snapshot, if they did.
pub(crate) async fn restored_at(operator: &Operator) -> Result<Option<u64>> {
    let status = operator.get("/raft/status").await;
    let status: Value = serde_json::from_slice(&status.context("cannot ask the masters whether they were restored")?)?;
    Ok(status["began_with"]["restored_at"].as_u64())
}

/// The highest number in the ids of a cluster's control plane frameworks.
pub(crate) fn teardowns(frameworks: &[Framework], uid: &str) -> Option<u32> {
    let ids = frameworks.iter().filter_map(|it| it.framework_info.id.as_ref());
    ids.filter_map(|id| {
        id.value
            .strip_prefix(uid)?
            .strip_prefix("-control-plane-")?
            .parse()
            .ok()
    })
    .max()
}

/// Stores a placeholder for each cluster that has a volume and no record.
pub(crate) async fn search(operator: &Operator, leadership: &Leadership) -> Result<(), Error> {
    if leadership.masters_restored_at.is_none() {
        return Ok(());
    }
    // Read first, so that a cluster which is deleted meanwhile is not taken for an unknown one.
    let known = leadership.records().await;
    let agents = operator.get_agents().await?.agents;
    let volumes = agents
        .iter()
        .flat_map(|it| &it.total_resources)
        .filter(|it| it.disk.is_some());
    let roles: BTreeMap<_, _> = volumes
        .filter_map(|it| Some((cluster_of(it)?, it.reservations.last()?.role())))
        .collect();
    for (uid, role) in roles {
        let is_free = |name: &str, records: &[Record]| records.iter().all(|it| it.spec.name != name);
        let Some(name) = name_of(uid).filter(|name| is_free(name, &known)) else {
            continue;
        };
        // An agent that missed the deletion must not bring the cluster back.
        let listed = operator.get_frameworks().await?;
        if teardowns(&listed.completed_frameworks, uid) > teardowns(&listed.frameworks, uid) {
            continue;
        }
        tracing::warn!(uid, "found the volumes of a cluster that is not in the masters' backup");
        let placeholder = Record::placeholder(uid, name, role).map_err(Error::rejected)?;
        let decide = |records: &[Record]| Ok(is_free(name, records).then_some(placeholder));
        leadership.start(Phase::Unavailable, decide).await?;
    }
    Ok(())
}

/// Runs until it is dropped.
pub(crate) async fn keep_searching(shared: Arc<Shared>, leadership: Arc<Leadership>) -> Result<()> {
    let (began, mut trouble) = (Instant::now(), Recurring::default());
    loop {
        if let Err(error) = search(&shared.operator, &leadership).await
            && trouble.is_due(Instant::now())
        {
            tracing::warn!(%error, "cannot search for clusters without a record; retrying");
        }
        sleep((began.elapsed() / 20).clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
    }
}

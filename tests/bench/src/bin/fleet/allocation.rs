//! Many frameworks in roles with quotas and reservations, which decline every offer for a minute.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench::spread::{Spread, show};
use bench::table::mebibytes;
use client::OperatorError;
use proto::v1::TaskInfo;
use serde_json::json;
use tokio::time::sleep;

use crate::framework::{Board, Framework};
use crate::system::System;
use crate::until;
use crate::work::{WARM_UP, call};

/// Agents that are freed in one measurement.
const TRIALS: usize = 5;
const MEASUREMENTS: usize = 2;
const FRAMEWORKS_PER_ROLE: usize = 5;

pub(crate) struct Frameworks<'a> {
    system: &'a System,
    /// Its tasks fill their agents.
    owner: Framework,
    tasks: Vec<TaskInfo>,
    declining: Vec<Framework>,
    board: Board,
}

/// Gives each role a quota, and a reservation on one agent.
async fn configure(system: &System, roles: &[String]) -> Result<()> {
    let quota =
        |role| json!({"role": role, "guarantees": {"cpus": {"value": 1}}, "limits": {"cpus": {"value": 100_000}}});
    let configs = Vec::from_iter(roles.iter().map(quota));
    call(
        system,
        &json!({"type": "UPDATE_QUOTA", "update_quota": {"force": true, "quota_configs": configs}}),
    )
    .await?;
    let agents = system.operator.get_agents().await?.agents.into_iter();
    for (role, agent) in roles.iter().zip(agents.filter(|it| it.allocated_resources.is_empty())) {
        let reservation = json!({"type": "DYNAMIC", "role": role, "principal": "admin"});
        let cpu = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}, "reservations": [reservation]});
        let reserve = json!({"agent_id": {"value": agent.agent_info.id.unwrap_or_default().value}, "resources": [cpu]});
        let (reserve, began) = (
            json!({"type": "RESERVE_RESOURCES", "reserve_resources": reserve}),
            Instant::now(),
        );
        // Apache's master rejects it while the agent is in an allocation run.
        while let Err(error) = call(system, &reserve).await {
            let is_conflict = matches!(error.downcast_ref(), Some(OperatorError::Refused { status: 409, .. }));
            ensure!(is_conflict && began.elapsed() < crate::TIMEOUT, error);
        }
    }
    Ok(())
}

impl Frameworks<'_> {
    pub(crate) async fn new(system: &System) -> Result<Frameworks<'_>> {
        let (owner, mut tasks) = (
            Framework::start(&system.masters("quiet")?, "quiet", 1, Board::default())?,
            Vec::new(),
        );
        for _ in 0..MEASUREMENTS * TRIALS {
            tasks.push(owner.run_task("cpus:64;mem:262144").await?);
        }
        ensure!(owner.scheduler.suppress(Vec::new()).await.is_accepted());
        Ok(Frameworks {
            system,
            owner,
            tasks,
            declining: Vec::new(),
            board: Board::default(),
        })
    }

    pub(crate) async fn grow_to(&mut self, count: usize) -> Result<()> {
        let numbers = self.declining.len()..count;
        let role = |number: usize| format!("role-{}", number / FRAMEWORKS_PER_ROLE);
        let roles = Vec::from_iter(numbers.clone().step_by(FRAMEWORKS_PER_ROLE).map(role));
        configure(self.system, &roles).await?;
        let masters = self.system.masters("steady")?;
        for number in numbers {
            self.declining
                .push(Framework::start(&masters, &role(number), 0, self.board.clone())?);
        }
        until("the frameworks subscribe", || {
            self.declining.iter().all(|it| it.scheduler.master().is_some())
        })
        .await
    }

    pub(crate) async fn measure(&mut self, length: Duration) -> Result<[String; 7]> {
        sleep(WARM_UP).await;
        let (meter, board, mut freed) = (self.system.meter().await?, &self.board, Spread::default());
        let (before, began) = (board.lock().offered, Instant::now());
        for task in self.tasks.drain(..TRIALS) {
            sleep(length.mul_f64(rand::random_range(0.5..1.5) / TRIALS as f64)).await;
            board.lock().awaited = Some(task.agent_id.clone());
            self.owner.kill(&task).await?;
            let ended = Instant::now();
            until("the agent is offered", || board.lock().awaited.is_none()).await?;
            freed.record(ended.elapsed());
        }
        let (seconds, offers) = (began.elapsed().as_secs_f64(), board.lock().offered - before);
        Ok([
            format!("{:?}", self.system.kind),
            self.declining.len().to_string(),
            show(offers as f64 / seconds),
            bench::cost::per(meter.spent()?.div_f64(seconds), 1),
            meter.per(offers)?,
            mebibytes(meter.largest_resident_bytes()),
            freed.median_and_max(),
        ])
    }
}

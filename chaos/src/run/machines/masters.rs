//! The operator's procedures on real masters. They wait until no fault affects the masters or the network, as the
//! manual has an operator wait for a healthy cluster.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use anyhow::Result;

use super::{RealFleet, harness};
use crate::fault::FaultKind;
use crate::lifecycle::{FleetError, MasterAction};
use crate::random::Random;
use crate::run::faults::{self, BACK_LIMIT, FaultError};

impl From<FaultError> for FleetError {
    fn from(error: FaultError) -> FleetError {
        match error {
            FaultError::NotNow(reason) => FleetError::Refused(reason),
            FaultError::Defect(sentence) => FleetError::Defect(sentence),
            FaultError::Starved(sentence) => FleetError::Harness(sentence),
            FaultError::Harness(error) => harness(error),
        }
    }
}

impl RealFleet {
    pub(super) async fn act_on_masters(&self, action: MasterAction) -> Result<(), FleetError> {
        let arena = &self.arena;
        let _calm = arena.calm.write().await;
        match action {
            MasterAction::RollingRestart => {
                let begun = faults::rolling_restart(arena, Random::new(arena.next_procedure.load(Ordering::Relaxed)));
                Ok(faults::complete_procedure(arena, FaultKind::Upgrade, begun).await?)
            }
            MasterAction::Replace(number) => {
                let begun = faults::begin(FaultKind::ReplaceMember, arena, Random::new(number as u64)).await?;
                Ok(faults::complete_procedure(arena, FaultKind::ReplaceMember, begun).await?)
            }
            MasterAction::Backup => self.back_up().await,
            MasterAction::Restore => self.restore().await,
        }
    }

    /// Returns the masters to the binary under test, if the fault `upgrade` has left them on the other one.
    pub(in crate::run) async fn upgrade_masters(&self) -> Result<(), FleetError> {
        let (cluster, program) = (&self.arena.cluster, &self.arena.config.program);
        let is_current = cluster.members().all(|it| cluster.program(it.place) == *program);
        for master in &cluster.masters {
            cluster.set_program(master.place, program);
        }
        match is_current {
            true => Ok(()),
            false => self.act_on_masters(MasterAction::RollingRestart).await,
        }
    }

    fn backup(&self) -> PathBuf {
        self.arena.config.directory.join("backup.snapshot")
    }

    async fn back_up(&self) -> Result<(), FleetError> {
        let cluster = &self.arena.cluster;
        let (file, masters) = (self.backup(), format!("--master={}", cluster.master_list()));
        let arguments = ["snapshot", "save", &file.to_string_lossy(), "--overwrite", &masters];
        let said = cluster.command(&arguments).await.map_err(harness)?;
        if said.well {
            return Ok(());
        }
        let what = format!("a cluster without faults cannot be backed up: {}", said.text);
        Err(FleetError::Defect(what))
    }

    async fn restore(&self) -> Result<(), FleetError> {
        let arena = &self.arena;
        arena.cluster.restore(&self.backup()).await.map_err(harness)?;
        let is_back = arena.await_statuses(BACK_LIMIT, |statuses| {
            let ready = statuses.iter().filter(|(_, status)| status.leader.is_some());
            ready.count() == arena.cluster.members().count()
        });
        match is_back.await {
            true => faults::hold_version(arena).await.map_err(harness),
            false => {
                let sentence = format!("no leader {BACK_LIMIT:?} after the restore");
                Err(FaultError::late(arena, sentence, BACK_LIMIT).into())
            }
        }
    }
}

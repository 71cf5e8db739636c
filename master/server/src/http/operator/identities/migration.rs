//! The calls of `mesoraft migration`.

use enrollment::{Change, MigrationProgress};
use serde_json::json;

use super::Handler;
use crate::actor;
use crate::security::identities::{Failure, commit};

impl Handler<'_> {
    pub(super) async fn migration_progress(&self) -> Result<MigrationProgress, Failure> {
        let mut progress = MigrationProgress {
            is_finished: !self.context.authentication.migration.is_in_progress(),
            ..MigrationProgress::default()
        };
        if !progress.is_finished {
            let obstacles = actor::ask(self.context, |leadership| leadership.revocation().check_migration()).await;
            let obstacles = obstacles.ok_or_else(|| Failure::Unavailable("the leader is changing".to_owned()))?;
            progress.obstacles.clone_from(&obstacles);
            progress.clients = self.context.migration_usage.clients();
        }
        Ok(progress)
    }

    pub(super) async fn finish_migration(&self, force: bool) -> Result<MigrationProgress, Failure> {
        let mut progress = self.migration_progress().await?;
        if !progress.is_finished && (force || progress.obstacles.is_empty()) {
            let describe = || json!({"force": force, "obstacles": progress.obstacles.len()});
            self.caller.audit.describe_change("FINISH_MIGRATION", describe);
            commit(self.context, Change::FinishMigration).await?;
            progress.is_finished = true;
        }
        Ok(progress)
    }
}

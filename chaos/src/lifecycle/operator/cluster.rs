//! Operations on frameworks and masters.

use std::time::Duration;

use proto::v1::master::{Call, call};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{Operation, Operator, Outcome};
use crate::lifecycle::fleet::{FleetError, MasterAction};
use crate::lifecycle::framework::Order;
use crate::lifecycle::ledger::MASTERS;
use crate::random::Random;

impl Operator {
    pub(super) async fn on_framework(&self, operation: Operation, number: usize, draw: &mut Random) -> Outcome {
        let (framework, settings) = (&self.frameworks[number], &self.context.settings);
        let name = &framework.profile.name;
        match operation {
            Operation::ChangeRoles => framework.order(Order::ChangeRoles).await,
            Operation::Teardown if draw.percent(50) => self.let_tear_down(number).await,
            Operation::Teardown => {
                let id = self.context.ledger().framework_ids.get(name).cloned();
                let id = id.ok_or_else(|| FleetError::Refused("it has not subscribed".to_owned()))?;
                self.tear_down(name, &id).await;
                // A v0 driver is not told. Whoever tears a framework down restarts its scheduler.
                framework.order(Order::Restart(Duration::ZERO)).await;
            }
            _ => {
                let mut down = draw.duration(Duration::ZERO, settings.hold / 2);
                if operation == Operation::Expiry {
                    down += framework.profile.failover_timeout.unwrap_or_default() + settings.poll;
                }
                framework.order(Order::Restart(down)).await;
                sleep(down).await;
            }
        }
        Ok(())
    }

    /// Has a scheduler call TEARDOWN, and completes it through the operator API if the outcome is unknown.
    pub(in crate::lifecycle) async fn let_tear_down(&self, number: usize) {
        let framework = &self.frameworks[number];
        let (reply, unconfirmed) = oneshot::channel();
        framework.order(Order::Teardown(reply)).await;
        if let Ok(Some(id)) = unconfirmed.await {
            self.tear_down(&framework.profile.name, &id).await;
        }
    }

    pub(super) async fn tear_down(&self, name: &str, id: &str) {
        let call = Call {
            r#type: Some(call::Type::Teardown.into()),
            teardown: Some(call::Teardown {
                framework_id: id.into(),
            }),
            ..Call::default()
        };
        let attempt = || self.context.api.call(call.clone());
        // It is rejected if the framework is already gone.
        drop(self.change(name, &format!("TEARDOWN {id}"), attempt).await);
    }

    pub(super) async fn on_masters(&self, operation: Operation, draw: &mut Random) -> Outcome {
        let fleet = &self.context.fleet;
        match operation {
            Operation::RollingRestart => fleet.on_masters(MasterAction::RollingRestart).await,
            Operation::ReplaceMember => fleet.on_masters(MasterAction::Replace(draw.below(1000))).await,
            _ => {
                fleet.on_masters(MasterAction::Backup).await?;
                self.context.step(MASTERS, "the backup is saved");
                sleep(draw.duration(Duration::ZERO, self.context.settings.hold * 3)).await;
                self.context.step(MASTERS, "the restore begins");
                let outcome = fleet.on_masters(MasterAction::Restore).await;
                if outcome.is_ok() {
                    self.context.ledger().epoch += 1;
                }
                outcome
            }
        }
    }
}

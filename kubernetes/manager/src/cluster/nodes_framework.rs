//! The nodes' framework as the masters see it: its identity, and whether it is subscribed.

use std::time::Duration;

use anyhow::Result;
use enrollment::{Bundle, Call};
use kubernetes_api::Wait;
use tokio::time::Instant;

use super::Driver;
use crate::plan::observed::{Observed, Task};
use crate::record::Record;
use crate::state::{Component, Operation};

/// Each request is an entry of the audit log.
const IDENTITY_INTERVAL: Duration = Duration::from_secs(10);
const SUBJECT: &str = "the nodes' framework";

/// A task gets its identity at its launch, and cannot get another. The record names the current one, so that outdated tasks are
/// restarted.
#[derive(Default)]
pub(super) struct IdentityCheck {
    requested_at: Option<Instant>,
    id: Option<String>,
    error: Option<String>,
    /// Nothing has happened since the last request that could have changed the response.
    is_current: bool,
}

impl IdentityCheck {
    pub(super) fn invalidate(&mut self) {
        self.is_current = false;
    }
}

impl Driver {
    /// The stored identity, or a new one if that was revoked or lost in a restore.
    pub(super) async fn delegate(&self, record: &Record) -> Result<Bundle> {
        let call = Call::Delegate(record.spec.name.clone(), record.spec.roles.clone());
        Ok(self.shared.operator.enrollment(&call).await??)
    }

    /// A failure must not stop the repair of the control plane, so it only appears in the status.
    pub(super) async fn nodes_identity(&mut self, record: &Record) -> Option<String> {
        let is_due = !self.identity.is_current
            && self
                .identity
                .requested_at
                .is_none_or(|at| at.elapsed() >= IDENTITY_INTERVAL)
            && self.shared.config.masters.has_issued_credential()
            && record.state.operation != Some(Operation::Delete);
        if is_due {
            let issued = self.delegate(record).await;
            self.identity = IdentityCheck {
                requested_at: Some(Instant::now()),
                is_current: issued.is_ok(),
                error: issued.as_ref().err().map(|error| format!("{error:#}")),
                id: issued.ok().map(|it| it.identity.id),
            };
        }
        self.identity.id.clone().or_else(|| record.nodes_identity.clone())
    }

    /// Why no pod can start. A standby is healthy too, so healthy tasks do not show that the framework works.
    pub(super) async fn framework_wait(&mut self, record: &Record, observed: &Observed) -> Result<Option<Wait>> {
        if !record
            .state
            .voters()
            .any(|it| observed.is_healthy(it, Component::Framework))
        {
            // It may exit because the masters reject it.
            if observed.tasks.iter().any(is_crashing) {
                self.identity.invalidate();
            }
            return Ok(None);
        }
        let (listed, id) = (
            self.shared.operator.get_frameworks().await?,
            Some(record.nodes_framework().into()),
        );
        if listed
            .frameworks
            .iter()
            .any(|it| it.connected && it.framework_info.id == id)
        {
            return Ok(None);
        }
        self.identity.invalidate();
        let cause = match &self.identity.error {
            Some(error) => format!("the manager cannot get an identity for it: {error}"),
            None => "see the stderr of its tasks".to_owned(),
        };
        Ok(Some(Wait::new(
            SUBJECT,
            format!("it is not subscribed to the masters, so no pod can start; {cause}"),
        )))
    }

    pub(super) async fn are_nodes_torn_down(&self, record: &Record, observed: &Observed) -> Result<bool> {
        // The listing includes every pod, so it is read only when there is a symptom.
        Ok(observed.tasks.iter().any(is_crashing) && self.is_torn_down(&record.nodes_framework()).await?)
    }
}

fn is_crashing(task: &Task) -> bool {
    task.component == Component::Framework && task.reports(|it| it.crashes > 0 && !it.is_healthy)
}

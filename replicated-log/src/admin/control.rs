//! Reads and changes the operator's controls. That needs no leader, and also reaches members that wait for a repair.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use tokio::time::timeout;

use super::{ASK_TIMEOUT, Admin};
use crate::NodeId;
use crate::autopilot::AutopilotStatus;
use crate::controls::OPERATOR;
use crate::transport::proto::repair_client::RepairClient;
use crate::transport::proto::{ControlReply, ControlRequest, Controls};
use crate::transport::reason;

/// An operator's decision, which every member stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// No handover, swap or repair begins.
    Pause,
    /// Ends that.
    Resume,
    /// The version is not raised.
    HoldVersion,
    /// Ends that, and the holds of former members.
    ReleaseVersion,
}

/// Why the controls were not read or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// With the failure at each address.
    #[error("no member responds: {0}")]
    Unreachable(String),
    /// Nothing was changed.
    #[error("{0}")]
    Rejected(String),
    /// Some members may have stored the change.
    #[error("the outcome is unknown, because {0}")]
    Unknown(String),
}

#[derive(Default)]
struct Round {
    /// Each with the address that was asked.
    replies: BTreeMap<NodeId, (String, ControlReply)>,
    failures: Vec<String>,
    merged: Controls,
}

impl Admin {
    /// The autopilot's state, and why each member that it leaves out did not respond.
    ///
    /// Errors: no member responds, or they belong to different clusters.
    pub async fn autopilot(&self) -> Result<(AutopilotStatus, Vec<String>), ControlError> {
        let round = self.read_controls().await?;
        let has_leader = round.replies.values().any(|(_, reply)| reply.leads);
        let plan = round.replies.into_values().flat_map(|(_, reply)| reply.plan).collect();
        Ok((AutopilotStatus::new(round.merged, plan, has_leader), round.failures))
    }

    /// Stores a decision on every member that responds. Returns why the others did not; they learn it from these.
    ///
    /// Errors: no member has confirmed it, or a member's flag contradicts it.
    pub async fn control(&self, control: Control) -> Result<Vec<String>, ControlError> {
        self.store_control(control).await.map(|(_, failures)| failures)
    }

    /// The same, and first the members that have stored it.
    pub async fn store_control(&self, control: Control) -> Result<(Vec<NodeId>, Vec<String>), ControlError> {
        let Round {
            replies,
            failures,
            merged: mut controls,
        } = self.read_controls().await?;
        let now = self.seams.clock.now_micros();
        match control {
            Control::Pause | Control::Resume => controls.set_paused(control == Control::Pause, now),
            Control::HoldVersion => controls.set_hold(OPERATOR, true, now),
            Control::ReleaseVersion => {
                for holder in controls.holders().into_iter().chain([OPERATOR]) {
                    let own = replies.get(&holder).and_then(|(_, reply)| reply.controls.as_ref());
                    if own.is_some_and(|own| own.holders().contains(&holder)) {
                        return Err(ControlError::Rejected(format!(
                            "node {holder} still holds the version: restart it without --hold_cluster_version"
                        )));
                    }
                    controls.set_hold(holder, false, now);
                }
            }
        }
        let action = match control {
            Control::Pause => "pause the autopilot",
            Control::Resume => "resume the autopilot",
            Control::HoldVersion => "hold the cluster version",
            Control::ReleaseVersion => "release the cluster version",
        };
        controls.record(now, OPERATOR, action, "");
        let mut round = Round {
            failures,
            ..Round::default()
        };
        let addresses = replies.into_values().map(|(address, _)| address).collect();
        let stored = self.exchange(addresses, Some(controls), &mut round).await;
        stored.map_err(|reason| ControlError::Unknown(reason.to_string()))?;
        Ok((round.replies.into_keys().collect(), round.failures))
    }

    /// From the given addresses, and from the members that those name.
    async fn read_controls(&self) -> Result<Round, ControlError> {
        let (given, mut round) = (BTreeSet::from_iter(self.endpoints().await), Round::default());
        self.exchange(given.clone(), None, &mut round).await?;
        let named = BTreeSet::from_iter(round.replies.values().flat_map(|(_, reply)| reply.addresses.clone()));
        self.exchange(&named - &given, None, &mut round).await?;
        Ok(round)
    }

    async fn exchange(
        &self,
        addresses: BTreeSet<String>,
        controls: Option<Controls>,
        round: &mut Round,
    ) -> Result<(), ControlError> {
        let request = ControlRequest { controls };
        let replies = join_all(
            addresses
                .iter()
                .map(|address| self.send_control(address, request.clone())),
        )
        .await;
        for (address, reply) in addresses.into_iter().zip(replies) {
            match reply {
                Ok(reply) => {
                    let differs = |other: &ControlReply| {
                        other
                            .cluster_id
                            .as_ref()
                            .zip(reply.cluster_id.as_ref())
                            .is_some_and(|(one, other)| one != other)
                    };
                    if let Some((other, _)) = round.replies.values().find(|(_, other)| differs(other)) {
                        return Err(ControlError::Rejected(format!(
                            "{other} and {address} belong to different clusters"
                        )));
                    }
                    round.merged.merge(reply.controls.clone().unwrap_or_default());
                    round.replies.insert(reply.node_id, (address, reply));
                }
                Err(reason) => round.failures.push(format!("{address}: {reason}")),
            }
        }
        match round.replies.is_empty() {
            true => Err(ControlError::Unreachable(round.failures.join("; "))),
            false => Ok(()),
        }
    }

    async fn send_control(&self, address: &str, request: ControlRequest) -> Result<ControlReply, String> {
        match timeout(ASK_TIMEOUT, RepairClient::new(self.channel(address)?).control(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(reason(&status)),
            Err(_) => Err(format!("no response within {ASK_TIMEOUT:?}")),
        }
    }
}

//! The application's side of the autopilot, and of the hold on the version.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::ReplicatedLog;
use crate::NodeId;
use crate::autopilot::controls::OPERATOR;
use crate::autopilot::{AutopilotEvent, AutopilotStatus, Defect};
use crate::network::proto::Controls;
use crate::repair::Repair;
use crate::types::state_machine::StateMachine;

impl<S: StateMachine> ReplicatedLog<S> {
    /// Tells the autopilot what would make each voter a worse leader, this one included. It acts on that while this replica leads.
    pub fn set_defects(&self, defects: BTreeMap<NodeId, Vec<Defect>>) {
        self.0.peers.autopilot().set_defects(defects);
    }

    /// Whether this replica leads with a defect, so that the [possible](crate::Certainty::Possible) defects of the others matter.
    pub fn seeks_successor(&self) -> bool {
        self.0.peers.autopilot().seeks_successor()
    }

    /// As far as this replica knows. A follower has the leader's plan of up to a second ago.
    pub fn autopilot(&self) -> AutopilotStatus {
        let (peers, status) = (&self.0.peers, self.0.peers.status());
        let summary = status.leader.and_then(|leader| peers.guard().summary_of(leader));
        let mut plan = summary.map_or_else(|| peers.autopilot().plan(), |summary| summary.plan);
        let repairs = peers
            .links()
            .unreachable()
            .into_iter()
            .filter(|(_, it)| it.starts_with(Repair::PREFIX));
        plan.extend(repairs.map(|(member, progress)| format!("node {member} {progress}")));
        AutopilotStatus::new(peers.controls().get(), plan, status.leader.is_some())
    }

    /// Waits for events of any member that are new to this one. Each is returned once.
    pub async fn new_autopilot_events(&self) -> Vec<AutopilotEvent> {
        let events = self.0.peers.controls().new_events().await;
        events.into_iter().map(AutopilotEvent::from).collect()
    }

    /// The members that last ran with [`holds_version`](crate::ReplicaConfig::holds_version), even if they were removed since,
    /// and 0 for an operator. Includes what any member of the last [survey](Self::survey) knows.
    pub fn version_holders(&self) -> BTreeSet<NodeId> {
        self.0.peers.controls().read(Controls::holders)
    }

    /// Holds the version as [`Control::HoldVersion`](crate::Control::HoldVersion) does. Errors: the hold is not durable yet.
    pub async fn hold_version(&self) -> io::Result<()> {
        let (controls, now) = (self.0.peers.controls(), self.0.peers.seams().clock.now_micros());
        controls.update(|controls| controls.set_hold(OPERATOR, true, now));
        controls.flush().await
    }
}

//! The application's side of the autopilot, and of the hold on the version.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering;

use seams::Peek;

use super::ReplicatedLog;
use crate::NodeId;
use crate::autopilot::{AutopilotEvent, AutopilotStatus, Defect};
use crate::controls::OPERATOR;
use crate::status::repair::Repair;
use crate::transport::proto::Controls;
use crate::types::state_machine::StateMachine;

impl<S: StateMachine> ReplicatedLog<S> {
    /// Tells the autopilot what would make each voter a worse leader, this one included. It acts on that while this replica leads.
    pub fn set_defects(&self, defects: BTreeMap<NodeId, Vec<Defect>>) {
        self.0.base.board.set_defects(defects);
    }

    /// Tells the autopilot whether a wave of connecting clients keeps the CPUs busy. Slow round trips then cause no handover.
    pub fn set_admitting(&self, is_admitting: bool) {
        self.0.base.board.is_admitting.store(is_admitting, Ordering::Relaxed);
    }

    /// Whether this replica leads with a defect, so that the [possible](crate::Certainty::Possible) defects of the others matter.
    pub fn seeks_successor(&self) -> bool {
        self.0.base.board.seeks_successor()
    }

    /// As far as this replica knows. A follower has the leader's plan of up to a second ago.
    pub fn autopilot(&self) -> AutopilotStatus {
        let (base, leader) = (&self.0.base, self.0.base.status.peek().leader);
        let reported = leader.and_then(|leader| base.board.plan_of(leader));
        let mut plan = reported.unwrap_or_else(|| base.board.plan());
        let repairs = base
            .monitor
            .links()
            .unreachable()
            .into_iter()
            .filter(|(_, it)| it.starts_with(Repair::PREFIX));
        plan.extend(repairs.map(|(member, progress)| format!("node {member} {progress}")));
        AutopilotStatus::new(base.controls.get(), plan, leader.is_some())
    }

    /// Waits for events of any member that are new to this one. Each is returned once.
    pub async fn new_autopilot_events(&self) -> Vec<AutopilotEvent> {
        let events = self.0.base.controls.new_events().await;
        events.into_iter().map(AutopilotEvent::from).collect()
    }

    /// The members that last ran with [`holds_version`](crate::ReplicaConfig::holds_version), even if they were removed since,
    /// and 0 for an operator. Includes what any member of the last [survey](Self::survey) knows.
    pub fn version_holders(&self) -> BTreeSet<NodeId> {
        self.0.base.controls.read(Controls::holders)
    }

    /// Holds the version as [`Control::HoldVersion`](crate::Control::HoldVersion) does. Errors: the hold is not durable yet.
    pub async fn hold_version(&self) -> io::Result<()> {
        let (controls, now) = (&self.0.base.controls, self.0.base.seams.clock.now_micros());
        controls.update(|controls| controls.set_hold(OPERATOR, true, now));
        controls.flush().await
    }
}

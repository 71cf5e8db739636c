//! What the autopilot is told by the application and the other members, and what it tells them.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use seams::Peek;
use tokio::sync::watch;

use super::Defect;
use super::planner::Plan;
use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::transport::{Gossip, Teller, proto};

/// How a member was started.
#[derive(Clone, Default)]
pub(super) struct Placement {
    pub(super) is_spare: bool,
    /// Empty without one.
    pub(super) zone: String,
}

/// The autopilot's state outside its loop.
pub(crate) struct Board {
    own: (NodeId, Placement),
    pub(super) defects: watch::Sender<BTreeMap<NodeId, Vec<Defect>>>,
    pub(crate) is_admitting: AtomicBool,
    pub(super) plan: watch::Sender<Plan>,
    /// The placement and the plan that each other member has last reported.
    others: Mutex<BTreeMap<NodeId, (Placement, Vec<String>)>>,
}

impl Board {
    pub(crate) fn new(config: &ReplicaConfig) -> Board {
        let (is_spare, zone) = (config.is_spare, config.zone.clone());
        Board {
            own: (config.node_id, Placement { is_spare, zone }),
            defects: Default::default(),
            is_admitting: AtomicBool::new(false),
            plan: Default::default(),
            others: Mutex::default(),
        }
    }

    fn others(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Placement, Vec<String>)>> {
        self.others.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_defects(&self, defects: BTreeMap<NodeId, Vec<Defect>>) {
        self.defects
            .send_if_modified(|known| std::mem::replace(known, defects) != *known);
    }

    /// Empty unless this replica leads.
    pub(crate) fn plan(&self) -> Vec<String> {
        self.plan.peek().notes.clone()
    }

    /// What another member has last reported.
    pub(crate) fn plan_of(&self, member: NodeId) -> Option<Vec<String>> {
        self.others().get(&member).map(|(_, plan)| plan.clone())
    }

    pub(crate) fn seeks_successor(&self) -> bool {
        self.plan.peek().seeks_successor
    }

    pub(super) fn placement_of(&self, member: NodeId) -> Placement {
        match &self.own {
            (own, placement) if *own == member => placement.clone(),
            _ => self.others().get(&member).map(|(it, _)| it.clone()).unwrap_or_default(),
        }
    }
}

impl Gossip for Board {
    fn teller(self: Arc<Self>) -> Teller {
        Box::new(move |request, reply| {
            if request.wants_summary() {
                let ((_, own), summary) = (&self.own, reply.summary.get_or_insert_default());
                (summary.is_spare, summary.zone, summary.plan) = (own.is_spare, own.zone.clone(), self.plan());
            }
        })
    }

    fn hear(&self, member: NodeId, reply: &mut proto::ProbeReply) {
        if let Some(summary) = &mut reply.summary {
            let (is_spare, zone) = (summary.is_spare, std::mem::take(&mut summary.zone));
            let plan = std::mem::take(&mut summary.plan);
            self.others().insert(member, (Placement { is_spare, zone }, plan));
        }
    }

    fn removed(&self, member: NodeId) {
        self.others().remove(&member);
    }
}

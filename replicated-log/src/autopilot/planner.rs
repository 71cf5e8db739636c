//! Chooses the autopilot's next step. No I/O.
//!
//! The rule: after every single step, the cluster serves as well and tolerates as many failures as if nothing had been done.
//! `succession` and `spares` each propose a step that keeps it, and at most one of those is taken. `membership::voters` approves every
//! change of the voters, also those that a joining member or an operator requests.

mod spares;
mod succession;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use self::spares::Spares;
use self::succession::Succession;
use super::observation::Observation;
use crate::NodeId;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    HandOver {
        successor: NodeId,
        /// The leader's commit time, if slowness is the reason.
        handicap: Option<Duration>,
    },
    /// By joint consensus, so the voters that stay remain a quorum throughout.
    Swap { voter: NodeId, spare: NodeId },
    /// Leaves a joint membership whose leader has failed.
    FinishChange,
    /// Completes a swap of release 0.5.0, which first promotes the spare.
    Demote(NodeId),
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::HandOver { successor, .. } => write!(formatter, "transfer the leadership to node {successor}"),
            Action::Swap { voter, spare } => write!(formatter, "replace voter {voter} by node {spare}"),
            Action::FinishChange => formatter.write_str("complete the change of the voters"),
            Action::Demote(voter) => write!(formatter, "make voter {voter} a spare"),
        }
    }
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) reason: String,
}

enum Proposal {
    Due(Step),
    /// Due, and nothing is served until it is taken.
    Urgent(Step),
    /// Due if its reason lasts.
    Pending(Step),
    /// Why nothing is done about a fault.
    Blocked(String),
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) step: Option<Step>,
    /// For operators.
    pub(super) notes: Vec<String>,
    /// The leader has a defect, so the other voters should check what they could do in its place.
    pub(super) seeks_successor: bool,
    /// The leader may be about to hand over for slowness.
    pub(super) measures_speed: bool,
}

/// Belongs to one leadership, and remembers only since when something has been true.
#[derive(Default)]
pub(super) struct Planner {
    succession: Succession,
    spares: Spares,
}

impl Planner {
    pub(super) fn plan(&mut self, seen: &Observation) -> Plan {
        let mut plan = Plan::default();
        let proposals = [self.succession.propose(seen, &mut plan), self.spares.propose(seen)];
        for proposal in proposals.into_iter().flatten() {
            // Stopping halfway would leave the cluster worse off than either end, so a pause does not.
            let completes = |step: &Step| matches!(step.action, Action::FinishChange | Action::Demote(_));
            let (condition, step) = match proposal {
                Proposal::Blocked(note) => {
                    plan.notes.push(note);
                    continue;
                }
                Proposal::Pending(step) => (" if this lasts", step),
                Proposal::Due(step) | Proposal::Urgent(step) if seen.is_paused && !completes(&step) => {
                    (" when resumed", step)
                }
                Proposal::Due(step) if plan.step.is_some() || seen.is_busy || (seen.is_joint && !completes(&step)) => {
                    (" after the current action", step)
                }
                Proposal::Due(step) | Proposal::Urgent(step) => ("", step),
            };
            plan.notes.push(format!("{}{condition}: {}", step.action, step.reason));
            if condition.is_empty() {
                plan.step = Some(step);
            }
        }
        plan
    }
}

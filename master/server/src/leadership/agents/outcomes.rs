//! What the log, or a quorum, has decided about a registration.

use libprocess::Upid;
use master_core::Rejection;
use master_core::ids::AgentId;
use master_core::machine::Outcome;
use proto::internal::ShutdownMessage;

use super::registration::Reregistering;
use crate::leadership::handlers::RegistrationHandler;
use crate::leadership::proposals::rejection_text;

impl RegistrationHandler<'_> {
    pub(crate) fn registration_committed(&mut self, pid: &Upid, outcome: &Outcome) {
        if let Outcome::AgentAdmitted { agent_id } = outcome {
            return self.admitted(agent_id, pid);
        }
        tracing::warn!(%pid, problem = rejection_text(outcome), "agent registration rejected");
        self.rejected(pid, outcome);
    }

    pub(crate) fn reregistration_committed(&mut self, reregistering: Reregistering, outcome: &Outcome) {
        if let Outcome::AgentReregistered { .. } = outcome {
            return self.reregistered(reregistering);
        }
        let problem = rejection_text(outcome);
        tracing::warn!(agent_id = %reregistering.agent_id, problem, "agent reregistration rejected");
        self.rejected(&reregistering.pid, outcome);
    }

    /// The agent retries, unless it is rejected for good.
    fn rejected(&mut self, pid: &Upid, outcome: &Outcome) {
        match outcome {
            Outcome::Rejected(Rejection::AgentGone | Rejection::MachineDown) => {
                self.refusal_confirmed(pid, rejection_text(outcome));
            }
            _ => self.agents.end_registration(pid),
        }
    }

    /// An agent that was removed while the quorum was asked retries.
    pub(crate) fn registration_confirmed(&mut self, agent_id: &AgentId, pid: &Upid) {
        if self.registry.agent(agent_id).is_none() {
            return self.agents.end_registration(pid);
        }
        if !self.agents.contains(agent_id) {
            self.roll_call.agent_back(agent_id);
        }
        self.admitted(agent_id, pid);
    }

    pub(crate) fn reregistration_confirmed(&mut self, reregistering: Reregistering) {
        match self.registry.agent(&reregistering.agent_id) {
            Some(_) => self.reregistered(reregistering),
            None => self.agents.end_registration(&reregistering.pid),
        }
    }

    pub(crate) fn refusal_confirmed(&mut self, pid: &Upid, refusal: String) {
        self.agents.end_registration(pid);
        self.messenger()
            .send_to_pid(pid, &ShutdownMessage { message: Some(refusal) });
    }
}

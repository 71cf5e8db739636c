//! The directory of identities, and where it meets agents and frameworks.

use enrollment::{Cause, Change, Directory, Record, Role};
use proto::v1::FrameworkInfo;

use super::Registry;
use super::pid::ip_in;
use crate::version::FRAMEWORK_IDENTITIES;
use crate::{AgentId, Timestamp};

impl Registry {
    /// Empty unless the cluster issues identities.
    pub fn enrollment(&self) -> &Directory {
        &self.enrollment
    }

    /// A change that is denied has no effect.
    pub(super) fn update_enrollment(&mut self, change: &Change, now: Timestamp) {
        for record in self.enrollment.plan(change, now.0).unwrap_or_default() {
            if change.removes() {
                // Otherwise nothing could take a tree from a framework that has claimed it by mistake.
                if let Record::Privilege(principal, privilege) = &record
                    && let Some(path) = privilege.strip_prefix(enrollment::ZNODE)
                {
                    self.zookeeper.disown(path, principal);
                }
                self.enrollment.remove(&record);
            } else {
                self.enrollment.insert(record);
            }
        }
    }

    /// Keeps the host of a gone agent out, unless its address has passed to another machine or agent.
    pub(super) fn end_identity_of(&mut self, agent_id: &AgentId, now: Timestamp) {
        let Some(pid) = self.last_record(agent_id).map(|it| &it.pid) else {
            return;
        };
        let identity = ip_in(pid)
            .parse()
            .ok()
            .and_then(|address| self.enrollment.agent_at(address));
        if let Some(identity) = identity
            && self.agents_at(pid).all(|it| it.id == *agent_id)
            && self
                .unreachable_agent(agent_id)
                .is_none_or(|it| self.enrollment.placement(identity).arrived_at <= it.since.0)
        {
            self.update_enrollment(&Change::End(vec![identity.id.clone()], Cause::Gone), now);
        }
    }

    /// Whether a known framework may subscribe under another principal: it had none, because authentication was off, an operator
    /// has handed it over, or it is a managed Kubernetes cluster's and had the manager's.
    pub(crate) fn may_change_principal(&self, known: &FrameworkInfo, principal: &str) -> bool {
        let adopter = known.id.as_ref().and_then(|id| self.enrollment.adopter_of(&id.value));
        known.principal.is_none()
            || adopter == Some(principal)
            || (known.principal() == Role::Manager.name() && self.enrollment.owns_framework(principal, &known.name))
    }

    /// Whether a framework that subscribes under this principal gets the user that it names. Its identity limits the users, so
    /// a first subscription with the wrong one would otherwise need a teardown.
    pub(crate) fn may_change_user(&self, principal: &str) -> bool {
        self.has(FRAMEWORK_IDENTITIES) && self.enrollment.framework(principal).is_some()
    }
}

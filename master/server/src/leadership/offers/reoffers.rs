//! Lets a framework replace a task without losing its resources to another framework. An extension that the framework
//! label `mesoraft/reoffer` enables.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use master_core::Effect;
use master_core::ids::{AgentId, FrameworkId};
use master_core::resources::Resources;
use proto::v1::scheduler::call;
use proto::v1::task_status::Source;
use tokio::time::Instant;

use super::allocation::roles_of;
use crate::leadership::handlers::OfferHandler;

const LABEL: &str = "mesoraft/reoffer";
const REQUEST_LIFETIME: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct Reoffers {
    /// The role that a REQUEST has named, and its expiry.
    requests: BTreeMap<(FrameworkId, AgentId), (Arc<str>, Instant)>,
    /// Freed in this turn, by the role to offer it in.
    freed: BTreeMap<(FrameworkId, AgentId, Arc<str>), Resources>,
}

impl Reoffers {
    pub(crate) fn expire(&mut self, now: Instant) {
        self.requests.retain(|_, (_, expiry)| now < *expiry);
    }
}

impl OfferHandler<'_> {
    fn wants_reoffers(&self, framework_id: &FrameworkId) -> bool {
        let framework = self.registry.framework(framework_id);
        let labels = framework.and_then(|framework| framework.info.labels.as_ref());
        labels.is_some_and(|labels| labels.labels.iter().any(|label| label.key == LABEL))
    }

    /// REQUEST: what the framework frees next on these agents returns to it, in the role of the first resource.
    pub(crate) fn request_reoffers(&mut self, framework_id: &FrameworkId, call: call::Request) {
        if !self.wants_reoffers(framework_id) {
            return;
        }
        let (roles, expiry) = (roles_of(self.registry, framework_id), Instant::now() + REQUEST_LIFETIME);
        for request in call.requests {
            let role = request
                .resources
                .first()
                .and_then(|it| it.allocation_info.as_ref()?.role.as_ref());
            if let Some(agent_id) = request.agent_id.as_ref().map(AgentId::from)
                && self.registry.agent(&agent_id).is_some()
                && let Some(role) = role.filter(|role| roles.contains(role))
            {
                let key = (framework_id.clone(), agent_id);
                self.reoffers.requests.insert(key, (role.as_str().into(), expiry));
            }
        }
    }

    /// Notes what one command frees. A framework cannot foresee a reboot, so lost tasks need no request.
    pub(crate) fn note_freed(&mut self, effects: &[Effect]) {
        let is_lost = !effects.iter().any(
            |effect| matches!(effect, Effect::ForwardStatus { update, .. } if update.status.source() == Source::Executor),
        );
        for effect in effects {
            if let Effect::RecoverResources {
                framework_id,
                agent_id,
                resources,
            } = effect
                && self.wants_reoffers(framework_id)
            {
                let role = match self.reoffers.requests.get(&(framework_id.clone(), agent_id.clone())) {
                    _ if is_lost => resources.allocation_roles().pop_first(),
                    request => request.map(|(role, _)| Arc::clone(role)),
                };
                if let Some(role) = role {
                    let key = (framework_id.clone(), agent_id.clone(), role);
                    self.reoffers.freed.entry(key).or_default().add(resources);
                }
            }
        }
    }

    /// Has to precede every allocation run.
    pub(super) fn reoffer_freed(&mut self) {
        for ((framework_id, agent_id, role), freed) in std::mem::take(&mut self.reoffers.freed) {
            let allocation = self.allocator.reoffer(&framework_id, &role, &agent_id, &freed);
            self.send_offers(allocation);
        }
    }
}

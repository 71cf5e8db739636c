//! Whether an agent may register, and its line in the audit log.

use authorization::audit::Entry;
use libprocess::Upid;
use master_core::resources::WireText;
use proto::v1::AgentInfo;
use serde_json::json;

use crate::leadership::agents::unregistered::state::Cause;
use crate::leadership::handlers::RegistrationHandler;

impl RegistrationHandler<'_> {
    /// Whether the agent at `from` has proved what it has to and may (re)register. If not, it is not told and tries again.
    pub(super) fn may_register(&mut self, from: &Upid, info: &AgentInfo, is_known: bool) -> bool {
        if self.context.config.require_agent_domain && info.domain.as_ref().is_none_or(|it| it.fault_domain.is_none()) {
            tracing::warn!(%from, "dropping the registration of an agent without --domain, because of --require_agent_domain");
            self.unregistered()
                .note_unregistered(from, Cause::Rejected("it has no --domain"));
            self.context.metrics.dropped_message();
            return false;
        }
        let proof = self.authorizer().agent_principal(from);
        let principal = proof.as_ref().ok().and_then(Option::as_deref);
        let issued = principal.filter(|_| self.authorizer().is_issued(from));
        let has_joined =
            crate::security::identities::check_agent(self.registry, issued, from, info.id.as_ref().map(Into::into));
        // The permission for static reservations would let a machine reserve the resources of others too.
        let resources = if has_joined == Ok(true) {
            &[]
        } else {
            &info.resources[..]
        };
        let allowed = proof.is_ok()
            && has_joined.is_ok()
            && self.context.rights(principal, issued.is_some()).allows_agent(resources);
        // Every agent comes back after every failover, which is no change.
        if !(allowed && is_known) {
            self.context.config.audit_log.record(|| Entry {
                principal: principal.map(str::to_owned),
                peer: from.address.to_string(),
                call: "REGISTER_AGENT".to_owned(),
                object: json!({"hostname": info.hostname, "agent_id": info.id.as_ref().map(|id| &id.value)}),
                allowed,
                ..Entry::default()
            });
        }
        if allowed {
            crate::security::agent_names::declare(&*self.context.seams.network, self.registry, from, &info.hostname);
            return true;
        }
        self.context.metrics.dropped_message();
        if let Err(problem) = &proof {
            tracing::warn!(%from, problem, "dropping the registration of an agent; was it started with --credential?");
            self.unregistered()
                .note_unregistered(from, Cause::Rejected("it is not authenticated"));
            return false;
        }
        if let Err(problem) = has_joined {
            tracing::warn!(%from, problem, "dropping the registration of an agent");
            self.unregistered().note_unregistered(from, Cause::Rejected(problem));
            return false;
        }
        self.unregistered()
            .note_unregistered(from, Cause::Rejected("the ACLs do not allow it"));
        let resources: Vec<_> = info.resources.iter().map(|it| WireText(it).to_string()).collect();
        tracing::warn!(
            "Refusing registration of agent at {from} ({}): Not authorized to register agent providing resources '{}' {}",
            info.hostname.escape_debug(),
            resources.join("; ").escape_debug(),
            principal.map_or("without a principal".to_owned(), |name| format!(
                "with principal '{name}'"
            ))
        );
        false
    }
}

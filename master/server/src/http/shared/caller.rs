//! Who makes a request, what they may do, and what is recorded of it.

use std::net::SocketAddr;
use std::sync::Arc;

use authorization::audit::RequestAudit;
use authorization::{Action, Rights};
use libprocess::{HttpRequest, HttpResponse};

use crate::actor::Context;
use crate::overload;
use crate::security::authentication::Proved;

/// Who makes a call.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The principal that was proved, where one has to be.
    pub(crate) principal: Option<Arc<str>>,
    /// See [`Proved::is_issued`].
    pub(crate) is_issued: bool,
    pub(crate) rights: Rights,
    pub(crate) audit: RequestAudit,
    peer: SocketAddr,
}

impl Caller {
    pub(crate) fn new(context: &Context, request: &HttpRequest, proved: Option<Proved>) -> Caller {
        let is_issued = proved.as_ref().is_some_and(|it| it.is_issued);
        let principal = proved.map(|it| it.principal);
        Caller {
            is_issued,
            rights: context.rights(principal.as_deref(), is_issued),
            audit: context.config.audit_log.begin(request, principal.as_deref()),
            principal,
            peer: request.peer,
        }
    }

    /// Callers with the same one share their turns.
    pub(crate) fn identity(&self) -> overload::Caller {
        overload::Caller {
            principal: self.principal.clone(),
            address: self.peer.ip(),
        }
    }

    /// Whether the caller may do something that has no object.
    pub(crate) fn may(&self, action: Action) -> bool {
        self.rights.allows(action, None)
    }

    /// Logs who changes something; `what` names the call or the endpoint.
    pub(crate) fn record(&self, what: &str) {
        let principal = self.principal.as_deref().unwrap_or("(not authenticated)");
        tracing::info!(principal, peer = %self.peer, what, "operator call");
    }
}

/// The answer to a caller who lacks a right.
pub(crate) fn forbidden() -> HttpResponse {
    HttpResponse::status(403)
}

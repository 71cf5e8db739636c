//! From whom the agent's port demands a proof, by the flags of Mesos agents.
//!
//! A caller of the operator API can run commands beside tasks. Executors and libprocess messages show tokens instead, which the
//! actor checks.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use authorization::audit::AuditLog;
use authorization::{Acls, PrincipalCheck, Rights};
use client::MasterList;
use credentials::{BasicVerifier, basic_principal};
use libprocess::{Headers, HttpRequest, HttpResponse, Token};
use seams::Seams;

use super::grants::Grants;
use super::guard::Caller;
use crate::book::Refusal;
use crate::config::AgentConfig;

/// What endpoints are grouped by: each group is opened or closed by a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Realm {
    /// `--authenticate_http_readonly`: state, metrics, files of sandboxes.
    Readonly,
    /// `--authenticate_http_readwrite`: the operator API.
    Readwrite,
}

/// Who has to prove a principal, and how that is checked.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) known: Arc<ArcSwapOption<BasicVerifier>>,
    grants: Option<Arc<Grants>>,
    readonly: bool,
    readwrite: bool,
    pub(crate) acls: Arc<ArcSwapOption<Acls>>,
    pub(crate) principals: Arc<PrincipalCheck>,
    pub(super) audit_log: AuditLog,
}

impl Access {
    /// As configured.
    pub(crate) fn new(config: &AgentConfig, masters: &MasterList, seams: &Seams) -> Self {
        let known = config.http_credentials.as_ref();
        let principals = Arc::new(PrincipalCheck::default());
        principals.set_principals(known.into_iter().flat_map(|known| known.names()));
        if let Some(acls) = &config.acls {
            principals.set_acls(acls);
        }
        Access {
            principals,
            known: Arc::new(ArcSwapOption::from_pointee(
                known.map(|known| BasicVerifier::new(known, &seams.random_uuid())),
            )),
            grants: Grants::new(&masters.clone().with_credential(config.credential.clone()), seams),
            readonly: config.authenticate_http_readonly,
            readwrite: config.authenticate_http_readwrite,
            acls: Arc::new(config.acls.clone().into()),
            audit_log: config.audit_log.clone(),
        }
    }

    /// Who sends a request to an endpoint of `realm`. Errors: the `401`, or the `403` for a foreign page; it has been recorded.
    pub(super) async fn caller(&self, realm: Option<Realm>, request: &HttpRequest) -> Result<Caller, HttpResponse> {
        let header = request.headers.get("Authorization").unwrap_or_default();
        let local = realm.map_or(Ok(None), |realm| self.principal(realm, &request.headers));
        // Only the masters know a monitor's password.
        let may_be_monitor = realm == Some(Realm::Readonly) && local.is_err() && basic_principal(header).is_some();
        if let Some(grants) = self.grants.as_ref().filter(|_| realm.is_some())
            && let Some(grant) = header.strip_prefix("Bearer ").or(may_be_monitor.then_some(header))
            && let Some((principal, rights)) = grants.caller(request, grant).await?
        {
            let audit = self.audit_log.begin(request, Some(&principal));
            // A page of another site cannot make a browser send a grant.
            return match libprocess::reject_cross_origin(request, false).filter(|_| may_be_monitor) {
                Some(rejection) => {
                    audit.settle(Some(rejection.status));
                    Err(rejection)
                }
                None => Ok(Caller { rights, audit }),
            };
        }
        let principal =
            local.inspect_err(|refusal| self.audit_log.begin(request, None).settle(Some(refusal.status)))?;
        if principal.is_some() {
            let (known, header) = (
                self.known.clone(),
                request.headers.get("Authorization").map(str::to_owned),
            );
            request.closed.valid_while(move || {
                known
                    .load()
                    .as_ref()
                    .is_some_and(|known| known.verify(header.as_deref()).is_some())
            });
        }
        let audit = self.audit_log.begin(request, principal.as_deref());
        if let Some(rejection) = libprocess::reject_cross_origin(request, false) {
            audit.settle(Some(rejection.status));
            return Err(rejection);
        }
        Ok(Caller {
            rights: Rights::new(self.acls.load().as_ref(), principal.as_deref()),
            audit,
        })
    }

    /// Whether a read lacks any credential, and needs one.
    pub(super) fn lacks_credential(&self, request: &HttpRequest) -> bool {
        self.readonly && !request.headers.contains("Authorization")
    }

    /// The proved principal; `None` in an open realm, whatever is sent. Errors: the `401`.
    fn principal(&self, realm: Realm, headers: &Headers) -> Result<Option<Arc<str>>, HttpResponse> {
        let (is_closed, name) = match realm {
            Realm::Readonly => (self.readonly, "mesos-agent-readonly"),
            Realm::Readwrite => (self.readwrite, "mesos-agent-readwrite"),
        };
        if !is_closed {
            return Ok(None);
        }
        let proof = headers.get("Authorization");
        if let Some(principal) = self.known.load().as_ref().and_then(|known| known.verify(proof)) {
            return Ok(Some(principal));
        }
        tracing::debug!(realm = name, "rejected a request without valid credentials");
        Err(HttpResponse::status(401).header("WWW-Authenticate", format!("Basic realm=\"{name}\"")))
    }
}

/// The token that an executor shows.
pub(super) fn bearer_token(headers: &Headers) -> Option<Token> {
    let (scheme, token) = headers.get("Authorization")?.split_once(' ')?;
    Token::parse(token.trim()).filter(|_| scheme.eq_ignore_ascii_case("Bearer"))
}

/// The response to an executor's call that is not carried out.
pub(super) fn executor_response(Refusal(status, text): Refusal) -> HttpResponse {
    let response = HttpResponse::text(status, text);
    match status {
        401 => response.header("WWW-Authenticate", "Bearer realm=\"mesos-agent-executor\""),
        _ => response,
    }
}

#[cfg(test)]
mod tests {
    use credentials::{Credential, ExposeSecret, basic_authorization};

    use super::*;

    #[test]
    fn a_closed_realm_opens_for_whoever_proves_a_principal_and_an_open_one_for_all() {
        let ops = Credential::new("ops", "hush".into());
        let config = AgentConfig {
            http_credentials: Some([ops.clone()].into_iter().collect()),
            authenticate_http_readwrite: true,
            ..AgentConfig::new(vec!["h:5050".into()], "/w".into())
        };
        let access = Access::new(&config, &"master".parse().unwrap(), &Seams::real());
        let with = |credential: &Credential| {
            let value = basic_authorization(credential);
            Headers::from_pairs([("Authorization", value.expose_secret())])
        };
        assert_eq!(access.principal(Realm::Readonly, &with(&ops)).unwrap(), None);
        assert_eq!(
            access.principal(Realm::Readwrite, &with(&ops)).unwrap(),
            Some("ops".into())
        );
        for headers in [Headers::default(), with(&Credential::new("ops", "guess".into()))] {
            let refusal = access.principal(Realm::Readwrite, &headers).unwrap_err();
            assert_eq!(refusal.status, 401);
            let challenge = "Basic realm=\"mesos-agent-readwrite\"".to_owned();
            assert!(refusal.headers.contains(&("WWW-Authenticate".into(), challenge)));
        }
    }
}

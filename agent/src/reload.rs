//! Replacing the credentials and ACLs of a running agent.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use authorization::{Acls, PrincipalCheck};
use credentials::{BasicVerifier, Credential, Credentials};
use seams::Seams;

use crate::config::ConfigError;

/// Replaces the credentials and ACLs of an agent while it runs.
#[derive(Clone, Debug)]
pub struct CredentialsHandle {
    pub(crate) own: Option<Arc<ArcSwap<Credential>>>,
    pub(crate) http: Arc<ArcSwapOption<BasicVerifier>>,
    pub(crate) acls: Arc<ArcSwapOption<Acls>>,
    pub(crate) principals: Arc<PrincipalCheck>,
    pub(crate) seams: Seams,
}

impl CredentialsHandle {
    /// Sets the secret for the next authentication with a master.
    ///
    /// Errors: the principal is not the one with which the agent has registered.
    pub fn set_credential(&self, credential: Credential) -> Result<(), ConfigError> {
        let own = self
            .own
            .as_ref()
            .filter(|own| own.load().principal == credential.principal);
        own.ok_or_else(|| ConfigError("changing the agent's principal requires a restart".to_owned()))?
            .store(Arc::new(credential));
        Ok(())
    }

    /// Sets the ACLs for further requests and launches.
    pub fn set_acls(&self, acls: Arc<Acls>) {
        self.principals.set_acls(&acls);
        self.acls.store(Some(acls));
    }

    /// Sets the credentials that HTTP requests are checked against. Streams that rest on a removed secret end.
    pub fn set_http_credentials(&self, credentials: &Credentials) {
        self.principals.set_principals(credentials.names());
        self.http.store(Some(Arc::new(BasicVerifier::new(
            credentials,
            &self.seams.random_uuid(),
        ))));
    }
}

//! Who speaks to this master.
//!
//! | peers | prove themselves by | checked in |
//! | --- | --- | --- |
//! | callers of the HTTP APIs | HTTP basic with every request | [`Authentication::principal_of`], before anything else is looked at |
//! | agents and v0 drivers | CRAM-MD5, once for each leadership | [`credentials::sessions`], part of a leadership's soft state |
//!
//! What a proved principal may do is decided elsewhere. No secret may leave this module, the `credentials` crate keeps it
//! from being printed.

mod realm;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use arc_swap::{ArcSwap, ArcSwapOption};
use authorization::PrincipalCheck;
use credentials::cram_md5::Proof;
use credentials::sessions::{Sessions, Standing};
use credentials::{BasicVerifier, Credential, Credentials, CredentialsError, basic_principal};
use libprocess::{HttpRequest, HttpResponse, Upid};
use seams::{Blocking, Seams};
use tokio::time::Instant;

pub(crate) use realm::Realm;

use super::identities::Identities;
use super::migration::Migration;
use crate::config::MasterConfig;
use crate::replication::state_machine::Published;

/// How often the credentials file is looked at for a change.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// How long an agent or a framework keeps its tasks after the removal of its secret, which may have been a mistake.
pub(crate) const LOCKOUT_GRACE: Duration = Duration::from_secs(24 * 3600);

/// Who has proved a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proved {
    pub(crate) principal: Arc<str>,
    /// Only the password of an identity brings that identity's rights. One from `--credentials` may have the same name.
    pub(crate) is_issued: bool,
}

/// The credentials in the form each way of proving needs.
#[derive(Debug)]
pub(crate) struct Known {
    credentials: Credentials,
    basic: BasicVerifier,
    /// When principals last lost a secret.
    removals: BTreeMap<String, Instant>,
}

impl Known {
    pub(crate) fn has_lost_secret_lately(&self, principal: &str) -> bool {
        self.removals
            .get(principal)
            .is_some_and(|at| at.elapsed() < LOCKOUT_GRACE)
    }

    fn removals_with(&self, next: &Credentials) -> BTreeMap<String, Instant> {
        let mut removals = self.removals.clone();
        removals.retain(|principal, _| self.has_lost_secret_lately(principal));
        let affected = self
            .credentials
            .names()
            .filter(|name| !next.keeps_secrets(name, &self.credentials));
        removals.extend(affected.map(|name| (name.to_owned(), Instant::now())));
        removals
    }
}

/// Whom this master knows, and from whom it demands a proof.
#[derive(Debug)]
pub(crate) struct Authentication {
    known: ArcSwapOption<Known>,
    pub(crate) identities: Identities,
    pub(crate) migration: Migration,
    pub(crate) principals: PrincipalCheck,
    /// Hashes secrets; other in every process.
    key: [u8; 16],
    http_frameworks: bool,
    http_readonly: bool,
    http_readwrite: bool,
}

impl Authentication {
    /// Reads the credentials file, if one is configured, and takes up its changes for as long as the master lives.
    ///
    /// Errors: the file cannot be read or holds something else.
    pub(crate) fn start(
        config: &MasterConfig,
        published: Arc<ArcSwap<Published>>,
        seams: &Seams,
    ) -> Result<Arc<Self>, CredentialsError> {
        let authentication = Arc::new(Authentication::new(config, published, seams)?);
        if let Some(file) = &config.credentials {
            seams::spawn(follow(Arc::downgrade(&authentication), file.clone(), seams.blocking));
        }
        Ok(authentication)
    }

    fn new(config: &MasterConfig, published: Arc<ArcSwap<Published>>, seams: &Seams) -> Result<Self, CredentialsError> {
        let authentication = Authentication {
            known: ArcSwapOption::empty(),
            migration: Migration::new(config, published.clone()),
            identities: Identities::new(published, config.secrets_keys.clone()),
            principals: PrincipalCheck::default(),
            key: seams.random_uuid(),
            http_frameworks: config.authenticate_http_frameworks,
            http_readonly: config.authenticate_http_readonly,
            http_readwrite: config.authenticate_http_readwrite,
        };
        if let Some(acls) = &config.acls {
            authentication.principals.set_acls(acls);
        }
        if let Some(file) = &config.credentials {
            authentication.load(file)?;
        } else if config.has_identity {
            authentication.replace(Credentials::default());
        }
        Ok(authentication)
    }

    pub(crate) fn load(&self, file: &Path) -> Result<(), CredentialsError> {
        let credentials = Credentials::read(file)?;
        tracing::info!(file = %file.display(), principals = credentials.principals(), "credentials loaded");
        self.replace(credentials);
        Ok(())
    }

    fn replace(&self, credentials: Credentials) {
        let basic = BasicVerifier::new(&credentials, &self.key);
        self.principals.set_principals(credentials.names());
        let removals = self
            .known()
            .map(|former| former.removals_with(&credentials))
            .unwrap_or_default();
        self.known.store(Some(Arc::new(Known {
            credentials,
            basic,
            removals,
        })));
    }

    /// The credentials, if there are any.
    pub(crate) fn known(&self) -> Option<Arc<Known>> {
        self.known.load_full()
    }

    /// Whether the secret behind an agent's or a driver's session is still listed.
    pub(crate) fn accepts(&self, proof: &Proof) -> bool {
        proof.holds(&self.credentials_of(proof.principal()).collect())
    }

    /// See [`Proved::is_issued`].
    pub(crate) fn is_issued(&self, proof: &Proof) -> bool {
        proof.holds(&self.identities.credentials(proof.principal()).into_iter().collect())
    }

    /// Those in the file.
    pub(crate) fn listed_credentials(&self, principal: &str) -> Vec<Credential> {
        let listed = self.known.load().as_ref().map(|known| known.credentials.of(principal));
        listed.into_iter().flatten().collect()
    }

    /// From the file and from the log.
    fn credentials_of(&self, principal: &str) -> impl Iterator<Item = Credential> + use<> {
        let listed = self.listed_credentials(principal);
        listed.into_iter().chain(self.identities.credentials(principal))
    }

    /// Those of the principal that a CRAM-MD5 response names.
    pub(crate) fn candidates(&self, response: &[u8]) -> Credentials {
        let response = String::from_utf8_lossy(response);
        self.credentials_of(response.rsplit_once(' ').unwrap_or_default().0)
            .collect()
    }

    pub(crate) fn is_in_file(&self, principal: &str) -> bool {
        self.known
            .load()
            .as_ref()
            .is_some_and(|known| known.credentials.contains(principal))
    }

    /// Whether the principal has a secret.
    pub(crate) fn knows(&self, principal: &str) -> bool {
        self.is_in_file(principal) || self.identities.is_live(principal) == Some(true)
    }

    /// Whether the request has a credential of a principal that is not in the file, and could thus be in a part of the log that is not applied here.
    pub(crate) fn names_stranger(&self, request: &HttpRequest) -> bool {
        request
            .headers
            .get("authorization")
            .and_then(basic_principal)
            .is_some_and(|it| !self.is_in_file(&it))
    }

    /// What `pid` has proved, as far as it still counts.
    pub(crate) fn standing(&self, sessions: &Sessions, pid: &Upid) -> Standing {
        match sessions.proof(pid) {
            Some(proof) if !self.accepts(proof) => Standing::Unproved,
            _ => sessions.standing(pid),
        }
    }

    /// Ends the stream that responds to this request when its secret is removed.
    pub(crate) fn watch(self: &Arc<Self>, realm: Option<Realm>, request: &HttpRequest) {
        if let Some(realm) = realm.filter(|realm| self.demands_proof(*realm)) {
            let (this, header) = (self.clone(), request.headers.get("authorization").map(str::to_owned));
            request
                .closed
                .valid_while(move || this.migration.waives(realm.flag()) || this.verify(header.as_deref()).is_some());
        }
    }

    /// The principal that an `Authorization` header proves.
    pub(crate) fn verify(&self, authorization: Option<&str>) -> Option<Proved> {
        let known = self.known.load();
        let (known, proved) = (known.as_ref()?, |is_issued| {
            move |principal| Proved { principal, is_issued }
        });
        let issued = || {
            let authorization = authorization.filter(|_| self.identities.has_authority());
            let issued = self.identities.credentials(&basic_principal(authorization?)?);
            BasicVerifier::new(&issued.into_iter().collect(), &self.key).verify(authorization)
        };
        let listed = || known.basic.verify(authorization).map(proved(false));
        issued().map(proved(true)).or_else(listed)
    }

    /// Who sends this request to an endpoint of `realm`. `None` where nobody has to say who he is; what he says there is
    /// not looked at, as in Mesos. During a migration, a credential can be optional.
    ///
    /// Errors: the `401` for whoever does not prove a principal though he has to.
    pub(crate) fn principal_of(
        &self,
        realm: Option<Realm>,
        request: &HttpRequest,
    ) -> Result<Option<Proved>, HttpResponse> {
        let Some(realm) = realm.filter(|realm| self.demands_proof(*realm)) else {
            return Ok(None);
        };
        let proved = self.verify(request.headers.get("authorization"));
        if proved.is_none() && !self.migration.waives(realm.flag()) {
            tracing::debug!(peer = %request.peer, realm = realm.name(), "rejected a request without valid credentials");
            return Err(realm.unauthorized());
        }
        Ok(proved)
    }

    fn demands_proof(&self, realm: Realm) -> bool {
        match realm {
            Realm::Scheduler => self.http_frameworks,
            Realm::Readonly => self.http_readonly,
            Realm::Readwrite => self.http_readwrite,
        }
    }
}

/// Loads the credentials file again whenever it was changed, until the master is gone. A file that cannot be used changes
/// nothing.
async fn follow(authentication: Weak<Authentication>, file: PathBuf, blocking: Blocking) {
    let mut seen = modified(&file, blocking).await;
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let present = modified(&file, blocking).await;
        let Some(authentication) = authentication.upgrade() else {
            return;
        };
        // A file that is being replaced is missing for a moment.
        if present.is_none() || present == seen {
            continue;
        }
        seen = present;
        if let Err(error) = authentication.load(&file) {
            let cause = std::error::Error::source(&error);
            tracing::error!(%error, cause, "cannot reload the credentials; keeping the previous ones");
        }
    }
}

async fn modified(file: &Path, blocking: Blocking) -> Option<SystemTime> {
    let path = file.to_str().and_then(|text| text.strip_prefix("file://"));
    let path = path.map_or(file, Path::new).to_owned();
    blocking.run(move || path.metadata()?.modified()).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use libprocess::{Headers, PeerClosed};

    use super::*;

    /// `fw1:fwsecret`, as in an exchange with an unmodified master.
    const FW1: (&str, &str) = ("Authorization", "Basic ZncxOmZ3c2VjcmV0");

    fn request(headers: &[(&str, &str)]) -> HttpRequest {
        HttpRequest {
            method: "GET",
            path: "/".to_owned(),
            query: None,
            headers: Headers::from_pairs(headers.iter().copied()),
            body: Default::default(),
            peer: "127.0.0.1:1".parse().unwrap(),
            closed: PeerClosed::new(),
            turn: Default::default(),
        }
    }

    fn authentication(config: MasterConfig, credentials: &str) -> Authentication {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), credentials).unwrap();
        let config = MasterConfig {
            credentials: Some(file.path().to_owned()),
            ..config
        };
        Authentication::new(&config, Arc::default(), &Seams::real()).unwrap()
    }

    #[test]
    fn only_realms_that_demand_a_proof_look_at_credentials() {
        let config = MasterConfig {
            authenticate_http_frameworks: true,
            authenticate_http_readonly: true,
            ..MasterConfig::default()
        };
        let authentication = authentication(config, "fw1 fwsecret\n");
        let anonymous = request(&[]);
        let wrong = request(&[("Authorization", "Basic ZncxOmZ3c2VjcmVU")]);
        let right = request(&[FW1]);
        for realm in [Realm::Scheduler, Realm::Readonly] {
            for request in [&anonymous, &wrong] {
                let refusal = authentication.principal_of(Some(realm), request).unwrap_err();
                assert_eq!(refusal.status, 401, "{realm:?}");
            }
            let principal = authentication.principal_of(Some(realm), &right).unwrap();
            assert_eq!(&*principal.unwrap().principal, "fw1");
        }
        for realm in [Some(Realm::Readwrite), None] {
            for request in [&anonymous, &wrong, &right] {
                assert_eq!(authentication.principal_of(realm, request).unwrap(), None);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_file_counts_without_a_restart_and_a_broken_one_does_not() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("credentials");
        let write = |text: &str, second: u64| {
            std::fs::write(&file, text).unwrap();
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000 + second);
            std::fs::File::options()
                .write(true)
                .open(&file)
                .unwrap()
                .set_modified(time)
                .unwrap();
        };
        write("fw1 old", 0);
        let config = MasterConfig {
            credentials: Some(file.clone()),
            authenticate_http_readwrite: true,
            ..MasterConfig::default()
        };
        let authentication = Authentication::start(&config, Arc::default(), &Seams::real()).unwrap();
        let right = request(&[FW1]);
        let is_known = || authentication.principal_of(Some(Realm::Readwrite), &right).is_ok();
        assert!(!is_known());
        // The first look at the file is over.
        tokio::time::sleep(RELOAD_INTERVAL / 2).await;
        write("fw1 old\nfw1 fwsecret", 1);
        while !is_known() {
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
        write("fw1 old fwsecret", 2);
        tokio::time::sleep(4 * RELOAD_INTERVAL).await;
        assert!(is_known());
    }
}

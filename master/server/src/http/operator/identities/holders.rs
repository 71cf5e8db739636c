//! The calls of machines and clients that have an identity.

use credentials::{ExposeSecret, basic_authorization};
use enrollment::{Bundle, Cause, Change, Denial, Identity, Pems, Review, Role};
use serde_json::json;
use tokio::time::Instant;

use super::{Handler, forbidden};
use crate::security::identities::{self, Failure, commit};

impl Handler<'_> {
    pub(super) async fn refresh(
        &self,
        claimed: Identity,
        secret: &str,
        requests: Option<Pems>,
    ) -> Result<Bundle, Failure> {
        self.caller
            .audit
            .describe("REFRESH_IDENTITY", || json!({"principal": claimed.principal}));
        let (authority, secrets) = self.context.authentication.identities.authority()?;
        let directory = self.directory();
        match directory.proven_by(&secrets, &claimed, secret) {
            // From elsewhere, it is about to move.
            Some(known) if known.address.is_some_and(|it| self.request.peer.ip() == it) => {
                self.limits.watches.note_refresh(known);
            }
            Some(_) => {}
            None if directory.identity(&claimed.id).is_none() && secrets.is_secret_of(&claimed, secret) => {
                let agent = self.lost_in_restore(&claimed, authority.lifetime);
                self.readmit(agent.ok_or(Denial::UnknownIdentity)?).await?;
            }
            None => return Err(Denial::UnknownIdentity.into()),
        }
        commit(self.context, Change::Seen(claimed.id.clone())).await?;
        let directory = commit(self.context, Change::Confirm(claimed.id.clone(), claimed.generation)).await?;
        self.bundle(directory.live_identity(&claimed.id)?, requests).await
    }

    /// An agent that joined after the backup was taken. Its secret proves its principal, and thereby its role and address.
    fn lost_in_restore(&self, claimed: &Identity, lifetime: u64) -> Option<Identity> {
        let restore = self.context.published.load().registry.restoration()?.clone();
        let mut agent = Identity::of_machine(claimed.id.clone(), Role::Agent, claimed.address?);
        agent.enrolled_at = claimed.enrolled_at;
        let is_lost = (restore.taken_at.0..restore.restored_at.0).contains(&claimed.enrolled_at);
        // Later on, it could have been revoked and pruned.
        (is_lost && agent.principal == claimed.principal && self.now() < restore.restored_at.0 + lifetime)
            .then_some(agent)
    }

    /// A record alone may be that of an earlier process or machine.
    pub(super) async fn is_admitted(&self, port: u16) -> Result<bool, Failure> {
        let Some(address) = self.caller_as(&Role::Agent)?.address else {
            return Ok(false);
        };
        let (pid, published) = (
            format!("slave(1)@{address}:{port}").into(),
            self.context.published.load_full(),
        );
        let ids = Vec::from_iter(published.registry.agents_at(&pid).map(|it| it.id.clone()));
        Ok(self.probe(ids, Instant::now()).await?.is_some())
    }

    pub(super) fn grant(&self, address: &str) -> Result<Option<String>, Failure> {
        if self.caller_as(&Role::Agent).is_ok() {
            return Err(forbidden("an agent gets no grants"));
        }
        identities::grant(
            self.context,
            self.request.headers.get("Authorization").unwrap_or_default(),
            address,
        )
    }

    pub(super) fn review(&self, grant: &str) -> Result<Option<Review>, Failure> {
        let (agent, authentication) = (self.caller_as(&Role::Agent)?, &self.context.authentication);
        let (_, secrets) = authentication.identities.authority()?;
        let verify = |is_issued| {
            let headers_of = |principal: &str| {
                let credentials = match is_issued {
                    true => authentication.identities.credentials(principal),
                    false => authentication.listed_credentials(principal),
                };
                let headers = credentials.iter().map(basic_authorization);
                headers.map(|it| it.expose_secret().to_owned()).collect()
            };
            let (principal, expires_at) = secrets.verify_grant(grant, &agent.id, headers_of)?;
            Some((principal, is_issued, expires_at <= self.now()))
        };
        let caller = verify(true).or_else(|| verify(false));
        let caller = caller.or_else(|| Some((self.monitor_of(grant)?, true, false)));
        Ok(caller.map(|(principal, is_issued, has_expired)| {
            let mut review = Review::default();
            review.acls = self.context.rights(Some(&principal), is_issued).export();
            (review.principal, review.has_expired) = (principal, has_expired);
            review
        }))
    }

    /// The monitor that an `Authorization` header proves. Exporters cannot get grants, and this password is worth little.
    fn monitor_of(&self, header: &str) -> Option<String> {
        let proved = self
            .context
            .authentication
            .verify(Some(header))
            .filter(|it| it.is_issued);
        let (principal, directory) = (proved?.principal, self.directory());
        let is_monitor = directory
            .of_principal(&principal)
            .any(|it| it.is_live() && it.role == Role::Monitor);
        is_monitor.then(|| principal.to_string())
    }

    pub(super) fn backup_keys(&self) -> Result<Vec<[u8; 32]>, Failure> {
        self.caller.audit.describe("GET_BACKUP_KEYS", || json!({}));
        self.caller_as(&Role::Manager)?;
        let (authority, _) = self.context.authentication.identities.authority()?;
        Ok(self.context.config.secrets_keys.for_backups(&authority.sealed))
    }

    /// The identity of a Kubernetes cluster's framework, stored or new.
    fn delegate_of(&self, cluster: &str) -> Result<Identity, Failure> {
        self.caller_as(&Role::Manager)?;
        let mut new = Identity::default();
        new.id = format!("{:032x}", u128::from_be_bytes(self.context.seams.random_uuid()));
        (new.principal, new.enrolled_at) = (format!("kubernetes/{cluster}"), self.now());
        let stored = self
            .directory()
            .of_principal(&new.principal)
            .find(|it| it.is_live())
            .map(|it| Identity::clone(it));
        Ok(stored.unwrap_or(new))
    }

    pub(super) async fn delegate(&self, cluster: &str, roles: Vec<String>) -> Result<Bundle, Failure> {
        self.caller
            .audit
            .describe_change("DELEGATE", || json!({"cluster": cluster, "roles": roles}));
        let mut identity = self.delegate_of(cluster)?;
        if !self
            .caller
            .rights
            .allows_framework(&Vec::from_iter(roles.iter().map(String::as_str)))
        {
            return Err(forbidden("the masters' ACLs do not grant the manager these roles"));
        }
        identity.role = Role::Nodes { roles };
        let directory = commit(self.context, Change::Put(identity.clone())).await?;
        self.bundle(directory.live_identity(&identity.id)?, None).await
    }

    pub(super) async fn undelegate(&self, cluster: &str) -> Result<(), Failure> {
        self.caller
            .audit
            .describe_change("UNDELEGATE", || json!({"cluster": cluster}));
        let ids = self
            .directory()
            .of_principal(&self.delegate_of(cluster)?.principal)
            .map(|it| it.id.clone())
            .collect();
        commit(self.context, Change::End(ids, Cause::Revoked)).await.map(drop)
    }
}

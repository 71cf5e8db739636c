//! The identities that this cluster has issued, as authentication and authorization need them.
//!
//! `http/operator/identities/` has the calls that change them, and `docs/internals/enrollment.md` the design.

pub(crate) mod isolation;
pub(crate) mod mistakes;
mod permissions;
pub(crate) mod rotation;
pub(crate) mod upkeep;

use std::net::Ipv4Addr;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use authorization::Acls;
use credentials::Credential;
use enrollment::{
    Authority, Change, Denial, Directory, EXECUTOR_TOKENS_LABEL, ISOLATION_LABEL, RESTRICTED, Role, Secrets,
};
use libprocess::Upid;
use master_core::command::UpdateEnrollment;
use master_core::registry::AgentRecord;
use master_core::{AgentId, Decoded, Registry, Timestamp};
use proto::v1::{FrameworkInfo, Label};

use crate::SecretsKeys;
use crate::actor::Context;
use crate::replication::state_machine::Published;

/// Why a call has not succeeded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error("a valid credential is needed")]
    Unauthenticated,
    /// Worth a retry.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Misconfigured(String),
}

pub(crate) struct Identities {
    published: Arc<ArcSwap<Published>>,
    keys: SecretsKeys,
    /// The last authority that was decrypted.
    opened: ArcSwapOption<(Arc<Authority>, Arc<Secrets>)>,
    permissions: permissions::Cache,
    pub(crate) survey: isolation::Survey,
    pub(crate) rotation: rotation::Progress,
}

impl std::fmt::Debug for Identities {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Identities").finish_non_exhaustive()
    }
}

impl Identities {
    pub(crate) fn new(published: Arc<ArcSwap<Published>>, keys: SecretsKeys) -> Identities {
        Identities {
            published,
            keys,
            opened: ArcSwapOption::empty(),
            permissions: Default::default(),
            survey: Default::default(),
            rotation: Default::default(),
        }
    }

    /// As last applied here.
    pub(crate) fn directory(&self) -> Directory {
        self.published.load().registry.enrollment().clone()
    }

    pub(crate) fn has_authority(&self) -> bool {
        self.published.load().registry.enrollment().authority().is_ok()
    }

    pub(crate) fn authority(&self) -> Result<(Arc<Authority>, Arc<Secrets>), Failure> {
        let authority = self.published.load().registry.enrollment().authority()?.clone();
        if let Some(opened) = self
            .opened
            .load()
            .as_deref()
            .filter(|(opened, _)| Arc::ptr_eq(opened, &authority))
        {
            return Ok(opened.clone());
        }
        let secrets = self.keys.unseal(&authority.sealed).map_err(|problem| {
            Failure::Misconfigured(format!(
                "this master cannot open the authority, so it rejects all issued credentials: {problem}"
            ))
        })?;
        let opened = (authority, Arc::new(secrets));
        self.opened.store(Some(Arc::new(opened.clone())));
        Ok(opened)
    }

    /// One for each live identity of the principal.
    pub(crate) fn credentials(&self, principal: &str) -> Vec<Credential> {
        // `warning` reports the failure.
        let Ok((_, secrets)) = self.authority() else {
            return Vec::new();
        };
        let published = self.published.load();
        let live = published
            .registry
            .enrollment()
            .of_principal(principal)
            .filter(|it| it.is_live());
        live.map(|it| Credential::new(principal, secrets.secret_of(it).into()))
            .collect()
    }

    /// Whether the principal has a live identity; `None` if it has no identity at all.
    pub(crate) fn is_live(&self, principal: &str) -> Option<bool> {
        self.published
            .load()
            .registry
            .enrollment()
            .of_principal(principal)
            .map(|it| it.is_live())
            .max()
    }

    pub(crate) fn is_agent(&self, principal: &str) -> bool {
        self.has_authority()
            && self
                .published
                .load()
                .registry
                .enrollment()
                .of_principal(principal)
                .any(|it| it.role == Role::Agent)
    }

    /// The rules of a caller that `is_issued`. The name of a revoked identity has those of `file` only while `is_in_file`.
    pub(crate) fn acls(
        &self,
        file: Option<&Arc<Acls>>,
        principal: &str,
        is_issued: bool,
        is_in_file: impl FnOnce() -> bool,
    ) -> Option<Arc<Acls>> {
        let published = self.published.load();
        let directory = published.registry.enrollment();
        directory.authority().ok()?;
        match directory.of_principal(principal).max_by_key(|it| it.is_live())? {
            identity if identity.is_live() => {
                is_issued.then(|| self.permissions.get(&published.registry, file, identity))
            }
            _ => (is_issued || !is_in_file())
                .then(|| Arc::new(Acls::with_defaults(None, principal, false, |_| Some(Vec::new())))),
        }
    }

    /// For `status`.
    pub(crate) fn warning(&self) -> Option<String> {
        match self.authority() {
            Ok((authority, _)) => authority
                .is_rotating
                .then(|| "the authority is being rotated; `mesoraft identities rotate` shows the progress".to_owned()),
            Err(Failure::Denied(_)) => None,
            Err(failure) => Some(failure.to_string()),
        }
    }
}

/// A grant for the agent at `address`, in place of a caller's `Authorization` header. `None` if that agent has not joined.
pub(crate) fn grant(context: &Context, header: &str, address: &str) -> Result<Option<String>, Failure> {
    let (authentication, directory) = (&context.authentication, context.authentication.identities.directory());
    // The host for which TLS verifies the agent's certificate.
    let host = seams::address::host(address)
        .trim_matches(['[', ']'])
        .parse::<Ipv4Addr>();
    let Some(agent) = host.ok().and_then(|host| directory.agent_at(host)) else {
        return Ok(None);
    };
    let principal = authentication
        .verify(Some(header))
        .ok_or(Failure::Unauthenticated)?
        .principal;
    if !agent.is_live() {
        return Err(Denial::Forbidden(format!("{} is revoked or gone", agent.principal)).into());
    }
    let (_, secrets) = authentication.identities.authority()?;
    Ok(Some(secrets.grant(
        &principal,
        header,
        &agent.id,
        context.seams.clock.now_micros(),
    )))
}

/// A framework's information as agents get it: with its isolation, and the exemption of its executors if it has one.
pub(crate) fn info_for_agents(
    context: &Context,
    registry: &Registry,
    info: &Decoded<FrameworkInfo>,
) -> Decoded<FrameworkInfo> {
    let directory = registry.enrollment();
    // A launch may be sent again before its scheduler has proved its password to this leader.
    let isolation = match isolation::is_restricted(context, &context.rights(info.principal.as_deref(), true)) {
        true => RESTRICTED,
        false if directory.authority().is_ok() => "trusted",
        false => return info.clone(),
    };
    let exemption = directory
        .is_exempt(info.principal())
        .then_some((EXECUTOR_TOKENS_LABEL, "false"));
    let labels = exemption.into_iter().chain([(ISOLATION_LABEL, isolation)]);
    let labels = labels.map(|(key, value)| Label {
        key: key.to_owned(),
        value: Some(value.to_owned()),
    });
    let mut info = FrameworkInfo::clone(info);
    info.labels.get_or_insert_default().labels.extend(labels);
    Decoded::new(info)
}

/// At which an agent has last registered.
pub(crate) fn address_of(agent: &AgentRecord) -> Option<Ipv4Addr> {
    Upid::parse(&agent.pid).map(|it| *it.address.ip())
}

/// The admitted and the unreachable agents.
pub(crate) fn known_agents(registry: &Registry) -> impl Iterator<Item = &Arc<AgentRecord>> {
    let admitted = registry.agents().map(|it| it.record());
    admitted.chain(registry.unreachable_agents().map(|it| &it.record))
}

/// Whether the agent registers under its machine's identity. Errors: why it must not register.
pub(crate) fn check_agent(
    registry: &Registry,
    principal: Option<&str>,
    pid: &Upid,
    id: Option<AgentId>,
) -> Result<bool, &'static str> {
    let (directory, address) = (registry.enrollment(), *pid.address.ip());
    if directory.authority().is_err() {
        return Ok(false);
    }
    let own = principal
        .and_then(|it| directory.of_principal(it).max_by_key(|it| it.is_live()))
        .filter(|it| it.role == Role::Agent);
    let is_brought_along =
        |id: &AgentId| own.is_some_and(|it| directory.placement(it).agent_ids.iter().any(|own| own == id.as_str()));
    let former = id
        .filter(|id| !is_brought_along(id))
        .and_then(|id| address_of(registry.last_record(&id)?));
    if directory.agent_at(address).is_some_and(|it| !it.is_live()) {
        Err("its machine is revoked or gone")
    } else if own.is_some_and(|it| it.address != Some(address)) {
        Err("its identity is for another address")
    } else if former.is_some_and(|former| former != address && (own.is_some() || directory.agent_at(former).is_some()))
    {
        Err("its id belongs to an agent at another address")
    } else {
        Ok(own.is_some())
    }
}

/// Returns the directory once the change has taken effect. The log returns no outcome, but every change is idempotent, so
/// planning it again shows what has become of it.
pub(crate) async fn commit(context: &Context, change: Change) -> Result<Directory, Failure> {
    let (identities, now) = (&context.authentication.identities, context.seams.clock.now_micros());
    if !identities.directory().plan(&change, now)?.is_empty() {
        let entry = context.log_entry(UpdateEnrollment {
            change: change.clone(),
            now: Timestamp(now),
        });
        context
            .log
            .propose(entry)
            .await
            .map_err(|error| Failure::Unavailable(error.to_string()))?;
    }
    let directory = identities.directory();
    match directory.plan(&change, now)?.is_empty() {
        true => Ok(directory),
        false => Err(Failure::Unavailable("another change has overtaken this one".to_owned())),
    }
}

/// Runs OpenSSL or file I/O off the runtime's threads.
pub(crate) async fn with_issuer<T: Send + 'static>(
    context: &Context,
    work: impl FnOnce(&dyn enrollment::Issuer) -> Result<T, String> + Send + 'static,
) -> Result<T, Failure> {
    let issuer = context
        .config
        .issuer
        .clone()
        .ok_or_else(|| Failure::Misconfigured("issuing identities needs --tls_dir on all masters".to_owned()))?;
    let outcome = tokio::task::spawn_blocking(move || work(&*issuer)).await;
    Ok(outcome
        .map_err(|error| Failure::Unavailable(error.to_string()))?
        .map_err(Denial::Invalid)?)
}

//! `/enrollment`: decodes a call, and passes it to the module for its kind of caller.

mod addresses;
mod frameworks;
mod holders;
mod inspection;
mod joining;
mod leaving;
mod limits;
mod migration;
mod operators;
mod presence;

use std::sync::Arc;

use enrollment::{Bundle, Call, Claim, Denial, Directory, Identity, Pems, Role, SECOND, Token, Trust};
use libprocess::{HttpRequest, HttpResponse};
use master_core::version::Feature;
use seams::Peek;
use serde_json::{Value, json};

pub(in crate::http) use self::limits::Limits;
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::shared::answer::{Parameters, json_text};
use crate::http::shared::caller::Caller;
use crate::http::shared::state::confirm_lead;
use crate::security::authentication::Realm;
use crate::security::identities::{Failure, with_issuer};

/// Of all holders together. Each refresh costs the masters a handshake.
const REFRESHES_PER_SECOND: u64 = 20;
const REFRESH_INTERVAL_MIN: u64 = 5 * SECOND;

struct Handler<'a> {
    context: &'a Context,
    limits: &'a Limits,
    caller: &'a Caller,
    request: &'a HttpRequest,
}

/// Tells a client without a leader whether it may send its password to agents.
pub(crate) fn presence(context: &Context) -> HttpResponse {
    HttpResponse::status(
        if context.config.has_identity || context.authentication.identities.has_authority() {
            200
        } else {
            404
        },
    )
}

pub(crate) async fn call(context: &Context, limits: &Limits, caller: &Caller, request: &HttpRequest) -> Answer {
    if request.method != "POST" {
        return HttpResponse::method_not_allowed(&["GET", "POST"], request.method).into();
    }
    let outcome = match Call::decode(&request.body) {
        Err(denial) => Err(denial.into()),
        Ok(Call::Join(_) | Call::Bootstrap(_)) if !limits.admit(request.peer.ip()) => Err(Denial::RateLimited.into()),
        Ok(call) => match confirm_lead(context).await {
            Ok(()) => {
                Handler {
                    context,
                    limits,
                    caller,
                    request,
                }
                .handle(call)
                .await
            }
            Err(answer) => return answer,
        },
    };
    Answer::from(match outcome {
        Ok(body) => json_text(&Parameters::new(), body.to_string()),
        Err(Failure::Denied(denial)) => HttpResponse::text(denial.status(), json!(denial).to_string()),
        Err(Failure::Unauthenticated) => Realm::Readwrite.unauthorized(),
        Err(Failure::Unavailable(reason)) => HttpResponse::text(503, reason),
        Err(Failure::Misconfigured(reason)) => HttpResponse::text(500, reason),
    })
}

fn forbidden(reason: impl Into<String>) -> Failure {
    Denial::Forbidden(reason.into()).into()
}

impl Handler<'_> {
    async fn handle(&self, call: Call) -> Result<Value, Failure> {
        if !matches!(call, Call::Bootstrap(_)) {
            self.directory().authority()?;
        }
        Ok(match call {
            Call::Trust => json!(self.trust()?),
            Call::Bootstrap(sealed) => json!(self.bootstrap(&sealed).await?),
            Call::Join(join) => json!(self.join(join).await?),
            Call::Refresh {
                identity,
                secret,
                requests,
            } => json!(self.refresh(identity, &secret, requests).await?),
            Call::Inspect(join) => json!(self.inspect(&join).await?),
            Call::Move(address, claim) => json!(self.follow(address, &claim).await?),
            Call::Leave(claim, can_drain) => json!(self.leave(&claim, can_drain).await?),
            Call::IsAdmitted(port) => json!(self.is_admitted(port).await?),
            Call::Grant(address) => json!(self.grant(&address)?),
            Call::Review(grant) => json!(self.review(&grant)?),
            Call::Delegate(cluster, roles) => json!(self.delegate(&cluster, roles).await?),
            Call::Undelegate(cluster) => json!(self.undelegate(&cluster).await?),
            Call::BackupKeys => json!(self.backup_keys()?),
            call => self.operate(call).await?,
        })
    }

    fn directory(&self) -> Directory {
        self.context.authentication.identities.directory()
    }

    fn now(&self) -> u64 {
        self.context.seams.clock.now_micros()
    }

    /// Errors: the previous release may still lead, and would not understand `what`.
    fn require(&self, feature: Feature, what: &str) -> Result<(), Failure> {
        match self.context.published.load().registry.has(feature) {
            true => Ok(()),
            false => Err(forbidden(format!(
                "{what} needs cluster version {}: upgrade all masters, and release the version",
                feature.since
            ))),
        }
    }

    /// Live or not.
    fn holder_of(&self, claim: &Claim) -> Result<Option<Arc<Identity>>, Failure> {
        let (_, secrets) = self.context.authentication.identities.authority()?;
        Ok(self.directory().holder_of(&secrets, claim).cloned())
    }

    fn usable_token(&self, secret: &[u8; 16]) -> Result<Arc<Token>, Denial> {
        let (directory, now) = (self.directory(), self.now());
        match directory.usable_token(&Token::digest_of(secret), now)? {
            token if token.is_postdated(now) => Err(Denial::ExpiredToken),
            token => Ok(token.clone()),
        }
    }

    fn principal(&self) -> Result<&str, Failure> {
        self.caller.principal.as_deref().ok_or(Failure::Unauthenticated)
    }

    /// Errors: the caller has another role.
    fn caller_as(&self, role: &Role) -> Result<Arc<Identity>, Failure> {
        let identity = self
            .directory()
            .of_principal(self.principal()?)
            .find(|it| self.caller.is_issued && it.is_live() && it.role == *role)
            .cloned();
        identity.ok_or_else(|| forbidden(format!("this call needs the role {}", role.name())))
    }

    fn is_member(&self, identity: &Identity) -> bool {
        identity
            .node_id
            .is_some_and(|id| self.context.log.status().peek().address_of(id).is_some())
    }

    /// Whether its node id and its data are of no more use.
    fn is_former_master(&self, identity: &Identity) -> bool {
        let published = self.context.published.load();
        let restored_at = published.registry.restoration().map(|it| it.restored_at.0);
        let is_removed = |id| self.context.log.status().peek().removed.contains(&id);
        !self.is_member(identity)
            && identity
                .node_id
                .is_some_and(|id| is_removed(id) || Some(identity.enrolled_at) < restored_at)
    }

    fn trust(&self) -> Result<Trust, Failure> {
        let (context, authority, mut trust) = (self.context, self.directory().authority()?.clone(), Trust::default());
        let names = authority
            .names
            .iter()
            .chain([&context.hostname])
            .map(|name| format!("{name}:{}", context.pid.address.port()));
        let directory = self.directory();
        let identity_of = |node_id, ip| {
            let mut identities = directory.at(ip).chain(directory.identities());
            identities
                .find(|it| it.is_live() && it.node_id == Some(node_id))
                .cloned()
        };
        trust.masters = names.chain(context.service.members.names(identity_of)).collect();
        trust.lineage = context.published.load().registry.lineage().collect();
        trust.masters.sort();
        trust.masters.dedup();
        trust.cluster_uid.clone_from(&authority.cluster_uid);
        trust.roots = authority.roots.iter().map(|root| root.api.clone()).collect();
        trust.now = self.now();
        Ok(trust)
    }

    async fn bundle(&self, identity: &Arc<Identity>, requests: Option<Pems>) -> Result<Bundle, Failure> {
        let (authority, secrets) = self.context.authentication.identities.authority()?;
        let mut bundle = Bundle::new(&authority, &secrets, identity);
        let interval = match identity.role {
            // Masters are few, and their copies of the authority have to be current.
            Role::Master => 0,
            _ => self.directory().identities().len() as u64 * SECOND / REFRESHES_PER_SECOND,
        };
        bundle.interval = interval.max(REFRESH_INTERVAL_MIN).min(authority.lifetime / 8);
        let placement = self.directory().placement(identity);
        bundle.moves = placement.moves;
        let trust = self.trust()?;
        (bundle.masters, bundle.lineage) = (trust.masters, trust.lineage);
        bundle.voters = self.context.log.status().peek().voters.clone();
        if matches!(identity.role, Role::Operator | Role::Viewer) {
            let (directory, authority, secrets) = (self.directory(), authority.clone(), secrets.clone());
            let masters = directory
                .identities()
                .filter(|it| it.is_live() && it.role == Role::Master);
            let hosts = Vec::from_iter(masters.flat_map(|it| &it.hosts).chain(&authority.names).cloned());
            let root = with_issuer(self.context, move |it| {
                it.root_for_browsers(&authority, &secrets, &hosts)
            });
            bundle.browser_root = Some(root.await?);
        }
        if let Some(requests) = requests {
            let (mut identity, _turn) = (Identity::clone(identity), self.limits.signing.lock().await);
            identity.id = placement.unit();
            bundle.certificates = Some(
                with_issuer(self.context, move |it| {
                    it.issue(&authority, &secrets, &identity, &requests)
                })
                .await?,
            );
        }
        Ok(bundle)
    }
}

//! The calls of `mesoraft init` and `mesoraft join`.

use std::sync::Arc;

use enrollment::{Admission, Arrival, Change, Claim, Denial, Identity, Join, Replacement, Role, State, Token, Trust};
use seams::Peek;
use serde_json::json;

use super::addresses::Applicant;
use super::presence::{Asker, Presence};
use super::{Handler, forbidden};
use crate::security::identities::{Failure, commit, with_issuer};

/// What a new master takes over from the leader.
const SHARED_FLAGS: [&str; 12] = [
    "cluster",
    "authenticate_agents",
    "authenticate_frameworks",
    "authenticate_http_frameworks",
    "authenticate_http_readonly",
    "authenticate_http_readwrite",
    "zk_port",
    "zk_path",
    "zk_store",
    "zk_tls_port",
    "zk_tls_only",
    "zk_require_client_cert",
];

/// One role of a join.
struct Request {
    claim: Claim,
    /// Of the identity that it has or gets.
    id: String,
    /// The identity that it continues with.
    held: Option<Arc<Identity>>,
}

impl Handler<'_> {
    pub(super) async fn bootstrap(&self, sealed: &str) -> Result<Trust, Failure> {
        let config = &self.context.config;
        self.caller.audit.describe_change("BOOTSTRAP_AUTHORITY", || json!({}));
        let changes: Vec<Change> = config
            .secrets_keys
            .unseal(sealed)
            .map_err(|_| forbidden("the leader has another --secrets_key"))?;
        if config.issuer.is_none()
            || !config.authenticate_agents
            || !config.authenticate_http_readwrite
            || config.acls.is_none()
        {
            return Err(forbidden(
                "the masters need --tls_dir, --acls, --authenticate_agents and --authenticate_http_readwrite; see docs/security.md",
            ));
        }
        for change in changes {
            commit(self.context, change).await?;
        }
        self.trust()
    }

    pub(super) async fn join(&self, join: Join) -> Result<Admission, Failure> {
        let digest = Token::digest_of(&join.secret);
        let roles = Vec::from_iter(join.requests.iter().map(|(role, _)| role.name()));
        self.caller.audit.describe_change(
            "JOIN",
            || json!({"token": digest[..12], "address": join.address, "roles": roles}),
        );
        let requests = self.identify(&join).await?;
        // A holder needs no token, so that a join can be repeated at any time.
        let token = self.usable_token(&join.secret);
        for request in &requests {
            self.update(&join, request, token.as_deref().ok()).await?;
        }
        if requests.iter().any(|it| it.held.is_none()) {
            self.admit(&join, &requests, &*token?).await?;
        }
        let (directory, mut admission) = (self.directory(), Admission::default());
        for (Request { id, .. }, (_, requests)) in requests.iter().zip(join.requests) {
            admission
                .bundles
                .push(self.bundle(directory.live_identity(id)?, Some(requests)).await?);
        }
        if admission.bundles.iter().any(|it| it.identity.role == Role::Master) {
            let flags = self
                .context
                .flags()
                .into_iter()
                .filter(|(name, value)| SHARED_FLAGS.contains(name) || enrollment::is_restriction(name, value));
            let is_store_open = self.context.config.is_store_open;
            let flags = flags.chain(is_store_open.then(|| ("insecure", true.to_string())));
            admission.flags = flags.map(|(name, value)| (name.to_owned(), value)).collect();
            admission.files = with_issuer(self.context, |issuer| issuer.shared_files()).await?;
            admission.files.extend(
                self.context
                    .acls
                    .load()
                    .as_ref()
                    .map(|acls| ("acls".to_owned(), format!("{acls:#}\n"))),
            );
            admission
                .manager_key
                .clone_from(&self.context.authentication.identities.authority()?.1.manager_key);
        }
        Ok(admission)
    }

    /// Finds the identities that the caller has. Errors: also, one has ended.
    async fn identify(&self, join: &Join) -> Result<Vec<Request>, Failure> {
        let (pems, turn) = (join.requests.clone(), self.limits.signing.lock().await);
        let key_ids: Vec<String> = with_issuer(self.context, move |issuer| {
            pems.iter().map(|(_, it)| issuer.key_id(&it.api)).collect()
        })
        .await?;
        drop(turn);
        let (token, mut requests) = (self.usable_token(&join.secret), Vec::<Request>::new());
        for (index, key_id) in key_ids.into_iter().enumerate() {
            let claim = join.claims.get(index).cloned();
            let mut claim =
                claim.ok_or_else(|| Denial::Invalid("each role needs a claim; upgrade this program".to_owned()))?;
            claim.role = join.requests[index].0.clone();
            let proven = self.holder_of(&claim)?;
            let id = claim.seed_id().unwrap_or(key_id);
            let held = proven.clone().or_else(|| self.directory().identity(&id).cloned());
            if let Some(held) = &held {
                match self.state_of(held, token.as_deref().ok()) {
                    State::Barred(denial) => return Err(denial.into()),
                    State::Live if proven.is_some() => {}
                    State::Live if held.is_live() => self.check_unproven(join, &claim, held, &*token.clone()?).await?,
                    _ => {
                        return Err(token
                            .err()
                            .unwrap_or(Denial::NeedsNewKey(claim.role.name().to_owned()))
                            .into());
                    }
                }
            }
            let id = held.as_ref().map_or(id, |it| it.id.clone());
            if requests.iter().any(|it| it.id == id) {
                return Err(Denial::Invalid("each role needs its own key".to_owned()).into());
            }
            requests.push(Request { claim, id, held });
        }
        Ok(requests)
    }

    /// A caller that has only the TLS key of an identity, as after an interrupted join of release 0.6.0, gets that identity only
    /// if its token alone would yield an equal one.
    async fn check_unproven(&self, join: &Join, claim: &Claim, held: &Identity, token: &Token) -> Result<(), Failure> {
        let mut equal = held.clone();
        equal.id.clear();
        self.directory().check_token(token, &equal)?;
        let is_equal = held.role == claim.role
            && match held.address {
                Some(_) => token.role.is_service() && held.address == join.address,
                None => held.principal == token.principal,
            };
        if !is_equal {
            return Err(forbidden(
                "a key of this request has joined with another role, name or address",
            ));
        }
        let Some(address) = held.address.filter(|_| token.role == Role::Agent) else {
            return Ok(());
        };
        let (machine, token) = ("", Some(token));
        let applicant = Applicant {
            address,
            machine,
            token,
        };
        self.check_source(applicant)?;
        if self.directory().has_had_master(address) {
            return Err(forbidden(
                "this is or was a master's address, which needs a master's token",
            ));
        }
        match self.presence(held, Asker::Stranger).await? {
            Presence::Absent => Ok(()),
            Presence::Undecided => Err(Denial::AddressInUse(held.principal.clone()).into()),
            Presence::Present => Err(forbidden("the agent with this key is running")),
        }
    }

    /// Gives an identity that the caller holds the address and the hosts of the request.
    async fn update(&self, join: &Join, request: &Request, token: Option<&Token>) -> Result<(), Failure> {
        let Some(held) = &request.held else { return Ok(()) };
        match (&held.role, join.address.filter(|it| !it.is_unspecified())) {
            (Role::Agent, Some(address)) => {
                let token = token.filter(|it| it.role.is_service());
                self.move_agent(held, address, request.claim.port, token).await
            }
            (Role::Master, Some(address)) => self.move_master(held, address, Some(&join.hosts)).await,
            _ if held.address.is_none() && token.is_some_and(|it| it.principal != held.principal) => {
                Err(forbidden(format!(
                    "the directory holds the identity of {}, and the token is for another; choose another --dir",
                    held.principal
                )))
            }
            (Role::Framework { .. }, _) => self.move_framework(held, token).await,
            _ => Ok(()),
        }
    }

    /// Adds the identities that the caller lacks.
    async fn admit(&self, join: &Join, requests: &[Request], token: &Token) -> Result<(), Failure> {
        let mut arrival = match token.role.is_service() {
            true => self.arrival_of_machine(join, requests, token).await?,
            false => arrival_of_client(requests, token, &self.hosts_of_client(token)),
        };
        let (generation, status) = (
            self.directory().authority()?.generation,
            self.context.log.status().peek().clone(),
        );
        arrival.identities.iter_mut().for_each(|it| it.generation = generation);
        let used = status.members().map(|(id, _)| id).chain(status.removed.iter().copied());
        arrival.node_id_min = used.max().unwrap_or(0).saturating_add(1);
        let digest = token.digest.clone();
        commit(self.context, Change::Enroll(digest, arrival)).await?;
        tracing::info!(token = token.id(), role = token.role.name(), peer = %self.request.peer, "issued an identity");
        Ok(())
    }

    async fn arrival_of_machine(&self, join: &Join, requests: &[Request], token: &Token) -> Result<Arrival, Failure> {
        let address = join
            .address
            .filter(|it| !it.is_unspecified())
            .ok_or_else(|| Denial::Invalid("a machine needs an address".to_owned()))?;
        let (directory, mut arrival) = (self.directory(), Arrival::default());
        let held = requests.iter().find_map(|it| it.held.as_ref());
        let machine = &held.map_or_else(|| requests[0].id.clone(), |it| directory.placement(it).machine);
        let applicant = Applicant {
            address,
            machine,
            token: Some(token),
        };
        self.check_source(applicant)?;
        for Request { claim, id, held } in requests {
            let mut identity = Identity::of_machine(id.clone(), claim.role.clone(), address);
            if held.is_none() {
                directory.check_token(token, &identity)?;
                match claim.role {
                    Role::Agent => {
                        identity = self.agent_at(id, applicant, claim.port)?;
                        self.inherit_agent(claim, applicant, &mut arrival).await?;
                    }
                    Role::Master => {
                        identity.hosts.extend(join.hosts.iter().cloned());
                        identity.node_id = self.inherit_member(join, &mut arrival).await?;
                    }
                    _ => {}
                }
            }
            arrival.identities.push(identity);
        }
        let roles = Vec::from_iter(requests.iter().map(|it| it.claim.role.clone()));
        let settled = requests
            .iter()
            .map(|it| &it.id)
            .chain(arrival.replaces.iter().map(|it| &it.id));
        let others = self
            .vacate(applicant, &roles, &Vec::from_iter(settled.cloned()))
            .await?;
        arrival.replaces.extend(others);
        arrival.machine.clone_from(machine);
        Ok(arrival)
    }

    /// A reinstalled machine that has kept an agent's work directory takes over its agent id, at any address.
    async fn inherit_agent(
        &self,
        claim: &Claim,
        applicant: Applicant<'_>,
        arrival: &mut Arrival,
    ) -> Result<(), Failure> {
        let Some(former) = self.predecessor_of(claim)? else {
            return Ok(());
        };
        if self.state_of(&former, applicant.token) == State::Barred(Denial::Revoked) {
            return Err(Denial::Revoked.into());
        }
        if former.address != Some(applicant.address) {
            self.check_departure(&former).await?;
        } else if former.is_live() && self.presence(&former, Asker::Owner).await? != Presence::Absent {
            return Err(Denial::AddressInUse(former.principal.clone()).into());
        }
        arrival.agent_ids = self.agent_ids_of(&former);
        arrival.replaces.push(Replacement::new(&former.id, None));
        Ok(())
    }

    /// The node id of a new master that has a member's data, or else its address. Without data, it is then repaired like any
    /// member that has lost its own, so the voters stay as they are.
    async fn inherit_member(&self, join: &Join, arrival: &mut Arrival) -> Result<Option<u64>, Failure> {
        let Some(node_id) = join.node_id else {
            return Ok(self.member_replaced_at(join));
        };
        if self.context.log.status().peek().address_of(node_id).is_none() {
            return Err(forbidden(format!(
                "this machine has the data of node {node_id}, which is no member here; move that data away"
            )));
        }
        let directory = self.directory();
        let Some(former) = directory
            .identities()
            .find(|it| it.is_live() && it.node_id == Some(node_id))
        else {
            return Ok(Some(node_id));
        };
        if self.runs_elsewhere(node_id, join).await {
            return Err(Denial::Copy(former.address.map(|it| it.to_string()).unwrap_or_default()).into());
        }
        arrival.replaces.push(Replacement::new(&former.id, None));
        if former.address != join.address {
            let machine = directory.placement(former).machine;
            let companions = directory
                .on_machine(&machine)
                .filter(|it| matches!(it.role, Role::Manager | Role::Operator));
            arrival
                .replaces
                .extend(companions.map(|it| Replacement::new(&it.id, None)));
        }
        Ok(Some(node_id))
    }
}

fn arrival_of_client(requests: &[Request], token: &Token, hosts: &[String]) -> Arrival {
    let mut arrival = Arrival::default();
    for request in requests {
        let mut identity = Identity::default();
        identity.id.clone_from(&request.id);
        // The text of a token has the permissions that it was created with, which may have been updated since.
        identity.role = match request.claim.role.name() == token.role.name() {
            true => token.role.clone(),
            false => request.claim.role.clone(),
        };
        identity.principal.clone_from(&token.principal);
        identity.hosts = hosts.to_vec();
        arrival.identities.push(identity);
    }
    arrival
}

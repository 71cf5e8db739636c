//! The calls of `mesoraft init` and `mesoraft join`.

use std::net::Ipv4Addr;

use enrollment::{Admission, Cause, Change, Denial, Identity, Join, Role, SECOND, Token, Trust};
use master_core::version::ENROLLMENT;
use seams::Peek;
use serde_json::json;

use super::{Handler, forbidden};
use crate::security::identities::{Failure, commit, with_issuer};

/// For a new agent to register, before its address counts as unused.
const REGISTRATION_GRACE: u64 = 60 * SECOND;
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

impl Handler<'_> {
    pub(super) async fn bootstrap(&self, sealed: &str) -> Result<Trust, Failure> {
        let config = &self.context.config;
        self.caller.audit.describe_change("BOOTSTRAP_AUTHORITY", || json!({}));
        let changes: Vec<Change> = config
            .secrets_keys
            .unseal(sealed)
            .map_err(|_| forbidden("the leader has another --secrets_key"))?;
        if !self.context.published.load().registry.has(ENROLLMENT) {
            return Err(forbidden(format!(
                "identities need cluster version {}: upgrade all masters, and release the version",
                ENROLLMENT.since
            )));
        }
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
        let (requests, turn) = (join.requests.clone(), self.limits.signing.lock().await);
        let ids: Vec<String> = with_issuer(self.context, move |issuer| {
            requests.iter().map(|(_, it)| issuer.key_id(&it.api)).collect()
        })
        .await?;
        drop(turn);
        if (1..ids.len()).any(|index| ids[..index].contains(&ids[index])) {
            return Err(Denial::Invalid("each role needs its own key".to_owned()).into());
        }
        // A key that has joined needs no token, so that an interrupted join can be repeated at any time.
        let mut directory = self.directory();
        if !ids
            .iter()
            .all(|id| directory.live_identity(id).is_ok_and(|it| !self.is_former_master(it)))
        {
            self.admit(&join, &ids, directory.usable_token(&digest, self.now())?)
                .await?;
            directory = self.directory();
        }
        let mut admission = Admission::default();
        for (id, (_, requests)) in ids.iter().zip(join.requests) {
            admission
                .bundles
                .push(self.bundle(directory.live_identity(id)?, Some(requests)).await?);
        }
        if admission.bundles.iter().any(|it| it.identity.role == Role::Master) {
            let flags = self
                .context
                .flags()
                .into_iter()
                .filter(|(name, _)| SHARED_FLAGS.contains(name));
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

    /// Whether its node id and its data are of no more use.
    fn is_former_master(&self, identity: &Identity) -> bool {
        let restored_at = self
            .context
            .published
            .load()
            .registry
            .restoration()
            .map(|it| it.restored_at.0);
        let is_removed = |id| self.context.log.status().peek().removed.contains(&id);
        !self.is_member(identity)
            && identity
                .node_id
                .is_some_and(|id| is_removed(id) || Some(identity.enrolled_at) < restored_at)
    }

    async fn admit(&self, join: &Join, ids: &[String], token: &Token) -> Result<(), Failure> {
        let (directory, status) = (self.directory(), self.context.log.status().peek().clone());
        let address = token
            .role
            .is_service()
            .then(|| self.proven_address(join, token))
            .transpose()?;
        let generation = directory.authority()?.generation;
        let mut identities = Vec::new();
        for (id, (role, _)) in ids.iter().zip(&join.requests) {
            if directory
                .identity(id)
                .is_some_and(|it| self.is_former_master(it) && !matches!(it.ended, Some((_, Cause::Revoked))))
            {
                return Err(Denial::NeedsNewKey(role.name().to_owned()).into());
            }
            if directory
                .live_identity(id)
                .is_ok_and(|it| it.role != *role || it.address != address)
            {
                return Err(forbidden(
                    "a key of this request has joined with another role or address",
                ));
            }
            let mut identity = address
                .map(|it| Identity::of_machine(id.clone(), role.clone(), it))
                .unwrap_or_default();
            if address.is_none() {
                (identity.id, identity.role, identity.principal) = (id.clone(), role.clone(), token.principal.clone());
                identity.hosts = token.addresses.iter().map(Ipv4Addr::to_string).collect();
            } else if *role == Role::Master {
                identity.hosts.extend(join.hosts.iter().cloned());
                identity.node_id = join.node_id;
                let is_taken = directory
                    .identities()
                    .any(|it| it.is_live() && it.node_id == join.node_id && it.address != address);
                if let Some(node_id) = join
                    .node_id
                    .filter(|_| directory.identity(id).is_none() && (is_taken || !self.is_member(&identity)))
                {
                    return Err(forbidden(format!(
                        "this machine has the data of node {node_id}, which is no member here; move that data away"
                    )));
                }
            }
            identity.generation = generation;
            identities.push(identity);
        }
        let others = address
            .into_iter()
            .flat_map(|it| directory.at(it))
            .filter(|it| it.is_live() && !ids.contains(&it.id));
        let replaces = others
            .map(|it| self.check_unused(it, join, token).map(|()| it.id.clone()))
            .collect::<Result<_, _>>()?;
        let used = status.members().map(|(id, _)| id).chain(status.removed.iter().copied());
        let node_id_min = used.max().unwrap_or(0).saturating_add(1);
        commit(
            self.context,
            Change::Join {
                digest: token.digest.clone(),
                identities,
                replaces,
                node_id_min,
            },
        )
        .await?;
        tracing::info!(token = token.id(), role = token.role.name(), peer = %self.request.peer, "issued an identity");
        Ok(())
    }

    /// An agent proves its address by connecting from it, unless the operator has put it into the token.
    fn proven_address(&self, join: &Join, token: &Token) -> Result<Ipv4Addr, Failure> {
        let address = join
            .address
            .filter(|it| !it.is_unspecified())
            .ok_or_else(|| Denial::Invalid("a machine needs an address".to_owned()))?;
        let (source, text) = (self.request.peer.ip(), address.to_string());
        let is_source = source == address || (source.is_loopback() && address.is_loopback());
        let is_of_master = || {
            self.context
                .log
                .status()
                .peek()
                .members()
                .any(|(_, it)| seams::address::host(it) == text)
                || self.context.service.members.has_ip(address)
        };
        if !token.addresses.is_empty() && !token.addresses.contains(&address) {
            Err(forbidden(format!("the token is not for the address {address}")))
        } else if token.role == Role::Master {
            Ok(address)
        } else if token.addresses.is_empty() && !is_source {
            Err(forbidden(format!(
                "the request for {address} comes from {source}; behind NAT, use a token with --addresses={address}"
            )))
        } else if is_of_master() {
            Err(forbidden("this is a master's address, which needs a master's token"))
        } else {
            Ok(address)
        }
    }

    /// Errors: `owner` still needs its address.
    fn check_unused(&self, owner: &Identity, join: &Join, token: &Token) -> Result<(), Failure> {
        if let Some(node_id) = owner
            .node_id
            .filter(|_| self.is_member(owner) && owner.node_id != join.node_id)
        {
            return Err(forbidden(format!(
                "the address belongs to member {node_id}; to replace it, run `mesoraft members remove {node_id}`"
            )));
        }
        let marker = owner.address.map(|it| format!("@{it}:")).unwrap_or_default();
        let is_admitted = || {
            self.context
                .published
                .load()
                .registry
                .agents()
                .any(|it| it.pid.contains(&marker))
        };
        match token.role != Role::Master && (self.now() < owner.enrolled_at + REGISTRATION_GRACE || is_admitted()) {
            true => Err(Denial::AddressInUse(owner.principal.clone()).into()),
            false => Ok(()),
        }
    }
}

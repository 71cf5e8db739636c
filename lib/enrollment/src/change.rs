//! The changes of the directory, and their rules. Every replica applies them, so a rule changes only with a cluster version.

use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::retention::is_obsolete;
use crate::{Arrival, Authority, Cause, Denial, Directory, Identity, Migration, Record, Role, Token};

const IDENTITIES_MAX: usize = 200_000;
const TOKENS_MAX: usize = 20_000;
/// Each request is compared with all secrets of its principal.
const IDENTITIES_PER_PRINCIPAL_MAX: usize = 100;

/// Append-only. Each is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Stores the first authority, or a later version of it.
    SetAuthority(Arc<Authority>),
    /// Sets `created_at`.
    AddToken(Token),
    /// By digest.
    RevokeToken(String),
    /// Adds the identities that are missing, for one use of a token.
    Join {
        /// The token's.
        digest: String,
        /// Of one machine, or one client.
        identities: Vec<Identity>,
        /// Ids at the same address that the leader has found unused.
        replaces: Vec<String>,
        /// A new master's node id is at least this.
        node_id_min: u64,
    },
    /// Adds an identity without a token, or changes its role.
    Put(Identity),
    /// The identity has installed certificates of this generation.
    Confirm(String, u32),
    /// By ids.
    End(Vec<String>, Cause),
    /// Forgets expired tokens, and ended identities whose certificates have expired.
    Prune,
    /// Supersedes `Join`, with the digest of a token. This and the following variants need cluster version 17.
    Enroll(String, Arrival),
    /// Gives identities another address or other hosts, without a token.
    Move(Arrival),
    /// The identity has been refreshed.
    Seen(String),
    /// Supersedes `Prune`, and keeps a revocation as long as it bars a token.
    Forget,
    /// Corrects what a clock that was ahead has written, and records the machines that have joined before version 17.
    Normalize,
    /// Gives a framework's principal other roles and users. This and the following variants need cluster version 18.
    SetRole(String, Role),
    /// Stores a [`Record::Exemption`], a [`Record::Handover`] or a [`Record::Privilege`].
    Concede(Record),
    /// Removes such records.
    Withdraw(Vec<Record>),
    /// Does nothing if the cluster has had one. This and the next variant need cluster version 19.
    BeginMigration(Arc<Migration>),
    /// Does nothing unless one is in progress.
    FinishMigration,
}

impl Change {
    /// Whether the records of its [plan](Directory::plan) are removed, and not written.
    pub fn removes(&self) -> bool {
        matches!(self, Change::Prune | Change::Forget | Change::Withdraw(_))
    }
}

impl Directory {
    /// The records that `change` writes or [removes](Change::removes); none if it has taken effect already.
    pub fn plan(&self, change: &Change, now: u64) -> Result<Vec<Record>, Denial> {
        Ok(match change {
            Change::SetAuthority(next) => match self.authority() {
                Ok(present) if present.cluster_uid != next.cluster_uid => {
                    return Err(invalid("the cluster has another authority"));
                }
                Ok(present) if present.version >= next.version => Vec::new(),
                _ => vec![Record::Authority(next.clone())],
            },
            Change::AddToken(token) if self.token(&token.digest).is_some() => Vec::new(),
            Change::AddToken(_) if self.tokens().len() >= TOKENS_MAX => {
                return Err(invalid(format!(
                    "the cluster has {TOKENS_MAX} tokens; each is kept for a week after its expiry"
                )));
            }
            Change::AddToken(token) => {
                self.check_principal(&token.principal, &token.role)?;
                vec![with_token(token, |it| it.created_at = now)]
            }
            Change::RevokeToken(digest) => {
                let token = self.token(digest).ok_or(Denial::UnknownToken)?;
                Vec::from_iter((!token.is_revoked).then(|| with_token(token, |it| it.is_revoked = true)))
            }
            Change::Join { identities, .. } if identities.iter().all(|it| self.live_identity(&it.id).is_ok()) => {
                Vec::new()
            }
            Change::Join {
                digest,
                identities,
                replaces,
                node_id_min,
            } => {
                let token = self.usable_token(digest, now)?;
                let mut records = self.end(replaces, Cause::Replaced, now);
                for new in identities.iter().filter(|it| self.live_identity(&it.id).is_err()) {
                    self.check_token(token, new)?;
                    // Old tokens and settings still send their secrets there.
                    if token.role == Role::Agent && new.address.is_some_and(|it| self.has_had_master(it)) {
                        return Err(Denial::Forbidden(
                            "this is or was a master's address, which needs a master's token".to_owned(),
                        ));
                    }
                    self.check_room(new, |id| {
                        replaces.contains(id) || identities.iter().any(|it| it.id == *id)
                    })?;
                    let node_id = (new.role == Role::Master).then(|| self.next_node_id().max(*node_id_min));
                    records.push(with_identity(new, |it| {
                        (it.enrolled_at, it.node_id) = (now, it.node_id.or(node_id))
                    }));
                }
                records.push(with_token(token, |it| it.uses_left = it.uses_left.map(|left| left - 1)));
                records
            }
            Change::Put(new) => match self.live_identity(&new.id) {
                Ok(known) if known.role == new.role => Vec::new(),
                Ok(known) => vec![with_identity(known, |it| it.role = new.role.clone())],
                Err(Denial::UnknownIdentity) => {
                    self.check_room(new, |_| false)?;
                    vec![Record::Identity(Arc::new(new.clone()))]
                }
                Err(denial) => return Err(denial),
            },
            Change::Confirm(id, generation) => {
                let known = self.live_identity(id)?;
                let is_new = known.generation < *generation && *generation <= self.authority()?.generation;
                Vec::from_iter(is_new.then(|| with_identity(known, |it| it.generation = *generation)))
            }
            Change::End(ids, cause) => self.end(ids, *cause, now),
            Change::Prune => {
                let authority = self.authority()?;
                self.records()
                    .filter(|record| is_obsolete(authority, record, now))
                    .collect()
            }
            Change::Enroll(digest, arrival) => self.enroll(digest, arrival, now)?,
            Change::Move(arrival) => self.relocate(arrival, now)?,
            Change::Seen(id) => Vec::from_iter(self.note_refresh(self.live_identity(id)?, now)),
            Change::Forget => self.forgettable(now)?,
            Change::Normalize => self.normalize(now),
            Change::SetRole(principal, role) => self.set_role(principal, role)?,
            Change::Concede(record @ (Record::Exemption(_) | Record::Handover(..) | Record::Privilege(..))) => {
                Vec::from_iter((!self.has_concession(record)).then(|| record.clone()))
            }
            Change::Concede(_) => return Err(invalid("this record cannot be stored directly")),
            Change::Withdraw(records) => records.iter().filter(|it| self.has_concession(it)).cloned().collect(),
            Change::BeginMigration(_) if self.migration().is_some() => Vec::new(),
            Change::BeginMigration(migration) => vec![Record::Migration(migration.clone())],
            Change::FinishMigration => Vec::from_iter(self.finished_migration()),
        })
    }

    fn finished_migration(&self) -> Option<Record> {
        let mut migration = Migration::clone(self.migration().filter(|it| !it.is_finished)?);
        migration.is_finished = true;
        Some(Record::Migration(Arc::new(migration)))
    }

    pub(crate) fn end(&self, ids: &[String], cause: Cause, now: u64) -> Vec<Record> {
        // A revocation also bars the address of an identity that has ended for another cause.
        let is_affected = |it: &&Arc<Identity>| {
            it.ended
                .is_none_or(|(_, former)| cause == Cause::Revoked && former != cause)
        };
        let affected = ids.iter().filter_map(|id| self.identity(id)).filter(is_affected);
        affected
            .map(|identity| with_identity(identity, |it| it.ended = Some((now, cause))))
            .collect()
    }

    /// Errors: `token` does not yield this identity.
    pub fn check_token(&self, token: &Token, new: &Identity) -> Result<(), Denial> {
        let fits = match token.role {
            Role::Master => new.role.is_service() || new.role == Role::Operator,
            _ => new.role == token.role,
        };
        if !fits {
            return Err(Denial::Forbidden(format!(
                "the token has the role {}, not {}",
                token.role.name(),
                new.role.name()
            )));
        }
        match self.identity(&new.id).and_then(|it| it.ended) {
            Some((at, _)) if at >= token.created_at => return self.live_identity(&new.id).map(drop),
            Some(_) => return Err(Denial::NeedsNewKey(new.role.name().to_owned())),
            None => {}
        }
        let predecessors: Vec<_> = match new.address {
            Some(address) => self.at(address).collect(),
            None => self.of_principal(&new.principal).collect(),
        };
        if predecessors
            .iter()
            .any(|it| matches!(it.ended, Some((at, Cause::Revoked)) if at >= token.created_at))
        {
            return Err(Denial::Revoked);
        }
        Ok(())
    }

    /// Whether a master has or has had this address.
    pub fn has_had_master(&self, address: Ipv4Addr) -> bool {
        self.at(address).any(|it| it.role == Role::Master)
    }

    pub(crate) fn check_room(&self, new: &Identity, may_share_address: impl Fn(&String) -> bool) -> Result<(), Denial> {
        let mut neighbors = new.address.into_iter().flat_map(|address| self.at(address));
        if let Some(owner) = neighbors.find(|it| it.is_live() && !may_share_address(&it.id)) {
            return Err(Denial::AddressInUse(owner.principal.clone()));
        }
        if self.identities().len() >= IDENTITIES_MAX {
            return Err(invalid(format!("the cluster has {IDENTITIES_MAX} identities")));
        }
        self.check_principal(&new.principal, &new.role)
    }

    fn check_principal(&self, principal: &str, role: &Role) -> Result<(), Denial> {
        let live = Vec::from_iter(self.of_principal(principal).filter(|it| it.is_live()));
        if let Some(other) = live.iter().find(|it| it.role != *role) {
            let remedy = match (&other.role, role) {
                (Role::Framework { roles, users }, Role::Framework { .. }) => format!(
                    "repeat its --roles={} --users={}, or change them with `mesoraft identities update`",
                    roles.join(","),
                    users.join(",")
                ),
                _ => "revoke it first".to_owned(),
            };
            return Err(invalid(format!(
                "the principal {principal} exists with other permissions; {remedy}"
            )));
        }
        match live.len() < IDENTITIES_PER_PRINCIPAL_MAX {
            true => Ok(()),
            false => Err(invalid(format!(
                "the principal {principal} has {IDENTITIES_PER_PRINCIPAL_MAX} identities; revoke unused ones"
            ))),
        }
    }
}

fn invalid(text: impl Into<String>) -> Denial {
    Denial::Invalid(text.into())
}

pub(crate) fn with_token(token: &Token, edit: impl FnOnce(&mut Token)) -> Record {
    let mut token = token.clone();
    edit(&mut token);
    Record::Token(Arc::new(token))
}

pub(crate) fn with_identity(identity: &Identity, edit: impl FnOnce(&mut Identity)) -> Record {
    let mut identity = identity.clone();
    edit(&mut identity);
    Record::Identity(Arc::new(identity))
}

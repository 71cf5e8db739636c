//! The records with their indexes.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use sha2::{Digest, Sha256};

use crate::{Authority, Cause, Denial, Identity, Migration, Placement, Record, Role, Token};

/// The replicated state. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    authority: Option<Arc<Authority>>,
    /// By id. Those that have ended stay until their certificates have expired.
    identities: OrdMap<String, Arc<Identity>>,
    /// By digest.
    tokens: OrdMap<String, Arc<Token>>,
    /// By id.
    pub(crate) placements: OrdMap<String, Arc<Placement>>,
    /// Principals.
    pub(crate) exemptions: OrdSet<String>,
    /// Principals by framework id.
    pub(crate) handovers: OrdMap<String, String>,
    /// Each with its principal in front.
    pub(crate) privileges: OrdSet<(String, String)>,
    migration: Option<Arc<Migration>>,
    by_principal: OrdSet<(String, String)>,
    by_address: OrdSet<(Ipv4Addr, String)>,
    revocations: u128,
    access_digest: u64,
}

impl Directory {
    /// Errors: the cluster has none.
    pub fn authority(&self) -> Result<&Arc<Authority>, Denial> {
        self.authority.as_ref().ok_or(Denial::NoAuthority)
    }

    /// Finished or not; `None` if the cluster did not begin with one.
    pub fn migration(&self) -> Option<&Arc<Migration>> {
        self.migration.as_ref()
    }

    /// Live or not.
    pub fn identity(&self, id: &str) -> Option<&Arc<Identity>> {
        self.identities.get(id)
    }

    /// Live or not.
    pub fn identities(&self) -> impl ExactSizeIterator<Item = &Arc<Identity>> {
        self.identities.values()
    }

    /// Live or not.
    pub fn of_principal<'a>(&'a self, principal: &'a str) -> impl Iterator<Item = &'a Arc<Identity>> {
        let entries = self.by_principal.range((principal.to_owned(), String::new())..);
        entries
            .take_while(move |(name, _)| name == principal)
            .filter_map(|(_, id)| self.identity(id))
    }

    /// Live or not.
    pub fn at(&self, address: Ipv4Addr) -> impl Iterator<Item = &Arc<Identity>> {
        let entries = self.by_address.range((address, String::new())..);
        entries
            .take_while(move |(other, _)| *other == address)
            .filter_map(|(_, id)| self.identity(id))
    }

    /// The live agent at this address, or else one that has ended.
    pub fn agent_at(&self, address: Ipv4Addr) -> Option<&Arc<Identity>> {
        let agents = self.at(address).filter(|it| it.role == Role::Agent);
        agents.max_by_key(|it| (it.is_live(), it.enrolled_at))
    }

    /// Without a record, a machine is known by its address.
    pub fn placement(&self, identity: &Identity) -> Placement {
        match self.placements.get(&identity.id) {
            Some(stored) => Placement::clone(stored),
            None => Placement {
                id: identity.id.clone(),
                machine: identity
                    .address
                    .map_or_else(|| identity.id.clone(), |it| it.to_string()),
                arrived_at: identity.enrolled_at,
                seen_at: identity.enrolled_at,
                ..Placement::default()
            },
        }
    }

    /// The live identities of a machine.
    pub fn on_machine<'a>(&'a self, machine: &'a str) -> impl Iterator<Item = &'a Arc<Identity>> {
        self.identities()
            .filter(move |it| it.is_live() && self.placement(it).machine == machine)
    }

    /// Whether `principal` is that of the managed Kubernetes cluster whose framework has this name.
    pub fn owns_framework(&self, principal: &str, name: &str) -> bool {
        principal.replacen('/', "-", 1) == name
            && self
                .of_principal(principal)
                .any(|it| it.is_live() && matches!(it.role, Role::Nodes { .. }))
    }

    /// The [units](Placement::unit) of the certificates that are no longer valid.
    pub fn rejected_units(&self) -> BTreeSet<String> {
        let mut units = BTreeSet::new();
        for identity in self.identities() {
            let placement = self.placement(identity);
            let count = placement.moves + u32::from(!identity.is_live());
            units.extend((0..count).map(|moves| placement.unit_after(moves)));
        }
        units
    }

    /// Changes whenever [`Self::rejected_units`] does.
    pub fn revocations(&self) -> u128 {
        self.revocations
    }

    /// Changes whenever access is taken away, but not when a machine joins or is refreshed.
    pub fn access_digest(&self) -> u64 {
        self.access_digest
    }

    /// Higher than that of any master that has ever joined.
    pub fn next_node_id(&self) -> u64 {
        self.identities()
            .filter_map(|it| it.node_id)
            .max()
            .unwrap_or(0)
            .saturating_add(1)
    }

    /// Usable or not.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = &Arc<Token>> {
        self.tokens.values()
    }

    pub(crate) fn token(&self, digest: &str) -> Option<&Arc<Token>> {
        self.tokens.get(digest)
    }

    /// Errors: why it cannot be used.
    pub fn usable_token(&self, digest: &str, now: u64) -> Result<&Arc<Token>, Denial> {
        match self.token(digest).ok_or(Denial::UnknownToken)? {
            token if token.is_revoked => Err(Denial::RevokedToken),
            token if token.uses_left == Some(0) => Err(Denial::UsedToken),
            token if token.expires_at() <= now => Err(Denial::ExpiredToken),
            token => Ok(token),
        }
    }

    /// Errors: why it is not live.
    pub fn live_identity(&self, id: &str) -> Result<&Arc<Identity>, Denial> {
        let identity = self.identity(id).ok_or(Denial::UnknownIdentity)?;
        match identity.ended {
            None => Ok(identity),
            Some((_, Cause::Gone)) => Err(Denial::Gone),
            Some(_) => Err(Denial::Revoked),
        }
    }

    /// Everything, for a snapshot.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let authority = self.authority.iter().cloned().map(Record::Authority);
        authority
            .chain(self.identities().cloned().map(Record::Identity))
            .chain(self.tokens().cloned().map(Record::Token))
            .chain(self.placements.values().cloned().map(Record::Placement))
            .chain(self.concessions())
            .chain(self.migration.clone().map(Record::Migration))
    }

    /// Returns the record that it replaces.
    pub fn insert(&mut self, record: Record) -> Option<Record> {
        let former = self.remove(&record);
        self.access_digest ^= access_bits(&record);
        match record {
            Record::Authority(authority) => self.authority = Some(authority),
            Record::Migration(migration) => self.migration = Some(migration),
            Record::Token(token) => drop(self.tokens.insert(token.digest.clone(), token)),
            Record::Exemption(principal) => drop(self.exemptions.insert(principal)),
            Record::Handover(framework_id, principal) => drop(self.handovers.insert(framework_id, principal)),
            Record::Privilege(principal, privilege) => drop(self.privileges.insert((principal, privilege))),
            Record::Placement(placement) => {
                self.revocations ^= move_bits(&placement);
                self.placements.insert(placement.id.clone(), placement);
            }
            Record::Identity(identity) => {
                self.by_principal
                    .insert((identity.principal.clone(), identity.id.clone()));
                self.by_address
                    .extend(identity.address.map(|address| (address, identity.id.clone())));
                self.revocations ^= revocation_bits(&identity);
                self.identities.insert(identity.id.clone(), identity);
            }
        }
        former
    }

    /// Removes and returns the record with the same key.
    pub fn remove(&mut self, record: &Record) -> Option<Record> {
        let former = self.take(record)?;
        self.access_digest ^= access_bits(&former);
        Some(former)
    }

    fn take(&mut self, record: &Record) -> Option<Record> {
        match record {
            Record::Authority(_) => self.authority.take().map(Record::Authority),
            Record::Migration(_) => self.migration.take().map(Record::Migration),
            Record::Token(token) => self.tokens.remove(&token.digest).map(Record::Token),
            Record::Exemption(principal) => self.exemptions.remove(principal).map(Record::Exemption),
            Record::Handover(id, _) => (self.handovers.remove(id)).map(|former| Record::Handover(id.clone(), former)),
            Record::Privilege(principal, privilege) => {
                let former = self.privileges.remove(&(principal.clone(), privilege.clone()));
                former.map(|_| record.clone())
            }
            Record::Placement(placement) => {
                let former = self.placements.remove(&placement.id)?;
                self.revocations ^= move_bits(&former);
                Some(Record::Placement(former))
            }
            Record::Identity(identity) => {
                let former = self.identities.remove(&identity.id)?;
                self.by_principal.remove(&(former.principal.clone(), former.id.clone()));
                if let Some(address) = former.address {
                    self.by_address.remove(&(address, former.id.clone()));
                }
                self.revocations ^= revocation_bits(&former);
                Some(Record::Identity(former))
            }
        }
    }
}

fn access_bits(record: &Record) -> u64 {
    let fact = match record {
        Record::Authority(it) => format!("authority {} {}", it.generation, it.is_rotating),
        Record::Identity(it) if !it.is_live() => format!("ended {} {:?}", it.id, it.ended),
        Record::Identity(it) if matches!(it.role, Role::Framework { .. } | Role::Nodes { .. }) => {
            format!("role {} {:?}", it.id, it.role)
        }
        Record::Token(it) if it.is_revoked => format!("token {}", it.digest),
        Record::Placement(it) if it.moves > 0 => format!("moved {}", it.unit()),
        Record::Exemption(principal) => format!("exemption {principal}"),
        Record::Handover(framework_id, principal) => format!("handover {framework_id} {principal}"),
        Record::Privilege(principal, privilege) => format!("privilege {principal} {privilege}"),
        Record::Migration(it) if it.is_finished => "migration".to_owned(),
        _ => return 0,
    };
    Sha256::digest(fact)
        .iter()
        .take(8)
        .fold(0, |bits, byte| bits << 8 | u64::from(*byte))
}

fn move_bits(placement: &Placement) -> u128 {
    let id = u128::from_str_radix(&placement.id, 16).unwrap_or(0);
    // Twice an odd number, so that it differs from the bits of the identity's end and of its other moves.
    ((id | 1) << 1).wrapping_mul(placement.moves.into())
}

fn revocation_bits(identity: &Identity) -> u128 {
    identity
        .ended
        .and_then(|_| u128::from_str_radix(&identity.id, 16).ok())
        .unwrap_or(0)
}

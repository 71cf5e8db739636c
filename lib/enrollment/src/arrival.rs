//! The rules for a machine that joins at an address, or moves to one. Since cluster version 17.
//!
//! The leader decides whether the address's holders still need it. These rules only keep two of its decisions from colliding.

use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::change::{with_identity, with_token};
use crate::claims::hashed_id;
use crate::{Cause, Denial, Directory, Identity, Placement, Record, Role};

/// Each move adds to the list of rejected certificates.
const MOVES_MAX: u32 = 1000;

/// The identities of one machine or client, as they are to be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The identities.
    pub identities: Vec<Identity>,
    /// The address that a moving machine has had.
    pub from: Option<Ipv4Addr>,
    /// See [`Placement::machine`].
    pub machine: String,
    /// See [`Placement::agent_ids`].
    pub agent_ids: Vec<String>,
    /// The identities that end.
    pub replaces: Vec<Replacement>,
    /// A new master's node id is at least this.
    pub node_id_min: u64,
}

/// An identity that gives way to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// Its id.
    pub id: String,
    /// For an agent that may turn up elsewhere: see [`Placement::agent_ids`].
    pub returns_with: Option<Vec<String>>,
}

impl Replacement {
    /// See the fields.
    pub fn new(id: &str, returns_with: Option<Vec<String>>) -> Replacement {
        let id = id.to_owned();
        Replacement { id, returns_with }
    }
}

impl Directory {
    /// Whether the identity is live, or becomes so again by a move.
    pub fn may_move(&self, identity: &Identity) -> bool {
        identity
            .ended
            .is_none_or(|(_, cause)| cause == Cause::Replaced && self.placement(identity).may_return)
    }

    pub(crate) fn enroll(&self, digest: &str, arrival: &Arrival, now: u64) -> Result<Vec<Record>, Denial> {
        let missing = Vec::from_iter(
            arrival
                .identities
                .iter()
                .filter(|it| self.live_identity(&it.id).is_err()),
        );
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        let token = self.usable_token(digest, now)?;
        let mut records = self.replace(arrival, now);
        for new in missing {
            self.check_token(token, new)?;
            self.check_room(new, |id| self.gives_room(id, new, arrival))?;
            let node_id = (new.role == Role::Master).then(|| self.next_node_id().max(arrival.node_id_min));
            records.push(with_identity(new, |it| {
                (it.enrolled_at, it.node_id) = (now, it.node_id.or(node_id));
            }));
            records.extend(new.address.map(|_| placed(new, arrival, 0, now)));
        }
        records.push(with_token(token, |it| it.uses_left = it.uses_left.map(|left| left - 1)));
        Ok(records)
    }

    /// An identity that is unknown has been lost in a restore.
    pub(crate) fn relocate(&self, arrival: &Arrival, now: u64) -> Result<Vec<Record>, Denial> {
        let mut records = Vec::new();
        for new in &arrival.identities {
            let known = self.identity(&new.id);
            if known.is_some_and(|it| it.is_live() && (it.address, &it.hosts) == (new.address, &new.hosts)) {
                continue;
            }
            let mut moves = 0;
            if let Some(known) = known {
                if !self.may_move(known) {
                    self.live_identity(&known.id)?;
                }
                if known.address != arrival.from {
                    return Err(Denial::Pending("the identity has moved meanwhile".to_owned()));
                }
                // A master can issue itself any certificate.
                moves = self.placement(known).moves + u32::from(new.role == Role::Agent);
                records.extend(self.reserve_former_address(known, new, now));
            }
            if moves > MOVES_MAX {
                return Err(Denial::Forbidden(format!(
                    "this identity has moved {MOVES_MAX} times; revoke it, and join with a new token"
                )));
            }
            // Masters that swap their addresses do so one after the other.
            if new.role == Role::Agent {
                self.check_room(new, |id| self.gives_room(id, new, arrival))?;
            }
            records.push(with_identity(known.map_or(new, |it| it), |it| {
                (it.principal, it.hosts) = (new.principal.clone(), new.hosts.clone());
                (it.address, it.ended) = (new.address, None);
            }));
            records.push(placed(new, arrival, moves, now));
        }
        if !records.is_empty() {
            records.extend(self.replace(arrival, now));
        }
        Ok(records)
    }

    /// Whether the live identity `id` at the address of `new` is no obstacle.
    fn gives_room(&self, id: &str, new: &Identity, arrival: &Arrival) -> bool {
        let is_other_service =
            |it: &Arc<Identity>| it.role != new.role && self.placement(it).machine == arrival.machine;
        id == new.id || arrival.replaces.iter().any(|it| it.id == id) || self.identity(id).is_some_and(is_other_service)
    }

    fn replace(&self, arrival: &Arrival, now: u64) -> Vec<Record> {
        let mut records = Vec::new();
        for Replacement { id, returns_with } in &arrival.replaces {
            if let Some(former) = self.identity(id).filter(|it| self.may_move(it)) {
                records.extend(self.end(std::slice::from_ref(id), Cause::Replaced, now));
                records.push(Record::Placement(Arc::new(Placement {
                    may_return: returns_with.is_some(),
                    agent_ids: returns_with.clone().unwrap_or_default(),
                    ..self.placement(former)
                })));
            }
        }
        records
    }

    /// Leaves an ended identity where a master has been, for [`Self::has_had_master`].
    fn reserve_former_address(&self, known: &Identity, new: &Identity, now: u64) -> Option<Record> {
        let former = known
            .address
            .filter(|_| known.role == Role::Master && known.address != new.address)?;
        let marker = Identity::of_machine(hashed_id("former master", &former.to_string()), Role::Master, former);
        let is_new = self.identity(&marker.id).is_none();
        is_new.then(|| {
            with_identity(&marker, |it| {
                (it.enrolled_at, it.ended) = (known.enrolled_at, Some((now, Cause::Replaced)));
            })
        })
    }
}

fn placed(identity: &Identity, arrival: &Arrival, moves: u32, now: u64) -> Record {
    Record::Placement(Arc::new(Placement {
        id: identity.id.clone(),
        machine: arrival.machine.clone(),
        arrived_at: now,
        seen_at: now,
        moves,
        agent_ids: match identity.role {
            Role::Agent => arrival.agent_ids.clone(),
            _ => Vec::new(),
        },
        may_return: false,
    }))
}

//! Lets members follow their machines to new addresses and agent ids.
//!
//! A member restarts with its data at the new address. If etcd needs it for a quorum, the members reach each other through
//! [routes](crate::state::State::routes) until their peer URLs are updated. So no step bypasses Raft.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::{Action, Planner};
use crate::state::{Component, Member, Role};

const FORMER_ADDRESSES_MAX: usize = 32;
/// A missing member whose address another has taken gets one from this reserved range, which no host has.
const FIRST_PLACEHOLDER: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 1);

impl Planner<'_> {
    /// Returns whether a member has changed, which outdates the observations.
    pub(super) fn follow_machines(&mut self) -> bool {
        let before = self.state.members.clone();
        self.follow_volumes();
        let (moves, state) = (self.moves(), &mut self.state);
        let moving = state.members.iter().filter(|it| moves.contains_key(&it.id));
        state
            .former_addresses
            .extend(moving.map(|it| (it.peer_address(), it.id)));
        for index in 0..state.members.len() {
            if let Some(ip) = moves.get(&state.members[index].id) {
                let (zeros, member) = (state.unused_zeros(*ip), &mut state.members[index]);
                (member.ip, member.port_zeros, member.has_new_address) = (*ip, zeros, true);
                member.address_changes += 1;
            }
        }
        state.members != before
    }

    /// Only the data says whose volume a new agent has, because its address may have been another member's.
    fn follow_volumes(&mut self) {
        let (observed, before) = (self.observed, self.state.members.clone());
        for owner in before.iter().filter(|it| it.id == Member::UNKNOWN) {
            let Some(agent) = observed.agents.get(&owner.agent).filter(|it| it.has_volume) else {
                continue;
            };
            let report = observed.volume_user(&owner.agent).and_then(|it| it.report.as_ref());
            let found = match report.map(|it| &it.volume) {
                None => owner.has_data_of,
                Some(Some(volume)) => volume.member,
                // An executor of 0.4.0 does not read the volume.
                Some(None) => self.state.active().find(|it| it.ip == agent.ip).map(|it| it.id),
            };
            let is_displaced = |it: &Member| Some(it.id) == found && !observed.agents.contains_key(&it.agent);
            if self.state.members.iter().any(is_displaced) {
                self.state.members.retain(|it| it.agent != owner.agent);
            }
            for member in &mut self.state.members {
                if is_displaced(member) {
                    (member.agent, member.hostname) = (owner.agent.clone(), agent.hostname.clone());
                } else if member.agent == owner.agent {
                    member.has_data_of = found;
                }
            }
        }
    }

    /// The new addresses by member, without those that another member keeps.
    fn moves(&mut self) -> BTreeMap<u64, Ipv4Addr> {
        let (observed, members) = (self.observed, Vec::from_iter(self.state.active().cloned()));
        let new_address = |member: &Member| {
            let ip = observed.agents.get(&member.agent)?.ip;
            (ip != member.ip && !observed.is_healthy(member, Component::Etcd)).then_some((member.id, ip))
        };
        let mut moves = BTreeMap::from_iter(members.iter().filter_map(new_address));
        while let Some((member, holder)) = members.iter().find_map(|member| {
            let ip = moves.get(&member.id)?;
            let holds = |other: &&Member| other.id != member.id && moves.get(&other.id).unwrap_or(&other.ip) == ip;
            Some((member, members.iter().find(holds)?))
        }) {
            let is_missing =
                !observed.agents.contains_key(&holder.agent) && !observed.is_healthy(holder, Component::Etcd);
            let is_unused = |ip: &Ipv4Addr| members.iter().all(|it| moves.get(&it.id).unwrap_or(&it.ip) != ip);
            if is_missing && let Some(placeholder) = (FIRST_PLACEHOLDER..Ipv4Addr::BROADCAST).find(is_unused) {
                moves.insert(holder.id, placeholder);
                continue;
            }
            moves.remove(&member.id);
            self.wait(
                format!("the new address of the member on {}", member.hostname),
                format!(
                    "the member on {} has it until its agent moves or is unreachable",
                    holder.hostname
                ),
            );
        }
        moves
    }

    /// Tells etcd the new addresses. A learner is replaced instead, because an update would promote it.
    pub(super) fn update_peers(&mut self) {
        let Some(etcd) = &self.observed.etcd else { return };
        if let Some(update) = self.outdated_peer() {
            self.wait("the members' new addresses", "etcd is being updated");
            self.actions.push(update);
        } else if etcd.0.iter().all(|peer| peer.is_healthy) {
            for member in self.state.members.iter_mut().filter(|it| it.role != Role::Joining) {
                member.has_new_address = false;
            }
            let former = &mut self.state.former_addresses;
            former.drain(..former.len().saturating_sub(FORMER_ADDRESSES_MAX));
        }
    }

    pub(super) fn outdated_peer(&self) -> Option<Action> {
        self.state.voters().find_map(|member| {
            let peer = self
                .observed
                .peer(member)
                .filter(|it| !it.is_learner && it.listed != member.peer_address())?;
            Some(Action::UpdatePeer(peer.id, member.peer_address()))
        })
    }
}

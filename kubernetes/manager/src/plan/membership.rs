//! Keeps the stored members and etcd's own in step, with at most one change to etcd per plan.

use super::observed::{Membership, Peer};
use super::{Action, Exit, Planner};
use crate::component::protocol::Report;
use crate::state::{Component, Member, Provenance, Role};

/// A task that still runs this long after a shutdown request has not received it.
const STOP_SECONDS: u64 = 4 * crate::component::STOP_GRACE.as_secs();

impl Planner<'_> {
    /// etcd is the authority on who votes.
    pub(super) fn update_roles(&mut self) {
        let observed = self.observed;
        self.state
            .stopping
            .take_if(|(id, at)| observed.now > *at + STOP_SECONDS || observed.tasks.iter().all(|task| task.id != *id));
        self.adopt();
        for (index, member) in self.state.members.clone().iter().enumerate() {
            let is_known = observed.etcd.is_some() || self.state.seed.is_none();
            let role = match (member.role, observed.peer(member)) {
                (Role::Seed | Role::Joining, Some(peer)) if !peer.is_learner => Role::Voter,
                (role, None) if is_known && (role == Role::Voter || self.exit(member).is_some()) => Role::Retired,
                (role, _) => role,
            };
            if (member.role, role) == (Role::Seed, Role::Voter) {
                self.state.seed = Some(member.id);
            }
            self.state.members[index].role = role;
        }
    }

    /// Finds the members and volumes that the record lacks.
    fn adopt(&mut self) {
        let observed = self.observed;
        for (id, agent) in observed.agents.iter().filter(|(_, agent)| agent.has_volume) {
            let members = &mut self.state.members;
            let peer = observed.etcd.as_ref().and_then(|etcd| etcd.at(agent.ip));
            if let Some(Peer {
                member: Some(found),
                is_learner: false,
                listed,
                ..
            }) = peer
                && members.iter().all(|member| member.id != *found)
            {
                members.retain(|member| member.ip != agent.ip && member.agent != *id);
                let adopted = self.member(*found, id, agent, Role::Voter);
                self.state.members.push(Member {
                    port_zeros: listed.zeros,
                    ..adopted
                });
                self.state.last_member_id = self.state.last_member_id.max(*found);
            }
            if self.state.provenance(id).is_none() {
                let owner = self.member(Member::UNKNOWN, id, agent, Role::Retired);
                self.state.members.push(Member {
                    provenance: Provenance::Unread,
                    ..owner
                });
            }
        }
    }

    pub(super) fn change_membership(&mut self) {
        let observed = self.observed;
        let Some(etcd) = &observed.etcd else {
            if self.state.seed.is_some() {
                let reason = self.explain_quorum();
                self.wait("etcd's quorum", reason);
            }
            return;
        };
        if self.state.stopping.is_some() || self.outdated_peer().is_some() {
            return;
        }
        let has_volume = |member: &Member| observed.agents.get(&member.agent).is_some_and(|agent| agent.has_volume);
        let joining = self
            .staying()
            .into_iter()
            .filter(|member| member.role == Role::Joining && has_volume(member));
        // etcd allows one learner at a time.
        let next = joining.min_by_key(|member| observed.peer(member).is_none());
        let mut unwanted = etcd
            .0
            .iter()
            .filter(|peer| self.is_unwanted(etcd, peer, next.is_some()));
        if let Some(peer) = unwanted.find(|peer| etcd.can_remove(peer)) {
            return self.actions.push(Action::Remove(peer.id));
        }
        let Some(next) = next.filter(|_| etcd.voters().all(|peer| peer.is_healthy)) else {
            return;
        };
        match observed.peer(&next) {
            None => self.actions.push(Action::AddLearner(next.peer_address())),
            // etcd rejects this until the learner has caught up.
            Some(peer) if peer.is_healthy => self.actions.push(Action::Promote(peer.id)),
            Some(_) => {}
        }
    }

    /// Suggests a step that can lose data only if too few members have theirs.
    fn explain_quorum(&self) -> String {
        let voters = self.state.voters().count();
        let tasks = self
            .state
            .voters()
            .filter_map(|member| self.observed.task(member, Component::Etcd));
        let reports: Vec<_> = tasks.filter_map(|task| task.report.as_ref()).collect();
        let is_starved = |report: &Report| report.memory_killed_at.is_some() && report.crashes > 0;
        let intact = reports
            .iter()
            .filter(|it| !it.has_lost_data && (it.crashes == 0 || is_starved(it)));
        let is_present = |it: &Member| {
            self.observed
                .agents
                .get(&it.agent)
                .is_some_and(|agent| agent.has_volume)
        };
        let is_moving = self.state.voters().any(|it| it.has_new_address)
            && self.state.voters().all(is_present)
            && reports.iter().all(|it| it.crashes == 0 && !it.has_lost_data);
        let remedy = match intact.count() > voters / 2 {
            _ if is_moving => "they are restarting at new addresses",
            false => "if they are lost for good, run `mesoraft kubernetes rebuild` with a survivor, or `restore`",
            true if reports.iter().any(|it| is_starved(it)) => {
                "they ran out of memory, and get more if they cannot start"
            }
            true => "enough of them run, but they are starting, overloaded or cannot be reached",
        };
        format!("it needs {} of its {voters} members; {remedy}", voters / 2 + 1)
    }

    fn is_unwanted(&self, etcd: &Membership, peer: &Peer, has_replacement: bool) -> bool {
        let Some(member) = self.state.active().find(|member| member.ip == peer.ip) else {
            return true;
        };
        let is_replaced = etcd.voters().count() > self.spec.members;
        match self.exit(member) {
            None => false,
            Some(Exit::Broken) => true,
            Some(_) if peer.is_learner => true,
            Some(_) if peer.is_healthy => is_replaced && self.observed.task(member, Component::ApiServer).is_none(),
            // etcd accepts no learner while a voter is down.
            Some(_) => is_replaced || has_replacement,
        }
    }
}

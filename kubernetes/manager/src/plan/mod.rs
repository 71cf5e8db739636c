//! The manager's decisions, as a pure function of the stored state and the observations.
//!
//! The caller stores the new state before it performs any action. Every action may be lost or repeated, so a manager can crash
//! anywhere. A plan must never cost etcd its quorum, or release the volume of an etcd member.

mod addresses;
mod changes;
mod copies;
mod database;
mod membership;
pub(crate) mod observed;
pub(crate) mod placement;
mod relocation;
mod resources;
#[cfg(test)]
mod simulation;
mod tasks;
mod verification;

use std::net::Ipv4Addr;

use kubernetes_api::{Phase, Spec, Wait};

pub(crate) use self::copies::decide;
use self::observed::{Availability, Observed};
use crate::peer_address::PeerAddress;
use crate::state::{Component, Member, Operation, Provenance, Role, State};

/// An etcd that has crashed this often in a row has unusable data, and is replaced.
const CRASHES_MAX: u32 = 10;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// Makes or enlarges the reservation on this agent, and creates its volume.
    Reserve(String),
    /// Destroys them.
    Release(String),
    /// Unreserves what exceeds a member's size.
    Trim(String),
    /// Gives the volume, which no task may use, the member's size.
    ResizeVolume(Member),
    Launch(Member, Component),
    /// Sends an executor its flags and keys.
    Configure(Member, Component),
    Stop {
        agent: String,
        task: String,
    },
    /// Tells a killed etcd to outlast its grace period for now.
    Hold {
        agent: String,
        task: String,
    },
    /// Launches an executor that only reads the volume on this agent.
    Inspect(String),
    /// Asks an executor for its copy of the record.
    Fetch {
        agent: String,
        task: String,
    },
    /// Sends it the current one.
    Store {
        agent: String,
        task: String,
    },
    AddLearner(PeerAddress),
    UpdatePeer(u64, PeerAddress),
    Promote(u64),
    Remove(u64),
    /// Drops etcd's history before this revision.
    Compact(u64),
    Defragment(Ipv4Addr),
    ClearSpaceAlarm,
    TearDownNodes,
    /// Deletes the cluster's record.
    Forget,
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) state: State,
    pub(crate) actions: Vec<Action>,
    pub(crate) waits: Vec<Wait>,
    pub(crate) phase: Phase,
    /// The settings from before an update that is rolled back.
    pub(crate) restored: Option<Spec>,
}

fn plan(spec: &Spec, state: &State, observed: &Observed) -> Plan {
    let mut planner = Planner {
        spec,
        observed,
        state: state.clone(),
        actions: Vec::new(),
        waits: Vec::new(),
    };
    let mut restored = None;
    if state.operation == Some(Operation::Delete) {
        planner.delete();
    } else if let Some(previous) = planner.roll_back() {
        restored = Some(previous);
    } else if !planner.follow_machines() {
        planner.update_roles();
        planner.update_peers();
        planner.relocate();
        planner.place();
        planner.change_membership();
        planner.raise_limits();
        planner.run_tasks();
        planner.maintain_database();
        planner.release();
        planner.advance();
        // Last, because the observations say which tasks have the sizes that were stored.
        planner.resize();
    }
    Plan {
        phase: planner.phase(),
        restored,
        state: planner.state,
        actions: planner.actions,
        waits: planner.waits,
    }
}

struct Planner<'a> {
    spec: &'a Spec,
    observed: &'a Observed,
    state: State,
    actions: Vec<Action>,
    waits: Vec<Wait>,
}

/// Why a member has to leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    /// It may return, so it keeps its vote until there is a replacement.
    Unreachable,
    /// The same.
    Draining,
    /// The same: its agent no longer suits it.
    Moving,
    /// It will never work again, or has not started and cannot.
    Broken,
    /// The member that it was to replace has returned.
    Surplus,
}

impl Planner<'_> {
    fn wait(&mut self, subject: impl Into<String>, reason: impl Into<String>) {
        self.waits.push(Wait::new(subject, reason));
    }

    fn fault(&self, member: &Member) -> Option<Exit> {
        let observed = self.observed;
        // Another seed would start an empty cluster.
        if self.state.is_rebuilding && member.role == Role::Seed {
            return None;
        }
        let Some(agent) = observed.agents.get(&member.agent) else {
            return match observed.gone.contains(&member.agent) {
                _ if observed.recovering.contains(&member.agent) => None,
                // Its etcd would go on receiving Secrets.
                _ if observed.revoked.contains(&member.agent) => Some(Exit::Broken),
                true => Some(Exit::Broken),
                false => Some(Exit::Unreachable),
            };
        };
        let report = observed
            .task(member, Component::Etcd)
            .and_then(|task| task.report.as_ref());
        let has_started = member.has_started(observed.etcd.as_ref());
        let has_lost_data =
            report.is_some_and(|it| it.has_lost_data || (has_started && it.crashes >= CRASHES_MAX && !it.is_starved));
        let is_broken = match member.role {
            Role::Voter => !agent.has_volume,
            _ => {
                agent.availability != Availability::Active
                    || (!agent.reserved.covers(member.size) && agent.shortage.is_some())
            }
        };
        if member.role == Role::Joining && member.has_new_address {
            return Some(Exit::Broken);
        }
        let is_displaced = agent.ip != member.ip || member.provenance == Provenance::Unknown;
        if (is_broken || has_lost_data || is_displaced) && !observed.is_healthy(member, Component::Etcd) {
            return Some(Exit::Broken);
        }
        match agent.availability {
            Availability::Draining => Some(Exit::Draining),
            _ => member.is_moving.then_some(Exit::Moving),
        }
    }

    /// The members that the control plane should consist of, voters first.
    fn staying(&self) -> Vec<Member> {
        let sound = self.state.active().filter(|member| self.fault(member).is_none());
        let mut members: Vec<Member> = sound.cloned().collect();
        let is_unselected = |member: &Member| {
            self.observed
                .agents
                .get(&member.agent)
                .is_some_and(|it| !it.is_selected)
        };
        members.sort_by_key(|member| (member.role == Role::Joining, is_unselected(member), member.id));
        members.truncate(self.spec.members);
        members
    }

    fn exit(&self, member: &Member) -> Option<Exit> {
        let is_surplus = || self.staying().iter().all(|other| other.id != member.id);
        self.fault(member).or_else(|| is_surplus().then_some(Exit::Surplus))
    }

    fn may_overwrite(&self, agent: &str) -> bool {
        self.state.provenance(agent).is_none_or(|it| it == Provenance::Known)
    }

    /// Releases the reservations that no member uses, and forgets the retired members that have none.
    fn release(&mut self) {
        let observed = self.observed;
        let is_deleting = self.state.operation == Some(Operation::Delete);
        for (id, agent) in observed.agents.iter().filter(|(_, agent)| agent.is_reserved) {
            let is_used = self.state.active().any(|member| member.agent == *id)
                || observed.tasks.iter().any(|task| task.agent == *id);
            // Without a quorum, any volume may hold the last copy of the data.
            let is_redundant =
                observed.etcd.as_ref().is_some_and(|etcd| etcd.at(agent.ip).is_none()) && self.may_overwrite(id);
            if !is_used && (is_redundant || is_deleting) && agent.availability != Availability::Disconnected {
                self.actions.push(Action::Release(id.clone()));
            }
        }
        self.state.members.retain(|member| {
            let agent = observed.agents.get(&member.agent);
            member.role != Role::Retired || agent.map_or(!observed.gone.contains(&member.agent), |it| it.is_reserved)
        });
    }

    fn delete(&mut self) {
        let observed = self.observed;
        self.state
            .members
            .iter_mut()
            .for_each(|member| member.role = Role::Retired);
        for task in &observed.tasks {
            // An API server does not shut down without its etcd.
            let is_needed = task.component == Component::Etcd
                && observed
                    .tasks
                    .iter()
                    .any(|other| other.component == Component::ApiServer);
            if !is_needed {
                self.stop(task);
            }
        }
        // Earlier, a framework that is just starting could subscribe after its teardown.
        if observed.tasks.iter().all(|task| task.component != Component::Framework) {
            self.actions.push(Action::TearDownNodes);
        }
        self.release();
        for member in self.state.members.clone() {
            let reason = match observed.agents.get(&member.agent).map(|agent| agent.availability) {
                None | Some(Availability::Disconnected) => format!(
                    "its agent is unreachable; start it, or run `mesoraft agents gone {}`",
                    member.agent
                ),
                Some(_) => "it is released once its tasks have stopped".to_owned(),
            };
            self.wait(format!("the reservation on {}", member.hostname), reason);
        }
        let is_released = self.state.members.is_empty() && observed.agents.values().all(|agent| !agent.is_reserved);
        if is_released && observed.tasks.is_empty() {
            self.actions.push(Action::Forget);
        }
    }

    fn is_at_full_strength(&self) -> bool {
        let staying = self.staying();
        staying.len() == self.spec.members
            && self.state.active().count() == staying.len()
            && staying.iter().all(|member| self.observed.is_complete(member))
    }

    /// Moves the current operation on, and starts the renewal of certificates.
    fn advance(&mut self) {
        let (observed, nodes) = (self.observed, self.observed.awaited_nodes);
        let is_current = observed.tasks.iter().all(|task| task.is_current);
        if is_current {
            self.state.oldest_issued_at = self.state.issued_at;
        }
        if observed.now >= self.state.issued_at + self.spec.certificate_seconds / 2 {
            self.state.issued_at = observed.now;
        }
        // The lost members may have no replacements for a long time.
        if self.state.is_rebuilding && self.state.voters().any(|member| observed.is_complete(member)) {
            self.state.is_rebuilding = false;
            self.state.operation = (self.state.node_version != self.state.version).then_some(Operation::Upgrade);
        }
        if !self.is_at_full_strength() || !is_current {
            return;
        }
        (self.state.node_version, self.state.node_generation) = (self.state.version, self.state.generation);
        let are_nodes_done = nodes.wanted > 0 && nodes.ready.min(nodes.current) >= nodes.wanted;
        self.state.operation.take_if(|operation| match operation {
            Operation::Create => nodes.wanted > 0 && nodes.ready >= nodes.wanted,
            Operation::Restore => true,
            _ => are_nodes_done,
        });
        self.advance_changes(are_nodes_done);
    }

    fn phase(&self) -> Phase {
        let serves = |member| self.observed.is_healthy(member, Component::ApiServer);
        match self.state.operation {
            Some(Operation::Create) => Phase::Creating,
            Some(Operation::Upgrade) => Phase::Upgrading,
            Some(Operation::Restore) => Phase::Restoring,
            Some(Operation::Delete) => Phase::Deleting,
            None if self.state.update.is_some() || self.state.rotation.is_some_and(|it| !it.is_paused) => {
                Phase::Upgrading
            }
            None if self.is_at_full_strength() && !self.has_space_alarm() => Phase::Ready,
            None if self.observed.etcd.is_some() && self.state.voters().any(serves) => Phase::Degraded,
            None => Phase::Unavailable,
        }
    }
}

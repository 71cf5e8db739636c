//! Whether the masters and the managed Kubernetes clusters keep their quorums without further machines.
//!
//! A drain or a maintenance window announces that a machine is about to go down, so it counts as down from then on.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use authorization::Rights;
use kubernetes_api::{LEADER, MemberStatus, Phase, Status};
use master_core::registry::{AgentRecord, Machine};
use master_core::{AgentId, Registry};
use proto::v1::MachineId;
use proto::v1::maintenance::Schedule;
use seams::Peek;
use seams::address::host;

use super::{Responses, assess, kubernetes};
use crate::actor::Context;
use crate::security::identities::{address_of, known_agents};
use crate::security::kubernetes::may_view;

/// What is about to happen.
#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    /// The machine of this agent goes down.
    Drain(&'a AgentId),
    /// These machines do.
    Maintenance(&'a [MachineId]),
    /// This schedule replaces the present one.
    Schedule(&'a Schedule),
    /// The agent leaves, and the master on its machine stays for now.
    AgentLeaves(&'a AgentId),
    /// The master with this node id stops being a member.
    MasterLeaves(u64),
}

/// A voter of the masters or of an etcd.
struct Voter {
    /// Only a master has one.
    node_id: Option<u64>,
    ip: String,
    /// The agent of a Kubernetes member, or all those on a master's machine.
    agents: Vec<AgentId>,
    hostnames: Vec<String>,
    is_healthy: bool,
    is_drained: bool,
}

impl Voter {
    fn is_on(&self, machine: &MachineId) -> bool {
        let has_name = |name: &String| name.eq_ignore_ascii_case(machine.hostname());
        (machine.ip().is_empty() || machine.ip() == self.ip)
            && (machine.hostname().is_empty() || self.hostnames.iter().any(has_name))
    }

    /// Why nobody can count on it now, with the remedy.
    fn absence(&self, machines: &[&Machine], now: i64) -> Option<String> {
        let mut own = machines.iter().filter(|it| self.is_on(&it.id()));
        let reason = if own.clone().any(|it| it.is_down) {
            "is down for maintenance until `mesoraft maintenance stop`"
        } else if self.is_drained {
            "is drained until `mesoraft agents reactivate`"
        } else if own.any(|it| Window::of(it).covers(now)) {
            "is in its maintenance window until `mesoraft maintenance cancel`"
        } else if !self.is_healthy {
            "is not healthy"
        } else {
            return None;
        };
        Some(format!("{}, which {reason}", self.ip))
    }
}

/// In nanoseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq)]
struct Window {
    start: i64,
    duration: Option<i64>,
}

impl Window {
    fn of(machine: &Machine) -> Window {
        Window {
            start: machine.start,
            duration: machine.duration,
        }
    }

    fn covers(self, time: i64) -> bool {
        self.start <= time && self.duration.is_none_or(|it| time < self.start.saturating_add(it))
    }
}

struct Group {
    name: String,
    voters: Vec<Voter>,
    /// It is meant to be on one machine, whose owner has accepted outages.
    is_single: bool,
    /// Its voters' health is not known.
    is_stale: bool,
}

impl Group {
    fn of_kubernetes(registry: &Registry, status: &Status, rights: &Rights) -> Group {
        let voter = |member: &MemberStatus| {
            let agent_id = AgentId::from(member.agent_id.as_str());
            let mut etcd = member.components.iter().filter(|it| it.name == "etcd");
            Voter {
                node_id: None,
                ip: member.ip.clone(),
                hostnames: vec![member.hostname.clone()],
                is_healthy: etcd.any(|it| it.healthy) && registry.agent(&agent_id).is_some(),
                is_drained: registry.drain(&agent_id).is_some(),
                agents: vec![agent_id],
            }
        };
        let voters = status.members.iter().filter(|it| it.role == "voter");
        Group {
            name: match may_view(rights, &status.roles) {
                true => format!("the Kubernetes cluster {}", status.name),
                false => "a Kubernetes cluster".to_owned(),
            },
            voters: voters.map(voter).collect(),
            is_single: status.wanted_members == 1,
            is_stale: registry.zookeeper().node(LEADER).is_none(),
        }
    }

    /// They count as healthy until they are asked.
    fn of_masters(context: &Context, registry: &Registry) -> Group {
        let voter = |(&node_id, address): (&u64, &String)| {
            let named = host(address);
            let ip: Option<Ipv4Addr> = context.service.members.ip_of(node_id).or(named.parse().ok());
            let agents = Vec::from_iter(known_agents(registry).filter(|it| ip.is_some() && address_of(it) == ip));
            let ip = ip.map_or_else(|| named.to_owned(), |it| it.to_string());
            let hostnames = agents.iter().map(|it: &&_| AgentRecord::hostname(it));
            // An agent that is drained for good says nothing about its machine.
            let is_drained = agents
                .iter()
                .any(|it| registry.drain(&it.id).is_some_and(|it| !it.mark_gone));
            Voter {
                node_id: Some(node_id),
                hostnames: hostnames.chain([named, &ip]).map(str::to_owned).collect(),
                agents: agents.iter().map(|it| it.id.clone()).collect(),
                is_healthy: true,
                is_drained,
                ip,
            }
        };
        let voters = Vec::from_iter(context.log.status().peek().voters.iter().map(voter));
        Group {
            name: "the masters".to_owned(),
            is_single: BTreeSet::from_iter(voters.iter().map(|it| &it.ip)).len() == 1,
            is_stale: false,
            voters,
        }
    }

    fn is_touched(&self, step: Step<'_>) -> bool {
        self.voters.iter().any(|voter| step.takes(voter))
    }

    /// `machines` is the present schedule.
    fn obstacle(&self, step: Step<'_>, machines: &[&Machine], now: i64) -> Option<String> {
        let is_removal = matches!(step, Step::MasterLeaves(_));
        if self.is_single && !is_removal {
            return None;
        }
        if let Step::Schedule(schedule) = step {
            return self.obstacle_to_schedule(schedule, machines, now);
        }
        let (taken, others): (Vec<_>, Vec<_>) = self.voters.iter().partition(|voter| step.takes(voter));
        if self.is_stale && !taken.is_empty() {
            return Some(format!(
                "this could cost the quorum of {}: a Kubernetes manager has to be active first",
                self.name
            ));
        }
        // Nothing is lost with a voter that is down already.
        if !taken.iter().any(|it| it.is_healthy) {
            return None;
        }
        let absences = Vec::from_iter(others.iter().filter_map(|it| it.absence(machines, now)));
        let total = if is_removal { others.len() } else { self.voters.len() };
        self.shortage(others.len() - absences.len(), total, &absences)
    }

    /// Looks at the start of each window, but only where the schedule has changed, so that any entry can be canceled.
    fn obstacle_to_schedule(&self, schedule: &Schedule, machines: &[&Machine], now: i64) -> Option<String> {
        let windows_of = |voter: &Voter| {
            let own = schedule.windows.iter();
            let own = own.filter(|it| it.machine_ids.iter().any(|id| voter.is_on(id)));
            Vec::from_iter(own.map(|it| Window {
                start: it.unavailability.start.nanoseconds,
                duration: it.unavailability.duration.map(|it| it.nanoseconds),
            }))
        };
        let is_new = |voter: &Voter, window: Window| {
            !machines
                .iter()
                .any(|it| voter.is_on(&it.id()) && Window::of(it) == window)
        };
        let planned = Vec::from_iter(self.voters.iter().map(|voter| (voter, windows_of(voter))));
        let down = Vec::from_iter(machines.iter().copied().filter(|it| it.is_down));
        let mut starts = planned.iter().flat_map(|it| &it.1).map(|it| it.start.max(now));
        starts.find_map(|time| {
            let (mut absences, mut left, mut loses_one) = (Vec::new(), 0, false);
            for (voter, windows) in &planned {
                match windows.iter().find(|it| it.covers(time)) {
                    Some(window) if is_new(voter, *window) => loses_one |= voter.is_healthy || time > now,
                    Some(_) => absences.push(format!("{}, which has a window at the same time", voter.ip)),
                    // By a later time, it may have returned. The start of the maintenance is checked again.
                    None => match voter.absence(&down, now).filter(|_| time == now) {
                        Some(absence) => absences.push(absence),
                        None => left += 1,
                    },
                }
            }
            self.shortage(left, planned.len(), &absences).filter(|_| loses_one)
        })
    }

    fn shortage(&self, left: usize, total: usize, absences: &[String]) -> Option<String> {
        let needed = total / 2 + 1;
        let remedy = match absences {
            [] => "take fewer machines at a time, or add a member".to_owned(),
            _ => format!("first wait for {}", absences.join(", or for ")),
        };
        (left < needed).then(|| {
            format!(
                "this would cost the quorum of {}, leaving {left} of {total} members where {needed} are needed: {remedy}",
                self.name
            )
        })
    }
}

impl Step<'_> {
    fn takes(self, voter: &Voter) -> bool {
        match self {
            Step::Drain(agent_id) => voter.agents.contains(agent_id),
            Step::Maintenance(machines) => machines.iter().any(|it| voter.is_on(it)),
            Step::Schedule(schedule) => {
                (schedule.windows.iter().flat_map(|it| &it.machine_ids)).any(|it| voter.is_on(it))
            }
            Step::AgentLeaves(agent_id) => voter.node_id.is_none() && voter.agents.contains(agent_id),
            Step::MasterLeaves(node_id) => voter.node_id == Some(node_id),
        }
    }
}

fn now(context: &Context) -> i64 {
    context.seams.clock.now_micros().cast_signed().saturating_mul(1000)
}

/// Why the step has to wait, in words for a caller with these rights. Only a confirmed leader knows.
pub(crate) async fn obstacle(context: &Context, rights: &Rights, step: Step<'_>) -> Option<String> {
    let published = context.published.load_full();
    let (registry, mut masters) = (&published.registry, Group::of_masters(context, &published.registry));
    if masters.is_touched(step) {
        let (responses, status) = (Responses::collect(context).await, context.log.status().peek().clone());
        let ready = assess(responses.leader(), &responses.members(&status)).ready;
        for voter in &mut masters.voters {
            voter.is_healthy = voter.node_id.is_some_and(|id| ready.contains(&id));
        }
    }
    let clusters = clusters(registry).map(|status| Group::of_kubernetes(registry, &status, rights));
    let machines = Vec::from_iter(registry.machines().map(|it| &**it));
    let groups = std::iter::once(masters).chain(clusters);
    let obstacles = Vec::from_iter(groups.filter_map(|it| it.obstacle(step, &machines, now(context))));
    (!obstacles.is_empty()).then(|| obstacles.join("; and "))
}

/// The framework and the tasks of each member on this agent that would hold up its drain to keep a quorum.
pub(crate) fn indispensable_tasks(context: &Context, agent_id: &AgentId) -> Vec<(String, String)> {
    let published = context.published.load_full();
    let (registry, mut tasks) = (&published.registry, Vec::new());
    let machines = Vec::from_iter(registry.machines().map(|it| &**it));
    for status in clusters(registry) {
        let group = Group::of_kubernetes(registry, &status, &Rights::default());
        if group.obstacle(Step::Drain(agent_id), &machines, now(context)).is_some()
            || status.phase == Phase::Unavailable
        {
            let members = status.members.iter().filter(|it| it.agent_id == agent_id.as_str());
            let ids = members
                .flat_map(|it| &it.components)
                .filter_map(|it| it.task_id.clone());
            tasks.extend(ids.map(|id| (status.control_plane_framework.clone(), id)));
        }
    }
    tasks
}

/// An unreadable status is a finding of its own.
fn clusters(registry: &Registry) -> impl Iterator<Item = Status> {
    let statuses = kubernetes::statuses(registry.zookeeper()).flatten();
    statuses.filter(|it| it.phase != Phase::Deleting)
}

#[cfg(test)]
mod tests {
    use proto::v1::{DurationInfo, TimeInfo, Unavailability, maintenance};

    use super::*;

    const NOW: i64 = 100;

    /// One voter for each letter: `h`ealthy, `d`rained but still running, or `x` for down.
    fn group(states: &str) -> Group {
        let voter = |(number, state): (u64, char)| Voter {
            node_id: Some(number),
            ip: format!("10.0.0.{number}"),
            agents: vec![number.to_string().as_str().into()],
            hostnames: vec![format!("host{number}")],
            is_healthy: state != 'x',
            is_drained: state == 'd',
        };
        Group {
            name: "them".to_owned(),
            voters: (1..).zip(states.chars()).map(voter).collect(),
            is_single: states.len() == 1,
            is_stale: false,
        }
    }

    fn machine(number: u64, start: i64, duration: Option<i64>) -> Machine {
        Machine {
            hostname: Some(format!("HOST{number}")),
            ip: None,
            window: 0,
            place: 0,
            start,
            duration,
            is_down: false,
        }
    }

    fn schedule(machines: &[Machine]) -> Schedule {
        let window = |it: &Machine| maintenance::Window {
            machine_ids: vec![it.id()],
            unavailability: Unavailability {
                start: TimeInfo { nanoseconds: it.start },
                duration: it.duration.map(|nanoseconds| DurationInfo { nanoseconds }),
            },
        };
        Schedule {
            windows: machines.iter().map(window).collect(),
        }
    }

    #[test]
    fn the_first_voter_may_go_only_if_a_majority_stays_or_nothing_is_lost() {
        let first = "1".into();
        for (states, may_drain, may_leave) in [
            ("h", true, false),
            ("hh", false, true),
            ("hhh", true, true),
            ("hhx", false, false),
            ("hhd", false, false),
            ("dhx", false, false),
            ("xhd", true, true),
            ("hhhhd", true, true),
            ("hhhxd", false, false),
        ] {
            let allows = |step| group(states).obstacle(step, &[], NOW).is_none();
            let found = (allows(Step::Drain(&first)), allows(Step::MasterLeaves(1)));
            assert_eq!(found, (may_drain, may_leave), "{states}");
        }
        assert_eq!(
            group("hhd").obstacle(Step::Drain(&first), &[], NOW).unwrap(),
            "this would cost the quorum of them, leaving 1 of 3 members where 2 are needed: first wait for 10.0.0.3, which is \
             drained until `mesoraft agents reactivate`"
        );
    }

    #[test]
    fn a_window_counts_while_it_lasts() {
        let first = [machine(1, 0, None).id()];
        for (start, duration, is_allowed) in [(NOW, None, false), (NOW + 1, None, true), (0, Some(NOW), true)] {
            let obstacle = group("hhh").obstacle(Step::Maintenance(&first), &[&machine(2, start, duration)], NOW);
            assert_eq!(obstacle.is_none(), is_allowed, "{start} {duration:?}");
        }
    }

    #[test]
    fn new_windows_must_not_overlap_but_old_ones_can_be_canceled() {
        let allows = |states, old: &[Machine], new: &[Machine]| {
            let obstacle = group(states).obstacle(Step::Schedule(&schedule(new)), &Vec::from_iter(old), NOW);
            obstacle.is_none()
        };
        let all = [1, 2, 3].map(|number| machine(number, 200, Some(50)));
        assert!(allows("hhh", &[], &all[..1]));
        assert!(!allows("hhh", &[], &all[..2]));
        assert!(!allows("hhh", &all[..1], &[all[0].clone(), machine(2, 150, Some(51))]));
        assert!(allows("hhh", &all[..1], &[all[0].clone(), machine(2, 150, Some(50))]));
        assert!(allows("hhh", &all, &all[..2]));
        assert!(allows("hhx", &[], &all[..1]));
        assert!(!allows("hhx", &[], &[machine(1, NOW, None)]));
    }

    #[test]
    fn without_a_manager_only_machines_without_a_member_may_go() {
        let stale = Group {
            is_stale: true,
            ..group("hhh")
        };
        let allows = |agent: &str| stale.obstacle(Step::Drain(&agent.into()), &[], NOW).is_none();
        assert_eq!((allows("1"), allows("9")), (false, true));
    }
}

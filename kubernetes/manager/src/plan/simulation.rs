//! The planner against a model of agents, executors and etcd, under seeded faults. The model has none of etcd's own safety checks.

mod addresses;
mod changes;
mod recovery;
mod repairs;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use kubernetes_api::{NodeCounts, Phase, Spec, Version};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::observed::{Agent, Availability, Membership, Observed, Peer, Task};
use super::{Action, Plan, plan};
use crate::cluster::task::address_inputs;
use crate::component::protocol::Report;
use crate::peer_address::{PeerAddress, Routes};
use crate::sizing::Size;
use crate::state::{Component, Operation, Role, State};

const SETTLING_STEPS: usize = 500;

#[derive(Debug)]
struct Machine {
    agent: Agent,
    is_on: bool,
    is_listed: bool,
    /// The members whose data is on its volume.
    data: BTreeSet<u64>,
}

#[derive(Debug)]
struct Process {
    task: Task,
    revision: (Version, u64),
    /// Its member's size, and its flags.
    settings: (Size, Option<Vec<String>>),
    address: PeerAddress,
    address_inputs: Option<(u32, Routes)>,
    /// The role that it was configured with.
    role: Option<Role>,
    is_started: bool,
    is_stopping: bool,
}

#[derive(Debug)]
struct World {
    rng: StdRng,
    spec: Spec,
    state: State,
    now: u64,
    machines: BTreeMap<String, Machine>,
    gone: BTreeSet<String>,
    processes: Vec<Process>,
    peers: Vec<Peer>,
    is_forgotten: bool,
    /// The agent, or the flag, with which a component crashes.
    defects: BTreeSet<(String, Component)>,
    /// An API server is killed below this memory limit.
    api_needs_mb: u64,
}

impl World {
    fn new(seed: u64, members: usize, spares: usize) -> World {
        let mut spec = Spec::default();
        (spec.members, spec.certificate_seconds) = (members, 1_000_000);
        let mut world = World {
            rng: StdRng::seed_from_u64(seed),
            spec,
            state: State::new(Version::DEFAULT, 0),
            now: 0,
            machines: BTreeMap::new(),
            gone: BTreeSet::new(),
            processes: Vec::new(),
            peers: Vec::new(),
            is_forgotten: false,
            defects: BTreeSet::new(),
            api_needs_mb: 0,
        };
        (0..members + spares).for_each(|_| world.add_machine());
        world
    }

    fn add_machine(&mut self) {
        let number = self.machines.len() + self.gone.len();
        let agent = Agent {
            hostname: number.to_string(),
            ip: Ipv4Addr::from_bits(number as u32),
            domain: (String::new(), (number / 2).to_string()),
            availability: Availability::Active,
            is_selected: true,
            is_reserved: false,
            has_volume: false,
            reserved: Size::default(),
            volume_mb: 0,
            shortage: None,
            is_full: false,
        };
        self.machines.insert(
            number.to_string(),
            Machine {
                agent,
                is_on: true,
                is_listed: true,
                data: BTreeSet::new(),
            },
        );
    }

    fn machine(&mut self, id: &str) -> &mut Machine {
        self.machines.get_mut(id).unwrap()
    }

    fn running(&self, member: Option<u64>, component: Component) -> Option<&Process> {
        self.processes
            .iter()
            .find(|it| it.is_started && Some(it.task.member) == member && it.task.component == component)
    }

    fn is_majority(&self, counts: impl Fn(&Peer) -> bool) -> bool {
        let voters = self.peers.iter().filter(|peer| !peer.is_learner);
        voters.clone().filter(|peer| counts(peer)).count() > voters.count() / 2
    }

    /// Whether the quorum outlasts the shutdowns that are under way.
    fn keeps_quorum(&self) -> bool {
        self.is_majority(|peer| {
            self.has_leader(peer)
                && self
                    .running(peer.member, Component::Etcd)
                    .is_some_and(|it| !it.is_stopping)
        })
    }

    fn settings(&self, member: u64, component: Component) -> (Size, Option<Vec<String>>) {
        let member = self.state.members.iter().find(|it| it.id == member);
        (
            member.map_or(Size::of(&self.spec), |it| it.size),
            self.spec.flags.get(component.name()).cloned(),
        )
    }

    fn is_starved(&self, Process { task, settings, .. }: &Process) -> bool {
        task.component == Component::ApiServer
            && settings.0.memory_mb * u64::from(task.limit_factor) < self.api_needs_mb
    }

    fn crashes(&self, process: &Process) -> bool {
        let mut causes = process.settings.1.iter().flatten().chain([&process.task.agent]);
        process.address.ip != self.machines[&process.task.agent].agent.ip
            || self.is_starved(process)
            || causes.any(|it| self.defects.contains(&(it.clone(), process.task.component)))
    }

    fn observe(&self) -> Observed {
        let runs = |member| self.running(member, Component::Etcd).is_some();
        let has_quorum = self.peers.iter().any(|peer| self.has_leader(peer));
        let is_found = self.state.active().any(|member| {
            self.peers
                .iter()
                .any(|peer| peer.member == Some(member.id) && !peer.is_learner && self.responds(peer))
        });
        let task = |process: &Process| {
            let Process {
                task,
                revision,
                role,
                is_started,
                ..
            } = process;
            let is_crashing = role.is_some() && self.crashes(process);
            let machine = &self.machines[&task.agent];
            // etcd panics if its log is shorter than the leader remembers.
            let joins_twice = *role == Some(Role::Joining)
                && !machine.data.contains(&task.member)
                && self.peers.iter().any(|peer| peer.member == Some(task.member));
            let report = Report {
                crashes: if joins_twice {
                    super::CRASHES_MAX
                } else {
                    3 * u32::from(is_crashing)
                },
                problem: is_crashing.then(|| "it exited".to_owned()),
                is_starved: is_crashing && self.is_starved(process),
                is_configured: role.is_some(),
                is_healthy: *is_started && has_quorum && runs(Some(task.member)),
                has_lost_data: *role == Some(Role::Voter) && !machine.data.contains(&task.member),
                ..Report::default()
            };
            machine.is_listed.then(|| Task {
                is_current: *revision == (self.state.version, self.state.issued_at)
                    && process.settings == self.settings(task.member, task.component)
                    && process.address_inputs == address_inputs(&self.state, task.member, task.component),
                report: machine.is_on.then_some(report),
                ..task.clone()
            })
        };
        let listed = self.machines.iter().filter(|(_, machine)| machine.is_listed);
        let peers = self.peers.iter().map(|peer| Peer {
            ip: self.state.locate(peer.listed),
            is_healthy: self.responds(peer),
            ..*peer
        });
        let nodes = NodeCounts {
            wanted: 1,
            ready: 1,
            current: ((self.state.node_version, self.state.node_generation)
                == (self.state.version, self.state.generation))
                .into(),
        };
        Observed {
            now: self.now,
            agents: listed
                .map(|(id, machine)| (id.clone(), machine.agent.clone()))
                .collect(),
            gone: self.gone.clone(),
            tasks: self.processes.iter().filter_map(task).collect(),
            etcd: (has_quorum && is_found).then(|| Membership(peers.collect())),
            is_provisioned: true,
            nodes,
            awaited_nodes: nodes,
            are_objects_rotated: true,
            ..Observed::default()
        }
    }

    fn change_reservation(&mut self, action: &Action) {
        match action {
            Action::Reserve(id) => {
                let (wanted, agent) = (Size::of(&self.spec), &mut self.machine(id).agent);
                if !agent.has_volume && agent.is_reserved {
                    (agent.has_volume, agent.volume_mb) = (true, wanted.disk_mb);
                }
                agent.is_reserved = true;
                agent.reserved = Size {
                    millicpus: wanted.millicpus,
                    memory_mb: wanted.memory_mb.max(agent.reserved.memory_mb),
                    disk_mb: wanted.disk_mb.max(agent.reserved.disk_mb),
                };
            }
            Action::Trim(id) => {
                let (wanted, mut here) = (
                    Size::of(&self.spec),
                    self.processes.iter().filter(|it| it.task.agent == *id),
                );
                assert!(
                    here.all(|it| wanted.covers(it.settings.0)),
                    "a running task loses its resources"
                );
                let agent = &mut self.machine(id).agent;
                agent.reserved = Size {
                    disk_mb: wanted.disk_mb.max(agent.volume_mb),
                    ..wanted
                };
            }
            Action::ResizeVolume(member) => {
                let agent = &mut self.machine(&member.agent).agent;
                if agent.reserved.covers(member.size) {
                    agent.volume_mb = member.size.disk_mb;
                }
            }
            Action::Release(id) => {
                let machine = self.machine(id);
                machine.agent.is_reserved = std::mem::take(&mut machine.agent.has_volume);
                if !machine.agent.is_reserved {
                    machine.agent.reserved = Size::default();
                }
                let data = std::mem::take(&mut machine.data);
                let is_unused = self
                    .peers
                    .iter()
                    .all(|peer| peer.member.is_none_or(|id| !data.contains(&id)));
                assert!((is_unused && self.state.seed.is_some()) || self.state.operation == Some(Operation::Delete));
            }
            _ => unreachable!(),
        }
    }

    fn perform(&mut self, action: &Action) {
        match action {
            Action::Reserve(_) | Action::Trim(_) | Action::ResizeVolume(_) | Action::Release(_) => {
                self.change_reservation(action)
            }
            // Mesos would not offer enough.
            Action::Launch(member, _) if !self.machines[&member.agent].agent.reserved.covers(member.size) => {}
            Action::Launch(member, component) => {
                assert!(
                    !self
                        .processes
                        .iter()
                        .any(|it| (&it.task.agent, it.task.component) == (&member.agent, *component))
                );
                let api = self
                    .running(Some(member.id), Component::ApiServer)
                    .filter(|_| *component > Component::ApiServer);
                assert!(
                    api.is_none_or(|api| api.revision.0 >= self.state.version),
                    "a client is newer than its API server"
                );
                let (id, agent) = (self.rng.random::<u32>().to_string(), member.agent.clone());
                self.processes.push(Process {
                    task: Task {
                        id,
                        agent,
                        member: member.id,
                        component: *component,
                        limit_factor: member.limit_factor(*component),
                        is_current: true,
                        report: None,
                        is_silent: false,
                    },
                    revision: (self.state.version, self.state.issued_at),
                    settings: self.settings(member.id, *component),
                    address: member.peer_address(),
                    address_inputs: address_inputs(&self.state, member.id, *component),
                    role: None,
                    is_started: false,
                    is_stopping: false,
                });
            }
            Action::Configure(member, component) => {
                let role = if member.has_started(self.observe().etcd.as_ref()) {
                    Role::Voter
                } else {
                    member.role
                };
                let is_meant = |it: &&mut Process| (it.task.member, it.task.component) == (member.id, *component);
                self.processes.iter_mut().find(is_meant).unwrap().role = Some(role);
            }
            Action::Stop { task, .. } => {
                self.processes
                    .iter_mut()
                    .find(|it| it.task.id == *task)
                    .unwrap()
                    .is_stopping = true;
            }
            Action::Hold { .. } => {}
            Action::UpdatePeer(id, address) => self.update_peer(*id, *address),
            Action::AddLearner(address) => {
                assert!(self.peers.iter().all(|peer| peer.listed != *address));
                self.peers.push(Peer {
                    id: self.rng.random(),
                    member: None,
                    ip: address.ip,
                    listed: *address,
                    is_learner: true,
                    is_healthy: false,
                    database: None,
                });
            }
            Action::Promote(id) => self.peers.iter_mut().find(|peer| peer.id == *id).unwrap().is_learner = false,
            Action::Remove(id) => {
                self.processes.iter_mut().for_each(|it| {
                    it.is_started &= self
                        .peers
                        .iter()
                        .all(|peer| peer.id != *id || peer.member != Some(it.task.member));
                });
                self.peers.retain(|peer| peer.id != *id);
            }
            Action::TearDownNodes | Action::Compact(_) | Action::Defragment(_) | Action::ClearSpaceAlarm => {}
            Action::Inspect(id) => {
                let inspector = crate::cluster::task::inspector(id, &self.machines[id].agent);
                self.perform(&Action::Launch(inspector, Component::Etcd));
            }
            Action::Fetch { .. } | Action::Store { .. } => {}
            Action::Forget => self.is_forgotten = true,
        }
    }

    /// Programs take a random time to start and to stop.
    fn run_processes(&mut self) {
        self.processes
            .retain(|it| !it.is_stopping || !self.machines[&it.task.agent].is_on || self.rng.random_bool(0.5));
        let crashing: Vec<bool> = self.processes.iter().map(|it| self.crashes(it)).collect();
        for (process, is_crashing) in self.processes.iter_mut().zip(crashing) {
            process.is_started &= !is_crashing;
            let (machine, id) = (self.machines.get_mut(&process.task.agent).unwrap(), process.task.member);
            if process.is_started
                || is_crashing
                || process.role.is_none()
                || !machine.is_on
                || self.rng.random_bool(0.3)
            {
                continue;
            }
            let (ip, is_active) = (machine.agent.ip, self.state.active().any(|member| member.id == id));
            if process.role == Some(Role::Seed) && is_active && !machine.data.contains(&id) {
                assert!(self.state.seed.is_none(), "a second etcd cluster starts");
                assert!(
                    !self.state.is_rebuilding || !machine.data.is_empty(),
                    "a rebuild starts without data"
                );
                self.peers = vec![Peer {
                    id,
                    member: None,
                    ip,
                    listed: process.address,
                    is_learner: false,
                    is_healthy: false,
                    database: None,
                }];
            }
            let peer = self
                .peers
                .iter_mut()
                .find(|peer| peer.listed == process.address && peer.member.is_none());
            if let Some(peer) = peer.filter(|_| process.role != Some(Role::Voter) && is_active) {
                peer.member = Some(id);
                machine.data.insert(id);
            }
            if machine.data.contains(&id) && self.peers.iter().any(|peer| peer.member == Some(id)) {
                (process.is_started, process.role) = (true, Some(Role::Voter));
            }
        }
    }

    /// `loss` is the chance that the manager crashes before it stores the plan, and that an action is lost.
    fn step(&mut self, loss: f64) -> Plan {
        self.now += 1;
        self.run_processes();
        let plan = plan(&self.spec, &self.state, &self.observe());
        assert!(
            plan.phase == Phase::Ready
                || !plan.waits.is_empty()
                || !plan.actions.is_empty()
                || plan.state != self.state,
            "stuck without a reason: {self:?}"
        );
        if self.rng.random_bool(loss) {
            return plan;
        }
        self.state = plan.state.clone();
        self.spec = plan.restored.as_ref().unwrap_or(&self.spec).clone();
        let is_abandoned = self.state.seed.is_none() || self.state.operation == Some(Operation::Delete);
        let is_protected = self.keeps_quorum() && !is_abandoned && (self.spec.members, self.peers.len()) != (1, 1);
        for action in &plan.actions {
            if !self.rng.random_bool(loss) {
                self.perform(action);
            }
        }
        assert!(
            !is_protected || self.keeps_quorum(),
            "{:?} cost the quorum: {self:?}",
            plan.actions
        );
        plan
    }

    fn crash(&mut self, id: &str) {
        self.processes
            .iter_mut()
            .for_each(|process| process.is_started &= process.task.agent != id);
    }

    fn repair(&mut self, id: &str) {
        let machine = self.machine(id);
        (machine.is_listed, machine.agent.availability) = (true, Availability::Active);
        if !std::mem::replace(&mut machine.is_on, true) {
            self.processes.retain(|process| process.task.agent != id);
        }
    }

    fn inject_fault(&mut self, kinds: std::ops::Range<i32>) {
        let id = &self
            .machines
            .keys()
            .nth(self.rng.random_range(0..self.machines.len()))
            .unwrap()
            .clone();
        match self.rng.random_range(kinds) {
            0..3 => {
                let is_listed = self.rng.random();
                let machine = self.machine(id);
                (machine.is_on, machine.is_listed, machine.agent.availability) =
                    (false, is_listed, Availability::Disconnected);
                self.crash(id);
            }
            3..6 => self.machine(id).agent.availability = Availability::Draining,
            6 => self.crash(id),
            7 => self
                .processes
                .retain(|process| process.task.agent != *id || self.rng.random()),
            8 if self.state.seed.is_some() => {
                self.machine(id).data.clear();
                self.crash(id);
            }
            9 => {
                self.machines.remove(id);
                self.gone.insert(id.clone());
                self.processes.retain(|process| process.task.agent != *id);
                self.add_machine();
            }
            10 if self.state.stopping.is_none() => self.now += self.spec.certificate_seconds / 2,
            11 if self.state.operation.is_none() => {
                self.state.operation = Some(Operation::Upgrade);
                self.state.version.minor += 1;
            }
            12 if self.rng.random_bool(0.3) => self.state.begin_restore(self.state.version),
            13 => {
                let (memory, disk) = (self.rng.random_range(2..5) * 1024, self.rng.random_range(2..5) * 1024);
                self.update(|spec| (spec.member_memory_mb, spec.member_disk_mb) = (memory, disk));
            }
            14 if self.rng.random_bool(0.3) => {
                let members = [1, 3, 5][self.rng.random_range(0..3)];
                (self.machines.len()..members).for_each(|_| self.add_machine());
                self.update(|spec| spec.members = members);
            }
            20 => self.change_some_addresses(),
            _ => self.repair(id),
        }
    }

    fn update(&mut self, change: impl FnOnce(&mut Spec)) {
        let (mut spec, observed) = (self.spec.clone(), self.observe());
        change(&mut spec);
        crate::update::begin(&mut self.state, &self.spec, &spec, &observed);
        self.spec = spec;
    }

    /// Steps until a plan changes nothing and every program has had time to start.
    fn settle(&mut self) -> Plan {
        let mut quiet = 0;
        for _ in 0..SETTLING_STEPS {
            let plan = self.step(0.0);
            quiet = if plan.actions.iter().all(|it| matches!(it, Action::Hold { .. })) && plan.state.stopping.is_none()
            {
                quiet + 1
            } else {
                0
            };
            if quiet == 15 || self.is_forgotten {
                return plan;
            }
        }
        panic!("no end: {:?} {self:?}", self.step(0.0));
    }

    fn voters(&self) -> Vec<&str> {
        self.state.voters().map(|member| member.agent.as_str()).collect()
    }

    fn reservations(&self) -> usize {
        self.machines
            .values()
            .filter(|machine| machine.agent.is_reserved)
            .count()
    }
}

//! The machines of a storage seed, what can be done to them, and the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use replicated_log::{Admin, MemoryStore, ReplicaConfig, StateMachine, Timers};

use super::member::{Clients, Locked, Member, Process};
use super::{COUNTERS, Outcome, Stop};
use crate::cluster::{RAFT_PORT, millis};
use crate::coverage::Counters;
use crate::jobs::{Jobs, jobs};
use crate::network::{HostId, Net, seams};
use crate::random::Random;
use crate::run::Request;
use crate::time::set_step;
use crate::trace::Trace;

const LOST_WRITE: &str = "no-acknowledged-write-is-lost";
const FULL_STRENGTH: &str = "full-strength-returns";
/// Time for anything that must happen, in milliseconds.
const LIMIT: u64 = 30_000;
const TICK: Duration = millis(5);
/// Most seeds use these, because probes at the default rate take most of a seed's time.
const TIMERS: Timers = Timers {
    heartbeat: millis(100),
    election_min: millis(150),
    election_max: millis(300),
};
const REPLACE_VOTER_AFTER: Duration = millis(5_000);

pub(super) struct World<'a> {
    sim: turmoil::Sim<'a>,
    net: Net,
    trace: Trace,
    pub(super) counters: Counters,
    pub(super) random: Random,
    /// By host; the node id is one more. The first `voters` of them bootstrap the cluster.
    pub(super) members: Vec<Rc<Member>>,
    pub(super) voters: usize,
    pub(super) clients: Locked<Clients>,
    pub(super) admin: Admin,
    pub(super) jobs: Jobs,
    /// Hosts whose process may fail.
    pub(super) victims: BTreeSet<HostId>,
    cuts: Vec<(HostId, HostId)>,
    /// By term.
    leaders: BTreeMap<u64, HostId>,
}

fn name(host: HostId) -> String {
    format!("m{}", node_id(host))
}

pub(super) fn node_id(host: HostId) -> u64 {
    host as u64 + 1
}

impl World<'_> {
    /// With spares, the members after the voters are a learner and two spares. Zones alternate.
    pub(super) fn new(request: &Request, has_spares: bool, mut random: Random, trace: Trace) -> Self {
        let mut sim = turmoil::Builder::new()
            .rng_seed(random.next())
            .simulation_duration(Duration::MAX)
            .tick_duration(TICK)
            .max_message_latency(millis(random.between(1, 10)))
            .tcp_capacity(4_096)
            .enable_random_order()
            .build();
        let voters = request.masters.unwrap_or(if random.percent(15) { 5 } else { 3 }).max(3);
        let count = voters + if has_spares { 3 } else { usize::from(random.percent(30)) };
        let ips = Vec::from_iter((0..=count).map(|host| sim.lookup(name(host))));
        let address = |host: HostId| SocketAddr::new(ips[host], RAFT_PORT);
        let (counters, clients) = (Counters::default(), Locked::default());
        let net = Net::new(ips.clone(), counters.clone(), trace.clone());
        let host_seams = |host| seams(&net, host, &Arc::default(), Random::of(request.seed, &name(host)));
        let timers = if random.percent(3) { Timers::default() } else { TIMERS };
        let (snapshot_every, entries_kept) = (*random.one_of(&[8, 20, 1_000]), *random.one_of(&[0, 10]));
        let mut members = Vec::new();
        for host in 0..count {
            let disk = MemoryStore::with_seed(random.next());
            disk.set_latency(Duration::ZERO..=millis(*random.one_of(&[1, 5, 20])));
            let mut config = ReplicaConfig::new(node_id(host), "storage", address(host));
            (config.memory_store, config.timers) = (Some(disk.clone()), timers);
            (config.snapshot_every, config.entries_kept) = (snapshot_every, entries_kept);
            let founders = (0..voters).map(|host| (node_id(host), address(host).to_string()));
            match host < voters {
                true => config.initial_members = founders.collect(),
                false => config.join = founders.map(|(_, address)| address).collect(),
            }
            (config.is_learner, config.is_spare) = (host == voters, host > voters);
            (config.zone, config.replace_voter_after) = ((host % 2).to_string(), REPLACE_VOTER_AFTER);
            let (seams, clients, process) = (host_seams(host), clients.clone(), Some(Process::default()).into());
            let member = Rc::new(Member {
                config,
                seams,
                disk,
                clients,
                process,
            });
            members.push(Rc::clone(&member));
            sim.host(name(host), move || Rc::clone(&member).software());
        }
        let (jobs, worker) = jobs();
        sim.host(name(count), move || worker.clone().run());
        let admin = Admin::new(
            (0..count).map(|host| address(host).to_string()).collect(),
            host_seams(count),
        );
        let (victims, cuts, leaders) = Default::default();
        World {
            sim,
            net,
            trace,
            counters,
            random,
            members,
            voters,
            clients,
            admin,
            jobs,
            victims,
            cuts,
            leaders,
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.sim.elapsed().as_micros() as u64
    }

    pub(super) fn count(&self, event: &str) {
        self.counters.add(&format!("{COUNTERS}{event}"), 1);
    }

    pub(super) fn note(&self, host: HostId, what: &str) {
        tracing::info!(node_id = node_id(host), "fault: {what}");
        self.trace
            .text(self.now(), "fault", &format_args!("{} {what}", name(host)));
    }

    pub(super) fn hosts(&self) -> Vec<HostId> {
        (0..self.members.len()).collect()
    }

    /// Of the latest term, if it still leads.
    pub(super) fn leader(&self) -> Option<HostId> {
        let leader = *self.leaders.values().next_back()?;
        self.members[leader].status(|it| it.is_leader())?.then_some(leader)
    }

    pub(super) fn kill(&mut self, host: HostId) {
        if self.members[host].process.take().is_some() {
            self.note(host, "killed");
            self.net.refuse(host, true);
            self.sim.crash(name(host));
        }
    }

    pub(super) fn start(&mut self, host: HostId) {
        if self.members[host].process.borrow().is_none() {
            self.note(host, "started");
            self.members[host].process.replace(Some(Process::default()));
            self.net.refuse(host, false);
            self.sim.bounce(name(host));
        }
    }

    /// Replaces the partition by one between these two groups.
    pub(super) fn partition(&mut self, left: &[HostId], right: &[HostId]) {
        tracing::info!(?left, ?right, "fault: partition of hosts");
        self.cuts.drain(..).for_each(|(from, to)| self.net.open(from, to));
        for one in left {
            self.cuts
                .extend(right.iter().flat_map(|other| [(*one, *other), (*other, *one)]));
        }
        self.cuts.iter().for_each(|(from, to)| self.net.close(*from, *to));
    }

    pub(super) fn isolate(&mut self, hosts: &[HostId]) {
        self.partition(
            hosts,
            &Vec::from_iter(self.hosts().into_iter().filter(|host| !hosts.contains(host))),
        );
    }

    fn step(&mut self) -> Outcome {
        set_step(self.now());
        self.net.tick(self.now());
        self.sim
            .step()
            .map_err(|error| anyhow::anyhow!("a host of the simulation failed: {error}"))?;
        (0..self.members.len()).try_for_each(|host| self.watch(host))
    }

    /// Checks what must always hold, and restarts a process that has ended.
    fn watch(&mut self, host: HostId) -> Outcome {
        let member = &self.members[host];
        if let Some((true, term, voters)) = member.status(|it| (it.is_leader(), it.term, it.voters.len())) {
            let first = *self.leaders.entry(term).or_insert(host);
            if first != host {
                return Err(Stop::Violated(
                    "one-leader-per-term",
                    format!("{} and {} lead in term {term}", name(first), name(host)),
                ));
            }
            if voters < self.voters {
                return Err(Stop::Violated(FULL_STRENGTH, format!("only {voters} voters are left")));
            }
        }
        let Some(failure) = member.process.borrow().as_ref().and_then(|it| it.failure.clone()) else {
            return Ok(());
        };
        let what = format!("{} failed: {failure}", name(host));
        if failure.contains("lost committed writes") {
            return Err(Stop::Violated(LOST_WRITE, what));
        }
        if !self.victims.contains(&host) {
            return Err(Stop::Violated("master-lives", what));
        }
        self.note(host, &failure);
        self.kill(host);
        self.start(host);
        Ok(())
    }

    /// Runs until `is_done`, at most for so many milliseconds. Returns whether it is.
    pub(super) fn run_until(&mut self, limit: u64, mut is_done: impl FnMut(&Self) -> bool) -> Outcome<bool> {
        let end = self.now() + limit * 1_000;
        while !is_done(self) {
            if self.now() >= end {
                return Ok(false);
            }
            self.step()?;
        }
        Ok(true)
    }

    /// Runs for a random number of milliseconds.
    pub(super) fn run_for(&mut self, least: u64, most: u64) -> Outcome {
        let time = self.random.between(least, most);
        self.run_until(time, |_| false).map(drop)
    }

    pub(super) fn expect(&mut self, what: &str, is_done: impl FnMut(&Self) -> bool) -> Outcome {
        if self.run_until(LIMIT, is_done)? {
            return Ok(());
        }
        let state = |it: &Rc<Member>| {
            it.status(|it| format!("{:?} in term {} at {:?}", it.role, it.term, it.last_log))
                .or(it.repair().progress())
        };
        let states = Vec::from_iter(self.members.iter().map(state));
        Err(Stop::Violated(
            FULL_STRENGTH,
            format!("timeout until {what}: {states:?}"),
        ))
    }

    /// Runs until so many more writes are acknowledged. Returns the leader.
    pub(super) fn write(&mut self, count: u64) -> Outcome<HostId> {
        let written = |world: &Self| world.clients.lock().acknowledged.len() as u64;
        let goal = written(self) + count;
        self.clients.lock().are_paused = false;
        self.expect("writes succeed", |world| {
            written(world) >= goal && world.leader().is_some()
        })?;
        Ok(self.leader().unwrap_or_default())
    }

    /// Pauses the writes, and runs until the leader's members, except some, have applied its whole log.
    pub(super) fn converge(&mut self, except: &[HostId]) -> Outcome<Vec<HostId>> {
        self.clients.lock().are_paused = true;
        let mut hosts = Vec::new();
        self.expect("all members have caught up", |world| {
            let Some(leader) = world.leader().and_then(|host| world.members[host].status(Clone::clone)) else {
                return false;
            };
            hosts = world.hosts();
            hosts.retain(|host| !except.contains(host) && !leader.removed.contains(&node_id(*host)));
            let goal = leader.last_log.map(|index| (leader.term, index));
            hosts
                .iter()
                .all(|host| world.members[*host].status(|it| it.applied.map(|at| (at.term, at.index))) == Some(goal))
        })?;
        Ok(hosts)
    }

    pub(super) fn begin(&mut self) -> Outcome {
        self.converge(&[])?;
        let count = self.random.between(3, 25);
        self.write(count).map(drop)
    }

    /// Ends all faults. Every member must then take part, and have every acknowledged write.
    pub(super) fn end(&mut self) -> Outcome {
        self.isolate(&[]);
        self.hosts().into_iter().for_each(|host| self.start(host));
        self.write(2)?;
        let hosts = self.converge(&[])?;
        for host in &hosts {
            let ids = self.members[*host].ids().view();
            if let Some(lost) = self.clients.lock().acknowledged.iter().find(|id| !ids.contains(id)) {
                return Err(Stop::Violated(
                    LOST_WRITE,
                    format!("{} lacks command {lost}", name(*host)),
                ));
            }
            if ids != self.members[hosts[0]].ids().view() {
                return Err(Stop::Violated(
                    "same-state",
                    format!("{} differs from {}", name(*host), name(hosts[0])),
                ));
            }
            if self.was_repaired(*host) {
                self.count("repaired");
            }
        }
        Ok(())
    }

    pub(super) fn was_repaired(&self, host: HostId) -> bool {
        self.members[host]
            .disk
            .files()
            .iter()
            .any(|path| path.starts_with("damaged"))
    }

    /// Lifts the limit on repairs, as an operator does.
    pub(super) fn forget_repairs(&self, host: HostId) {
        self.members[host].disk.remove_file("damaged".as_ref());
    }
}

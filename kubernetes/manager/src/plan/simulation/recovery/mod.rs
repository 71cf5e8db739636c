//! The model with whole records, their copies on the volumes, and the keys that each member's data needs.

mod sequences;

use std::rc::Rc;

use super::*;
use crate::component::protocol::VolumeReport;
use crate::pki::Secrets;
use crate::plan::decide;
use crate::programs::Release;
use crate::record::Record;
use crate::state::{Member, Provenance, Stage};

/// The member whose data is on a volume that no record knows.
const STRANGER: u64 = 1 << 40;

/// The check that has failed.
type Outcome<T = ()> = Result<T, &'static str>;
/// The names of the keys that have encrypted some Secret.
type Needs = BTreeSet<String>;

/// Each is injected around [`decide`].
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    /// As in 0.4.0.
    TrustsRestoredRecord,
    NeverAdopts,
    DropsRestoredKeys,
    ReleasesUnknownVolumes,
    AwaitsFullAgent,
    /// As in 0.5.0.
    AcceptsAnyFlag,
    DropsRoutes,
}

struct Site {
    world: World,
    bug: Option<Bug>,
    /// In the masters' store.
    record: Option<Record>,
    masters_restored_at: Option<u64>,
    /// By agent.
    copies: BTreeMap<String, Rc<Record>>,
    fetched: Option<Rc<Record>>,
    /// What a deposed manager may still send.
    delayed: Vec<(String, Rc<Record>)>,
    /// Those that each API server's task was launched with. The first encrypts.
    keys: BTreeMap<String, Vec<String>>,
    /// Of the current etcd, and of each member's data.
    live: Needs,
    data: BTreeMap<u64, Needs>,
    /// The last seed that has started an etcd.
    seed: Option<u64>,
    backups: Vec<(Record, Needs)>,
    /// The highest that has run since the last restore.
    version: Version,
    plan: Option<Plan>,
}

fn release(version: Version) -> Release {
    Release {
        version,
        files: [].into(),
        sources: [].into(),
    }
}

/// Those of an API server, whose operator may have given it another file.
fn effective_keys(record: &Record) -> Vec<String> {
    let file = crate::overrides::values(&record.spec, "kube-apiserver", "encryption-provider-config").pop();
    file.map_or_else(|| key_names(record), |it| vec![it.to_owned()])
}

fn key_names(record: &Record) -> Vec<String> {
    record.encryption_keys().into_iter().map(|(name, _)| name).collect()
}

fn check(is_true: bool, otherwise: &'static str) -> Outcome {
    is_true.then_some(()).ok_or(otherwise)
}

impl Site {
    fn new(seed: u64, members: usize, spares: usize, bug: Option<Bug>) -> Site {
        let world = World::new(seed, members, spares);
        let mut record = Record::new(
            "",
            world.spec.clone(),
            Secrets::generate().unwrap(),
            release(Version::DEFAULT),
        );
        record.state = world.state.clone();
        Site {
            world,
            bug,
            record: Some(record),
            masters_restored_at: None,
            copies: BTreeMap::new(),
            fetched: None,
            delayed: Vec::new(),
            keys: BTreeMap::new(),
            live: Needs::new(),
            data: BTreeMap::new(),
            seed: None,
            backups: Vec::new(),
            version: Version::DEFAULT,
            plan: None,
        }
    }

    fn save(&mut self, record: Record) {
        (self.world.spec, self.world.state) = (record.spec.clone(), record.state.clone());
        self.record = Some(record);
    }

    fn observe(&self, record: &Record) -> Observed {
        let (mut observed, keys) = (self.world.observe(), effective_keys(record));
        for task in &mut observed.tasks {
            task.is_current &= self.keys.get(&task.id).is_none_or(|it| *it == keys);
            let keeps_copy = task.component == Component::Etcd && self.bug != Some(Bug::TrustsRestoredRecord);
            if let Some(report) = task.report.as_mut().filter(|_| keeps_copy) {
                report.volume = Some(VolumeReport {
                    generation: self.copies.get(&task.agent).map_or(0, |it| it.generation),
                    member: self.world.machines[&task.agent].data.last().copied(),
                    ..VolumeReport::default()
                });
            }
        }
        observed.nodes.wanted += observed.agents.values().filter(|it| it.is_full).count();
        if self.bug == Some(Bug::AwaitsFullAgent) {
            observed.awaited_nodes = observed.nodes;
        }
        let stage = record.state.rotation.map(|it| it.stage);
        observed.are_objects_rotated = stage != Some(Stage::Issue) || self.live.iter().all(|key| *key == keys[0]);
        observed
    }

    /// Each API server reads all Secrets and writes one, and etcd replicates them.
    fn use_secrets(&mut self, record: &Record) -> Outcome {
        let world = &self.world;
        if let Some(seed) = world
            .peers
            .iter()
            .find(|it| it.member == Some(it.id) && self.seed != it.member)
        {
            (self.seed, self.live) = (seed.member, self.data[&seed.id].clone());
        }
        let runs = |peer: &Peer| world.running(peer.member, Component::Etcd).is_some();
        if !world.is_majority(runs) {
            return Ok(());
        }
        for peer in world.peers.iter().filter(|it| runs(it)) {
            if let Some(server) = world.running(peer.member, Component::ApiServer) {
                let keys = &self.keys[&server.task.id];
                check(self.live.iter().all(|key| keys.contains(key)), "a Secret is unreadable")?;
                if record.is_committed()
                    && record
                        .state
                        .rotation
                        .is_some_and(|it| it.stage == Stage::Issue && it.is_rolled_out)
                {
                    self.live.clear();
                }
                self.live.insert(keys[0].clone());
            }
        }
        for peer in world.peers.iter().filter(|it| runs(it)) {
            self.data.insert(peer.member.unwrap(), self.live.clone());
        }
        Ok(())
    }

    fn configure(&mut self, record: &Record, member: &Member) -> Outcome {
        let on_volume = &self.world.machines[&member.agent].data;
        check(!on_volume.contains(&STRANGER), "an unknown volume is destroyed")?;
        if member.role == Role::Seed && !on_volume.contains(&member.id) {
            let needs = match &record.snapshot {
                _ if record.state.is_rebuilding => on_volume
                    .last()
                    .and_then(|id| self.data.get(id))
                    .cloned()
                    .unwrap_or_default(),
                Some(snapshot) => self.backups[snapshot.sha256.parse::<usize>().unwrap()].1.clone(),
                None => check(self.live.is_empty(), "the cluster starts empty again").map(|()| Needs::new())?,
            };
            self.data.insert(member.id, needs);
        }
        let previous = std::mem::replace(&mut self.version, record.state.version);
        let is_restored = self
            .backups
            .iter()
            .any(|(saved, _)| saved.state.version == self.version)
            && record.request == "restore";
        check(previous <= self.version || is_restored, "a version goes down")
    }

    fn store(&mut self, agent: &str, copy: Rc<Record>) {
        let is_newer = self.copies.get(agent).is_none_or(|it| it.generation < copy.generation);
        if is_newer
            && self
                .world
                .machines
                .get(agent)
                .is_some_and(|it| it.is_on && it.agent.has_volume)
        {
            self.copies.insert(agent.to_owned(), copy);
        }
    }

    fn perform(&mut self, record: &Rc<Record>, action: &Action) -> Outcome {
        match action {
            Action::Store { agent, .. } => {
                self.delayed.push((agent.clone(), Rc::clone(record)));
                self.store(agent, Rc::clone(record));
            }
            Action::Fetch { agent, .. } => self.fetched = self.copies.get(agent).cloned(),
            Action::Configure(member, _) => self.configure(record, member)?,
            Action::Release(agent) => {
                let data = &self.world.machines[agent].data;
                let is_needed = data.contains(&STRANGER)
                    || self
                        .world
                        .peers
                        .iter()
                        .any(|it| it.member.is_some_and(|id| data.contains(&id)));
                check(
                    !is_needed || record.state.operation == Some(Operation::Delete),
                    "an unknown volume is destroyed",
                )?;
                self.copies.remove(agent);
                self.delayed.retain(|(to, _)| to != agent);
            }
            Action::Forget => self.record = None,
            _ => {}
        }
        let launched = self.world.processes.len();
        self.world.perform(action);
        for process in self.world.processes[launched..]
            .iter()
            .filter(|it| it.task.component == Component::ApiServer)
        {
            self.keys.insert(process.task.id.clone(), effective_keys(record));
        }
        Ok(())
    }

    /// `loss` is as in [`World::step`].
    fn step(&mut self, loss: f64) -> Outcome {
        self.world.now += 1;
        let is_found = self
            .world
            .machines
            .values()
            .any(|it| it.is_listed && it.agent.has_volume);
        if self.record.is_none() && is_found && self.masters_restored_at.is_some() && !self.world.is_forgotten {
            self.save(Record::placeholder("", "", "").unwrap());
        }
        let Some(mut record) = self.record.clone() else {
            return Ok(());
        };
        self.world.run_processes();
        self.use_secrets(&record)?;
        match self.bug {
            Some(Bug::DropsRoutes) => record
                .state
                .members
                .iter_mut()
                .for_each(|it| it.has_new_address = false),
            Some(Bug::NeverAdopts) => self.fetched = None,
            Some(Bug::DropsRestoredKeys) => record.restored_keys.clear(),
            Some(Bug::ReleasesUnknownVolumes) => record
                .state
                .members
                .iter_mut()
                .for_each(|it| it.provenance = Provenance::Known),
            _ => {}
        }
        let fetched = self.fetched.take().map(|copy| Ok(Record::clone(&copy)));
        let (next, plan) = decide(&record, &self.observe(&record), fetched);
        if self.world.rng.random_bool(loss) {
            return Ok(());
        }
        self.save(next.clone());
        let next = Rc::new(next);
        for action in &plan.actions {
            if !self.world.rng.random_bool(loss) {
                self.perform(&next, action)?;
            }
        }
        self.plan = Some(plan);
        Ok(())
    }

    fn is_ready(&self) -> bool {
        let is_done = |plan: &Plan| plan.phase == Phase::Ready && plan.actions.is_empty() && plan.waits.is_empty();
        self.plan.as_ref().is_some_and(is_done) && self.record.as_ref().is_some_and(Record::is_committed)
    }

    /// Returns whether the cluster is ready.
    fn settle(&mut self) -> Outcome<bool> {
        let mut quiet = 0;
        for _ in 0..2 * SETTLING_STEPS {
            self.step(0.0)?;
            quiet = if self.plan.as_ref().is_some_and(|it| it.actions.is_empty()) {
                quiet + 1
            } else {
                0
            };
            if self.is_ready() || self.record.is_none() || quiet > 70 {
                break;
            }
        }
        Ok(self.is_ready())
    }

    fn restore_masters(&mut self, backup: Option<Record>) {
        (self.record, self.world.is_forgotten) = (None, false);
        self.world.now += 1;
        self.masters_restored_at = Some(self.world.now);
        if let Some(mut record) = backup {
            if self.bug != Some(Bug::TrustsRestoredRecord) {
                record.note_masters(self.masters_restored_at);
            }
            self.save(record);
        }
    }
}

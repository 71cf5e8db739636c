//! Operations and disasters: each operation with a masters' backup from each of its steps, and all in seeded orders.

use super::*;
use crate::Error;
use crate::component::protocol::Snapshot;
use crate::operations::survivor;
use crate::state::Rotation;
use crate::store::keys::Key;

const SEEDS: u64 = 40;
const EVENTS: usize = 14;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Command {
    Update,
    /// An update of a flag that the manager sets too.
    Override,
    Upgrade,
    Rotate,
    ReplaceMember,
    Rebuild,
    Backup,
    Restore,
    Delete,
}

impl Site {
    fn switch_off(&mut self, id: &str) {
        self.world.crash(id);
        let machine = self.world.machine(id);
        (machine.is_on, machine.is_listed) = (false, false);
    }

    fn ids(&self) -> Vec<String> {
        self.world.machines.keys().cloned().collect()
    }

    fn repair_all(&mut self) {
        self.ids().iter().for_each(|id| self.world.repair(id));
    }

    fn cut_power(&mut self) {
        self.ids().iter().for_each(|id| self.switch_off(id));
        self.repair_all();
    }

    /// As `operations.rs` does it. A rejected command changes nothing.
    fn command(&mut self, command: Command) -> Result<(), Error> {
        let inapplicable = || Error::rejected("not now");
        let stored = self
            .record
            .clone()
            .filter(|it| it.state.operation != Some(Operation::Delete));
        let stored = stored.ok_or_else(inapplicable)?;
        let (mut record, observed) = (stored.clone(), self.observe(&stored));
        let is_idle = record.state.operation.is_none() && record.state.update.is_none();
        if !matches!(command, Command::Rebuild | Command::Restore | Command::Delete) {
            record.check_verified()?;
        }
        match command {
            Command::Update => {
                record
                    .spec
                    .flags
                    .insert(Component::Scheduler.to_string(), vec![observed.now.to_string()]);
                crate::update::begin(&mut record.state, &stored.spec, &record.spec, &observed);
            }
            Command::Override => {
                let flags = [
                    "--encryption-provider-config=own",
                    "--encryption_provider_config=own",
                    "--max-requests-inflight=9",
                ];
                let flag = flags[self.world.rng.random_range(0..flags.len())];
                record
                    .spec
                    .flags
                    .insert(Component::ApiServer.to_string(), vec![flag.to_owned()]);
                if self.bug != Some(Bug::AcceptsAnyFlag) {
                    crate::overrides::check(&record.spec, Some(&stored)).map_err(Error::rejected)?;
                }
                crate::update::begin(&mut record.state, &stored.spec, &record.spec, &observed);
            }
            Command::Upgrade if record.state.operation.is_none() => {
                record.state.version.minor += 1;
                (record.state.operation, record.request) = (Some(Operation::Upgrade), "upgrade".to_owned());
                record.releases.push(release(record.state.version));
            }
            Command::Rotate if is_idle && record.state.rotation.is_none() => {
                let keys = serde_json::from_str(r#"{"secrets": true}"#).unwrap();
                record.next_secrets = Some(record.secrets.rotated(keys).unwrap());
                record.state.rotation = Some(Rotation::new(keys, false));
            }
            Command::ReplaceMember => {
                let machine = record
                    .state
                    .voters()
                    .find_map(|it| observed.agents.get_key_value(&it.agent));
                self.world
                    .machine(machine.ok_or_else(inapplicable)?.0)
                    .agent
                    .availability = Availability::Draining;
            }
            Command::Rebuild => {
                let has_data = |it: &&Member| {
                    self.world
                        .machines
                        .get(&it.agent)
                        .is_some_and(|at| at.is_on && at.data.contains(&it.id))
                };
                let chosen = stored.state.members.iter().rfind(has_data).ok_or_else(inapplicable)?;
                record.begin_rebuild(survivor(&stored.state, &observed, Some(&chosen.agent))?, &observed)?;
            }
            Command::Backup if observed.etcd.is_some() => self.backups.push((record.clone(), self.live.clone())),
            Command::Restore if !self.backups.is_empty() => {
                let index = self.world.rng.random_range(0..self.backups.len());
                record.begin_restore(&self.backups[index].0, &observed)?;
                record.snapshot = Some(Snapshot {
                    base_url: String::new(),
                    sha256: index.to_string(),
                    key: Key([0; 32]),
                });
                "restore".clone_into(&mut record.request);
            }
            Command::Delete => record.begin_delete(&observed),
            _ => return Err(inapplicable()),
        }
        self.save(record.succeeding(&stored));
        Ok(())
    }

    fn add_stranger(&mut self) {
        let id = (self.world.machines.len() + self.world.gone.len()).to_string();
        self.world.add_machine();
        (0..2).for_each(|_| self.world.change_reservation(&Action::Reserve(id.clone())));
        self.world.machine(&id).data.insert(STRANGER);
    }

    fn add_full_agent(&mut self) {
        let id = (self.world.machines.len() + self.world.gone.len()).to_string();
        self.world.add_machine();
        let agent = &mut self.world.machine(&id).agent;
        (agent.is_full, agent.shortage) = (true, Some("is full".to_owned()));
    }

    fn lose_majority(&mut self) {
        let voters = Vec::from_iter(self.world.state.voters().map(|it| it.agent.clone()));
        for id in self.ids().iter().filter(|id| voters.iter().skip(1).any(|it| it == *id)) {
            self.switch_off(id);
        }
    }

    /// The documented limit: members that a rebuild or restore has left behind must not return alone.
    fn restore_masters_as_documented(&mut self, backup: Option<Record>) -> Outcome {
        let lineage = |it: &Record| it.state.seed.or(it.state.quorum().first().map(|seed| seed.id));
        let lineages: BTreeSet<_> = self.copies.values().map(|it| lineage(it)).collect();
        self.restore_masters(backup);
        if lineages.len() > 1 {
            self.repair_all();
            (0..10).try_for_each(|_| self.step(0.0))?;
        }
        Ok(())
    }

    /// The cluster has to recover by itself, unless it was deleted, has never run, or has lost most of its data.
    fn finish(&mut self, is_deleted: bool) -> Outcome {
        self.repair_all();
        if !self.settle()? && !is_deleted {
            let has_data = |member: Option<u64>| {
                self.world
                    .machines
                    .values()
                    .any(|it| member.is_some_and(|id| it.data.contains(&id)))
            };
            let is_intact = self.world.is_majority(|peer| has_data(peer.member));
            let copies = self
                .copies
                .iter()
                .filter(|(id, _)| self.world.machines.contains_key(*id))
                .map(|(_, it)| &**it);
            let newest = copies.chain(&self.record).max_by_key(|it| it.generation);
            let is_running = newest.is_some_and(|it| {
                it.state.seed == self.seed
                    && 2 * it.state.voters().filter(|it| has_data(Some(it.id))).count() > it.state.voters().count()
            });
            check(!is_intact || !is_running, "no pod can run")?;
            check(
                self.record.is_none() || self.plan.as_ref().is_some_and(|it| !it.waits.is_empty()),
                "no reason is given",
            )?;
            (0..self.world.spec.members).for_each(|_| self.world.add_machine());
            if self
                .command(Command::Rebuild)
                .or_else(|_| self.command(Command::Restore))
                .is_ok()
            {
                check(self.settle()?, "no pod can run")?;
            }
        }
        if self.command(Command::Delete).is_ok() {
            self.settle()?;
            check(self.world.reservations() == 0, "a reservation is left")?;
        }
        check(self.record.is_none(), "the deletion does not end")
    }

    fn run_seed(&mut self) -> Outcome {
        use Command::{Backup, Delete, Rebuild, ReplaceMember, Restore, Rotate, Update, Upgrade};
        let (mut history, mut is_deleted) = (vec![None], false);
        for event in 0..EVENTS {
            for _ in 0..[3, 20, 90][self.world.rng.random_range(0..3)] {
                self.step(0.05)?;
                if history.last() != Some(&self.record) && self.record.is_some() {
                    history.push(self.record.clone());
                }
            }
            let (is_verified, kind) = (
                self.record.as_ref().is_some_and(|it| it.verification.is_none()),
                self.world.rng.random_range(0..29),
            );
            let command = match kind {
                0..9 => [
                    Update,
                    Upgrade,
                    Upgrade,
                    Rotate,
                    Rotate,
                    ReplaceMember,
                    Backup,
                    Backup,
                    Restore,
                ][kind],
                9 if is_verified => {
                    self.lose_majority();
                    Rebuild
                }
                26 => Command::Override,
                10..13 if event == EVENTS - 3 => Delete,
                _ => {
                    self.disturb(kind, &history)?;
                    continue;
                }
            };
            if is_verified {
                let outcome = self.command(command);
                is_deleted |= command == Delete && outcome.is_ok();
                println!("{}: {command:?}: {outcome:?}", self.world.now);
            }
        }
        self.finish(is_deleted)
    }

    fn disturb(&mut self, kind: usize, history: &[Option<Record>]) -> Outcome {
        println!("{}: disturbance {kind}", self.world.now);
        match kind {
            13..18 => {
                let backup = history[self.world.rng.random_range(0..history.len())].clone();
                if kind < 15 {
                    self.cut_power();
                    let ids = self.ids();
                    let late = self.world.rng.random_range(0..ids.len());
                    self.switch_off(&ids[late]);
                }
                return self.restore_masters_as_documented(backup);
            }
            18 => self.cut_power(),
            19 => self.add_stranger(),
            20 => self.add_full_agent(),
            // A second manager takes over, and the messages of the first arrive late.
            21 => {
                self.fetched = None;
                while let Some((agent, copy)) = self.delayed.pop() {
                    self.store(&agent, copy);
                }
            }
            27.. => self.world.change_some_addresses(),
            22..=26 => self.world.inject_fault(0..10),
            _ => self.repair_all(),
        }
        Ok(())
    }
}

fn run_seed(seed: u64, bug: Option<Bug>) -> (Outcome, Site) {
    println!("seed {seed}");
    let mut site = Site::new(seed, [3, 1, 3, 5][seed as usize % 4], seed as usize % 3, bug);
    (site.run_seed(), site)
}

#[test]
fn in_any_order_secrets_stay_readable_no_version_goes_down_and_the_cluster_recovers() {
    for seed in 0..std::env::var("MESORAFT_SEEDS").map_or(SEEDS, |count| count.parse().unwrap()) {
        let (outcome, site) = run_seed(seed, None);
        assert_eq!(outcome, Ok(()), "seed {seed}: {:?}\n{:?}", site.plan, site.world);
    }
}

/// A ready cluster of three that has a backup, and the records from before and during its creation and the commands.
fn after(commands: &[Command], bug: Option<Bug>) -> Outcome<(Site, Vec<Option<Record>>)> {
    let (mut site, mut history) = (Site::new(0, 3, 2, bug), vec![None]);
    for command in [&[Command::Backup], commands]
        .concat()
        .into_iter()
        .map(Some)
        .chain([None])
    {
        while !site.is_ready() && site.record.is_some() {
            if history.last().unwrap().as_ref().map(|it: &Record| it.generation)
                != site.record.as_ref().map(|it| it.generation)
            {
                history.push(site.record.clone());
            }
            site.step(0.0)?;
            assert!(site.world.now < 5000, "{:?}", site.plan);
        }
        if command == Some(Command::Rebuild) {
            site.repair_all();
            site.lose_majority();
        }
        command.into_iter().for_each(|it| site.command(it).unwrap());
        site.plan = None;
    }
    Ok((site, history))
}

#[test]
fn a_backup_of_the_masters_from_any_step_of_any_operation_changes_nothing() {
    use Command::{Delete, Rebuild, ReplaceMember, Restore, Rotate, Update, Upgrade};
    let (mut site, history) = after(&[Update, Rotate, Restore, ReplaceMember, Rebuild, Upgrade], None).unwrap();
    let expected = site.record.clone().unwrap();
    assert!(history.len() > 30);
    for (index, backup) in history.into_iter().enumerate() {
        let tasks = |site: &Site| Vec::from_iter(site.world.processes.iter().map(|it| it.task.id.clone()));
        let (before, cuts_power) = (tasks(&site), index % 2 == 0);
        if cuts_power {
            site.cut_power();
        }
        site.restore_masters(backup);
        assert_eq!(site.settle(), Ok(true), "{index}: {:?}", site.plan);
        let found = site.record.as_ref().unwrap();
        assert!(
            found.encryption_keys() == expected.encryption_keys() && found.state.voters().eq(expected.state.voters())
        );
        assert_eq!(
            (&found.spec, found.state.version),
            (&expected.spec, expected.state.version)
        );
        assert!(cuts_power || tasks(&site) == before, "a task has restarted");
    }

    // A deletion that has begun goes on. After it, the manager cannot tell, unless another cluster has the name.
    site.command(Delete).unwrap();
    site.step(0.0).unwrap();
    site.restore_masters(Some(expected.clone()));
    assert!(site.settle() == Ok(false) && site.record.is_none());
    site.restore_masters(Some(expected));
    assert_eq!((site.settle(), site.world.reservations()), (Ok(false), 0));
    assert!(
        site.plan.as_ref().unwrap().waits[0]
            .reason
            .contains("if it was deleted")
    );
    let record = site.record.clone().unwrap();
    let observed = Observed {
        has_namesake: true,
        ..site.observe(&record)
    };
    assert_eq!(decide(&record, &observed, None).1.phase, Phase::Deleting);
}

#[test]
fn without_copies_a_record_is_confirmed_by_what_runs_or_else_by_the_operator() {
    for cuts_power in [false, true] {
        let (mut site, _) = after(&[], None).unwrap();
        site.copies.clear();
        if cuts_power {
            site.cut_power();
        }
        site.restore_masters(site.record.clone());
        assert_eq!(site.settle(), Ok(!cuts_power));
        let mut record = site.record.clone().unwrap();
        assert_eq!(site.command(Command::Update).is_err(), cuts_power);
        if cuts_power {
            assert!(site.world.processes.iter().all(|it| it.role.is_none()));
            record.trust(&site.observe(&record)).unwrap();
            site.save(record);
        }
        assert_eq!((site.settle(), site.copies.len()), (Ok(true), 3));
    }
}

#[test]
fn a_backup_of_the_cluster_that_is_newer_than_the_restored_record_brings_its_keys() {
    let (site, _) = after(&[Command::Rotate, Command::Backup], None).unwrap();
    let [old, new] = [0, 1].map(|index| &site.backups[index].0);
    for (stored, saved) in [(old, new), (new, old)] {
        let mut record = stored.clone();
        record.note_masters(Some(1));
        record.begin_restore(saved, &Observed::default()).unwrap();
        assert!(record.secrets == new.secrets && record.generation > new.generation);
    }
}

#[test]
fn members_are_found_by_their_data_when_agent_ids_and_addresses_change_together() {
    let (mut site, _) = after(&[], None).unwrap();
    let expected = Vec::from_iter(site.world.voters().into_iter().map(|it| format!("new-{it}")));
    site.world.change_addresses(&site.ids(), true);
    site.repair_all();
    site.world.machines = site
        .world
        .machines
        .into_iter()
        .map(|(id, it)| (format!("new-{id}"), it))
        .collect();
    site.copies = site
        .copies
        .into_iter()
        .map(|(id, it)| (format!("new-{id}"), it))
        .collect();
    assert_eq!(site.settle(), Ok(true), "{:?}", site.plan);
    assert_eq!(site.world.voters(), expected);
}

#[test]
fn an_unknown_volume_stays_until_the_operator_gives_it_up() {
    let (mut site, _) = after(&[], None).unwrap();
    site.add_stranger();
    assert_eq!((site.settle(), site.world.reservations()), (Ok(true), 4));
    let mut record = site.record.clone().unwrap();
    assert_eq!(
        record.trust(&site.observe(&record)).unwrap(),
        ["the data on the volume on 5 is destroyed"]
    );
    site.save(record);
    assert_eq!(site.settle(), Err("an unknown volume is destroyed"));
}

#[test]
fn a_rotated_key_is_kept_while_the_volume_of_a_former_member_may_need_it() {
    let (mut site, _) = after(&[], None).unwrap();
    site.switch_off("0");
    site.command(Command::Rotate).unwrap();
    assert_eq!(site.settle(), Ok(true));
    let mut record = site.record.clone().unwrap();
    assert!(!key_names(&record).contains(&"1".to_owned()));
    let former = record.state.members[0].clone();
    record.begin_rebuild(&former, &Observed::default()).unwrap();
    assert!(key_names(&record).contains(&"1".to_owned()));
    site.repair_all();
    assert!(site.settle() == Ok(true) && site.record.unwrap().retired_keys.is_empty());
}

#[test]
fn each_check_of_the_recoveries_finds_an_injected_bug() {
    for (command, symptom) in [
        (Command::Rotate, "a Secret is unreadable"),
        (Command::Upgrade, "a version goes down"),
    ] {
        let (mut site, _) = after(&[command], Some(Bug::TrustsRestoredRecord)).unwrap();
        site.restore_masters(Some(site.backups[0].0.clone()));
        assert_eq!(site.settle(), Err(symptom));
    }
    let restored = after(&[Command::Rotate, Command::Restore], Some(Bug::DropsRestoredKeys));
    assert_eq!(restored.err(), Some("a Secret is unreadable"));
    for (bug, symptom) in [
        (Bug::NeverAdopts, "no pod can run"),
        (Bug::DropsRoutes, "no pod can run"),
        (Bug::AcceptsAnyFlag, "a Secret is unreadable"),
        (Bug::AwaitsFullAgent, "no pod can run"),
        (Bug::ReleasesUnknownVolumes, "an unknown volume is destroyed"),
    ] {
        assert!(
            (0..SEEDS).any(|seed| run_seed(seed, Some(bug)).0 == Err(symptom)),
            "{bug:?}"
        );
    }
}

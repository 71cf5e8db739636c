//! Faults that take data from a master: from its disk or its memory.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};
use chaos::fault::FileDamage;
use replicated_log::MemoryStore;

use super::{Begun, Undo};
use crate::checks::{Harm, Severity, ledger};
use crate::excuses::{NEW_DIRECTORY, TORN_WRITE};
use crate::network::HostId;
use crate::plan::Fault;
use crate::random::Random;
use crate::run::Run;
use crate::time::{MILLISECOND, now_micros};

/// For how many milliseconds no sync completes before the power goes, at most.
const BLACKOUT_MAX: u64 = 400;
/// The last second of the log, with the slowest supported sync and the age of a status.
const UNNOTED_FOR: u64 = 1600 * MILLISECOND;
/// Where a master keeps the files that its repairs have replaced.
pub(super) const REPLACED_FILES: &str = "damaged";
/// The disk loses power within so many operations.
const FAILS_WITHIN: u64 = 40;

/// `db`, `journal`, `large`, `snapshot` and so on.
fn kind_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.chars().filter(char::is_ascii_alphabetic).collect()
}

/// Whether `reached` no longer says that a write has become durable.
fn has_blank_mark(store: &MemoryStore) -> bool {
    let is_blank = |content: &mut Vec<u8>| content.iter().all(|byte| *byte == 0);
    store.edit_file("log/reached".as_ref(), is_blank).unwrap_or(true)
}

/// The records in both halves of the journal. The last one of each is left out: it alone may say how far the log had got.
fn inner_records(journal: &[u8]) -> impl Iterator<Item = usize> {
    let half_bytes = journal.len().div_ceil(2).max(1);
    journal.chunks(half_bytes).enumerate().flat_map(move |(place, half)| {
        let (mut last, mut next) = (0, 0);
        while let Some(length @ 1..) =
            (half.get(next..).and_then(<[u8]>::first_chunk)).map(|it| u32::from_le_bytes(*it))
        {
            (last, next) = (next, next + 4 + length as usize);
        }
        place * half_bytes..place * half_bytes + last
    })
}

impl Run {
    /// The disks stop syncing for a moment first: nothing may be acknowledged that rests on them.
    pub(super) fn cut_power(&mut self, fault: &Fault, victims: Vec<HostId>, random: &mut Random) -> Begun {
        let at = now_micros() + random.between(0, BLACKOUT_MAX.min(fault.lasts)) * MILLISECOND;
        for victim in &victims {
            self.machines[*victim].store.set_stalled(true);
            self.faults.blackouts.push((at, *victim, random.next_u64()));
        }
        let undo = victims.iter().copied().map(Undo::PowerOn).collect();
        (victims, String::new(), undo)
    }

    /// No peer hears of these ends, and the disks lose what was not synced.
    pub(super) fn blackouts(&mut self, until: u64) {
        for (_, host, entropy) in Vec::from_iter(self.faults.blackouts.extract_if(.., |(at, ..)| *at <= until)) {
            self.power(host, false);
            self.machines[host].store.crash(entropy);
            self.kill(host);
            self.machines[host].store.set_stalled(false);
            self.machines[host].may_be_torn = true;
        }
    }

    pub(super) fn fail_disk(&mut self, host: HostId, random: &mut Random) -> &'static str {
        self.harm(host, Severity::Transient);
        // The master may need as many again to notice.
        self.machines[host].disk_fails_until = Some(self.machines[host].store.operations() + 2 * FAILS_WITHIN);
        let store = &self.machines[host].store;
        match random.between(0, 2) {
            0 => {
                store.fail_next_write();
                "the next write fails"
            }
            1 => {
                store.fail_next_sync();
                "the next sync fails"
            }
            _ => {
                store.lose_power_after(random.between(0, FAILS_WITHIN), random.next_u64());
                "the disk loses power at one of its next operations"
            }
        }
    }

    pub(super) fn wipe(&mut self, host: HostId) {
        self.kill(host);
        let machine = &mut self.machines[host];
        machine.store.wipe();
        machine.may_be_torn = false;
        // One with `--join` that the leader takes for a learner joins again.
        let needs_repair = machine.config.join.is_empty() && machine.status.applied.is_some();
        let harm = self.harm(host, Severity::Lost);
        (harm.needs_repair, harm.is_empty) = (needs_repair, true);
    }

    /// Kills a master, and damages one of its files.
    pub(super) fn corrupt(&mut self, host: HostId, random: &mut Random) -> String {
        self.kill(host);
        let machine = &self.machines[host];
        if machine.harm.is_none()
            && random.percent(30)
            && let Some(flipped) = machine.store.corrupt(random.next_u64())
        {
            // One that has not joined yet has nothing to repair.
            let has_joined = machine.status.applied.is_some();
            self.harm(host, Severity::Lost).needs_repair = has_joined;
            return flipped;
        }
        self.damage_file(host, random)
    }

    pub(super) fn damage_file(&mut self, host: HostId, random: &mut Random) -> String {
        let machine = &mut self.machines[host];
        let mut files = machine.store.files();
        files.retain(|path| !path.starts_with(REPLACED_FILES));
        if files.is_empty() {
            return "nothing is stored".to_owned();
        }
        let (path, kind) = (random.one_of(&files), *random.one_of(FileDamage::ALL));
        let at = machine
            .store
            .edit_file(path, |content| kind.apply(content, random.next_u64()));
        if kind == FileDamage::MissingFile {
            machine.store.remove_file(path);
        }
        if machine.may_be_torn && ["db", "journal", "reached"].contains(&&*kind_of(path)) {
            machine.go_back(TORN_WRITE, machine.written_at.saturating_sub(UNNOTED_FOR));
        }
        if machine.status.voters.len() == 1 && has_blank_mark(&machine.store) && machine.store.is_log_cut_to_its_start()
        {
            machine.go_back(NEW_DIRECTORY, 0);
        }
        self.counters.add(&format!("damage/{}", kind_of(path)), 1);
        let is_latent = machine.process.as_ref().is_some_and(|process| {
            let serves = machine.master().is_some();
            let is_past = |harm: &Harm| (serves || !harm.is_empty) && harm.at <= process.started_at;
            machine.harm.as_ref().is_none_or(|harm| harm.is_latent || is_past(harm))
        });
        self.harm(host, Severity::Lost).is_latent = is_latent;
        format!("{kind:?} at {at:?} of {}", path.display())
    }

    /// Stops all members. Each but `intact` gets a flipped bit in a write that `intact` has. Returns the members.
    pub(super) fn damage_entries(&mut self, intact: HostId, random: &mut Random) -> Vec<HostId> {
        let (members, kept) = (self.members(), self.machines[intact].kept.clone());
        let is_first_harm = self.machines.iter().all(|it| it.harm.is_none() && !it.may_be_torn);
        members.iter().for_each(|host| self.kill(*host));
        for host in members.iter().copied().filter(|host| *host != intact) {
            let store = self.machines[host].store.clone();
            let Some(journal) = store.files().into_iter().find(|path| path.ends_with("journal")) else {
                continue;
            };
            let flipped = store.edit_file(&journal, |content| {
                let writes = inner_records(content).filter_map(|at| Some((ledger::number_at(&content[at..])?, at)));
                let writes = BTreeSet::from_iter(writes.filter(|(number, _)| kept.contains(number)));
                // Recent entries are those that the members may disagree about.
                let (_, at) = writes
                    .into_iter()
                    .rev()
                    .take(random.between(1, 4) as usize)
                    .next_back()?;
                content[at] ^= 1;
                Some(at)
            });
            if flipped.flatten().is_some() {
                self.counters.add("damage/entry", 1);
                self.harm(host, if is_first_harm { Severity::Gap } else { Severity::Lost });
            }
        }
        members
    }

    /// Flips a bit of a weight behind the program's back, as failing memory does. Returns whether there is that weight.
    pub(super) fn flip_memory(&mut self, host: HostId, random: &mut Random) -> Result<bool> {
        let machine = &self.machines[host];
        let Some((master, process)) = machine.master().zip(machine.process.as_ref()) else {
            return Ok(false);
        };
        let registry = master.registry();
        let Some(record) = registry.weights().find(|it| &*it.role == ledger::CONSTANT_ROLE) else {
            return Ok(false);
        };
        // No two masters get the same wrong value.
        let flipped = record.weight.to_bits() ^ 1 << (4 * host as u64 + random.between(0, 3));
        let memory = File::options().write(true).open("/proc/self/mem");
        let address = std::ptr::from_ref(&record.weight).addr() as u64;
        memory
            .and_then(|it| it.write_all_at(&flipped.to_ne_bytes(), address))
            .context("cannot flip a bit")?;
        process.has_flipped_bit.set(true);
        self.faults.flipped_bits.set(true);
        Ok(true)
    }

    /// Notes when a master begins or ends to run with a flipped bit.
    pub(crate) fn follow_flipped_bits(&mut self) {
        let mut processes = self.machines.iter().filter_map(|it| it.process.as_ref());
        self.faults
            .flipped_bits
            .set(processes.any(|it| it.has_flipped_bit.get()));
    }

    fn flipped(&self) -> Vec<HostId> {
        let mut hosts = self.members();
        hosts.retain(|host| {
            self.machines[*host]
                .process
                .as_ref()
                .is_some_and(|it| it.has_flipped_bit.get())
        });
        hosts
    }

    /// Stands in for the periodic scrub, on the masters that still have a flipped bit. Returns whether there are any.
    pub(crate) fn scrub_memory(&mut self) -> Result<bool> {
        let flipped = self.flipped();
        flipped.iter().try_for_each(|host| self.scrub(*host))?;
        Ok(!flipped.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_found_in_both_halves_of_the_journal() {
        let half = [&[1, 0, 0, 0, 7][..], &[2, 0, 0, 0, 7, 7], &[0; 5]].concat();
        let offsets = Vec::from_iter(inner_records(&half.repeat(2)));
        assert_eq!(offsets, Vec::from_iter((0..5).chain(16..21)));
        assert_eq!(inner_records(&[]).count(), 0);
    }
}

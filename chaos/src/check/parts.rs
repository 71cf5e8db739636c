//! A history with [rollbacks](Rollback), divided into parts in which every acknowledged write must count.
//!
//! A part ends where a rollback begins: calls that are open then become unknown. The next part begins with everything that
//! the restored state must contain. Of the time that may be lost,
//!
//! * writes of registers have an unknown outcome and no condition, and reads are left out;
//! * tasks that changed are left out for good, except that they must not start again;
//! * so are reservations and volumes that changed, if the masters have not noticed the rollback;
//! * a reservation whose release may be lost is left out once its writer adds to it;
//! * so is a reservation or a volume whose earlier change may still have waited for its agent;
//! * the numbers of the log go back, so replica samples, event streams and ZooKeeper sessions count only if they begin later.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use zookeeper_protocol::client::Code;

use super::facts::Facts;
use super::liveness;
use super::losses::Losses;
use super::tasks::{Class, TaskKey, class, stream_subject};
use crate::history::note::Note;
use crate::history::zookeeper::Observation;
use crate::history::{Call, Coverage, History, Micros, Operation, Outcome, Phase, Record, Rollback, Seen, Sight};
use crate::workload::upkeep;

pub(super) fn rollbacks(facts: &Facts<'_>) -> Vec<Rollback> {
    let mut rollbacks = Vec::from_iter(facts.notes().filter_map(|(_, note)| match note {
        Note::Rollback(rollback) => Some(rollback),
        _ => None,
    }));
    rollbacks.sort_by_key(|it| it.began);
    rollbacks
}

/// Each part has the lines of the whole history, so that evidence keeps its numbers.
pub(crate) fn parts(history: &History) -> Vec<Cow<'_, History>> {
    let facts = Facts::of(history);
    let rollbacks = rollbacks(&facts);
    let Some(first) = rollbacks.first() else {
        return vec![Cow::Borrowed(history)];
    };
    let mut parts = vec![until(history.clone(), first.began)];
    for (index, lost) in lost_periods(&rollbacks).enumerate() {
        let end = rollbacks.get(index + 1).map_or(Micros::MAX, |next| next.began);
        if lost.end < end {
            let mut after = After::new(
                &facts,
                lost.clone(),
                rollbacks[..=index].iter().any(|it| it.is_undetected),
            );
            after
                .uncertain
                .extend(undelivered(&facts, &rollbacks[..=index]).into_iter().map(|it| (it, 0)));
            let mut part = edit(history.clone(), |record| after.keeps(record));
            part.records.extend(interrupted_drains(&facts, &lost));
            parts.push(until(part, end));
        }
    }
    parts.into_iter().map(Cow::Owned).collect()
}

/// For each rollback, the time that it or an earlier one may have lost.
fn lost_periods(rollbacks: &[Rollback]) -> impl Iterator<Item = Range<Micros>> {
    rollbacks.iter().scan((Micros::MAX, 0), |(start, end), rollback| {
        (*start, *end) = (rollback.kept_until.min(*start), rollback.ended.max(*end));
        Some(*start..*end)
    })
}

/// Whether a part leaves out a reservation because its release may be lost.
pub(super) fn has_lost_release(facts: &Facts<'_>) -> bool {
    lost_periods(&rollbacks(facts)).any(|lost| !blind_reservations(facts, &lost).is_empty())
}

/// The reservations and volumes with a change that a restored backup may have, but not their agent. A restore drops it.
pub(super) fn undelivered<'a>(facts: &Facts<'a>, rollbacks: &[Rollback]) -> BTreeSet<&'a str> {
    let mut objects = BTreeSet::new();
    for restore in rollbacks.iter().filter(|it| !it.is_undetected) {
        let losses = Losses::of(facts);
        let writes = facts
            .calls
            .iter()
            .map(|call| call.is)
            .filter(|it| it.is_write() && !it.is_refused());
        for call in writes.filter(|it| it.called < restore.kept_until) {
            let since = call.latest().min(restore.kept_until);
            let waits = |agent| losses.was_away(agent, since..restore.kept_until);
            objects.extend(register_of(&call.operation).filter(|it| agent_of(it).is_some_and(waits)));
        }
    }
    objects
}

/// Of a reservation or a volume.
fn agent_of(object: &str) -> Option<&str> {
    let rest = object
        .strip_prefix("reservation/")
        .or_else(|| object.strip_prefix("volume/"))?;
    rest.split('/').next()
}

/// Blanks the records that `keeps` rejects.
fn edit(mut history: History, mut keeps: impl FnMut(&mut Record) -> bool) -> History {
    for record in &mut history.records {
        if !keeps(record) {
            let name = String::new();
            *record = Record::Coverage(Coverage { name, count: 0 });
        }
    }
    history
}

fn forget_outcome(call: &mut Call) {
    let reason = "a rollback".to_owned();
    (call.returned, call.outcome) = (None, Outcome::Unknown { reason });
}

fn until(history: History, end: Micros) -> History {
    edit(history, |record| match record {
        Record::Call(call) => {
            if call.returned.is_some_and(|at| at >= end) {
                forget_outcome(call);
            }
            call.called < end
        }
        Record::Phase(phase) => phase.at < end,
        Record::Seen(seen) => seen.at < end,
        Record::Replica(sample) => sample.at < end,
        Record::Fault(fault) => fault.at < end,
        Record::Run(_) | Record::Coverage(_) | Record::Remark(_) => true,
    })
}

/// A restore only deactivates an agent that was draining. That is one more write, for each drain that the backup may have.
fn interrupted_drains(facts: &Facts<'_>, lost: &Range<Micros>) -> Vec<Record> {
    let mut drains = BTreeMap::new();
    let calls = facts.calls.iter().map(|call| call.is);
    for call in calls.filter(|it| it.called <= lost.end && !it.is_refused()) {
        let Operation::Write { object, value } = &call.operation else {
            continue;
        };
        if value.starts_with(upkeep::DRAINED) {
            drains.insert(object.clone(), call.clone());
        } else if call.latest() < lost.start {
            drains.remove(object);
        }
    }
    let deactivation = |(object, mut call): (String, Call)| {
        let value = upkeep::DEACTIVATED.to_owned();
        (call.called, call.operation) = (lost.end, Operation::Write { object, value });
        forget_outcome(&mut call);
        Record::Call(call)
    };
    drains.into_iter().map(deactivation).collect()
}

/// For each reservation whose release may be lost, when its writer reserved again. That adds to what is still there.
fn blind_reservations<'a>(facts: &Facts<'a>, lost: &Range<Micros>) -> BTreeMap<&'a str, Micros> {
    let (mut released, mut blind) = (BTreeSet::new(), BTreeMap::new());
    let calls = facts.calls.iter().map(|call| call.is);
    for call in calls.filter(|it| it.latest() >= lost.start && !it.is_refused()) {
        let Operation::Write { object, value } = &call.operation else {
            continue;
        };
        if call.called <= lost.end && value.is_empty() {
            released.extend(object.starts_with("reservation/").then_some(object));
        } else if call.latest() > lost.end && released.remove(object) && !value.is_empty() {
            blind.insert(object.as_str(), call.called);
        }
    }
    blind
}

/// The filter for the part after the time `lost`.
struct After<'a> {
    lost: Range<Micros>,
    changed: BTreeSet<TaskKey<'a>>,
    /// The registers whose operations may count twice, or add to an unknown amount, and from when.
    uncertain: BTreeMap<&'a str, Micros>,
    /// The calls that may be lost. As compare-and-sets they would form chains, each of which the search has to try.
    calls: BTreeSet<u64>,
    /// The probe's first write to the restored cluster. A restore waits for all its members, and clients follow it only after a
    /// time, so no bound applies before it.
    resumed: Option<Micros>,
    /// Observers that have begun a stream or a session since.
    fresh: BTreeSet<String>,
}

impl<'a> After<'a> {
    fn new(facts: &Facts<'a>, lost: Range<Micros>, is_undetected: bool) -> After<'a> {
        let (mut changed, mut calls) = (BTreeSet::new(), BTreeSet::new());
        let mut uncertain = blind_reservations(facts, &lost);
        let overlaps = |call: &Call| call.called <= lost.end && call.latest() >= lost.start;
        for call in facts.calls.iter().filter(|it| it.is.is_write() && overlaps(it.is)) {
            changed.extend(tasks_of(&call.is.operation));
            calls.insert(call.is.id);
            let repeated = register_of(&call.is.operation).filter(|it| is_undetected && agent_of(it).is_some());
            uncertain.extend(repeated.map(|it| (it, 0)));
        }
        for (_, seen, sight) in facts.sights() {
            let is_news = match sight {
                Sight::Updated { state, uuid, .. } => {
                    !(uuid.is_empty() && matches!(class(state), Some(Class::Step(_))))
                }
                _ => true,
            };
            if is_news && (lost.start..=lost.end).contains(&seen.at) {
                changed.extend(task_of(sight));
            }
        }
        let writes = liveness::acknowledged(facts).into_iter().map(|call| call.is);
        let writes = writes.filter(|it| it.called > lost.end);
        After {
            resumed: writes.map(Call::latest).min(),
            lost,
            changed,
            calls,
            uncertain,
            fresh: BTreeSet::new(),
        }
    }

    fn keeps(&mut self, record: &mut Record) -> bool {
        match record {
            Record::Call(call) => self.keeps_call(call),
            Record::Seen(seen) => self.keeps_sight(seen),
            Record::Replica(sample) => sample.at > self.lost.end,
            Record::Phase(begun) if begun.phase != Phase::End && begun.at <= self.lost.end => {
                self.resumed.map(|at| begun.at = at).is_some()
            }
            _ => true,
        }
    }

    fn keeps_call(&self, call: &mut Call) -> bool {
        if let Operation::Launch { framework, tasks, .. } = &mut call.operation {
            tasks.retain(|task| !self.changed.contains(&(framework.as_str(), task.as_str())));
        }
        let since = register_of(&call.operation).and_then(|it| self.uncertain.get(it));
        let is_uncertain = since.is_some_and(|since| call.latest() >= *since);
        if is_uncertain || tasks_of(&call.operation).iter().any(|it| self.changed.contains(it)) {
            return false;
        }
        if call.latest() < self.lost.start || call.called > self.lost.end {
            return true;
        }
        let may_count = call.is_write() && !call.is_refused();
        forget_outcome(call);
        may_count
    }

    fn keeps_sight(&mut self, seen: &Seen) -> bool {
        let begins = match &seen.what {
            Sight::Note(note) => return !matches!(note, Note::Expects { call, .. } if self.calls.contains(call)),
            Sight::ZooKeeper { what, .. } => match what {
                // The backup may be older than the workload's nodes.
                Observation::Unexpected(code) if code.starts_with(&Code::NO_NODE.to_string()) => return false,
                Observation::Opened { sent, .. } => *sent > self.lost.end,
                _ => false,
            },
            Sight::StreamEvent { .. } => false,
            Sight::StreamBegun { resumed, .. } => !resumed && seen.at > self.lost.end,
            Sight::Started { .. } => return true,
            sight => return task_of(sight).is_none_or(|task| !self.changed.contains(&task)),
        };
        if begins {
            self.fresh.insert(seen.observer.clone());
        }
        self.fresh.contains(&seen.observer)
    }
}

fn register_of(operation: &Operation) -> Option<&str> {
    match operation {
        Operation::Write { object, .. } | Operation::Read { object, .. } => Some(object),
        _ => None,
    }
}

fn tasks_of(operation: &Operation) -> Vec<TaskKey<'_>> {
    match operation {
        Operation::Launch { framework, tasks, .. } => tasks.iter().map(|it| (&**framework, &**it)).collect(),
        Operation::Kill { framework, task }
        | Operation::Acknowledge { framework, task, .. }
        | Operation::ReadTask { framework, task, .. }
        | Operation::Report { framework, task, .. } => vec![(framework, task)],
        _ => Vec::new(),
    }
}

fn task_of(sight: &Sight) -> Option<TaskKey<'_>> {
    match sight {
        Sight::Updated { framework, task, .. }
        | Sight::LaunchReceived { framework, task, .. }
        | Sight::Started { framework, task, .. }
        | Sight::KillReceived { framework, task, .. } => Some((framework, task)),
        Sight::StreamEvent { subject, .. } => stream_subject(subject),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixture::Story;

    fn violated(story: &Story) -> Vec<String> {
        let verdicts = crate::check::check(&story.history()).into_iter();
        verdicts.filter(|it| it.is_violated()).map(|it| it.check).collect()
    }

    fn write(story: &mut Story, value: &str) {
        let call = story.write("r", value);
        story.ok(call, "");
    }

    fn run_task(story: &mut Story, task: &str) {
        let launch = story.launch(task, task);
        story.ok(launch, "");
        let report = story.report("a", task, "TASK_RUNNING", task);
        story.ok(report, "");
        story.read_task(task, "TASK_RUNNING");
    }

    /// `before` happens between the backup and the restore.
    fn restored(before: impl Fn(&mut Story)) -> Story {
        let mut story = Story::default();
        write(&mut story, "overwritten");
        write(&mut story, "saved");
        run_task(&mut story, "saved");
        let backup = story.now + 1;
        write(&mut story, "lost");
        run_task(&mut story, "lost");
        before(&mut story);
        story.now += 1;
        story.record(Rollback::new(backup, story.now, story.now).into());
        story
    }

    const REGISTERS: [&str; 2] = ["acknowledged-registers-kept", "linearizable-registers"];

    #[test]
    fn a_restore_may_lose_only_what_followed_the_backup() {
        let mut story = restored(|_| {});
        story.read_task("lost", "");
        story.read_task("saved", "TASK_RUNNING");
        let (mut older, mut forgetful) = (story.clone(), story.clone());
        story.read("r", "saved");
        assert_eq!(violated(&story), [""; 0]);
        older.read("r", "overwritten");
        assert_eq!(violated(&older), REGISTERS);
        forgetful.read_task("saved", "");
        assert_eq!(
            violated(&forgetful),
            ["acknowledged-launches-kept", "linearizable-tasks"]
        );
    }

    #[test]
    fn a_long_chain_of_lost_compare_and_sets_is_decided() {
        let swap = |story: &mut Story, from: String, to: String| {
            let call = story.write("r", &to);
            story.saw("harness", Sight::Note(Note::Expects { call, value: from }));
            call
        };
        let mut story = restored(|story| {
            for number in 0..40 {
                write(story, &format!("a{number}"));
                let call = swap(story, format!("a{number}"), format!("b{number}"));
                story.ok(call, "");
            }
        });
        let rejected = swap(&mut story, "other".into(), "new".into());
        story.refused(rejected);
        story.read("r", "overwritten");
        assert_eq!(violated(&story), REGISTERS);
    }

    #[test]
    fn a_restore_only_deactivates_an_agent_that_was_draining() {
        for (last, expected) in [("drained within 1 s", &[][..]), ("", &REGISTERS)] {
            let mut story = Story::default();
            write(&mut story, "drained within 2 s");
            write(&mut story, last);
            story.now += 1;
            story.record(Rollback::new(story.now, story.now, story.now).into());
            story.read("r", upkeep::DEACTIVATED);
            assert_eq!(violated(&story), expected);
        }
    }

    #[test]
    fn only_an_undetected_rollback_may_repeat_a_reservation() {
        let mut story = Story::default();
        let call = story.write("reservation/a/role", "1");
        story.ok(call, "");
        story.now += 1;
        let rollback = Rollback::new(0, story.now, story.now);
        for (rollback, expected) in [(rollback, &REGISTERS[..]), (rollback.undetected(), &[])] {
            let mut story = story.clone();
            story.record(rollback.into());
            story.read("reservation/a/role", "2");
            assert_eq!(violated(&story), expected);
        }
    }

    #[test]
    fn a_reservation_adds_up_only_after_a_release_that_may_be_lost() {
        let write = |story: &mut Story, value| {
            let call = story.write("reservation/a/role", value);
            story.ok(call, "");
        };
        let cases = [
            (&["1", ""][..], &["3"][..], &[][..]),
            (&["1", ""], &[], &REGISTERS),
            (&["1", ""], &["", "3"], &REGISTERS),
            (&["1"], &["3"], &REGISTERS),
        ];
        for (lost, later, expected) in cases {
            let mut story = restored(|story| lost.iter().for_each(|it| write(story, it)));
            later.iter().for_each(|it| write(&mut story, it));
            story.read("reservation/a/role", "4");
            assert_eq!(violated(&story), expected, "{lost:?} {later:?}");
            assert_eq!(has_lost_release(&Facts::of(&story.history())), expected.is_empty());
        }
    }

    #[test]
    fn a_restore_loses_an_earlier_reservation_only_if_its_agent_was_away_until_the_backup() {
        for (is_back, expected) in [(false, &[][..]), (true, &REGISTERS)] {
            let mut story = Story::default();
            story.saw("a", Story::registered());
            story.saw("harness", Sight::Note(Note::AgentAway { host: "a".into() }));
            let call = story.write("reservation/a/role", "1");
            story.ok(call, "");
            if is_back {
                story.saw("harness", Sight::Note(Note::AgentBack { host: "a".into() }));
            }
            story.now += 2;
            story.record(Rollback::new(story.now - 1, story.now, story.now).into());
            story.read("reservation/a/role", "");
            assert_eq!(violated(&story), expected, "{is_back}");
        }
    }

    #[test]
    fn a_reservation_that_waits_for_the_restore_adds_to_a_lost_release() {
        let (object, waiting) = ("reservation/a/role", std::cell::Cell::new(0));
        let write = |story: &mut Story, value| {
            let call = story.write(object, value);
            story.ok(call, "");
        };
        let mut story = restored(|story| {
            ["1", ""].into_iter().for_each(|it| write(story, it));
            waiting.set(story.write(object, "5"));
        });
        story.ok(waiting.get(), "");
        ["", "7"].into_iter().for_each(|it| write(&mut story, it));
        story.read(object, "8");
        assert_eq!(violated(&story), [""; 0]);
    }

    #[test]
    fn violations_before_and_after_a_restore_are_found() {
        assert_eq!(violated(&restored(|story| story.read("r", "saved"))), REGISTERS);
        let mut story = restored(|_| {});
        write(&mut story, "new");
        story.read("r", "saved");
        assert_eq!(violated(&story), REGISTERS);
    }
}

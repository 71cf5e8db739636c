//! No acknowledged launch is lost, none happens before it is committed, and no refused one happens.
//!
//! An ACCEPT that was answered is durable, but its answer does not say whether a task was launched: a refusal is an
//! update that nobody repeats. So a launch counts as *committed* from the moment at which anybody saw the task: its agent,
//! its framework, a reader, a subscriber of the event stream. From then on
//!
//! 1. no read called later finds no such task, unless it may have ended by then;
//! 2. no update, event or read says that it is lost, unless that has a [cause](super::losses).
//!
//! And of an acknowledged launch of which nobody ever saw anything,
//!
//! 3. a read called later does not find no such task, if the framework would have seen the refusal: it saw something
//!    newer on the same subscription, namely an update about what began only after the launch had been answered.
//!
//! 4. A task all of whose launches were refused is seen by nobody.

use std::collections::{BTreeMap, BTreeSet};

use super::Rule;
use super::facts::{At, Facts};
use super::losses::{Loss, Losses};
use super::tasks::{Class, TaskKey, class, reads, reports, statements, stream_subject, updates};
use super::verdict::Findings;
use crate::history::{Call, Micros, Operation, Sight};

pub(super) const RULE: Rule = Rule {
    name: "acknowledged-launches-kept",
    what: "no acknowledged launch is lost, and no uncommitted or rejected launch takes effect",
    judge: |facts| examine(facts).finding(),
};

/// When and where a task was first seen by anybody.
type Committed = (Micros, usize);

/// Of each task the first sight of it, by which its launch is known to be committed.
pub(super) fn committed<'a>(facts: &Facts<'a>) -> BTreeMap<TaskKey<'a>, Committed> {
    let mut first: BTreeMap<TaskKey<'a>, Committed> = BTreeMap::new();
    let mut note = |task: TaskKey<'a>, at: Micros, line: usize| {
        let known = first.entry(task).or_insert((at, line));
        *known = (*known).min((at, line));
    };
    for (line, seen, sight) in facts.sights() {
        match sight {
            Sight::LaunchReceived { framework, task, .. } | Sight::Started { framework, task, .. } => {
                note((framework, task), seen.at, line);
            }
            Sight::Updated {
                framework, task, state, ..
            } if matches!(class(state), Some(Class::Step(_))) => note((framework, task), seen.at, line),
            Sight::StreamEvent { event, subject, .. } if event == "TASK_ADDED" => {
                if let Some(task) = stream_subject(subject) {
                    note(task, seen.at, line);
                }
            }
            _ => {}
        }
    }
    for read in reads(facts) {
        if matches!(class(read.state), Some(Class::Step(_) | Class::Final)) {
            note(read.task, read.call.latest(), read.line);
        }
    }
    first
}

pub(super) fn examine(facts: &Facts<'_>) -> Findings {
    let mut findings = Findings::default();
    let committed = committed(facts);
    let launches = launches(facts);
    let losses = Losses::of(facts);
    let ended = judge_losses(facts, &committed, &launches, &losses, &mut findings);
    for read in reads(facts).filter(|read| read.state.is_empty()) {
        let Some((_, line)) = committed.get(&read.task).filter(|(at, _)| *at < read.call.called) else {
            continue;
        };
        // Masters remember a bounded number of tasks that have ended.
        if ended.get(&read.task).is_some_and(|at| *at <= read.call.latest()) {
            continue;
        }
        let (framework, task) = read.task;
        let what = format!("task {task} of {framework} was observed and later reported as unknown");
        match losses.removal(read.task, read.call.latest()) {
            Some(excuse) => findings.excuse(excuse),
            None => findings.violated(what, [*line, read.line]),
        }
    }
    let vanished = vanished(facts, &launches, &committed);
    for (task_key, calls) in &launches {
        findings.look();
        let (framework, task) = *task_key;
        if let Some((_, line)) = committed.get(task_key)
            && calls.iter().all(|call| call.is.is_refused())
        {
            let what = format!("task {task} of {framework} was launched although the launch was rejected");
            findings.violated(what, calls.iter().map(|call| call.line).chain([*line]));
        }
        if let Some((call, read)) = vanished.get(task_key) {
            let what = format!("the launch of task {task} of {framework} was acknowledged, but the task is unknown");
            findings.violated(what, [*call, *read]);
        }
    }
    findings
}

/// Case 2. Returns the time from which each task may have ended.
fn judge_losses<'a>(
    facts: &Facts<'a>,
    committed: &BTreeMap<TaskKey<'a>, Committed>,
    launches: &BTreeMap<TaskKey<'a>, Vec<At<'a, Call>>>,
    losses: &Losses<'a>,
    findings: &mut Findings,
) -> BTreeMap<TaskKey<'a>, Micros> {
    let mut ended = BTreeMap::new();
    let mut end = |task: TaskKey<'a>, at: Micros| {
        let known = ended.entry(task).or_insert(at);
        *known = at.min(*known);
    };
    for report in reports(facts) {
        if !matches!(class(report.state), Some(Class::Step(_))) {
            end(report.task, report.call.called);
        }
    }
    // A kill names the agent, so the masters say of a task that they do not have yet that it is gone.
    let mut overtaken = BTreeSet::new();
    for call in &facts.calls {
        if let Operation::Kill { framework, task } = &call.is.operation {
            let task = (framework.as_str(), task.as_str());
            end(task, call.is.called);
            let mut launches = launches.get(&task).into_iter().flatten();
            overtaken.extend(launches.any(|it| call.is.called <= it.is.latest()).then_some(task));
        }
    }
    // A reconciliation that overtakes the launch may arrive after others have seen the task, but not after its updates.
    let mut updated = BTreeMap::new();
    for update in updates(facts).filter(|it| matches!(class(it.state), Some(Class::Step(_)))) {
        updated.entry(update.task).or_insert(update.at);
    }
    let mut reported = BTreeSet::new();
    for it in statements(facts) {
        if class(it.state) == Some(Class::Final) {
            end(it.task, it.time.end);
        }
        let is_denial = it.state == "TASK_UNKNOWN" || overtaken.contains(&it.task);
        let is_early = is_denial && updated.get(&it.task).is_none_or(|at| *at > it.time.end);
        let Some((_, line)) = committed.get(&it.task) else {
            continue;
        };
        if class(it.state) != Some(Class::Gone) || is_early {
            continue;
        }
        end(it.task, it.time.end);
        match losses.judge(it.task, it.state, it.time) {
            Loss::Excused(excuse) if reported.insert((it.task, excuse)) => findings.excuse(excuse),
            Loss::Unexplained if reported.insert((it.task, "")) => {
                let ((framework, task), state) = (it.task, it.state);
                let what = format!("task {task} of {framework} is {state}, but nothing has happened that explains it");
                findings.violated(what, [*line, it.line]);
            }
            _ => {}
        }
    }
    ended
}

/// The launches of each task.
pub(super) fn launches<'a>(facts: &Facts<'a>) -> BTreeMap<TaskKey<'a>, Vec<At<'a, Call>>> {
    let mut launches: BTreeMap<TaskKey<'a>, Vec<At<'a, Call>>> = BTreeMap::new();
    for call in &facts.calls {
        if let Operation::Launch { framework, tasks, .. } = &call.is.operation {
            for task in tasks {
                launches.entry((framework, task)).or_default().push(*call);
            }
        }
    }
    launches
}

/// Acknowledged launches of tasks that nobody ever saw, and the read that found none: case 3.
fn vanished<'a>(
    facts: &Facts<'a>,
    launches: &BTreeMap<TaskKey<'a>, Vec<At<'a, Call>>>,
    committed: &BTreeMap<TaskKey<'a>, Committed>,
) -> BTreeMap<TaskKey<'a>, (usize, usize)> {
    let mut updated: BTreeSet<TaskKey<'_>> = BTreeSet::new();
    for (_, _, sight) in facts.sights() {
        if let Sight::Updated {
            framework,
            task,
            reason,
            ..
        } = sight
            && reason != "REASON_RECONCILIATION"
        {
            updated.insert((framework, task));
        }
    }
    let subscriptions = Subscriptions::of(facts, launches);
    let mut found = BTreeMap::new();
    for read in reads(facts).filter(|read| read.state.is_empty()) {
        if committed.contains_key(&read.task) || updated.contains(&read.task) {
            continue;
        }
        let answered = launches.get(&read.task).into_iter().flatten().find(|launch| {
            launch.is.is_acknowledged()
                && launch.is.latest() < read.call.called
                && subscriptions.saw_something_newer(launch.is)
        });
        if let Some(launch) = answered {
            found.entry(read.task).or_insert((launch.line, read.line));
        }
    }
    found
}

/// Per observer: when its subscription began or ended, and when it saw an update about something that began when.
struct Subscriptions<'a> {
    breaks: BTreeMap<&'a str, Vec<Micros>>,
    /// (seen at, what it is about began at)
    marks: BTreeMap<&'a str, Vec<(Micros, Micros)>>,
}

impl<'a> Subscriptions<'a> {
    fn of(facts: &Facts<'a>, launches: &BTreeMap<TaskKey<'a>, Vec<At<'a, Call>>>) -> Self {
        let mut began: BTreeMap<&str, Micros> = BTreeMap::new();
        for report in reports(facts) {
            began.entry(report.uuid).or_insert(report.call.called);
        }
        let mut breaks: BTreeMap<&str, Vec<Micros>> = BTreeMap::new();
        let mut marks: BTreeMap<&str, Vec<(Micros, Micros)>> = BTreeMap::new();
        for (_, seen, sight) in facts.sights() {
            match sight {
                Sight::Subscribed { .. } | Sight::Disconnected { .. } | Sight::Ended { .. } => {
                    breaks.entry(&seen.observer).or_default().push(seen.at);
                }
                Sight::Updated {
                    framework, task, uuid, ..
                } => {
                    let launched = launches
                        .get(&(framework.as_str(), task.as_str()))
                        .and_then(|calls| calls.iter().map(|call| call.is.called).min());
                    if let Some(origin) = began.get(uuid.as_str()).copied().max(launched) {
                        marks.entry(&seen.observer).or_default().push((seen.at, origin));
                    }
                }
                _ => {}
            }
        }
        Subscriptions { breaks, marks }
    }

    fn saw_something_newer(&self, launch: &Call) -> bool {
        // The client is a lane of the observer, such as `tasks-0/lane-1`.
        let observer = launch.client.split('/').next().unwrap_or_default();
        let breaks = self.breaks.get(observer).map_or(&[][..], Vec::as_slice);
        let marks = self.marks.get(observer).map_or(&[][..], Vec::as_slice);
        marks
            .iter()
            .filter(|(_, origin)| *origin > launch.latest())
            .any(|(seen, _)| !breaks.iter().any(|at| *at >= launch.called && at <= seen))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Finding;
    use crate::check::fixture::{Story, held, violated};
    use crate::fault::FaultKind;
    use crate::history::note::Note;
    use crate::history::{FaultRecord, Record};
    use crate::hollow::SHUT_DOWN;

    fn received() -> Sight {
        Sight::LaunchReceived {
            agent: "a".into(),
            framework: "f".into(),
            task: "t".into(),
            master: "m".into(),
            repeated: false,
        }
    }

    fn launched() -> Story {
        let mut story = Story::default();
        story.saw("s", Story::subscribed("l", false));
        let launch = story.launch("t", "o1");
        story.ok(launch, "");
        story
    }

    /// A later task of the same framework is launched and heard of.
    fn heard_of_another(story: &mut Story) {
        let launch = story.launch("t2", "o2");
        story.ok(launch, "");
        story.saw("s", Story::updated("t2", "TASK_RUNNING", "u2"));
    }

    #[test]
    fn a_launch_that_is_kept_and_one_that_was_refused_by_update_are_fine() {
        let mut story = launched();
        story.read_task("t", "");
        story.saw("a", received());
        story.read_task("t", "TASK_STAGING");
        heard_of_another(&mut story);
        held(&story.judge(&RULE), 2);
        let mut story = launched();
        story.saw("s", Story::updated("t", "TASK_ERROR", ""));
        heard_of_another(&mut story);
        story.read_task("t", "");
        held(&story.judge(&RULE), 2);
    }

    #[test]
    fn a_task_that_was_seen_and_is_not_known_later_is_found_unless_it_may_have_ended() {
        let mut story = launched();
        story.saw("a", received());
        let mut ended = story.clone();
        story.read_task("t", "");
        assert_eq!(violated(&story.judge(&RULE)), [vec![4, 5]]);
        ended.report("a", "t", "TASK_FINISHED", "u");
        ended.read_task("t", "");
        held(&ended.judge(&RULE), 1);
    }

    #[test]
    fn an_acknowledged_launch_that_nobody_knows_is_found_if_the_refusal_would_have_been_seen() {
        let mut story = launched();
        let mut broken = story.clone();
        heard_of_another(&mut story);
        story.read_task("t", "");
        assert_eq!(violated(&story.judge(&RULE)), [vec![3, 6]]);
        broken.saw("s", Story::subscribed("l2", true));
        heard_of_another(&mut broken);
        broken.read_task("t", "");
        held(&broken.judge(&RULE), 2);
    }

    fn running() -> Story {
        let mut story = launched();
        story.saw("a", Story::registered());
        story.saw("a", received());
        story.saw("a", Story::started());
        story
    }

    /// The excuses of a loss in the event stream; `None` if it is a violation.
    fn lose(mut story: Story, state: &str) -> Option<Vec<&'static str>> {
        story.event(3, "TASK_UPDATED", "f/t", state);
        let judged = examine(&Facts::of(&story.history())).judgement("");
        (!judged.verdict.is_violated()).then(|| judged.excused.into_keys().collect())
    }

    #[test]
    fn a_loss_needs_a_cause_that_does_not_come_from_the_masters() {
        for state in ["TASK_LOST", "TASK_UNREACHABLE", "TASK_GONE_BY_OPERATOR"] {
            assert_eq!(lose(running(), state), None, "{state}");
        }
        for (reason, excuses) in [(SHUT_DOWN, None), ("it took leave", Some(vec!["agent-ended"]))] {
            let (mut story, agent, reason) = (running(), "a".to_owned(), reason.to_owned());
            story.saw("a", Sight::AgentEnded { agent, reason });
            assert_eq!(lose(story, "TASK_GONE"), excuses);
        }
        let mut removed = running();
        removed.write("agent-use/a", "gone");
        assert_eq!(lose(removed, "TASK_GONE_BY_OPERATOR"), Some(vec!["agent-ended"]));
    }

    #[test]
    fn the_updates_of_a_real_agent_stand_for_its_reports() {
        let mut story = Story::on(crate::conditions::Conditions::default().append_to(""));
        let launch = story.launch("t", "o1");
        story.ok(launch, "");
        // This would excuse any loss of a task that has not started.
        story.record(Record::Fault(FaultRecord {
            at: story.now,
            number: 0,
            kind: FaultKind::PartitionClients,
            targets: Vec::new(),
            detail: String::new(),
            ended: false,
        }));
        story.saw("s", Story::updated("t", "TASK_RUNNING", "u1"));
        assert_eq!(lose(story.clone(), "TASK_UNREACHABLE"), Some(vec!["agent-lost"]));
        for (state, uuid, excuses) in [
            ("TASK_KILLED", "u2", Some(vec![])),
            ("TASK_GONE", "u2", Some(vec![])),
            ("TASK_KILLED", "", None),
            ("TASK_KILLING", "u2", None),
        ] {
            let mut story = story.clone();
            story.saw("s", Story::updated("t", state, uuid));
            assert_eq!(lose(story, "TASK_UNKNOWN"), excuses, "{state} '{uuid}'");
        }
    }

    #[test]
    fn only_a_kill_that_overtakes_the_launch_may_be_answered_with_a_loss() {
        for overtakes in [true, false] {
            let mut story = Story::default();
            let launch = story.launch("t", "o1");
            if !overtakes {
                story.ok(launch, "");
            }
            let (framework, task) = ("f".to_owned(), "t".to_owned());
            story.begin("s", Operation::Kill { framework, task });
            story.saw("s", Story::updated("t", "TASK_GONE", ""));
            story.saw("a", received());
            assert_eq!(matches!(story.judge(&RULE), Finding::Held { .. }), overtakes);
        }
    }

    #[test]
    fn an_outage_makes_a_task_unreachable_only_until_its_agent_is_back() {
        let mut story = running();
        story.saw("harness", Sight::Note(Note::AgentAway { host: "a".into() }));
        assert_eq!(lose(story.clone(), "TASK_UNREACHABLE"), Some(vec!["agent-lost"]));
        assert_eq!(lose(story.clone(), "TASK_LOST"), None);
        let mut volatile = story.clone();
        volatile.saw("harness", Sight::Note(Note::NoCheckpoint { framework: "f".into() }));
        assert_eq!(lose(volatile, "TASK_LOST"), Some(vec!["agent-lost"]));
        story.saw("harness", Sight::Note(Note::AgentBack { host: "a".into() }));
        story.now += 60_000_000;
        story.read_task("t", "TASK_UNREACHABLE");
        held(&story.judge(&RULE), 1);
        story.saw("a", Story::registered());
        story.read_task("t", "TASK_UNREACHABLE");
        assert_eq!(violated(&story.judge(&RULE)).len(), 1);
    }

    #[test]
    fn a_launch_that_crosses_the_report_of_its_returning_agent_is_gone_only_if_it_is_killed() {
        let mut story = launched();
        story.saw("a", Story::registered());
        story.saw("harness", Sight::Note(Note::AgentAway { host: "a".into() }));
        story.event(2, "TASK_UPDATED", "f/t", "TASK_UNREACHABLE");
        story.saw("a", Story::started());
        story.event(3, "TASK_UPDATED", "f/t", "TASK_GONE");
        assert_eq!(violated(&story.judge(&RULE)).len(), 1);
        story.report("a", "t", "TASK_KILLED", "u");
        assert_eq!(lose(story, "TASK_GONE"), Some(vec!["agent-lost", "late-launch"]));
    }

    #[test]
    fn a_refused_launch_that_happens_is_found() {
        let mut story = Story::default();
        let launch = story.launch("t", "o1");
        story.refused(launch);
        story.saw("a", received());
        assert_eq!(violated(&story.judge(&RULE)), [vec![2, 3]]);
    }
}

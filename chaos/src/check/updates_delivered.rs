//! Status updates reach the framework at least once.
//!
//! An agent drops an update when it gets the acknowledgement; so by then the framework must have seen it and asked for
//! the acknowledgement of this very update. And an update that was made before the faults ended must have been seen
//! once its agent and its framework have both been connected for [`DELIVERY_WITHIN`].
//!
//! Frameworks that no observer of the history speaks for are not judged.

use std::collections::BTreeMap;

use super::Rule;
use super::excuses::{AGENT_ENDED, FRAMEWORK_REMOVED, NOT_RECONNECTED};
use super::facts::Facts;
use super::starvation::Starvation;
use super::tasks::{Report, connected_since, ended_agents, ended_frameworks, reports, subscriptions, updates};
use super::verdict::Findings;
use crate::history::{Micros, Operation, Phase};

pub(super) const RULE: Rule = Rule {
    name: "updates-delivered",
    what: "every status update reaches the framework at least once, and is acknowledged only by it",
    judge: |facts| examine(facts).finding(),
};

/// An agent repeats what is not acknowledged every 10 s.
const DELIVERY_WITHIN: Micros = 15_000_000;

pub(super) fn examine(facts: &Facts<'_>) -> Findings {
    let mut findings = Findings::default();
    let mut seen: BTreeMap<&str, Micros> = BTreeMap::new();
    for update in updates(facts) {
        seen.entry(update.uuid).or_insert(update.at);
    }
    let mut asked: BTreeMap<&str, Micros> = BTreeMap::new();
    for call in &facts.calls {
        if let Operation::Acknowledge { uuid, .. } = &call.is.operation {
            let first = asked.entry(uuid).or_insert(call.is.called);
            *first = (*first).min(call.is.called);
        }
    }
    let (ended, dead) = (ended_frameworks(facts), ended_agents(facts));
    let (subscriptions, starvation) = (subscriptions(facts), Starvation::of(facts));
    let healed = facts.began(Phase::Healed);
    let connected = connected_since(facts, healed.unwrap_or(Micros::MAX));
    let within = facts.paced(DELIVERY_WITHIN);
    for report in reports(facts) {
        let Some(subscriptions) = subscriptions.get(report.task.0) else {
            continue;
        };
        let by = report.call.latest();
        let is_removed = ended.get(report.task.0).is_some_and(|at| *at <= by);
        if report.call.is_acknowledged() {
            findings.look();
            let problem = if seen.get(report.uuid).is_none_or(|at| *at > by) {
                "its framework had not seen it"
            } else if !asked.is_empty() && asked.get(report.uuid).is_none_or(|at| *at > by) {
                "not by its framework"
            } else {
                continue;
            };
            let what = format!("{} was acknowledged to its agent, but {problem}", named(&report));
            match is_removed {
                true => findings.excuse(FRAMEWORK_REMOVED),
                false => findings.violated(what, [report.line]),
            }
            continue;
        }
        // A simulated agent denies an unknown task once for each question, with a new uuid.
        let is_repeated = || {
            report.state == "TASK_DROPPED"
                && updates(facts).any(|it| (it.task, it.state) == (report.task, report.state))
        };
        if healed.is_none_or(|healed| report.call.called >= healed) || seen.contains_key(report.uuid) || is_repeated() {
            continue;
        }
        let both = connected.get(report.agent).and_then(|since| {
            let times = subscriptions.iter().map(|it| it.start.max(*since)..it.end);
            times.max_by_key(|it| it.end.saturating_sub(it.start))
        });
        match both.filter(|it| it.end.saturating_sub(it.start) >= within) {
            _ if is_removed => findings.excuse(FRAMEWORK_REMOVED),
            _ if dead.contains(report.agent) => findings.excuse(AGENT_ENDED),
            None => findings.excuse(NOT_RECONNECTED),
            Some(time) => {
                let what = format!("{} never reached its framework, which was subscribed", named(&report));
                findings.late(starvation.explains(&time, within), what, [report.line]);
            }
        }
    }
    findings
}

fn named(report: &Report<'_>) -> String {
    let (framework, task) = report.task;
    format!("{} of task {task} of {framework}", report.state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Finding;
    use crate::check::fixture::{Story, held, violated};
    use crate::history::Sight;
    use crate::history::note::Note;

    /// An update is made and seen, not acknowledged.
    fn seen() -> (Story, u64) {
        let mut story = Story::default();
        story.saw("s", Story::subscribed("l", false));
        let report = story.report("a", "t", "TASK_RUNNING", "u1");
        story.saw("s", Story::updated("t", "TASK_RUNNING", "u1"));
        (story, report)
    }

    fn acknowledge(story: &mut Story, uuid: &str) {
        let operation = Operation::Acknowledge {
            framework: "f".into(),
            task: "t".into(),
            uuid: uuid.into(),
        };
        let call = story.begin("s", operation);
        story.ok(call, "");
    }

    /// The faults end, and so long goes by.
    fn healed(story: &mut Story) {
        story.phase(Phase::Healed);
        story.saw("a", Story::registered());
        story.now += DELIVERY_WITHIN;
        story.phase(Phase::End);
    }

    #[test]
    fn an_update_that_was_seen_and_acknowledged_by_its_framework_is_delivered() {
        let (mut story, report) = seen();
        acknowledge(&mut story, "u1");
        story.ok(report, "");
        story.report("a", "t", "TASK_FINISHED", "u2");
        // Not long enough for the second to be due.
        story.phase(Phase::Healed);
        held(&story.judge(&RULE), 1);
    }

    #[test]
    fn an_acknowledgement_that_the_framework_did_not_give_is_found() {
        let (mut story, report) = seen();
        acknowledge(&mut story, "u0");
        story.ok(report, "");
        assert_eq!(violated(&story.judge(&RULE)), [vec![5]]);
        let (mut story, _) = seen();
        let other = story.report("a", "t2", "TASK_RUNNING", "u2");
        story.ok(other, "");
        assert_eq!(violated(&story.judge(&RULE)), [vec![4]]);
    }

    #[test]
    fn an_update_that_never_arrives_is_found_unless_somebody_ended() {
        let (mut story, _) = seen();
        story.report("a", "t2", "TASK_RUNNING", "u2");
        let mut gone = story.clone();
        healed(&mut story);
        assert_eq!(violated(&story.judge(&RULE)).len(), 1);
        gone.saw(
            "a",
            Sight::AgentEnded {
                agent: "a".into(),
                reason: "killed".into(),
            },
        );
        healed(&mut gone);
        assert_eq!(gone.judge(&RULE), Finding::NothingToCheck);
    }

    #[test]
    fn the_time_for_a_delivery_runs_only_while_both_ends_are_there_and_have_cpu_time() {
        let (mut story, _) = seen();
        story.report("a", "t2", "TASK_RUNNING", "u2");
        story.phase(Phase::Healed);
        story.saw("a", Story::registered());
        let judge = |first: Option<Sight>, last: Option<Sight>| {
            let mut story = story.clone();
            first.into_iter().for_each(|it| story.saw("s", it));
            story.now += DELIVERY_WITHIN;
            last.into_iter().for_each(|it| story.saw("s", it));
            story.phase(Phase::End);
            story.judge(&RULE)
        };
        let left = || Some(Sight::Disconnected { framework: "f".into() });
        assert_eq!(violated(&judge(None, left())).len(), 1);
        assert_eq!(judge(left(), None), Finding::NothingToCheck);
        let paused = Sight::Note(Note::AgentAway { host: "a".into() });
        assert_eq!(judge(Some(paused), None), Finding::NothingToCheck);
        let starved = Sight::Note(Note::Starved { since: 0 });
        assert!(matches!(judge(None, Some(starved)), Finding::Undecided { .. }));
    }

    #[test]
    fn a_teardown_excuses_only_what_follows_it() {
        let teardown = |story: &mut Story| story.begin("s", Operation::Teardown { framework: "f".into() });
        let (mut early, _) = seen();
        let other = early.report("a", "t2", "TASK_RUNNING", "u2");
        let mut late = early.clone();
        teardown(&mut early);
        early.ok(other, "");
        held(&early.judge(&RULE), 1);
        late.ok(other, "");
        teardown(&mut late);
        assert_eq!(violated(&late.judge(&RULE)).len(), 1);
    }

    #[test]
    fn a_removal_excuses_nothing_before_the_failover_timeout() {
        let judge = |seconds: Micros| {
            let (mut story, _) = seen();
            let other = story.report("a", "t2", "TASK_RUNNING", "u2");
            story.saw("s", Sight::Disconnected { framework: "f".into() });
            story.wait(seconds * 1_000_000);
            story.event(9, "FRAMEWORK_REMOVED", "f", "");
            story.ok(other, "");
            story.judge(&RULE)
        };
        assert_eq!(violated(&judge(3_500)).len(), 1);
        held(&judge(3_600), 1);
    }
}

//! Status updates of a task reach its framework in the order in which its agent made them, none left out.
//!
//! An agent makes the next update known only when the one before is acknowledged. So when a framework sees an update,
//! the one before it on the same agent was seen earlier, by this scheduler or another one of the framework; and a
//! scheduler that saw an update sees none of those before it again, once they were acknowledged before it was made.
//! Repetitions of the newest are legal: delivery is at least once. That it does not have a task an agent says once each time it is asked, and a
//! master that did not hear it asks again. But what it has denied it must not start, unless it is like Apache's.

use std::collections::{BTreeMap, BTreeSet};

use super::Rule;
use super::excuses::LOST_DENIAL;
use super::facts::Facts;
use super::tasks::{Report, TaskKey, reports, updates};
use super::verdict::Findings;
use crate::history::note::Note;
use crate::history::{Micros, Sight};

/// What an agent says of a task that it does not have.
const DENIED: &str = "TASK_DROPPED";

pub(super) const RULE: Rule = Rule {
    name: "updates-in-order",
    what: "status updates of a task reach the framework in the order in which its agent generated them",
    judge: |facts| examine(facts).finding(),
};

pub(super) fn examine(facts: &Facts<'_>) -> Findings {
    let mut findings = Findings::default();
    let reports = reports(facts);
    // Of each task on each agent its reports in order; of each uuid its place there.
    let mut chains: BTreeMap<(&str, TaskKey<'_>), Vec<&Report<'_>>> = BTreeMap::new();
    let mut places: BTreeMap<&str, (&str, TaskKey<'_>, usize)> = BTreeMap::new();
    for report in &reports {
        let chain = chains.entry((report.agent, report.task)).or_default();
        places
            .entry(report.uuid)
            .or_insert((report.agent, report.task, chain.len()));
        chain.push(report);
    }
    let mut seen: BTreeSet<&str> = BTreeSet::new();
    // The newest update that each observer saw of each task: its place and line.
    let mut newest: BTreeMap<(&str, &str, TaskKey<'_>), (usize, usize)> = BTreeMap::new();
    for update in updates(facts).filter(|update| !update.uuid.is_empty()) {
        let Some((agent, key, place)) = places.get(update.uuid).copied() else {
            continue;
        };
        let Some(chain) = chains.get(&(agent, key)) else {
            continue;
        };
        findings.look();
        let (framework, task) = key;
        let before = place.checked_sub(1).and_then(|before| chain.get(before));
        let before = before.filter(|before| before.state != DENIED || update.state != DENIED);
        if let Some(before) = before.filter(|before| !seen.contains(before.uuid))
            && seen.insert(update.uuid)
        {
            let what = format!(
                "{} of task {task} of {framework} was seen before {}, which its agent generated earlier",
                update.state, before.state
            );
            match is_lost_denial(facts, before) {
                true => findings.excuse(LOST_DENIAL),
                false => findings.violated(what, [before.line, update.line]),
            }
        }
        seen.insert(update.uuid);
        let last = newest
            .entry((update.observer, agent, key))
            .or_insert((place, update.line));
        if last.0 > place {
            let settled = chain.get(last.0).zip(chain.get(place)).is_some_and(|(later, earlier)| {
                earlier.call.is_acknowledged() && earlier.call.latest() < later.call.called
            });
            if settled {
                let what = format!(
                    "{} of task {task} of {framework} was seen again after a later update, although it was \
                     acknowledged before that update was generated",
                    update.state
                );
                findings.violated(what, [last.1, update.line]);
            }
        } else {
            *last = (place, update.line);
        }
    }
    findings
}

/// Whether an agent like Apache's has started the task under another leader than the one to which it denied it.
fn is_lost_denial(facts: &Facts<'_>, report: &Report<'_>) -> bool {
    if report.state != DENIED || report.call.is_acknowledged() {
        return false;
    }
    let ignored = Note::DenialIgnored {
        agent: report.agent.to_owned(),
        framework: report.task.0.to_owned(),
        task: report.task.1.to_owned(),
    };
    let Some((started, _)) = facts.notes().find(|(_, note)| *note == ignored) else {
        return false;
    };
    let leaders = [report.call.called, started].map(|at| leader_of(facts, report.agent, at));
    matches!(leaders, [Some(first), Some(second)] if first != second)
}

/// The master with which the agent had last registered by `at`, and the highest term at that registration.
fn leader_of<'a>(facts: &Facts<'a>, agent: &str, at: Micros) -> Option<(&'a str, Option<u64>)> {
    let registrations = facts.sights().filter_map(|(_, seen, sight)| match sight {
        Sight::Registered { agent: it, master, .. } if it == agent && seen.at <= at => Some((seen.at, master)),
        _ => None,
    });
    let (registered, master) = registrations.last()?;
    let samples = facts.replicas.iter().filter(|sample| sample.is.at <= registered);
    Some((master, samples.map(|sample| sample.is.term).max()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixture::{Story, held, violated};
    use crate::history::ReplicaSample;

    /// Both updates are made, seen and acknowledged.
    fn told(order: &[&str]) -> Story {
        let mut story = Story::default();
        let first = story.report("a", "t", "TASK_RUNNING", "u1");
        story.ok(first, "");
        let second = story.report("a", "t", "TASK_FINISHED", "u2");
        for uuid in order {
            let state = if *uuid == "u1" { "TASK_RUNNING" } else { "TASK_FINISHED" };
            story.saw("s", Story::updated("t", state, uuid));
        }
        story.ok(second, "");
        story
    }

    #[test]
    fn updates_may_be_repeated() {
        held(&told(&["u1", "u1", "u2", "u2"]).judge(&RULE), 4);
        // The second scheduler of a framework does not see what the first one settled.
        let mut story = told(&["u1"]);
        story.saw("s2", Story::updated("t", "TASK_FINISHED", "u2"));
        held(&story.judge(&RULE), 2);
    }

    #[test]
    fn an_agent_may_deny_a_task_twice_but_not_start_it_then() {
        for (second, is_lawful) in [("TASK_DROPPED", true), ("TASK_STARTING", false)] {
            let mut story = Story::default();
            // To a master that was deposed.
            story.report("a", "t", "TASK_DROPPED", "u1");
            story.report("a", "t", second, "u2");
            story.saw("s", Story::updated("t", second, "u2"));
            let verdict = story.judge(&RULE);
            if is_lawful {
                held(&verdict, 1);
            } else {
                assert_eq!(violated(&verdict).len(), 1);
            }
        }
    }

    #[test]
    fn an_agent_like_apaches_may_start_a_task_whose_denial_was_lost_with_its_leader() {
        let cases = [
            (("a", "t"), ("other", 1), false, false),
            (("a", "t"), ("m", 2), false, false),
            (("a", "t"), ("m", 1), false, true),
            (("a", "t"), ("other", 2), true, true),
            (("b", "t"), ("other", 2), false, true),
            (("a", "u"), ("other", 2), false, true),
        ];
        let register = |story: &mut Story, (master, term): (&str, u64)| {
            story.replica(ReplicaSample {
                term,
                ..ReplicaSample::default()
            });
            let (agent, master) = ("a".into(), master.into());
            story.saw(
                "a",
                Sight::Registered {
                    agent,
                    master,
                    again: true,
                },
            );
        };
        for case @ ((agent, task), leader, is_acknowledged, is_violated) in cases {
            let mut story = Story::default();
            register(&mut story, ("m", 1));
            let denial = story.report("a", "t", "TASK_DROPPED", "u1");
            if is_acknowledged {
                story.ok(denial, "");
            }
            register(&mut story, leader);
            let (agent, framework, task) = (agent.into(), "f".into(), task.into());
            story.saw("a", Sight::Note(Note::DenialIgnored { agent, framework, task }));
            story.report("a", "t", "TASK_STARTING", "u2");
            story.saw("s", Story::updated("t", "TASK_STARTING", "u2"));
            let mut judgements = crate::check::judge(&story.history()).into_iter();
            let judged = judgements.find(|it| it.verdict.check == RULE.name).unwrap();
            assert_eq!(judged.verdict.is_violated(), is_violated, "{case:?}");
            assert_eq!(judged.excused.contains_key(LOST_DENIAL), !is_violated, "{case:?}");
        }
    }

    #[test]
    fn another_order_and_a_gap_are_found() {
        assert_eq!(violated(&told(&["u2", "u1"]).judge(&RULE)), [vec![2, 3], vec![3, 4]]);
        assert_eq!(violated(&told(&["u2"]).judge(&RULE)), [vec![2, 3]]);
        assert_eq!(violated(&told(&["u1", "u2", "u1"]).judge(&RULE)), [vec![4, 5]]);
    }
}

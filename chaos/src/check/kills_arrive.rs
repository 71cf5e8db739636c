//! A kill that was acknowledged arrives.
//!
//! It is remembered in the log until the task ended, and repeated when the agent registers. So [`ARRIVES_WITHIN`] after the
//! faults ended and the agent was seen connected, it got the kill, or the task ended, or was [lost](super::losses)
//! for a reason.

use std::collections::{BTreeMap, BTreeSet};

use super::Rule;
use super::acknowledged_launches::committed;
use super::excuses::NOT_RECONNECTED;
use super::facts::Facts;
use super::losses::{Loss, Losses};
use super::starvation::Starvation;
use super::tasks::{Class, TaskKey, class, connected_since, reports, statements};
use super::verdict::Findings;
use crate::history::{Micros, Operation, Phase, Sight};

pub(super) const RULE: Rule = Rule {
    name: "kills-arrive",
    what: "an acknowledged kill reaches the agent or the task has ended, also when the leader changes",
    judge: |facts| examine(facts).finding(),
};

/// A kill is sent as soon as the agent is connected; the rest is for a task that takes its time to end.
const ARRIVES_WITHIN: Micros = 15_000_000;

pub(super) fn examine(facts: &Facts<'_>) -> Findings {
    let mut findings = Findings::default();
    let Some(healed) = facts.began(Phase::Healed) else {
        return findings;
    };
    let settled = settled(facts);
    let known = committed(facts);
    let arrives_within = facts.paced(ARRIVES_WITHIN);
    let (losses, starvation) = (Losses::of(facts), Starvation::of(facts));
    let mut lost = BTreeMap::new();
    for it in statements(facts).filter(|it| class(it.state) == Some(Class::Gone)) {
        if let Loss::Excused(excuse) = losses.judge(it.task, it.state, it.time) {
            lost.insert(it.task, excuse);
        }
    }
    let connected = connected_since(facts, healed);
    let mut homes = BTreeMap::new();
    for (_, _, sight) in facts.sights() {
        if let Sight::LaunchReceived {
            agent, framework, task, ..
        } = sight
        {
            homes.insert((framework.as_str(), task.as_str()), agent.as_str());
        }
    }
    for call in &facts.calls {
        let Operation::Kill { framework, task } = &call.is.operation else {
            continue;
        };
        let key = (framework.as_str(), task.as_str());
        // A kill of a task that the masters did not know yet is answered, and is nothing to be remembered.
        if !call.is.is_acknowledged() || known.get(&key).is_none_or(|(at, _)| *at >= call.is.called) {
            continue;
        }
        if settled.contains(&key) {
            findings.look();
            continue;
        }
        // Where the task is not known the history has no word of its agent.
        let Some(agent) = homes.get(&key) else { continue };
        let wait = connected
            .get(agent)
            .map(|since| call.is.latest().max(*since)..facts.end);
        let wait = wait.filter(|it| it.end.saturating_sub(it.start) >= arrives_within);
        match (losses.removal(key, facts.end).or(lost.get(&key).copied()), wait) {
            (Some(excuse), _) => findings.excuse(excuse),
            (None, None) => findings.excuse(NOT_RECONNECTED),
            (None, Some(wait)) => {
                let what =
                    format!("the kill of task {task} of {framework} was acknowledged and never reached its agent");
                findings.late(starvation.explains(&wait, arrives_within), what, [call.line]);
            }
        }
    }
    findings
}

/// Tasks that got a kill or ended.
fn settled<'a>(facts: &Facts<'a>) -> BTreeSet<TaskKey<'a>> {
    let lives = |state: &str| matches!(class(state), Some(Class::Step(_)));
    let mut settled = BTreeSet::new();
    for (_, _, sight) in facts.sights() {
        if let Sight::KillReceived { framework, task, .. } = sight {
            settled.insert((framework.as_str(), task.as_str()));
        }
    }
    settled.extend(
        reports(facts)
            .into_iter()
            .filter(|it| !lives(it.state))
            .map(|it| it.task),
    );
    let ends = statements(facts).filter(|it| class(it.state) == Some(Class::Final));
    settled.extend(ends.map(|it| it.task));
    settled
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Finding;
    use crate::check::fixture::{Story, held, violated};

    fn killed(arrives: bool, wait: Micros) -> Story {
        let mut story = Story::default();
        story.saw("a", Story::launch_received());
        let (framework, task) = ("f".to_owned(), "t".to_owned());
        let kill = story.begin("s", Operation::Kill { framework, task });
        story.ok(kill, "");
        story.phase(Phase::Healed);
        story.saw("a", Story::registered());
        if arrives {
            story.saw(
                "a",
                Sight::KillReceived {
                    agent: "a".into(),
                    framework: "f".into(),
                    task: "t".into(),
                },
            );
        }
        story.now += wait;
        story.phase(Phase::End);
        story
    }

    #[test]
    fn a_kill_that_arrives_is_fine_and_one_that_had_no_time_is_not_judged() {
        held(&killed(true, ARRIVES_WITHIN).judge(&RULE), 1);
        assert_eq!(killed(false, ARRIVES_WITHIN / 2).judge(&RULE), Finding::NothingToCheck);
    }

    #[test]
    fn a_kill_that_was_forgotten_is_found() {
        assert_eq!(violated(&killed(false, ARRIVES_WITHIN).judge(&RULE)), [vec![3]]);
        let mut story = killed(false, ARRIVES_WITHIN);
        story.launch("t", "o");
        story.saw("a", Story::started());
        story.saw("s", Story::updated("t", "TASK_LOST", ""));
        assert_eq!(violated(&story.judge(&RULE)), [vec![3]]);
    }
}

//! No task is launched on an agent that an operator has taken out of use.
//!
//! From the acknowledgement of a write that leaves `agent-use/<agent>` with a reason until a call that brings the agent back,
//! an ACCEPT called in between launches nothing there: its offers are void, whoever leads. Launches that were called before
//! may still arrive.

use std::collections::BTreeMap;

use super::Rule;
use super::facts::{At, Facts};
use super::verdict::{Finding, Findings};
use crate::history::{Call, Micros, Operation, Sight};

pub(super) const RULE: Rule = Rule {
    name: "nothing-out-of-use-launches",
    what: "no task is launched on an agent that is deactivated, drained, gone or down",
    judge,
};

/// Beginning of the names of the registers that say how agents are used.
pub(super) const REGISTERS: &str = "agent-use/";

fn judge(facts: &Facts<'_>) -> Finding {
    let mut findings = Findings::default();
    let mut writes: BTreeMap<&str, Vec<(At<'_, Call>, &str)>> = BTreeMap::new();
    for call in &facts.calls {
        if let Operation::Write { object, value } = &call.is.operation
            && let Some(agent) = object.strip_prefix(REGISTERS)
            && !call.is.is_refused()
        {
            writes.entry(agent).or_default().push((*call, value));
        }
    }
    if writes.is_empty() {
        return findings.finding();
    }
    let mut received: BTreeMap<(&str, &str), (&str, Micros, usize)> = BTreeMap::new();
    for (line, seen, sight) in facts.sights() {
        if let Sight::LaunchReceived {
            agent, framework, task, ..
        } = sight
        {
            received.entry((framework, task)).or_insert((agent, seen.at, line));
        }
    }
    for launch in &facts.calls {
        let Operation::Launch { framework, tasks, .. } = &launch.is.operation else {
            continue;
        };
        for task in tasks {
            let Some((agent, at, line)) = received.get(&(framework.as_str(), task.as_str())) else {
                continue;
            };
            let Some(writes) = writes.get(agent) else { continue };
            findings.look();
            let brought_back = |since: Micros| {
                let back = |call: &Call| call.latest() >= since && call.called < *at;
                writes.iter().any(|(call, value)| value.is_empty() && back(call.is))
            };
            let ends_use = |(call, value): &&(At<'_, Call>, &str)| {
                !value.is_empty() && call.is.latest() < launch.is.called && !brought_back(call.is.called)
            };
            if let Some((ended, value)) = writes.iter().find(ends_use) {
                let what = format!("task {task} of {framework} was launched on agent {agent}, which was {value}");
                findings.violated(what, [ended.line, launch.line, *line]);
            }
        }
    }
    findings.finding()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixture::{Story, held, violated};

    fn used(story: &mut Story, value: &str) {
        let write = story.write("agent-use/a", value);
        story.ok(write, "");
    }

    fn launched(story: &mut Story) {
        let launch = story.launch("t", "o");
        story.ok(launch, "");
        story.saw("a", Story::launch_received());
    }

    #[test]
    fn launches_before_and_after_are_lawful() {
        let mut story = Story::default();
        let early = story.launch("t", "o");
        used(&mut story, "deactivated");
        story.ok(early, "");
        story.saw("a", Story::launch_received());
        held(&story.judge(&RULE), 1);

        let mut story = Story::default();
        used(&mut story, "deactivated");
        // Nobody knows whether it is back.
        let back = story.write("agent-use/a", "");
        story.unknown(back);
        launched(&mut story);
        held(&story.judge(&RULE), 1);
    }

    #[test]
    fn a_launch_on_an_agent_out_of_use_is_found() {
        let mut story = Story::default();
        used(&mut story, "");
        used(&mut story, "deactivated");
        launched(&mut story);
        used(&mut story, "");
        assert_eq!(violated(&story.judge(&RULE)), [vec![3, 4, 5]]);
    }

    #[test]
    fn without_operators_there_is_nothing_to_check() {
        let mut story = Story::default();
        launched(&mut story);
        assert_eq!(story.judge(&RULE), Finding::NothingToCheck);
    }
}

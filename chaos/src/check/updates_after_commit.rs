//! A status update reaches a framework only after it is committed.
//!
//! What is committed is seen by everybody from then on: after a framework saw an update, no read of the task at any
//! master returns an earlier state, or that there is no such task. And an agent must have made the update before.
//!
//! A task that has ended may be unknown, because masters remember a bounded number. A [loss](super::losses) needs a cause.

use std::collections::BTreeMap;

use super::Rule;
use super::acknowledged_launches::launches;
use super::facts::{At, Facts};
use super::losses::{Loss, Losses};
use super::tasks::{Class, TaskKey, Update, agents_that_write, class, reads, reports, updates};
use super::verdict::Findings;
use crate::history::{Call, Micros, Operation};

pub(super) const RULE: Rule = Rule {
    name: "updates-after-commit",
    what: "a status update reaches the framework only after it is committed: no later read is older",
    judge: |facts| examine(facts).finding(),
};

pub(super) fn examine(facts: &Facts<'_>) -> Findings {
    let mut findings = Findings::default();
    let mut made: BTreeMap<&str, Micros> = BTreeMap::new();
    // An agent sends its latest state along with an earlier update, so a master can know of an end that the framework never sees.
    let mut ends: BTreeMap<TaskKey<'_>, Micros> = BTreeMap::new();
    for report in reports(facts) {
        made.entry(report.uuid).or_insert(report.call.called);
        if class(report.state) == Some(Class::Final) {
            ends.entry(report.task).or_insert(report.call.called);
        }
    }
    let losses = Losses::of(facts);
    let writers = agents_that_write(facts);
    let launches = launches(facts);
    // Whether every agent that the task was launched on would have written down that it made the update.
    let is_written = |task: &TaskKey<'_>| {
        let agent = |call: &At<'_, Call>| match &call.is.operation {
            Operation::Launch { agent, .. } => writers.contains(agent.as_str()),
            _ => false,
        };
        launches.get(task).is_some_and(|calls| calls.iter().all(agent))
    };
    // Of each task the updates in order of time, each at least as far as those before.
    let mut frontier: BTreeMap<TaskKey<'_>, Vec<(Class, Update<'_>)>> = BTreeMap::new();
    for update in updates(facts).filter(|update| !update.uuid.is_empty()) {
        findings.look();
        if made.get(update.uuid).is_none_or(|called| *called > update.at) && is_written(&update.task) {
            let (framework, task) = update.task;
            let what = format!(
                "{} of task {task} of {framework} was seen before an agent generated it",
                update.state
            );
            findings.violated(what, [update.line]);
        }
        let Some(now @ (Class::Step(_) | Class::Final)) = class(update.state) else {
            continue;
        };
        let steps = frontier.entry(update.task).or_default();
        if steps.last().is_none_or(|(before, _)| now > *before) {
            steps.push((now, update));
        }
    }
    for read in reads(facts) {
        let Some(steps) = frontier.get(&read.task) else {
            continue;
        };
        let before = steps.partition_point(|(_, update)| update.at < read.call.called);
        let Some((reached, update)) = before.checked_sub(1).and_then(|index| steps.get(index)) else {
            continue;
        };
        findings.look();
        let time = read.call.called..read.call.latest();
        let has_ended = *reached == Class::Final || ends.get(&read.task).is_some_and(|at| *at <= time.end);
        let loss = match class(read.state) {
            Some(state @ Class::Step(_)) if state < *reached => Loss::Unexplained,
            None if !has_ended => losses
                .removal(read.task, time.end)
                .map_or(Loss::Unexplained, Loss::Excused),
            Some(Class::Gone) => losses.judge(read.task, read.state, time),
            _ => Loss::True,
        };
        if let Loss::Excused(excuse) = loss {
            findings.excuse(excuse);
        }
        if loss == Loss::Unexplained {
            let (framework, task) = read.task;
            let shown = if read.state.is_empty() { "unknown" } else { read.state };
            let what = format!(
                "task {task} of {framework} was read as {shown} after its framework had seen {}",
                update.state
            );
            findings.violated(what, [update.line, read.line]);
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixture::{Story, held, violated};

    fn good() -> Story {
        let mut story = Story::default();
        story.report("a", "t", "TASK_RUNNING", "u1");
        story.read_task("t", "TASK_STAGING");
        story.saw("s", Story::updated("t", "TASK_RUNNING", "u1"));
        story.read_task("t", "TASK_RUNNING");
        story
    }

    #[test]
    fn later_reads_may_be_newer_or_say_that_the_task_is_out_of_sight() {
        let mut story = good();
        story.read_task("t", "TASK_UNREACHABLE");
        story.read_task("t", "TASK_FINISHED");
        held(&story.judge(&RULE), 4);
        let mut story = good();
        let framework = "f".to_owned();
        let torn = story.begin("o", Operation::Teardown { framework });
        story.unknown(torn);
        story.read_task("t", "");
        held(&story.judge(&RULE), 3);
    }

    #[test]
    fn a_task_that_has_ended_unseen_may_be_forgotten() {
        let mut story = good();
        story.report("a", "t", "TASK_FINISHED", "u2");
        story.read_task("t", "");
        held(&story.judge(&RULE), 3);
    }

    #[test]
    fn a_later_read_of_an_earlier_state_is_found() {
        for state in ["TASK_STAGING", "", "TASK_LOST"] {
            let mut story = good();
            story.read_task("t", state);
            story.saw("a", Story::started());
            story.launch("t", "o");
            story.begin("o", Operation::Teardown { framework: "f".into() });
            assert_eq!(violated(&story.judge(&RULE)), [vec![3, 5]]);
        }
    }

    #[test]
    fn an_update_that_no_agent_made_by_then_is_found() {
        let mut story = good();
        // An agent that does not write, like a real one.
        story.saw("s", Story::updated("t", "TASK_FAILED", "u9"));
        held(&story.judge(&RULE), 3);
        story.launch("t", "o");
        assert_eq!(violated(&story.judge(&RULE)), [vec![5]]);
    }
}

//! Planted bugs that a single unit test finds, where whole clusters would need luck: the tests are built with the defects, and
//! each has to pass without its defect and to fail with it.

use std::time::Duration;

use anyhow::{Context, Result};

use crate::programs;

/// Chooses the defect; see `lib/planted`.
const VARIABLE: &str = "MESORAFT_PLANTED_BUG";
/// Longest time of one test; each takes less than a second.
const LIMIT: Duration = Duration::from_secs(60);

/// Each defect with the folder of the package and the test that finds it.
const BUGS: &[(&str, &str, &str)] = &[
    (
        "truncate-too-little",
        "replicated-log",
        "storage::log_store::memory::tests::what_was_truncated_does_not_come_back_with_the_next_start",
    ),
    (
        "large-records-apart",
        "replicated-log",
        "storage::log_store::memory::tests::power_loss::an_acknowledged_entry_survives_whatever_its_size",
    ),
    (
        "zk-resend-applied",
        "zookeeper/tree",
        "tests::a_batch_is_applied_once_and_only_after_its_predecessor",
    ),
    (
        "zk-local-sync",
        "zookeeper/server",
        "store::tests::a_sync_waits_for_the_log",
    ),
    (
        "unknown-as-done",
        "master/server",
        "leadership::frameworks::tests::a_call_whose_command_may_be_lost_is_not_answered_as_carried_out",
    ),
    (
        "terminal-revives",
        "master/core",
        "registry::tests::tasks::a_terminal_state_stays_whatever_comes_behind_it",
    ),
    (
        "kill-forgotten",
        "master/core",
        "registry::tests::tasks::a_kill_is_remembered_until_the_task_ends",
    ),
    (
        "refused-silently",
        "master/core",
        "registry::tests::tasks::a_duplicate_id_is_an_error_also_within_one_command",
    ),
    (
        "unreachable-forever",
        "master/core",
        "registry::tests::agents::tasks_of_an_unreachable_agent_are_told_and_may_come_back",
    ),
    (
        "lose-pending-kill",
        "master/core",
        "decide::tests::kills_are_sent_again_and_no_launch_behind_its_kill",
    ),
    (
        "executor-forgotten",
        "master/core",
        "registry::tests::executors::an_executor_is_not_started_again_because_a_report_is_older_than_its_launch",
    ),
    (
        "launch-sent-twice",
        "master/core",
        "decide::tests::the_master_that_may_have_sent_a_launch_asks_instead",
    ),
    (
        "kill-overtakes-launch",
        "master/server",
        "leadership::agents::connections::tests::a_kill_waits_for_an_agent_that_may_have_lost_the_launch_with_its_connection",
    ),
    (
        "lose-launch",
        "master/core",
        "decide::tests::meanwhile::a_launch_and_its_kill_that_were_committed_behind_the_report_are_sent_in_this_order",
    ),
    (
        "framework-forgotten",
        "master/server",
        "leadership::frameworks::tests::a_framework_that_is_back_stays_and_the_stream_of_one_that_left_ends",
    ),
    (
        "descriptor-leak",
        "master/server",
        "leadership::frameworks::tests::a_framework_that_is_back_stays_and_the_stream_of_one_that_left_ends",
    ),
];

/// Looks for all of them. Returns how many were found and how many not.
pub(crate) fn by_unit_tests() -> Result<(u64, u64)> {
    let programs = programs::build(&["--workspace", "--lib"])?;
    let (mut found, mut missed) = (0, 0);
    for (bug, folder, test) in BUGS {
        let program = programs.iter().find(|program| program.is_in(folder));
        let program = program.with_context(|| format!("no test program was built in {folder}"))?;
        let is_sound = program.passes(test, (VARIABLE, ""), LIMIT)?;
        let is_found = is_sound && !program.passes(test, (VARIABLE, bug), LIMIT)?;
        let verdict = match (is_sound, is_found) {
            (_, true) => "found",
            (false, _) => "NOT JUDGED: the test fails without it",
            (true, false) => "NOT FOUND",
        };
        println!("planted bug {bug}: {verdict} by {test}");
        if is_found {
            found += 1;
        } else {
            missed += 1;
        }
    }
    Ok((found, missed))
}

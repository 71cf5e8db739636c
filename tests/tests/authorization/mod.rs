//! `--acls` and `--audit_log` against real masters and agents.
//!
//! The table has a row for every way to do every action. Each is tried without credentials, by a principal who lacks that one
//! right, and by one who has it for that one object alone.

mod agent_rows;
mod files;
mod framework_rows;
mod operator_rows;
mod page_rows;
mod row;
mod rules;
mod running;
mod stage;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use cluster_tests::replay::schema;

use crate::authorization::row::{Row, Verdict};
use crate::authorization::stage::{ADMIN, SECRET, Stage, act_as};

/// Calls of the master that show nothing which an entry hides, as in Mesos.
const OPEN_CALLS: [&str; 6] = [
    "UNKNOWN",
    "GET_HEALTH",
    "GET_VERSION",
    "GET_MASTER",
    "GET_METRICS",
    "GET_LOGGING_LEVEL",
];

/// Pages of which the same is true.
const OPEN_PAGES: [&str; 3] = ["/ui/masters", "/ui/failovers", "/ui/agents"];

/// Entries that filter lists of things which our agent does not have: nobody is shown any.
const NOTHING_TO_HIDE: [&str; 2] = ["view_standalone_containers", "view_resource_providers"];

#[test]
fn every_action_is_allowed_refused_and_closed_to_the_unproved() -> Result<()> {
    let mut stage = Stage::start()?;
    let mut tried = Vec::new();
    // In this order: what an allowed call changes is there for the rows after it.
    let parts = [
        operator_rows::settings,
        operator_rows::reads,
        operator_rows::endpoints,
        page_rows::reads,
        operator_rows::operations,
        framework_rows::rows,
        agent_rows::reads,
        agent_rows::containers,
        agent_rows::unimplemented,
        agent_rows::registration,
        page_rows::changes,
        operator_rows::removals,
    ];
    for part in parts {
        for row in part(&stage)? {
            try_row(&mut stage, &row).with_context(|| format!("{:?} {}: {}", row.side, row.entry, row.name))?;
            tried.push(row);
        }
    }
    check_nothing_is_missed(&tried)?;
    println!("{} rows", tried.len());
    for side in [rules::Side::Master, rules::Side::Agent] {
        let lines = stage.audit(side)?;
        ensure!(
            lines.iter().any(|line| line["status"] == 401),
            "no stranger was recorded"
        );
        for line in lines {
            let text = line.to_string();
            ensure!(!text.contains(SECRET) && !text.contains("Basic"), "a secret in {text}");
        }
    }
    stage.cluster.passed()
}

fn try_row(stage: &mut Stage, row: &Row) -> Result<()> {
    for (principal, expected) in [
        (None, Verdict::NotProved),
        (Some(row.side.refused(row.entry)), Verdict::Refused),
        (Some(row.side.allowed(row.entry)), Verdict::Allowed),
    ] {
        let lines_before = stage.audit(row.side)?.len();
        act_as(principal.as_deref());
        let verdict = (row.attempt)(stage, principal.as_deref()).with_context(|| format!("as {principal:?}"))?;
        ensure!(verdict == expected, "{verdict:?} as {principal:?}");
        if let Some(principal) = principal.filter(|_| row.audited.contains(&verdict)) {
            stage.wait_for_audit(row.side, lines_before, &principal, verdict == Verdict::Allowed)?;
        }
    }
    act_as(Some(ADMIN));
    Ok(())
}

/// Every action of the product has a row and is in the manual, and every call and page of the master that is not open has a row.
fn check_nothing_is_missed(rows: &[Row]) -> Result<()> {
    let source = include_str!("../../../lib/authorization/src/action.rs");
    let (_, table) = source.split_once("\nactions! {").context("no table of actions")?;
    let actions: BTreeSet<_> = table.lines().filter_map(|line| line.split('"').nth(1)).collect();
    let covered: BTreeSet<_> = rows.iter().map(|row| row.entry).chain(NOTHING_TO_HIDE).collect();
    ensure!(
        actions == covered,
        "not in both product and table: {:?}",
        &actions ^ &covered
    );
    for action in actions {
        let manual = include_str!("../../../docs/security/authorization.md");
        ensure!(manual.contains(&format!("`{action}`")), "{action} is not in the manual");
    }
    let paths = include_str!("../../../master/pages/src/path.rs").split('"');
    for page in paths.filter(|it| it.starts_with("/ui/") && !it.contains(['.', '?']) && !OPEN_PAGES.contains(it)) {
        ensure!(
            rows.iter().any(|row| row.name.split([' ', '?']).nth(1) == Some(page)),
            "{page} has no row"
        );
    }
    let call = schema::message("mesos.v1.master.Call")?;
    let types = call.child_enums().next().context("calls have no types")?;
    for kind in types.values().filter(|kind| !OPEN_CALLS.contains(&kind.name())) {
        let is_tried = |row: &Row| row.side == rules::Side::Master && row.name == kind.name();
        ensure!(rows.iter().any(is_tried), "{} has no row", kind.name());
    }
    Ok(())
}

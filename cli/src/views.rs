//! The JSON of the masters' pages, and finding in it what a person means by a name.

use anyhow::{Context, bail, ensure};
use client::{Operator, OperatorError};
use pages::page::TaskPage;
use pages::path;
use pages::view::{AgentRow, FrameworkRow, FrameworkState, List, Pod, TaskRow};
use serde::de::DeserializeOwned;
use user_text::printable;

/// The most rows that a master gives at once.
pub(crate) const PAGE_ROWS: usize = 1000;
/// The parameter that adds usage, causes and commands to a page.
pub(crate) const DETAILS: (&str, &str) = ("details", "true");
/// How many candidates an ambiguous name is answered with.
const CANDIDATES_SHOWN: usize = 10;

/// Reads one page.
pub(crate) async fn read<T: DeserializeOwned>(
    operator: &Operator,
    page: &str,
    parameters: &[(&str, &str)],
) -> anyhow::Result<T> {
    match operator.get(&path::with(page, parameters)).await {
        Err(OperatorError::Refused {
            peer,
            status: 404,
            text,
        }) if text.is_empty() || text.starts_with("404") => {
            bail!(
                "{peer} does not serve {page}: this command needs masters of mesoraft {} or later",
                env!("CARGO_PKG_VERSION")
            )
        }
        Err(error @ OperatorError::Refused { status: 401, .. }) => Err(error).context("a valid --credential is needed"),
        body => serde_json::from_slice(&body?).with_context(|| format!("invalid response from {page}")),
    }
}

/// Reads the first `limit` rows of a list, in as many pages as that takes.
pub(crate) async fn list<T: DeserializeOwned>(
    operator: &Operator,
    page: &str,
    parameters: &[(&str, &str)],
    limit: usize,
) -> anyhow::Result<List<T>> {
    let mut items = Vec::new();
    loop {
        let (offset, rows) = (items.len().to_string(), PAGE_ROWS.min(limit - items.len()).to_string());
        let part: List<T> = read(
            operator,
            page,
            &[parameters, &[("offset", &offset), ("limit", &rows)]].concat(),
        )
        .await?;
        let (total, is_last) = (part.total, part.items.is_empty());
        items.extend(part.items);
        if is_last || items.len() >= limit.min(total) {
            return Ok(List {
                total,
                offset: 0,
                limit,
                items,
            });
        }
    }
}

/// The id of the framework that `name` means; empty, which filters nothing, without a name.
pub(crate) async fn framework_id(operator: &Operator, name: Option<&str>) -> anyhow::Result<String> {
    let Some(name) = name else { return Ok(String::new()) };
    let found = list(operator, path::FRAMEWORKS, &[("q", name)], usize::MAX).await?;
    let rank = |row: &FrameworkRow| (row.id == name, row.name == name, row.state != FrameworkState::Removed);
    Ok(best("framework", name, found.items, rank, |row| {
        format!("{} ({})", row.id, row.name)
    })?
    .id)
}

/// Likewise for an agent.
pub(crate) async fn agent_id(operator: &Operator, name: Option<&str>) -> anyhow::Result<String> {
    let Some(name) = name else { return Ok(String::new()) };
    let rank = |row: &AgentRow| {
        (
            row.id == name,
            row.hostname == name || row.id.ends_with(&format!("-{name}")),
        )
    };
    let mut found = list(operator, path::AGENTS, &[("q", name)], usize::MAX).await?;
    // Gone agents are listed separately, and the id of a gone `…-S1` is a part of `…-S10`.
    if !found.items.iter().any(|row| rank(row) != (false, false)) {
        let gone = list(operator, path::AGENTS, &[("q", name), ("state", "gone")], usize::MAX).await?;
        found
            .items
            .extend(gone.items.into_iter().filter(|row| rank(row) != (false, false)));
    }
    Ok(best("agent", name, found.items, rank, |row| {
        format!("{} ({})", row.id, row.hostname)
    })?
    .id)
}

/// The task that `name` means.
pub(crate) async fn task(operator: &Operator, name: &str, framework: Option<&str>) -> anyhow::Result<TaskRow> {
    let framework = framework_id(operator, framework).await?;
    let found: List<TaskRow> = list(
        operator,
        path::TASKS,
        &[("q", name), ("framework", &framework)],
        PAGE_ROWS,
    )
    .await?;
    let mut rows = found.items;
    if found.total > rows.len() && !name.trim().is_empty() {
        // `web-1` is a part of thousands of ids, and still the whole id of one task.
        rows = tasks_with_id(operator, name, &framework).await?;
        ensure!(
            !rows.is_empty(),
            "'{name}' matches {} tasks; give more of the id",
            found.total
        );
    }
    if rows.is_empty() && has_kubelets(operator, &framework).await? {
        bail!(
            "no task matches '{name}'; a pod has none until it is scheduled, see: kubectl describe pod -n NAMESPACE POD"
        );
    }
    // Of an id that was used again, the newest run counts.
    let mut seen = std::collections::BTreeSet::new();
    rows.retain(|row| seen.insert((row.framework.id.clone(), row.id.clone())));
    // Likewise of the tasks of a pod that was resized.
    let mut pods = std::collections::BTreeSet::new();
    rows.retain(|row| {
        row.id == name
            || Pod::of_task(&row.id, &row.name)
                .is_none_or(|pod| pods.insert((row.framework.id.clone(), pod.uid, row.ended)))
    });
    let rank = |row: &TaskRow| (row.id == name, row.id != name && row.name == name, !row.ended);
    best("task", name, rows, rank, |row| {
        format!("{} --framework={}", row.id, row.framework.id)
    })
}

async fn has_kubelets(operator: &Operator, framework: &str) -> anyhow::Result<bool> {
    let filter = [("q", "node."), ("state", "active"), ("framework", framework)];
    let found: List<TaskRow> = list(operator, path::TASKS, &filter, PAGE_ROWS).await?;
    Ok(found.items.iter().any(|row| Pod::is_node_task(&row.id, &row.name)))
}

async fn tasks_with_id(operator: &Operator, id: &str, framework: &str) -> anyhow::Result<Vec<TaskRow>> {
    let frameworks: List<FrameworkRow> = list(operator, path::FRAMEWORKS, &[], usize::MAX).await?;
    let mut rows = Vec::new();
    for row in frameworks
        .items
        .iter()
        .filter(|row| framework.is_empty() || row.id == framework)
    {
        match read::<TaskPage>(operator, path::TASK, &[("framework", &row.id), ("id", id)]).await {
            Err(error) if matches!(error.downcast_ref(), Some(OperatorError::Refused { status: 404, .. })) => {}
            task => rows.push(task?.task),
        }
    }
    Ok(rows)
}

/// The parameters that name a task, and `more`.
pub(crate) fn of_task<'a>(task: &'a TaskRow, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    [
        &[("framework", task.framework.id.as_str()), ("id", task.id.as_str())],
        more,
    ]
    .concat()
}

/// The one row of the highest rank.
fn best<T, R: Ord>(
    noun: &str,
    name: &str,
    mut rows: Vec<T>,
    rank: impl Fn(&T) -> R,
    describe: impl Fn(&T) -> String,
) -> anyhow::Result<T> {
    // An unset variable in a script would match everything.
    ensure!(!name.trim().is_empty(), "the name of the {noun} is empty");
    let highest = rows.iter().map(&rank).max();
    rows.retain(|row| Some(rank(row)) == highest);
    if rows.len() > 1 {
        let shown = rows
            .iter()
            .take(CANDIDATES_SHOWN)
            .map(|row| format!("\n{}", printable(&describe(row), 400)));
        bail!(
            "'{name}' matches {} {noun}s, such as:{}",
            rows.len(),
            shown.collect::<String>()
        );
    }
    rows.pop().with_context(|| format!("no {noun} matches '{name}'"))
}

//! The limits as `docs/reference/limits.md` states them, so that the processes are compared with the manual.

use anyhow::{Context, Result};
use prost_reflect::FieldDescriptor;

const PAGE: &str = include_str!("../../../docs/reference/limits.md");

/// Whether a line names the field in backticks.
fn names(line: &str, field: &FieldDescriptor) -> bool {
    line.split('`')
        .skip(1)
        .step_by(2)
        .any(|name| match name.strip_prefix('*') {
            Some(suffix) => field.full_name().ends_with(suffix),
            None => field.full_name().ends_with(&format!(".{name}")),
        })
}

/// The first limit in this unit among the rows of the table that pass the test.
fn first_limit(unit: &str, is_meant: impl Fn(&str) -> bool) -> Option<usize> {
    let rows = PAGE.lines().filter(|line| line.starts_with('|') && is_meant(line));
    rows.flat_map(|row| row.split('|').nth(2).unwrap_or_default().trim().split(", "))
        .find_map(|limit| limit.strip_suffix(unit)?.trim().replace(',', "").parse().ok())
}

/// The limit of a field in `bytes` or `entries`.
pub(crate) fn limit(field: &FieldDescriptor, unit: &str) -> Result<usize> {
    first_limit(unit, |row| names(row, field) || row.starts_with("| any other"))
        .with_context(|| format!("the manual has no limit in {unit} for {}", field.full_name()))
}

/// The limit of levels, if the field holds roles.
pub(crate) fn role_levels(field: &FieldDescriptor) -> Option<usize> {
    first_limit("levels", |row| names(row, field))
}

/// The limit of messages within messages.
pub(crate) fn nesting() -> Result<usize> {
    first_limit("levels", |row| row.starts_with("| nesting")).context("the manual has no limit of nesting")
}

/// Whether the limits of fields are lifted in this field.
pub(crate) fn is_exempt(field: &FieldDescriptor) -> bool {
    PAGE.lines()
        .any(|line| line.starts_with("* these fields:") && names(line, field))
}

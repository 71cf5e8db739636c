//! `bench --publish`: runs the commands that the page of benchmarks names, and writes their tables into it.
//!
//! `<!-- bench: ARGUMENTS | TITLE -->` and `<!-- end -->` enclose the table whose title begins with TITLE.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};

use super::tables::Tables;
use crate::shell;

const PAGE: &str = "docs/benchmarks.md";
const BEGIN: &str = "<!-- bench: ";
const END: &str = "<!-- end -->";

/// Runs the chosen commands. The page is saved after each, so that a failure loses only its own figures.
pub(super) fn publish(is_chosen: impl Fn(&str) -> bool, run: impl Fn(&str) -> Result<Tables>) -> Result<bool> {
    let path = shell::root().join(PAGE);
    let page = fs::read_to_string(&path)?;
    let commands = Vec::from_iter(commands(&page).filter(|command| is_chosen(command)));
    ensure!(!commands.is_empty(), "{PAGE} has no such command");
    let mut is_complete = true;
    for command in commands {
        match run(command).and_then(|tables| fill(&fs::read_to_string(&path)?, command, &tables)) {
            Ok(page) => fs::write(&path, page)?,
            Err(error) => {
                eprintln!("the figures of '{command}' are outdated: {error:#}");
                is_complete = false;
            }
        }
    }
    Ok(is_complete)
}

/// Each command once, because one run fills all its tables.
fn commands(page: &str) -> impl Iterator<Item = &str> {
    let mut seen = BTreeSet::new();
    let all = page.lines().filter_map(marker).map(|(command, _)| command);
    all.filter(move |command| seen.insert(*command))
}

/// The command and the title.
fn marker(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix(BEGIN)?.strip_suffix(" -->")?.split_once(" | ")
}

fn fill(page: &str, command: &str, tables: &Tables) -> Result<String> {
    let (mut filled, mut lines) = (String::new(), page.lines());
    while let Some(line) = lines.next() {
        filled.extend([line, "\n"]);
        if let Some((_, title)) = marker(line).filter(|(named, _)| *named == command) {
            let next = lines.find(|line| *line == END || line.starts_with(BEGIN));
            next.filter(|line| *line == END)
                .with_context(|| format!("'{line}' has no '{END}'"))?;
            filled += &format!(
                "`cargo xtask bench {command}`\n\n{}{END}\n",
                tables.find(title)?.figures().markdown()
            );
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_runs_once_even_if_its_tables_are_apart() {
        let page = "<!-- bench: store | writes -->\n<!-- bench: idle | idle -->\n<!-- bench: store | kill -->\n";
        assert_eq!(Vec::from_iter(commands(page)), ["store", "idle"]);
    }

    #[test]
    fn goals_and_verdicts_are_not_published() -> Result<()> {
        let tables = Tables::of("goals\n| goal | figure | limit | verdict |\n| join | 25 | 60 | met |\n");
        let page = fill("<!-- bench: joins | goals -->\n<!-- end -->\n", "joins", &tables)?;
        let table = "| measurement | figure |\n| ----------- | ------ |\n| join        | 25     |\n";
        assert!(page.contains(table), "{page}");
        Ok(())
    }

    #[test]
    fn only_the_blocks_of_the_command_are_replaced() -> Result<()> {
        let tables = Tables::of("idle members\n\n| what | ms |\n|---|---|\n| CPU | 40 |\n");
        let other = "text\n<!-- bench: writes | idle -->\nkept\n<!-- end -->\n";
        let page = |body: &str| format!("<!-- bench: idle | idle -->\n{body}{other}");
        let new = "`cargo xtask bench idle`\n\n| what | ms  |\n| ---- | --- |\n| CPU  | 40  |\n<!-- end -->\n";
        assert_eq!(fill(&page("old\n<!-- end -->\n"), "idle", &tables)?, page(new));
        assert!(fill(&page("no end\n"), "idle", &tables).is_err());
        assert!(fill(&page(new), "idle", &Tables::default()).is_err());
        Ok(())
    }
}

//! Reads the Markdown tables that a benchmark prints, each below a line with its title.

use anyhow::{Context, Result};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Table {
    pub(super) title: String,
    /// The first holds the names of the columns.
    pub(super) rows: Vec<Vec<String>>,
}

impl Table {
    pub(super) fn new(columns: &[&str]) -> Table {
        Table {
            title: String::new(),
            rows: vec![columns.iter().map(ToString::to_string).collect()],
        }
    }

    pub(super) fn cell<'r>(&self, row: &'r [String], column: &str) -> Option<&'r str> {
        let at = self.rows.first()?.iter().position(|name| name == column)?;
        row.get(at).map(String::as_str)
    }

    /// Without the columns for goals and verdicts, which the manual does not show.
    pub(super) fn figures(&self) -> Table {
        let is_figure = |at: usize| at == 0 || !["goal", "limit", "verdict"].contains(&self.rows[0][at].as_str());
        let figures = |row: &Vec<String>| {
            let cells = row.iter().enumerate().filter(|(at, _)| is_figure(*at));
            Vec::from_iter(cells.map(|(_, cell)| cell.clone()))
        };
        let mut rows = Vec::from_iter(self.rows.iter().map(figures));
        if rows[0][0] == "goal" {
            "measurement".clone_into(&mut rows[0][0]);
        }
        Table {
            title: self.title.clone(),
            rows,
        }
    }

    /// With aligned columns.
    pub(super) fn markdown(&self) -> String {
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).fold(3, usize::max)
        };
        let widths = Vec::from_iter((0..self.rows[0].len()).map(width));
        let line = |row: &Vec<String>| {
            let cells = row
                .iter()
                .zip(&widths)
                .map(|(cell, width)| format!("| {cell:<width$} "));
            String::from_iter(cells) + "|\n"
        };
        let rule = Vec::from_iter(widths.iter().map(|width| "-".repeat(*width)));
        [&self.rows[0], &rule]
            .into_iter()
            .chain(&self.rows[1..])
            .map(line)
            .collect()
    }
}

/// The tables of one run.
#[derive(Debug, Default)]
pub(super) struct Tables {
    tables: Vec<Table>,
    /// The last line of text, until a table takes it.
    title: Option<String>,
}

impl Tables {
    /// Takes the next line of the output.
    pub(super) fn see(&mut self, line: &str) {
        let Some(cells) = line.strip_prefix('|').and_then(|line| line.strip_suffix('|')) else {
            self.title = Some(line.to_owned())
                .filter(|line| !line.is_empty())
                .or(self.title.take());
            return;
        };
        self.tables.extend(self.title.take().map(|title| Table {
            title,
            rows: Vec::new(),
        }));
        if let Some(table) = self
            .tables
            .last_mut()
            .filter(|_| !cells.trim_start().starts_with("---"))
        {
            table
                .rows
                .push(cells.split('|').map(|cell| cell.trim().to_owned()).collect());
        }
    }

    /// The last table whose title begins like this.
    pub(super) fn find(&self, title: &str) -> Result<&Table> {
        let found = self.tables.iter().rfind(|table| table.title.starts_with(title));
        found.with_context(|| format!("the benchmark printed no table '{title}'"))
    }

    /// The goal, figure, limit and verdict of each row in the tables of goals.
    pub(super) fn goals(&self) -> impl Iterator<Item = [&str; 4]> {
        let tables = self.tables.iter().filter(|table| table.title == "goals");
        tables.flat_map(|table| {
            let cells =
                |row| ["goal", "figure", "limit", "verdict"].map(|column| table.cell(row, column).unwrap_or(""));
            table.rows.iter().skip(1).map(Vec::as_slice).map(cells)
        })
    }

    #[cfg(test)]
    pub(super) fn of(output: &str) -> Tables {
        let mut tables = Tables::default();
        output.lines().for_each(|line| tables.see(line));
        tables
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals_are_gathered_from_the_tables_under_their_title() {
        let output = "\
| no | goal |
|----|------|
| 1  | x    |

goals

| goal | figure | limit | verdict |
|------|--------|-------|---------|
| fast | 1 ms   | 2 ms  | met     |

goals

| goal | figure | verdict |
|------|--------|---------|
| small | 1 KiB | not met |
| other
| not | a | goal |
";
        let expected = [["fast", "1 ms", "2 ms", "met"], ["small", "1 KiB", "", "not met"]];
        assert_eq!(Vec::from_iter(Tables::of(output).goals()), expected);
    }
}

//! What commands print for people: lines that survive a closed pipe, and tables.

use std::io::{ErrorKind, Write};
use std::ops::ControlFlow;

use anyhow::Context;
use clap::ValueEnum;
use jiff::Timestamp;
use pages::text::{count, printable, relative};
use pages::view::List;

/// Longest cell before the last column, whose width every row pays for. Task ids have at most 255 bytes.
const CELL_CHARACTERS_MAX: usize = 255;
/// Longest other text of frameworks and agents; `-o json` has all of it.
const TEXT_CHARACTERS_MAX: usize = 1000;

/// Form of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Form {
    /// For people.
    Table,
    /// For programs.
    Json,
}

/// Prints a line to standard output. A reader that is gone (`| head`) is no error.
pub(crate) fn say(line: &str) {
    print_to(&mut std::io::stdout().lock(), line);
}

/// Writes to standard output; breaks when the reader is gone.
///
/// Errors: anything else, such as a full disk.
pub(crate) fn write(bytes: &[u8]) -> anyhow::Result<ControlFlow<()>> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(ControlFlow::Break(())),
        written => written
            .map(ControlFlow::Continue)
            .context("cannot write to standard output"),
    }
}

/// Prints a line to standard error.
pub(crate) fn complain(line: &str) {
    print_to(&mut std::io::stderr().lock(), line);
}

fn print_to(stream: &mut impl Write, line: &str) {
    // Nobody is left to tell when even this fails.
    drop(writeln!(stream, "{line}").and_then(|()| stream.flush()));
}

/// A moment in microseconds since the Unix epoch, to the second.
pub(crate) fn time(micros: u64) -> String {
    let moment = i64::try_from(micros)
        .ok()
        .and_then(|micros| Timestamp::from_microsecond(micros).ok());
    moment.map_or_else(
        || "an unknown time".to_owned(),
        |moment| moment.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
    )
}

/// Lays rows out in columns, two blanks apart; the first row is the head. Columns are as wide as their widest cell.
pub(crate) fn table(rows: &[Vec<String>]) -> Vec<String> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    rows.iter()
        .map(|row| {
            let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}"));
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
        })
        .collect()
}

/// Text of frameworks and agents, made safe for a terminal.
pub(crate) fn shown(text: &str) -> String {
    printable(text, TEXT_CHARACTERS_MAX)
}

/// `4 min ago`, of a moment in microseconds since the Unix epoch.
pub(crate) fn from_now(micros: u64) -> String {
    relative(micros, Timestamp::now().as_microsecond().unsigned_abs())
}

/// A [`table`] whose cells may be anybody's text.
pub(crate) fn columns<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Vec<String> {
    let cell = |(column, text): (usize, &String)| {
        if column + 1 == N {
            shown(text)
        } else {
            printable(text, CELL_CHARACTERS_MAX)
        }
    };
    let rows = std::iter::once(head.map(str::to_owned)).chain(rows);
    table(
        &rows
            .map(|row| row.iter().enumerate().map(cell).collect())
            .collect::<Vec<_>>(),
    )
}

/// The [`columns`] of a list; says so if it is empty or not complete.
pub(crate) fn listing<T, const N: usize>(
    noun: &str,
    list: &List<T>,
    head: [&str; N],
    row: impl Fn(&T) -> [String; N],
) -> Vec<String> {
    if list.total == 0 {
        return vec![format!("no {noun}s")];
    }
    let mut lines = columns(head, list.items.iter().map(row));
    if list.items.len() < list.total {
        lines.push(format!("({} of {})", list.items.len(), count(list.total as u64, noun)));
    }
    lines
}

/// Names beside their values; those without a value are left out.
pub(crate) fn fields<'a>(fields: impl IntoIterator<Item = (&'a str, String)>) -> Vec<String> {
    let given = fields.into_iter().filter(|(_, value)| !value.is_empty());
    table(
        &given
            .map(|(name, value)| vec![shown(name), shown(&value)])
            .collect::<Vec<_>>(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["name", "state"], ["a-long-name", "ok"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&rows), ["name         state", "a-long-name  ok"]);
        assert_eq!(table(&[]), Vec::<String>::new());
    }
}

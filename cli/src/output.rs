//! What commands print for people: lines that survive a closed pipe, and tables.
//!
//! Any text may come from a framework, an agent or a task, so nothing in it steers the terminal or begins a line of its own. The one
//! exception is [`write()`].

use std::io::{ErrorKind, Write};
use std::ops::ControlFlow;

use anyhow::Context;
use clap::ValueEnum;
use jiff::Timestamp;
pub(crate) use pages::terminal::{shown, table, time};
use pages::text::{count, relative};
use pages::view::List;
use serde::Serialize;
use user_text::{escaped, printable};

use crate::logging::stderr::Stderr;

/// Longest cell before the last column, whose width every row pays for. Task ids have at most 255 bytes.
const CELL_CHARACTERS_MAX: usize = 255;

/// Form of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Form {
    /// Human-readable text.
    Table,
    /// Machine-readable JSON.
    Json,
}

/// Prints a line to standard output. A reader that is gone (`| head`) is no error.
pub(crate) fn say(line: &str) {
    print_to(&mut std::io::stdout().lock(), line);
}

/// Prints a value as indented JSON.
pub(crate) fn say_json(value: &impl Serialize) -> anyhow::Result<()> {
    write_lines(serde_json::to_string_pretty(value)?.lines()).map(drop)
}

/// Prints lines to standard output, with the result of [`write()`].
pub(crate) fn write_lines(lines: impl IntoIterator<Item = impl AsRef<str>>) -> anyhow::Result<ControlFlow<()>> {
    let text: String = lines.into_iter().map(|line| one_line(line.as_ref()) + "\n").collect();
    write(text.as_bytes())
}

/// Writes bytes to standard output as they are: our own escape sequences, or output of a task that the user asked for. Breaks when the
/// reader is gone.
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
    print_to(&mut Stderr::default(), line);
}

/// Says so if the output of a task continues at a later offset than the one that was asked for.
pub(crate) fn complain_of_gap(file: &str, wanted: u64, next: u64) {
    if next > wanted {
        complain(&format!(
            "skipped {} bytes of {file} that the agent no longer has",
            next - wanted
        ));
    }
}

/// Prints an error, which may have several lines. Those after the first are indented, so that none passes for another message.
pub(crate) fn report_error(text: &str) {
    for (number, line) in text.lines().enumerate() {
        complain(&format!("{}{line}", if number == 0 { "" } else { "  " }));
    }
}

fn print_to(stream: &mut impl Write, line: &str) {
    // Nobody is left to tell when even this fails.
    drop(
        stream
            .write_all((one_line(line) + "\n").as_bytes())
            .and_then(|()| stream.flush()),
    );
}

/// Text as one line of a terminal. JSON keeps its value: it has no raw line break or tab within a string.
pub(crate) fn one_line(text: &str) -> String {
    escaped(&text.replace(['\n', '\t'], " "))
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
    fn no_character_steers_the_terminal_and_json_keeps_all_of_them() {
        let text: String = ('\0'..='\u{2fff}').chain(['🙂']).collect();
        let steers = |character: char| character.is_control() || "\u{2028}\u{202e}\u{2066}".contains(character);
        let json = one_line(&serde_json::to_string(&text).unwrap());
        for line in [&one_line(&text), &table(&[vec![text.clone()]])[0], &json] {
            assert!(!line.contains(steers) && line.contains('ä') && line.contains('🙂'));
        }
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["name", "state"], ["a-long-name", "ok"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&rows), ["name         state", "a-long-name  ok"]);
        assert_eq!(table(&[]), Vec::<String>::new());
    }
}

//! Text and tables for a terminal.

use jiff::Timestamp;

use user_text::printable;

/// Longest other text of frameworks and agents; `-o json` has all of it.
const TEXT_CHARACTERS_MAX: usize = 1000;

/// A moment in microseconds since the Unix epoch, to the second.
pub fn time(micros: u64) -> String {
    let moment = i64::try_from(micros)
        .ok()
        .and_then(|micros| Timestamp::from_microsecond(micros).ok());
    moment.map_or_else(
        || "an unknown time".to_owned(),
        |moment| moment.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
    )
}

/// Lays rows out in columns, two blanks apart; the first row is the head. Columns are as wide as their widest cell.
pub fn table(rows: &[Vec<String>]) -> Vec<String> {
    // One character for one, so that the widths hold.
    let shown = |cell: &String| printable(cell, usize::MAX);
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
            let cells = row
                .iter()
                .zip(&widths)
                .map(|(cell, &width)| format!("{:<width$}", shown(cell)));
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
        })
        .collect()
}

/// Text of frameworks and agents, made safe for a terminal.
pub fn shown(text: &str) -> String {
    printable(text, TEXT_CHARACTERS_MAX)
}

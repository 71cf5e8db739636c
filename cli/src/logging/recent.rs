//! The latest lines of this process's log, kept in memory: a debug bundle gets them without a login, and from a full disk.

use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, PoisonError};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Of warnings and errors, and as many again of other lines, which must not push those out.
const LINES_MAX: usize = 1000;
const LINE_BYTES_MAX: usize = 2000;

/// The lines, each with its number.
pub(super) struct Recent(Mutex<Lines>);

struct Lines {
    written: u64,
    warnings: VecDeque<(u64, Vec<u8>)>,
    others: VecDeque<(u64, Vec<u8>)>,
}

impl Recent {
    pub(super) const fn new() -> Self {
        Recent(Mutex::new(Lines {
            written: 0,
            warnings: VecDeque::new(),
            others: VecDeque::new(),
        }))
    }

    /// Oldest first.
    pub(super) fn text(&self) -> String {
        let lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all: Vec<_> = lines.warnings.iter().chain(&lines.others).collect();
        all.sort();
        all.into_iter()
            .map(|(_, line)| String::from_utf8_lossy(line) + "\n")
            .collect()
    }
}

/// Takes one event, which `tracing` writes in one piece.
pub(super) struct Writer<'a>(&'a Recent, Level);

impl io::Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Writer(recent, level) = *self;
        // Debug messages may quote what tasks were given.
        if level <= Level::INFO {
            let line = bytes[..bytes.len().min(LINE_BYTES_MAX)].trim_ascii_end().to_vec();
            let lines = &mut *recent.0.lock().unwrap_or_else(PoisonError::into_inner);
            let kept = if level == Level::INFO {
                &mut lines.others
            } else {
                &mut lines.warnings
            };
            if kept.len() == LINES_MAX {
                kept.pop_front();
            }
            kept.push_back((lines.written, line));
            lines.written += 1;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for &'static Recent {
    type Writer = Writer<'a>;

    fn make_writer(&'a self) -> Writer<'a> {
        Writer(self, Level::INFO)
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Writer<'a> {
        Writer(self, *event.level())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_busy_log_stays_bounded_and_keeps_its_warnings() {
        let recent = Recent::new();
        Writer(&recent, Level::WARN).write_all(b"cause\n").unwrap();
        for _ in 0..2 * LINES_MAX {
            Writer(&recent, Level::INFO)
                .write_all(&[b'x'; 2 * LINE_BYTES_MAX])
                .unwrap();
        }
        Writer(&recent, Level::DEBUG).write_all(b"payload\n").unwrap();
        assert!(recent.text() == format!("cause\n{}", ("x".repeat(LINE_BYTES_MAX) + "\n").repeat(LINES_MAX)));
    }
}

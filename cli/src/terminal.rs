//! The terminal of an interactive command: its keys as they are pressed, and its size.

use std::io::{IsTerminal, Read, stdin, stdout};

use anyhow::{Context, ensure};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::sync::mpsc;

/// Empties the screen.
pub(crate) const CLEAR: &str = "\x1b[H\x1b[J";

/// While it lives, keys are neither echoed nor turned into signals.
pub(crate) struct RawMode(Termios);

impl RawMode {
    pub(crate) fn enter() -> anyhow::Result<Self> {
        ensure!(
            stdin().is_terminal() && stdout().is_terminal(),
            "standard input and output must be a terminal"
        );
        let before = tcgetattr(stdin()).context("cannot read the terminal's settings")?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw).context("cannot set up the terminal")?;
        Ok(RawMode(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // It fails only when the terminal is gone.
        tcsetattr(stdin(), OptionalActions::Drain, &self.0).ok();
    }
}

/// Rows and columns; the classic size if the terminal does not know its own.
pub(crate) fn size() -> (u16, u16) {
    let known = tcgetwinsize(stdout())
        .ok()
        .filter(|size| size.ws_row > 0 && size.ws_col > 0);
    known.map_or((24, 80), |size| (size.ws_row, size.ws_col))
}

/// Standard input, piece by piece. A thread reads it, because such a read cannot be cancelled.
pub(crate) fn input() -> mpsc::Receiver<std::io::Result<Vec<u8>>> {
    let (pieces, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let piece = stdin().read(&mut buffer).map(|length| buffer[..length].to_vec());
            if piece.as_ref().is_ok_and(Vec::is_empty) || pieces.blocking_send(piece).is_err() {
                return;
            }
        }
    });
    receiver
}

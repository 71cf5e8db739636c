//! Log lines on their way to a pipe, socket or terminal. If its reader stalls, they are dropped, and the service continues.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    drained: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// Including the line that is being written.
    bytes: usize,
    /// Since the queue was last empty.
    dropped: u64,
    /// A flush has timed out since then.
    is_behind: bool,
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.state();
        if state.bytes >= BYTES_MAX {
            state.dropped += 1;
            log_file::count_dropped_line();
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        self.filled.notify_one();
    }

    /// Waits until everything is written, or for `limit`.
    pub(super) fn flush(&self, limit: Duration) {
        let waited = self.drained.wait_timeout_while(self.state(), limit, |it| it.bytes > 0);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_behind = state.bytes > 0;
    }

    pub(super) fn is_behind(&self) -> bool {
        self.state().is_behind
    }

    /// Waits for lines, and writes until none is left. Returns how many were dropped meanwhile.
    pub(super) fn drain(&self, output: &mut impl Write) -> u64 {
        let waited = self.filled.wait_while(self.state(), |it| it.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        while let Some(line) = state.lines.pop_front() {
            drop(state);
            let waiting = seams::stalls::wait("writing the log to standard error");
            if output.write_all(&line).is_err() {
                log_file::count_dropped_line();
            }
            drop(waiting);
            state = self.state();
            state.bytes -= line.len();
        }
        state.is_behind = false;
        self.drained.notify_all();
        std::mem::take(&mut state.dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_and_counts_lines_until_its_reader_returns() {
        let (queue, mut output) = (Queue::default(), Vec::new());
        (0..7).for_each(|number| queue.push(&vec![number; BYTES_MAX / 4]));
        queue.flush(Duration::ZERO);
        assert!(queue.is_behind());
        assert_eq!((queue.drain(&mut output), log_file::dropped_lines()), (3, 3));
        queue.push(&[9]);
        assert_eq!((queue.drain(&mut output), queue.is_behind()), (0, false));
        output.dedup();
        assert_eq!(output, [0, 1, 2, 3, 9]);
    }
}

//! A file system served by a child process. Whoever serves one to itself may never end: closing its own files takes
//! answers that nobody gives any more.

use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::{Faults, VolatileFs};

/// Begins every answer, so that a program may write other things too.
const ANSWER: &str = "volume: ";
/// What is answered when an order is carried out.
const DONE: &str = "done";
/// Limit of each wait for the child.
const LIMIT: Duration = Duration::from_secs(20);
/// Pause between two looks whether it has ended.
const LOOK: Duration = Duration::from_millis(5);

impl VolatileFs {
    /// Carries out one of these orders: `heal`, `cut`, `tear SEED`, `fail`, `fail-syncs`, `full`, `slow MICROSECONDS`,
    /// `slow-syncs MICROSECONDS`, `hang` (no sync completes until `heal`), `bad-block INODE BLOCK`,
    /// `copy DIRECTORY` and `copy-torn SEED DIRECTORY` (what `cut` and `tear SEED` would leave).
    ///
    /// # Errors
    /// It is no order, or cannot be carried out; in words.
    pub fn carry_out(&self, order: &str) -> Result<(), String> {
        let (verb, argument) = order.split_once(' ').unwrap_or((order, ""));
        let parsed = |number: &str| {
            let parsed = number.parse::<u64>();
            parsed.map_err(|_| format!("'{number}' of '{order}' is no number"))
        };
        let number = || parsed(argument);
        let copy = |torn, to: &str| {
            let copied = self.after_power_cut(torn, Path::new(to));
            copied.map_err(|error| format!("copying to {to}: {error}"))
        };
        let healthy = Faults::default();
        match verb {
            "heal" => self.set_faults(healthy),
            "cut" => self.cut_power(None),
            "tear" => self.cut_power(Some(number()?)),
            "fail" => self.set_faults(Faults {
                fail_writes: true,
                fail_syncs: true,
                ..healthy
            }),
            "fail-syncs" => self.set_faults(Faults {
                fail_syncs: true,
                ..healthy
            }),
            "bad-block" => {
                let (inode, block) = argument.split_once(' ').unwrap_or((argument, ""));
                let bad_block = Some((parsed(inode)?, parsed(block)?));
                self.set_faults(Faults { bad_block, ..healthy });
            }
            "full" => self.set_faults(Faults { full: true, ..healthy }),
            "slow" => self.set_faults(Faults {
                latency: Duration::from_micros(number()?),
                ..healthy
            }),
            "slow-syncs" => self.slow_down_syncs(Duration::from_micros(number()?)),
            "hang" => self.slow_down_syncs(Duration::MAX),
            "copy" => copy(None, argument)?,
            "copy-torn" => {
                let (seed, to) = argument.split_once(' ').unwrap_or((argument, ""));
                copy(Some(parsed(seed)?), to)?;
            }
            _ => return Err(format!("'{order}' is no order")),
        }
        Ok(())
    }
}

/// Mounts a file system at a directory and carries out the orders that come as lines, until the input ends.
///
/// # Errors
/// It cannot be mounted, or its orders not be read or answered.
pub fn serve(at: &Path) -> io::Result<()> {
    let disk = VolatileFs::new();
    let session = disk.mount(at)?;
    for order in io::stdin().lines() {
        let answer = match disk.carry_out(&order?) {
            Ok(()) => DONE.to_owned(),
            Err(problem) => problem,
        };
        let mut output = io::stdout().lock();
        writeln!(output, "{ANSWER}{answer}").and_then(|()| output.flush())?;
    }
    drop(session);
    Ok(())
}

/// A child process that calls [`serve`]. When this is dropped the file system is gone.
#[derive(Debug)]
pub struct Served {
    child: Child,
    orders: Option<ChildStdin>,
    answers: Receiver<String>,
}

impl Served {
    /// Starts it and waits until the file system is there.
    ///
    /// # Errors
    /// It does not start, or cannot mount.
    pub fn start(program: &mut Command) -> io::Result<Served> {
        let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (orders, output) = (child.stdin.take(), child.stdout.take());
        // An order is answered before the next one is given.
        let (sender, answers) = sync_channel(1);
        thread::spawn(move || {
            let lines = output.into_iter().flat_map(|output| BufReader::new(output).lines());
            for line in lines.map_while(Result::ok) {
                if let Some((_, answer)) = line.split_once(ANSWER)
                    && sender.send(answer.to_owned()).is_err()
                {
                    return;
                }
            }
        });
        let mut served = Served { child, orders, answers };
        served.order("heal")?;
        Ok(served)
    }

    /// Gives an order and waits until it is carried out.
    ///
    /// # Errors
    /// It is not, for the reason given.
    pub fn order(&mut self, order: &str) -> io::Result<()> {
        let ended = || io::Error::new(io::ErrorKind::BrokenPipe, "the server of the file system has ended");
        let orders = self.orders.as_mut().ok_or_else(ended)?;
        writeln!(orders, "{order}").and_then(|()| orders.flush())?;
        match self.answers.recv_timeout(LIMIT) {
            Ok(answer) if answer == DONE => Ok(()),
            Ok(answer) => Err(io::Error::other(answer)),
            Err(RecvTimeoutError::Disconnected) => Err(ended()),
            Err(RecvTimeoutError::Timeout) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("'{order}' is not carried out within {LIMIT:?}"),
            )),
        }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        drop(self.orders.take());
        let began = Instant::now();
        while matches!(self.child.try_wait(), Ok(None)) {
            if began.elapsed() > LIMIT {
                // Whoever still uses the file system is told that it is gone.
                drop(self.child.kill());
                drop(self.child.wait());
                return;
            }
            thread::sleep(LOOK);
        }
    }
}

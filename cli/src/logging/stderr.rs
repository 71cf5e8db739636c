//! Standard error, written directly or through a [`Queue`].

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use nix::sys::statfs::{self, FsType};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::queue::Queue;

/// How long an error waits to be written, because the process may exit next. Well below the election timeout.
const ERROR_TIMEOUT: Duration = Duration::from_millis(50);
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// nix has no constant for it with musl.
const XFS: FsType = FsType(0x5846_5342);
const LOCAL_FILE_SYSTEMS: [FsType; 5] = [
    statfs::EXT4_SUPER_MAGIC,
    XFS,
    statfs::BTRFS_SUPER_MAGIC,
    statfs::TMPFS_MAGIC,
    statfs::OVERLAYFS_SUPER_MAGIC,
];

static QUEUE: OnceLock<Queue> = OnceLock::new();

/// From now on, a stalled reader or file server cannot block this process. A local file has neither, and is still written
/// directly, so that a crash loses nothing.
pub(super) fn make_nonblocking() -> io::Result<()> {
    let is_file = std::fs::metadata("/proc/self/fd/2").is_ok_and(|target| target.is_file());
    if is_file && statfs::fstatfs(io::stderr()).is_ok_and(|it| LOCAL_FILE_SYSTEMS.contains(&it.filesystem_type())) {
        return Ok(());
    }
    std::thread::Builder::new().name("log".to_owned()).spawn(|| {
        loop {
            let lines = QUEUE.wait().drain(&mut io::stderr());
            if lines > 0 {
                tracing::warn!(lines, "dropped log lines: the reader of standard error was too slow");
            }
        }
    })?;
    QUEUE.get_or_init(Queue::default);
    Ok(())
}

/// To be called before the process exits.
pub(crate) fn drain() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(EXIT_TIMEOUT);
    }
}

/// Takes one line with each write.
#[derive(Default)]
pub(crate) struct Stderr {
    is_error: bool,
}

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Some(queue) = QUEUE.get() else {
            return io::stderr().write_all(line).map(|()| line.len());
        };
        queue.push(line);
        if self.is_error && !queue.is_behind() {
            queue.flush(ERROR_TIMEOUT);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Stderr {
    type Writer = Stderr;

    fn make_writer(&self) -> Stderr {
        Stderr::default()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Stderr {
        Stderr {
            is_error: *event.level() == Level::ERROR,
        }
    }
}

//! Stands in for journald: a pipe that is copied to a log file, except while it is stalled.

use std::fs::File;
use std::io::{self, ErrorKind, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use nix::fcntl::OFlag;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

/// No log has this byte.
const FILLER: u8 = 0;

pub(super) struct LogPipe {
    pub(super) writer: Arc<PipeWriter>,
    ends: Arc<Mutex<(Receiver, File)>>,
    copying: Mutex<JoinSet<io::Result<()>>>,
}

impl LogPipe {
    pub(super) fn open(log: &Path) -> io::Result<LogPipe> {
        let (reader, writer) = io::pipe()?;
        let file = File::options().create(true).append(true).mode(0o600).open(log)?;
        let ends = Arc::new(Mutex::new((Receiver::from_owned_fd(reader.into())?, file)));
        Ok(LogPipe {
            writer: Arc::new(writer),
            copying: Mutex::new(JoinSet::from_iter([copy(ends.clone())])),
            ends,
        })
    }

    /// A stalled pipe is filled at once, so that the next line blocks.
    pub(super) async fn set_stalled(&self, is_stalled: bool) -> io::Result<()> {
        let mut copying = self.copying.lock().await;
        copying.try_join_next().transpose()?.transpose()?;
        copying.shutdown().await;
        if !is_stalled {
            copying.spawn(copy(self.ends.clone()));
            return Ok(());
        }
        // Reopened, because the process's own end has to stay blocking.
        let path = format!("/proc/self/fd/{}", self.writer.as_raw_fd());
        let mut end = File::options()
            .write(true)
            .custom_flags(OFlag::O_NONBLOCK.bits())
            .open(path)?;
        loop {
            match end.write_all(&[FILLER; 4096]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                written => written?,
            }
        }
    }
}

async fn copy(ends: Arc<Mutex<(Receiver, File)>>) -> io::Result<()> {
    let (reader, file) = &mut *ends.lock().await;
    let mut bytes = Vec::with_capacity(64 << 10);
    while reader.read_buf(&mut bytes).await? > 0 {
        bytes.retain(|byte| *byte != FILLER);
        file.write_all(&bytes)?;
        bytes.clear();
    }
    Ok(())
}

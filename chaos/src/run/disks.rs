//! The disks of masters: plain directories; file systems that lose power, fail, are full or slow; and small ones that
//! can be filled.
//!
//! The first kind of special disk is served by a child process, so that one that does not answer holds up nobody but its
//! master; it ends, and its mount with it, when its input closes.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::cluster::process::command;

/// Limit of one order to a volume.
const ORDER_LIMIT: Duration = Duration::from_secs(20);
/// Size of a disk that can be filled, for `mount`: logs and snapshots of a run, some times over.
const SMALL_SIZE: &str = "size=192m";
/// What fills it.
const FILLER: &str = "filler";
/// What a volume answers when an order is carried out.
const DONE: &str = "volume: done";

/// Where one master keeps its data.
pub(crate) enum Disk {
    /// A directory of this machine.
    Plain,
    /// A file system of ours.
    Volume(Box<Volume>),
    /// A small file system in memory.
    Small(Small),
}

/// A file system served by a child process.
pub(crate) struct Volume {
    mount: PathBuf,
    process: Mutex<Server>,
}

struct Server {
    child: Child,
    orders: Option<ChildStdin>,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Volume {
    /// Mounts one at a directory, which is made.
    pub(crate) async fn start(harness: &Path, mount: &Path) -> Result<Volume> {
        fs::create_dir_all(mount).with_context(|| format!("cannot create {}", mount.display()))?;
        let mut child = command(harness)
            .args(["chaos", "volume"])
            .arg(mount)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Ctrl-C is for us: masters still write to it then.
            .process_group(0)
            .spawn()
            .context("cannot start the server of a volume")?;
        let orders = child.stdin.take();
        let answers = child.stdout.take().context("the server of a volume has no output")?;
        let volume = Volume {
            mount: mount.to_path_buf(),
            process: Mutex::new(Server {
                child,
                orders,
                answers: BufReader::new(answers).lines(),
            }),
        };
        volume.order("heal").await?;
        Ok(volume)
    }

    /// Gives an order and waits until it is carried out.
    pub(crate) async fn order(&self, order: &str) -> Result<()> {
        let mut server = self.process.lock().await;
        let name = self.mount.display();
        let exchange = async {
            let orders = server.orders.as_mut().context("its server was stopped")?;
            orders.write_all(format!("{order}\n").as_bytes()).await?;
            orders.flush().await?;
            server.answers.next_line().await?.context("its server has exited")
        };
        match timeout(ORDER_LIMIT, exchange).await {
            Ok(Ok(answer)) if answer == DONE => Ok(()),
            Ok(Ok(answer)) => bail!("volume {name}: '{order}' failed: {answer}"),
            Ok(Err(error)) => Err(error).with_context(|| format!("volume {name}: '{order}' failed")),
            Err(_) => bail!("volume {name}: '{order}' timed out after {ORDER_LIMIT:?}"),
        }
    }

    /// Unmounts it; nobody may use it any more.
    async fn end(&self) -> Result<()> {
        let mut server = self.process.lock().await;
        drop(server.orders.take());
        let ended = timeout(ORDER_LIMIT, server.child.wait()).await;
        match ended {
            Ok(status) => status.map(drop).context("cannot wait for the server of a volume"),
            Err(_) => bail!("the server of volume {} did not exit", self.mount.display()),
        }
    }
}

/// Serves a volume until the input ends: what a child of a run does.
///
/// # Errors
/// It cannot be mounted, or its orders not be read.
pub fn serve_volume(mount: &Path) -> Result<()> {
    volatile_fs::serve(mount).with_context(|| format!("cannot serve a volume at {}", mount.display()))
}

/// A small file system in memory.
pub(crate) struct Small {
    mount: PathBuf,
}

impl Small {
    /// Mounts one at a directory, which is made. For root only.
    pub(crate) fn start(at: &Path) -> Result<Small> {
        fs::create_dir_all(at).with_context(|| format!("cannot create {}", at.display()))?;
        mount(Some("tmpfs"), at, Some("tmpfs"), MsFlags::empty(), Some(SMALL_SIZE))
            .with_context(|| format!("cannot mount a small disk at {}", at.display()))?;
        let small = Small {
            mount: at.to_path_buf(),
        };
        small.free()?;
        Ok(small)
    }

    pub(crate) fn resize(&self, megabytes: u32) -> Result<()> {
        let size = format!("size={megabytes}m");
        mount(
            Some("tmpfs"),
            &self.mount,
            Some("tmpfs"),
            MsFlags::MS_REMOUNT,
            Some(&*size),
        )
        .with_context(|| format!("cannot resize the disk at {}", self.mount.display()))
    }

    /// Writes until nothing more fits.
    pub(crate) fn fill(&self) -> Result<()> {
        let path = self.mount.join(FILLER);
        let mut file = fs::File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        // Small at the end, so that the last page is taken too.
        for size in [1 << 20, 4096, 1] {
            let piece = vec![0; size];
            loop {
                match file.write_all(&piece) {
                    Ok(()) => {}
                    Err(error) if error.kind() == std::io::ErrorKind::StorageFull => break,
                    Err(error) => return Err(error).with_context(|| format!("cannot fill {}", path.display())),
                }
            }
        }
        Ok(())
    }

    /// Makes room again; nothing happens when there is.
    pub(crate) fn free(&self) -> Result<()> {
        // The file stays, so that a disk without inodes can be filled too.
        fs::write(self.mount.join(FILLER), "").context("cannot empty the filler file of a disk")
    }
}

impl Disk {
    /// Whatever is wrong with it is so no more.
    pub(crate) async fn heal(&self) -> Result<()> {
        match self {
            Disk::Plain => Ok(()),
            Disk::Volume(volume) => volume.order("heal").await,
            Disk::Small(small) => small.free(),
        }
    }

    /// Unmounts it; the processes that used it have ended.
    pub(crate) async fn end(&self) -> Result<()> {
        match self {
            Disk::Plain => Ok(()),
            Disk::Volume(volume) => volume.end().await,
            Disk::Small(small) => umount2(&small.mount, MntFlags::MNT_DETACH)
                .with_context(|| format!("cannot unmount {}", small.mount.display())),
        }
    }
}

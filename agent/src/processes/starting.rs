//! Starts supervisors. Loading one takes longer than all else that a task waits for, so the next one is loaded ahead of time.

use std::ffi::OsString;
use std::fs::Permissions;
use std::io::{self, PipeWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use secrecy::{ExposeSecret, SecretSlice};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Change, make_pipe};
use crate::beneath::{self, Links};
use crate::book::StartProcess;
use crate::containers::lease::Lease;
use crate::persistent;
use crate::spec::{Privacy, RELEASE, names};
use crate::store::layout::split_sandbox;
use crate::store::{StoreError, atomic, create_volatile};
use crate::supervisor::UNASSIGNED;

/// After a start, until the next supervisor is loaded: it would take the processor from the task that has just come.
const SPARE_PAUSE: Duration = Duration::from_millis(200);

/// Where supervisors come from.
#[derive(Debug)]
pub(crate) struct Supervisors {
    program: Vec<OsString>,
    work_dir: PathBuf,
    changed: mpsc::Sender<Change>,
    spare: Option<Unassigned>,
    spare_due: Option<Instant>,
}

/// A supervisor that waits to be told its directory. It ends when this is dropped, or the agent ends.
#[derive(Debug)]
struct Unassigned {
    child: Child,
    input: PipeWriter,
}

/// A supervisor that gets ready, and starts nothing until it is released. It gives up when this is dropped, or the agent ends.
#[derive(Debug)]
pub(crate) struct Held(PipeWriter);

impl Supervisors {
    /// The end of each is told to `changed`.
    pub(crate) fn new(program: Vec<OsString>, work_dir: PathBuf, changed: mpsc::Sender<Change>) -> Self {
        Supervisors {
            program,
            work_dir,
            changed,
            spare: None,
            spare_due: None,
        }
    }

    /// Gives the process a supervisor.
    ///
    /// Errors: a sentence for the task's status; nothing was started.
    pub(crate) fn hold(&mut self, order: &StartProcess) -> Result<Held, String> {
        let StartProcess { directory, spec, .. } = order;
        // Not synced: a power failure ends the process too. Its supervisor makes it durable with its end.
        create_volatile(directory).map_err(StoreError::with_source)?;
        let text = serde_json::to_vec(spec).map_err(|error| format!("cannot encode the process spec: {error}"))?;
        let path = directory.join(names::SPEC);
        // Not synced: it is read only while the process lives.
        atomic::write_volatile(&path, &text).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        make_pipe(&directory.join(names::CONTROL)).map_err(StoreError::with_source)?;
        // Otherwise a member that ends quickly could take the group's /dev/shm with it before the next one has joined.
        let ipc = spec.setup.group_ipc.clone().map(Lease::acquire).transpose()?;
        // Somebody may have killed the spare one.
        let assigned = match self.spare.take().map(|spare| spare.assign(directory)) {
            Some(Ok(assigned)) => Ok(assigned),
            _ => self.load().and_then(|loaded| loaded.assign(directory)),
        };
        let (child, held) = assigned.map_err(|error| format!("cannot start a supervisor: {error}"))?;
        self.spare_due = Some(Instant::now() + SPARE_PAUSE);
        seams::spawn(reap(child, ipc, spec.container_id.clone(), self.changed.clone()));
        Ok(held)
    }

    /// When [`Supervisors::load_spare`] is to be called.
    pub(crate) fn spare_due(&self) -> Option<Instant> {
        self.spare_due
    }

    pub(crate) fn load_spare(&mut self) {
        self.spare_due = None;
        match self.load() {
            Ok(spare) => self.spare = Some(spare),
            Err(error) => tracing::warn!(%error, "cannot start a supervisor for the next task"),
        }
    }

    fn load(&self) -> io::Result<Unassigned> {
        let missing = || io::Error::other("its binary is not configured");
        let (name, arguments) = self.program.split_first().ok_or_else(missing)?;
        let (theirs, input) = io::pipe()?;
        let child = Command::new(name)
            .args(arguments)
            .arg(&self.work_dir)
            .arg(UNASSIGNED)
            .current_dir("/")
            .stdin(theirs)
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()?;
        Ok(Unassigned { child, input })
    }
}

impl Unassigned {
    fn assign(mut self, directory: &Path) -> io::Result<(Child, Held)> {
        self.input
            .write_all(&[directory.as_os_str().as_bytes(), b"\0"].concat())?;
        Ok((self.child, Held(self.input)))
    }
}

async fn reap(mut supervisor: Child, _ipc: Option<Lease>, process: String, changed: mpsc::Sender<Change>) {
    if let Err(error) = supervisor.wait().await {
        tracing::warn!(process, %error, "cannot wait for a supervisor");
    }
    let has_ended = true;
    // Closed only when the agent stops; the next one finds the status file.
    changed.send(Change { process, has_ended }).await.ok();
}

impl Held {
    /// Has the process started.
    ///
    /// Errors: a sentence for the task's status; nothing is started.
    pub(crate) fn release(mut self, order: StartProcess, work_dir: &Path) -> Result<(), String> {
        let StartProcess { spec, secrets, .. } = order;
        let (run, member) = split_sandbox(work_dir, &spec.sandbox);
        create_volatile(run).map_err(StoreError::with_source)?;
        // Members of the group that run as the agent's own user can write there.
        beneath::resolve(run, member, Links::Never).map_err(|error| format!("cannot create the sandbox: {error}"))?;
        create_volatile(&spec.sandbox).map_err(StoreError::with_source)?;
        let volumes = spec.links.iter().map(|(_, volume)| volume);
        (volumes.clone().chain(&spec.ownership.executor_volumes)).try_for_each(|it| persistent::require(it))?;
        let opened = match &spec.setup.privacy {
            Some(privacy) => {
                arrange_private_paths(privacy, work_dir).and_then(|()| let_others_pass(&spec.sandbox, run))
            }
            None if spec.user.is_some() => volumes
                .chain([&spec.sandbox])
                .try_for_each(|it| let_others_pass(it, work_dir)),
            None => Ok(()),
        };
        opened.map_err(StoreError::with_source)?;
        let lost = |error| format!("the supervisor exited before starting the process: {error}");
        self.0.write_all(&[RELEASE]).map_err(lost)?;
        if !secrets.is_empty() {
            let supervisor = pipe::Sender::from_owned_fd(self.0.into()).map_err(lost)?;
            seams::spawn(tell_secrets(supervisor, secrets, spec.container_id));
        }
        Ok(())
    }
}

/// A process with privacy reaches its directories on paths of its own, which begin at the hidden ones.
fn arrange_private_paths(privacy: &Privacy, work_dir: &Path) -> Result<(), StoreError> {
    for path in &privacy.closed {
        std::fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(StoreError::io("protect", path))?;
    }
    let mut present = privacy.hidden.iter().filter(|it| it.exists());
    present.try_for_each(|it| let_others_pass(it, work_dir))
}

/// A task of another user has to get to its directory, also where the agent runs with a strict umask.
pub(crate) fn let_others_pass(path: &Path, work_dir: &Path) -> Result<(), StoreError> {
    const PASS: u32 = 0o111;
    let above = path
        .ancestors()
        .skip(1)
        .take_while(|parent| parent.starts_with(work_dir));
    for directory in above {
        let metadata = directory.metadata().map_err(StoreError::io("stat", directory))?;
        let mode = metadata.permissions().mode();
        if mode & PASS != PASS {
            std::fs::set_permissions(directory, Permissions::from_mode(mode | PASS))
                .map_err(StoreError::io("open", directory))?;
        }
    }
    Ok(())
}

/// Secrets reach a supervisor through a pipe, and no disk.
async fn tell_secrets(mut supervisor: pipe::Sender, secrets: Vec<SecretSlice<u8>>, process: String) {
    for secret in &secrets {
        if let Err(error) = supervisor.write_all(secret.expose_secret()).await {
            // The supervisor has ended, or misses the rest and says so.
            tracing::warn!(process, %error, "cannot send secrets to a supervisor");
            return;
        }
    }
}

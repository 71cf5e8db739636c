//! Has etcd apply a survivor's write-ahead log to a copy of its database, which lacks the last writes after a crash. Blocking.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kubernetes::supervision::last_line;

use super::files::LOG;
use super::protocol::Settings;
use super::wal;
use crate::remove_dir;

pub(super) const DATABASE: &str = "member/snap/db";
const WAL: &str = "member/wal";
/// etcd names a socket after its URL's host and port. No other user can reach it in its directory.
const SOCKET: &str = "client:0";
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Writes the database of the data directory `survivor`, which is not changed, to a file in a private directory.
pub(super) fn write_database(settings: &Settings, survivor: &Path, database: &Path) -> Result<()> {
    if !survivor.join(WAL).exists() {
        tracing::warn!("the survivor has no write-ahead log; writes that only that had are lost");
        return Ok(fs::copy(survivor.join(DATABASE), database).map(drop)?);
    }
    let copy = database.with_extension("replaying");
    copy_data(survivor, &copy)
        .and_then(|()| replay(settings, &copy))
        .with_context(|| {
            let log = fs::canonicalize(survivor.join(WAL)).unwrap_or_default();
            format!(
                "cannot replay etcd's log (if it is damaged, move {} away to rebuild without the last writes)",
                log.display()
            )
        })?;
    fs::rename(copy.join(DATABASE), database)?;
    remove_dir(&copy)
}

fn copy_data(survivor: &Path, copy: &Path) -> Result<()> {
    let list = |folder: &str| {
        fs::create_dir_all(copy.join(folder))?;
        let names = fs::read_dir(survivor.join(folder))?.map(|it| Ok(Path::new(folder).join(it?.file_name())));
        names.collect::<Result<Vec<_>>>()
    };
    for file in list("member/snap")? {
        fs::copy(survivor.join(&file), copy.join(&file))?;
    }
    let mut logs = list(WAL)?;
    logs.retain(|it| it.extension().is_some_and(|it| it == "wal"));
    logs.sort();
    let newest = logs.pop().context("it has no files")?;
    // etcd writes only to the newest.
    for file in logs {
        fs::hard_link(survivor.join(&file), copy.join(&file))?;
    }
    let name = newest.file_name().unwrap_or_default().to_string_lossy();
    let content = wal::commit_all(&name, fs::read(survivor.join(&newest))?).context(name.into_owned())?;
    Ok(fs::write(copy.join(newest), content)?)
}

fn replay(settings: &Settings, data: &Path) -> Result<()> {
    let mut etcd = Command::new(fs::canonicalize(&settings.program)?)
        .current_dir(data)
        .env_clear()
        .envs(settings.environment.get_key_value("GOMEMLIMIT"))
        .args(["--data-dir=.", "--force-new-cluster", "--quota-backend-bytes=-1"])
        .arg("--listen-peer-urls=unix://peer:0")
        .args(["listen", "advertise"].map(|it| format!("--{it}-client-urls=unix://{SOCKET}")))
        .stdin(Stdio::null())
        .spawn()
        .context("cannot start etcd")?;
    let outcome = wait_for_flush(&mut etcd, &data.join(SOCKET));
    etcd.kill().and_then(|()| etcd.wait())?;
    outcome
}

/// etcd serves only once it has applied its log, and flushes its database before it hashes it.
fn wait_for_flush(etcd: &mut Child, socket: &Path) -> Result<()> {
    let flush = || {
        let (mut stream, mut status) = (UnixStream::connect(socket)?, [0; 12]);
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"POST /v3/maintenance/hash HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}")?;
        stream.read_exact(&mut status)?;
        ensure!(status.ends_with(b" 200"), "{}", String::from_utf8_lossy(&status));
        Ok(())
    };
    let started_at = Instant::now();
    while let Err(error) = flush() {
        if let Some(status) = etcd.try_wait()? {
            bail!("etcd exited ({status}): {}", last_line(LOG.as_ref()));
        }
        ensure!(
            started_at.elapsed() < TIMEOUT,
            "etcd has not finished within {TIMEOUT:?}: {error}"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

//! Verified downloads from the official hosts, a mirror or a folder.
//!
//! Like the agents' fetcher it uses curl, which knows the site's proxies and certificate authorities.

use std::fs::File;
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::memfd::{MFdFlags, memfd_create};
use tempfile::NamedTempFile;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::Progress;
use super::cache::sha256;
use super::layout::Artifact;

/// About ten times the largest program.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 30;
const CHECKSUMS_BYTES_MAX: u64 = 1 << 20;
const SIZE_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const CURL_FLAGS: &str = "-q --fail --silent --show-error --location --globoff --retry 2 --connect-timeout 20 \
                          --speed-limit 1000 --speed-time 60";

pub(super) enum Source {
    Official,
    Mirror(String),
    Folder(PathBuf),
}

impl Source {
    pub(super) fn new(mirror: Option<&str>) -> Result<Source> {
        let Some(mirror) = mirror else {
            return Ok(Source::Official);
        };
        match mirror.split_once("://").unwrap_or(("file", mirror)) {
            ("http" | "https", rest) if !rest.is_empty() && !rest.starts_with('/') => {
                Ok(Source::Mirror(mirror.trim_end_matches('/').to_owned()))
            }
            // The folder may be mounted later: a manager with a full cache does not need it.
            ("file", path) if !path.is_empty() => Ok(Source::Folder(std::path::absolute(path)?)),
            _ => bail!("--mirror: expected a directory, or an http or https URL"),
        }
    }

    fn locate(&self, folder: &str, name: &str) -> String {
        match self {
            Source::Official => format!("https://{folder}/{name}"),
            Source::Mirror(url) => format!("{url}/{folder}/{name}"),
            Source::Folder(root) => root.join(folder).join(name).display().to_string(),
        }
    }

    /// The published SHA-256, and the file that it is from.
    pub(super) async fn checksum(&self, artifact: &Artifact, scratch: &Path) -> Result<(String, NamedTempFile)> {
        let location = self.locate(&artifact.folder, &artifact.checksums);
        let file = self.copy(&location, scratch, CHECKSUMS_BYTES_MAX, &drop).await?;
        let hash = artifact.find_checksum(&tokio::fs::read(&file).await?);
        let hash =
            hash.with_context(|| format!("{} has no SHA-256 checksum of {}", redacted(&location), artifact.name))?;
        Ok((hash, file))
    }

    pub(super) async fn fetch(
        &self,
        artifact: &Artifact,
        expected: &str,
        scratch: &Path,
        progress: Progress<'_>,
    ) -> Result<NamedTempFile> {
        let Artifact { folder, name, .. } = artifact;
        let verb = if matches!(self, Source::Folder(_)) {
            "copying"
        } else {
            "downloading"
        };
        progress(format!("{verb} {name}"));
        let (location, report) = (self.locate(folder, name), |size| {
            progress(format!("{verb} {name}: {size}"))
        });
        let file = self.copy(&location, scratch, FILE_BYTES_MAX, &report).await?;
        let found = sha256(file.path()).await?;
        ensure!(
            found == expected,
            "wrong checksum of {}: expected the SHA-256 {expected}, found {found}",
            redacted(&location)
        );
        Ok(file)
    }

    async fn copy(
        &self,
        location: &str,
        scratch: &Path,
        bytes_max: u64,
        progress: Progress<'_>,
    ) -> Result<NamedTempFile> {
        let file = NamedTempFile::new_in(scratch).with_context(|| format!("cannot write to {}", scratch.display()))?;
        let copied = match self {
            Source::Folder(_) => copy_file(location, &file, bytes_max).await,
            _ => curl(location, &file, bytes_max, progress).await,
        };
        let advice = match self {
            Source::Official => "check that this version exists; without internet access, use --mirror",
            _ => "`mesoraft kubernetes download` adds a version to a mirror",
        };
        match copied {
            Ok(()) => Ok(file),
            // curl says only that it cannot write.
            Err(_) if is_full(scratch) => bail!("cannot write to {}: the disk is full", scratch.display()),
            Err(error) => bail!("cannot fetch {}: {error:#} ({advice})", redacted(location)),
        }
    }
}

fn is_full(directory: &Path) -> bool {
    nix::sys::statvfs::statvfs(directory).is_ok_and(|disk| disk.blocks_available() * disk.fragment_size() < 1 << 20)
}

async fn copy_file(path: &str, target: &NamedTempFile, bytes_max: u64) -> Result<()> {
    let metadata = tokio::fs::metadata(path).await?;
    ensure!(metadata.is_file(), "it is not a regular file");
    ensure!(metadata.len() <= bytes_max, "it exceeds {} MB", bytes_max >> 20);
    let (path, mut target) = (path.to_owned(), target.reopen()?);
    tokio::task::spawn_blocking(move || std::io::copy(&mut File::open(path)?, &mut target)).await??;
    Ok(())
}

async fn curl(url: &str, target: &NamedTempFile, bytes_max: u64, progress: Progress<'_>) -> Result<()> {
    let mut command = Command::new("curl");
    command.args(CURL_FLAGS.split(' ')).kill_on_drop(true);
    command.args([
        "--proto-redir",
        if url.starts_with("https:") {
            "=https"
        } else {
            "=http,https"
        },
    ]);
    // Every user of the host can read the arguments, and the URL may hold a password.
    command.args(["--config", "-"]).stdin(curl_config(url)?);
    let mut running = pin!(command.arg("--output").arg(target.path()).output());
    let mut reported = Instant::now();
    loop {
        let finished = timeout(SIZE_INTERVAL, &mut running).await;
        // Before version 8.4, curl's own limit ignores responses without a Content-Length.
        let bytes = target.as_file().metadata()?.len();
        ensure!(bytes <= bytes_max, "it exceeds {} MB", bytes_max >> 20);
        if let Ok(output) = finished {
            let output = output.context("cannot start curl; is it installed?")?;
            let errors = String::from_utf8_lossy(&output.stderr);
            let error = errors.lines().rfind(|line| line.starts_with("curl: ("));
            ensure!(
                output.status.success(),
                error.map_or_else(|| format!("curl: {}", output.status), str::to_owned)
            );
            return Ok(());
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            progress(format!("{} MB", bytes >> 20));
        }
    }
}

/// A file without a name that tells curl its URL.
fn curl_config(url: &str) -> Result<File> {
    ensure!(!url.contains(char::is_control), "the URL has a control character");
    let mut file = File::from(memfd_create("curl", MFdFlags::MFD_CLOEXEC)?);
    writeln!(file, "url = \"{}\"", url.replace('\\', "\\\\").replace('"', "\\\""))?;
    file.rewind()?;
    Ok(file)
}

/// Errors reach clients, who must not learn the mirror's password.
fn redacted(location: &str) -> String {
    match location.split_once("://").zip(location.rsplit_once('@')) {
        Some(((scheme, _), (_, rest))) => format!("{scheme}://{rest}"),
        None => location.to_owned(),
    }
}

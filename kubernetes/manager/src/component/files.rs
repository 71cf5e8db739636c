//! A component's files: fetched programs, keys, etcd's data and the log. Blocking.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::protocol::{BACKUP, Data, ETCDUTL, Origin, Settings, VOLUME};
use crate::store::keys::Key;
use crate::{backup, remove_dir};

const LOG: &str = "stderr";
const LOG_BYTES_MAX: u64 = 16 << 20;
const TAIL_BYTES: u64 = 16 << 10;
const QUOTE_CHARS_MAX: usize = 400;

pub(super) fn prepare(settings: &Settings) -> Result<()> {
    for (name, expected) in &settings.checksums {
        let mut hash = Sha256::new();
        File::open(name)
            .and_then(|mut file| io::copy(&mut file, &mut hash))
            .with_context(|| format!("cannot read {name}"))?;
        let found = format!("{:x}", hash.finalize());
        ensure!(
            found == *expected,
            "the fetched {name} has the SHA-256 {found}, not {expected}"
        );
    }
    for (name, content) in &settings.files {
        let path = settings.private_dir.join(name);
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path.with_file_name(""));
        created
            .and_then(|()| fs::write(&path, content))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    let Some(data) = &settings.data else { return Ok(()) };
    ensure!(
        Path::new(VOLUME).is_dir(),
        "the agent has not mounted the persistent volume"
    );
    match &data.origin {
        Origin::Backup {
            key,
            arguments,
            revision,
        } if !data.exists() => data
            .restore(key, arguments, *revision)
            .context("cannot restore the backup"),
        _ => Ok(()),
    }
}

/// Removes the keys, and the large downloads that would otherwise stay in the sandbox for a week.
pub(super) fn clean_up(settings: &Settings) -> Result<()> {
    remove_dir(&settings.private_dir)?;
    settings
        .checksums
        .keys()
        .try_for_each(fs::remove_file)
        .context("cannot remove the fetched files")
}

impl Data {
    pub(super) fn exists(&self) -> bool {
        self.dir.join("member/wal").exists()
    }

    fn restore(&self, key: &Key, arguments: &[String], revision: u64) -> Result<()> {
        let staging = self.dir.with_extension("restoring");
        let (snapshot, restored) = (staging.join("snapshot"), staging.join("data"));
        remove_dir(&staging)?;
        DirBuilder::new().mode(0o700).create(&staging)?;
        backup::extract(File::open(BACKUP)?, key, File::create(&snapshot)?)?;
        let etcdutl = |verb: &str, flags: &[String]| {
            let mut command = Command::new(Path::new(".").join(ETCDUTL));
            let output = command
                .args(["snapshot", verb])
                .arg(&snapshot)
                .args(flags)
                .stderr(Stdio::inherit())
                .output()?;
            ensure!(
                output.status.success(),
                "etcdutl failed ({}): {}",
                output.status,
                last_line()
            );
            Ok(output.stdout)
        };
        let status: Value = serde_json::from_slice(&etcdutl("status", &["--write-out=json".to_owned()])?)?;
        let saved = status["revision"].as_u64().context("etcdutl reports no revision")?;
        let flags = [
            format!("--data-dir={}", restored.display()),
            format!("--bump-revision={}", revision.saturating_sub(saved).max(1)),
            "--mark-compacted".to_owned(),
        ];
        etcdutl("restore", &[arguments, &flags].concat())?;
        fs::rename(restored, &self.dir)?;
        Ok(nix::unistd::syncfs(File::open(VOLUME)?)?)
    }

    /// Removes the data of earlier members on this agent.
    pub(super) fn remove_others(&self) -> Result<()> {
        for entry in fs::read_dir(VOLUME)? {
            let path = entry?.path();
            if path != self.dir && path.is_dir() {
                remove_dir(&path)?;
            }
        }
        Ok(())
    }
}

/// Copies and truncates, because the program keeps the file open.
pub(super) fn rotate_log() -> io::Result<()> {
    if fs::metadata(LOG).is_ok_and(|file| file.len() > LOG_BYTES_MAX) {
        let copied = fs::copy(LOG, Path::new(LOG).with_extension("1"));
        File::create(LOG).and(copied)?;
    }
    Ok(())
}

pub(super) fn last_line() -> String {
    let read = || {
        let (mut file, mut tail) = (File::open(LOG)?, Vec::new());
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        file.read_to_end(&mut tail)?;
        io::Result::Ok(String::from_utf8_lossy(&tail).into_owned())
    };
    let tail = read().unwrap_or_else(|error| format!("cannot read its log: {error}"));
    without_metadata(tail.trim_end().lines().last().unwrap_or_default())
        .chars()
        .take(QUOTE_CHARS_MAX)
        .collect()
}

/// Drops the time and the source line of etcd's and klog's formats, so that a repeated error does not change the status.
fn without_metadata(line: &str) -> String {
    if let Ok(entry @ Value::Object(_)) = serde_json::from_str(line) {
        return ["msg", "error"]
            .iter()
            .filter_map(|key| entry[key].as_str())
            .collect::<Vec<_>>()
            .join(": ");
    }
    line.split_once("] ")
        .filter(|(header, _)| header.contains(".go:"))
        .map_or(line, |(_, text)| text)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_log_line_keeps_only_its_message() {
        for line in [
            r#"{"level":"fatal","ts":"2026-01-01","msg":"failed","error":"[port] in use","stacktrace":"main"}"#,
            "E0101 04:50:15.223225     159 run.go:72] failed: [port] in use",
            "failed: [port] in use",
        ] {
            assert_eq!(without_metadata(line), "failed: [port] in use");
        }
    }
}

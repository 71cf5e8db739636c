//! A component's files: fetched programs, keys and etcd's data. Blocking.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use kubernetes::supervision::{last_line, sha256};
use serde_json::Value;

use super::protocol::{BACKUP, Data, ETCDUTL, Origin, Settings, VOLUME};
use super::replay;
use crate::cluster::etcd::member_id;
use crate::{backup, remove_dir};

pub(super) const LOG: &str = "stderr";

pub(super) fn prepare(settings: &Settings) -> Result<()> {
    for (name, expected) in &settings.checksums {
        let found = sha256(name.as_ref()).with_context(|| format!("cannot read {name}"))?;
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
        _ if data.exists() => Ok(()),
        Origin::Backup {
            key,
            arguments,
            revision,
        } => {
            let extract = |snapshot: &Path| backup::extract(File::open(BACKUP)?, key, File::create(snapshot)?);
            data.restore(extract, arguments, *revision)
                .context("cannot restore the backup")
        }
        Origin::Survivor { arguments, revision } => {
            let copy = |snapshot: &Path| replay::write_database(settings, &previous_data()?, snapshot);
            // Only a streamed snapshot ends with a hash.
            let arguments = [arguments, &["--skip-hash-check".to_owned()][..]].concat();
            data.restore(copy, &arguments, *revision)
                .context("cannot rebuild from this member's data")
        }
        _ => Ok(()),
    }
}

/// The data directory of the newest member that has run on this volume.
fn previous_data() -> Result<PathBuf> {
    let mut databases = BTreeMap::new();
    for entry in fs::read_dir(VOLUME)? {
        let entry = entry?;
        let (name, has_database) = (entry.file_name(), entry.path().join(replay::DATABASE).exists());
        if let Some(id) = name.to_str().and_then(member_id).filter(|_| has_database) {
            databases.insert(id, entry.path());
        }
    }
    let newest = databases.into_values().next_back();
    newest.context("its volume has no database; choose another --member, or restore a backup")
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

    fn restore(
        &self,
        write_snapshot: impl FnOnce(&Path) -> Result<()>,
        arguments: &[String],
        revision: u64,
    ) -> Result<()> {
        let staging = self.dir.with_extension("restoring");
        let (snapshot, restored) = (staging.join("snapshot"), staging.join("data"));
        remove_dir(&staging)?;
        DirBuilder::new().mode(0o700).create(&staging)?;
        write_snapshot(&snapshot)?;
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
                last_line(LOG.as_ref())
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

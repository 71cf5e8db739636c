//! The copy of the cluster's record on etcd's volume. The executor cannot decrypt it.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::protocol::{Order, RecordCopy, VolumeReport};
use crate::cluster::etcd::member_id;

/// A line with the SHA-256 of the rest, which is a [`RecordCopy`] as JSON.
const FILE: &str = "record";
/// The manager replaces a copy that has been damaged or deleted meanwhile.
const READ_INTERVAL: Duration = Duration::from_secs(10);

/// `None` if it is missing or damaged.
fn read(volume: &Path) -> Result<Option<RecordCopy>> {
    let bytes = match fs::read(volume.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.context("cannot read the copy of the record")?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let parts = text.split_once('\n');
    let intact = parts.filter(|(sum, json)| *sum == hex::encode(Sha256::digest(json)));
    if intact.is_none() {
        tracing::warn!("the copy of the record is damaged");
    }
    Ok(intact.map(|(_, json)| serde_json::from_str(json)).transpose()?)
}

fn write(volume: &Path, copy: &RecordCopy) -> Result<()> {
    let (json, partial) = (
        serde_json::to_string(copy)?,
        volume.join(FILE).with_extension("partial"),
    );
    let mut file = File::create(&partial)?;
    file.write_all(format!("{}\n{json}", hex::encode(Sha256::digest(&json))).as_bytes())?;
    file.sync_all()?;
    fs::rename(partial, volume.join(FILE))?;
    Ok(File::open(volume)?.sync_all()?)
}

/// Blocking.
fn execute(volume: &Path, order: Option<Order>) -> VolumeReport {
    let mut report = VolumeReport::default();
    let attempt = || {
        for entry in fs::read_dir(volume).context("cannot list the volume")? {
            report.member = report.member.max(entry?.file_name().to_str().and_then(member_id));
        }
        let stored = read(volume)?;
        report.generation = stored.as_ref().map_or(0, |copy| copy.generation);
        match order {
            Some(Order::Fetch) => report.copy = stored,
            // An older one is from a deposed manager, or from restored masters.
            Some(Order::Store(copy)) if copy.generation > report.generation => {
                write(volume, &copy).context("cannot write the copy of the record")?;
                report.generation = copy.generation;
            }
            _ => {}
        }
        anyhow::Ok(())
    };
    let problem = attempt().err().map(|error| format!("{error:#}"));
    VolumeReport { problem, ..report }
}

/// Runs beside the executor's other work, which a hung disk must not block. Returns only with an error.
pub(super) async fn serve(
    volume: PathBuf,
    mut orders: mpsc::Receiver<Order>,
    reports: &watch::Sender<Option<VolumeReport>>,
) -> Result<()> {
    let mut order = None;
    loop {
        let volume = volume.clone();
        reports.send_replace(Some(spawn_blocking(move || execute(&volume, order)).await?));
        order = match timeout(READ_INTERVAL, orders.recv()).await {
            Ok(order) => Some(order.context("the subscription has ended")?),
            Err(_) => None,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_copy_replaces_an_intact_one() {
        let volume = tempfile::tempdir().unwrap();
        let copy = |generation| RecordCopy {
            generation,
            encrypted: format!("record {generation}"),
        };
        let store = |generation| execute(volume.path(), Some(Order::Store(copy(generation)))).generation;
        assert_eq!([5, 4, 6].map(store), [5, 5, 6]);
        for name in ["member-9", "member-10", "member-11.restoring"] {
            fs::create_dir(volume.path().join(name)).unwrap();
        }
        let fetched = execute(volume.path(), Some(Order::Fetch));
        assert_eq!((fetched.member, fetched.copy), (Some(10), Some(copy(6))));

        let path = volume.path().join(FILE);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(":6", ":7")).unwrap();
        assert_eq!((execute(volume.path(), None).generation, store(6)), (0, 6));

        fs::create_dir(path.with_extension("partial")).unwrap();
        let failed = execute(volume.path(), Some(Order::Store(copy(7))));
        assert!(failed.generation == 6 && failed.problem.unwrap().contains("cannot write"));
    }
}

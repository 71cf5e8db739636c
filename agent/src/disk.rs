//! Disk space: how full a file system is, and how much a directory uses.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A file system with less free space counts as full.
const EXHAUSTED_BYTES: u64 = 1 << 20;
/// So does one with fewer inodes: about those of a launch.
const EXHAUSTED_INODES: u64 = 32;

/// With this much free space, or a tenth of a small disk, it no longer counts as full.
const RECOVERED_BYTES: u64 = 16 << 20;
/// With less, a disk is about to fill however slowly it is written.
const LOW_BYTES: u64 = 32 << 20;

/// How often a write is repeated while the disk is full.
pub(crate) const FULL_DISK_RETRY: Duration = Duration::from_secs(1);

/// The state of a file system.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    /// The used fraction of its blocks or its inodes, whichever is larger.
    pub(crate) usage: f64,
    pub(crate) is_exhausted: bool,
    pub(crate) available_bytes: u64,
    /// Including the part that is reserved for root.
    pub(crate) free_bytes: u64,
    pub(crate) total_bytes: u64,
    /// `None` if there is no limit.
    pub(crate) free_inodes: Option<u64>,
}

impl Space {
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let stat = nix::sys::statvfs::statvfs(path)?;
        // A total of 0 means that there is no limit.
        let used = |free: u64, total: u64| total.saturating_sub(free) as f64 / total.max(1) as f64;
        let usage = used(stat.blocks_free(), stat.blocks()).max(used(stat.files_free(), stat.files()));
        let available_bytes = stat.blocks_available().saturating_mul(stat.fragment_size());
        let free_inodes = (stat.files() > 0).then(|| stat.files_free());
        let lacks_inodes = free_inodes.is_some_and(|free| free < EXHAUSTED_INODES);
        Ok(Space {
            usage,
            free_inodes,
            is_exhausted: lacks_inodes || (stat.blocks() > 0 && available_bytes < EXHAUSTED_BYTES),
            available_bytes,
            free_bytes: stat.blocks_free().saturating_mul(stat.fragment_size()),
            total_bytes: stat.blocks().saturating_mul(stat.fragment_size()),
        })
    }

    /// Whether a disk that was exhausted has room again. The margin keeps offers from flapping.
    pub(crate) fn has_recovered(&self) -> bool {
        !self.is_exhausted && self.available_bytes >= self.recovered_bytes()
    }

    /// How much output to discard if the disk will be full within two checks; `growth` is what it has lost since the last one.
    /// Less than the range's start would not help: the disk would stay full, or something else is filling it.
    pub(crate) fn output_to_discard(&self, headroom: f64, growth: u64) -> Option<std::ops::RangeInclusive<u64>> {
        let missing = LOW_BYTES
            .saturating_add(growth.saturating_mul(2))
            .checked_sub(self.available_bytes)?;
        let wanted = missing.saturating_add(LOW_BYTES).min(self.shortfall(headroom));
        let least = self
            .recovered_bytes()
            .saturating_sub(self.available_bytes)
            .max(growth / 2);
        (wanted > 0).then(|| least..=wanted.max(least))
    }

    fn recovered_bytes(&self) -> u64 {
        RECOVERED_BYTES.min(self.total_bytes / 10)
    }

    /// The bytes to free so that this fraction of the disk is, and a little more. 0 if it is.
    pub(crate) fn shortfall(&self, headroom: f64) -> u64 {
        let missing = ((self.total_bytes as f64 * headroom) as u64).saturating_sub(self.free_bytes);
        match missing > 0 || (self.total_bytes > 0 && self.available_bytes < EXHAUSTED_BYTES) {
            true => missing + (self.total_bytes / 100).max(RECOVERED_BYTES),
            false => 0,
        }
    }
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Containers are measured one at a time, so a hung mount in one would end the enforcement for all.
const SCAN_TIMEOUT: Duration = Duration::from_secs(600);

/// Bytes that these directories occupy, without following links. Missing ones count as empty.
pub(crate) async fn usage(directories: &[PathBuf]) -> io::Result<u64> {
    let mut du = tokio::process::Command::new("du");
    let running = du.arg("-skx").args(directories).kill_on_drop(true).output();
    let output = tokio::time::timeout(SCAN_TIMEOUT, running).await??;
    // The exit status is no guide: `du` fails whenever a task removes a file during the scan.
    let kilobytes = |line: &str| line.split('\t').next()?.parse::<u64>().ok();
    Ok(String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(kilobytes)
        .sum::<u64>()
        << 10)
}

pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// A size such as `512m` or `1.5GB`, in powers of 1024.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let (number, unit) = lower.split_at(lower.find(char::is_alphabetic).unwrap_or(lower.len()));
    let power = ["", "k", "m", "g", "t"]
        .iter()
        .position(|it| *it == unit.trim_end_matches(['i', 'b']));
    let size = power
        .zip(number.trim().parse::<f64>().ok())
        .map(|(power, number)| number * (1_u64 << (10 * power)) as f64);
    size.filter(|size| (1.0..1e18).contains(size))
        .map(|size| size as u64)
        .ok_or_else(|| format!("invalid value '{text}'"))
}

//! The memory controller of one cgroup, in both versions. A cgroup that does not exist is empty and ignores writes.

use std::io;
use std::path::PathBuf;

use crate::kubelet_mode::node::groups::{Groups, read, set};

pub(super) struct MemoryGroup {
    path: PathBuf,
    is_unified: bool,
}

impl MemoryGroup {
    pub(super) fn new(groups: &Groups, path: PathBuf) -> Self {
        MemoryGroup {
            path,
            is_unified: groups.is_unified,
        }
    }

    fn file(&self, v1: &str, v2: &str) -> PathBuf {
        self.path.join(if self.is_unified { v2 } else { v1 })
    }

    /// Bytes, including the page cache.
    pub(super) fn charged(&self) -> io::Result<u64> {
        let text = read(&self.file("memory.usage_in_bytes", "memory.current"))?;
        Ok(text.trim().parse().unwrap_or(0))
    }

    /// Bytes that the kernel cannot reclaim.
    pub(super) fn used(&self) -> io::Result<u64> {
        let caches: &[&str] = match self.is_unified {
            true => &["active_file", "inactive_file", "slab_reclaimable"],
            false => &["total_active_file", "total_inactive_file"],
        };
        // The cache may grow or shrink between two reads, which must not count as use.
        let (before, stat) = (self.charged()?, read(&self.path.join("memory.stat"))?);
        let cached = caches.iter().filter_map(|name| field(&stat, name)).sum();
        Ok(before.min(self.charged()?).saturating_sub(cached))
    }

    pub(super) fn limit(&self) -> io::Result<u64> {
        let text = read(&self.file("memory.limit_in_bytes", "memory.max"))?;
        Ok(text.trim().parse().unwrap_or(u64::MAX))
    }

    pub(super) fn remove_limit(&self) -> io::Result<()> {
        let unlimited = if self.is_unified { "max" } else { "-1" };
        set(&self.file("memory.limit_in_bytes", "memory.max"), unlimited)
    }

    /// Replaces the ceiling with a limit at which the kernel kills.
    pub(super) fn set_hard_limit(&self, bytes: u64) -> io::Result<()> {
        set(&self.file("memory.limit_in_bytes", "memory.max"), &bytes.to_string())?;
        match (self.has_ceiling()?, self.is_unified) {
            (false, _) => Ok(()),
            (true, true) => set(&self.path.join("memory.high"), "max"),
            (true, false) => set(&self.path.join("memory.oom_control"), "0"),
        }
    }

    /// Replaces the hard limit with one at which allocations wait.
    ///
    /// With cgroups v1, a child that is created later inherits this behaviour for its own limit.
    pub(super) fn set_ceiling(&self, bytes: u64) -> io::Result<()> {
        if self.is_unified {
            set(&self.path.join("memory.high"), &bytes.to_string())?;
            return self.remove_limit();
        }
        if !self.has_ceiling()? {
            set(&self.path.join("memory.oom_control"), "1")?;
        }
        match set(&self.path.join("memory.limit_in_bytes"), &bytes.to_string()) {
            // Pods have grown past it meanwhile. The previous ceiling holds until the next sample.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
            result => result,
        }
    }

    pub(super) fn has_ceiling(&self) -> io::Result<bool> {
        let text = read(&self.file("memory.oom_control", "memory.high"))?;
        Ok(match self.is_unified {
            true => text.trim().parse::<u64>().is_ok(),
            false => field(&text, "oom_kill_disable") == Some(1),
        })
    }
}

/// The number that follows `name` at the start of a line.
pub(super) fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|first| *first == name)?;
        words.next()?.parse().ok()
    })
}

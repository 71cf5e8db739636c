//! A limit on the CPU time of a master, as a container runtime sets it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::wait::wait_until;

const ROOT: &str = "/sys/fs/cgroup";
/// The default of the kernel, and of Kubernetes.
const PERIOD_MICROS: f64 = 100_000.0;
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Removed when it is dropped, by when its processes must have been killed.
pub(crate) struct Cgroup(PathBuf);

impl Cgroup {
    pub(crate) fn with_cpus(number: usize, cpus: f64) -> Result<Cgroup> {
        let (parent, file) = match Path::new(ROOT).join("cgroup.controllers").exists() {
            true => ("", "cpu.max"),
            false => ("cpu", "cpu.cfs_quota_us"),
        };
        let name = format!("mesoraft-bench-{}-{number}", std::process::id());
        let folder = Path::new(ROOT).join(parent).join(name);
        fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let cgroup = Cgroup(folder);
        fs::write(cgroup.0.join(file), format!("{:.0}", cpus * PERIOD_MICROS)).context("cannot set the CPU limit")?;
        Ok(cgroup)
    }

    /// The line with which a shell script enters it.
    pub(crate) fn enter(&self) -> String {
        format!("echo $$ >'{}/cgroup.procs'", self.0.display())
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let remove = || Ok(fs::remove_dir(&self.0).map(|()| true)?);
        if let Err(error) = wait_until("the cgroup is removed", EXIT_TIMEOUT, remove) {
            eprintln!("{error:#}");
        }
    }
}

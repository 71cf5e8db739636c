//! Settings that apply to every task: limits, privileges, the fetcher and disk usage.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use proto::v1::{CapabilityInfo, CommandInfo};

use crate::config::ConfigError;

/// Settings for all tasks of an agent. Names and defaults are those of the Apache Mesos flags.
#[derive(Clone, Debug)]
pub struct TaskSettings {
    /// `--isolation=cgroups/cpu`: use cgroups v1 for CPU and process limits, even without [`crate::AgentConfig::cgroups_v1`].
    pub cgroups_v1_cpu: bool,
    /// `--cgroups_enable_cfs`: a task without a CPU limit is capped at its allocation.
    pub cgroups_enable_cfs: bool,
    /// `--cgroups_limit_swap`: swap does not extend a memory limit.
    pub cgroups_limit_swap: bool,
    /// `--effective_capabilities`: granted to containers that specify none.
    pub effective_capabilities: Option<CapabilityInfo>,
    /// `--bounding_capabilities`: the most that a container may have.
    pub bounding_capabilities: Option<CapabilityInfo>,
    /// `--isolation=linux/capabilities`: tasks of any user get the capabilities that they request, even without a bound.
    pub grants_capabilities: bool,
    /// `--isolation=linux/nnp`: setuid programs and file capabilities grant nothing.
    pub no_new_privileges: bool,
    /// `--default_container_shm_size`: size of a private `/dev/shm` in bytes.
    pub default_container_shm_size: Option<u64>,
    /// `--executor_environment_variables`: default environment of executors and tasks.
    pub executor_environment_variables: BTreeMap<String, String>,
    /// The host's libmesos, for executors that load it.
    pub native_library: Option<PathBuf>,
    /// `--fetcher_cache_dir`: absolute; the work directory when absent.
    pub fetcher_cache_dir: Option<PathBuf>,
    /// `--fetcher_cache_size` in bytes; 0 disables the cache.
    pub fetcher_cache_size: u64,
    /// `--fetcher_stall_timeout`: a download that makes no progress for this long fails.
    pub fetcher_stall_timeout: Duration,
    /// `--frameworks_home`: absolute base of URIs that are relative paths.
    pub frameworks_home: Option<PathBuf>,
    /// `--hadoop_home`: absolute path of the Hadoop client's installation.
    pub hadoop_home: Option<PathBuf>,
    /// `--gc_disk_headroom`: fraction of the disk to keep free by removing old sandboxes.
    pub gc_disk_headroom: f64,
    /// `--disk_watch_interval`: how often the maximum age of sandboxes is applied.
    pub disk_watch_interval: Duration,
    /// `--isolation=disk/du`: measure the disk usage of containers.
    pub measure_container_disk: bool,
    /// `--enforce_container_disk_quota`: measure it, and kill containers that exceed their allocation.
    pub enforce_container_disk_quota: bool,
    /// `--container_disk_watch_interval`: pause between two measurements.
    pub container_disk_watch_interval: Duration,
}

impl Default for TaskSettings {
    fn default() -> Self {
        TaskSettings {
            cgroups_v1_cpu: false,
            cgroups_enable_cfs: false,
            cgroups_limit_swap: false,
            effective_capabilities: None,
            bounding_capabilities: None,
            grants_capabilities: false,
            no_new_privileges: false,
            default_container_shm_size: None,
            executor_environment_variables: BTreeMap::new(),
            native_library: None,
            fetcher_cache_dir: None,
            fetcher_cache_size: 2 << 30,
            fetcher_stall_timeout: Duration::from_secs(60),
            frameworks_home: None,
            hadoop_home: None,
            gc_disk_headroom: 0.1,
            disk_watch_interval: Duration::from_secs(60),
            measure_container_disk: false,
            enforce_container_disk_quota: false,
            container_disk_watch_interval: Duration::from_secs(15),
        }
    }
}

impl TaskSettings {
    /// The part of `--executor_environment_variables` that neither the command nor the agent overrides.
    pub(crate) fn default_variables(&self, command: &CommandInfo) -> BTreeMap<String, String> {
        let mut variables = self.executor_environment_variables.clone();
        variables.retain(|name, _| {
            let is_agents = name.starts_with("MESOS_") || name.starts_with("LIBPROCESS_");
            // Executors take the path of their library from it, which differs in an image.
            !is_agents || name.starts_with("MESOS_NATIVE_")
        });
        for own in command
            .environment
            .iter()
            .flat_map(|environment| &environment.variables)
        {
            variables.remove(&own.name);
        }
        variables
    }

    /// Rejects values that cannot work.
    ///
    /// Errors: the first unusable setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let reject = |text: String| Err(ConfigError(text));
        if !(0.0..=1.0).contains(&self.gc_disk_headroom) {
            return reject(format!("--gc_disk_headroom={}: expected 0 to 1", self.gc_disk_headroom));
        }
        for (flag, path) in [
            ("fetcher_cache_dir", &self.fetcher_cache_dir),
            ("frameworks_home", &self.frameworks_home),
            ("hadoop_home", &self.hadoop_home),
        ] {
            if let Some(path) = path.as_ref().filter(|path| path.is_relative()) {
                return reject(format!("--{flag}={}: expected an absolute path", path.display()));
            }
        }
        if let (Some(effective), Some(bounding)) = (&self.effective_capabilities, &self.bounding_capabilities)
            && let Some(extra) = effective
                .capabilities()
                .find(|it| !bounding.capabilities.contains(&(*it as i32)))
        {
            let name = extra.as_str_name();
            return reject(format!(
                "--effective_capabilities: {name} is not in --bounding_capabilities"
            ));
        }
        Ok(())
    }
}

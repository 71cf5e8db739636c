//! The agent's flags that apply to every task.

use std::collections::BTreeMap;
use std::path::PathBuf;

use agent::TaskSettings;
use proto::v1::CapabilityInfo;
use proto::v1::capability_info::Capability;

use super::isolation::Isolation;
use crate::duration::MesosDuration;
use crate::flags::Declaration;

/// Limits, privileges, the fetcher and disk usage.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Tasks")]
pub(super) struct TaskFlags {
    /// Cap the CPU time of a task without a CPU limit at its allocation
    #[arg(long, switch = false)]
    cgroups_enable_cfs: bool,

    /// Keep tasks from exceeding their memory limit by swapping
    #[arg(long, switch = false)]
    cgroups_limit_swap: bool,

    /// Capabilities of containers that specify none, such as {"capabilities":["NET_RAW"]}
    #[arg(long, setting = "JSON", alias = "allowed_capabilities", value_parser = capabilities)]
    effective_capabilities: Option<CapabilityInfo>,

    /// The most capabilities that a container may have, in the same format
    #[arg(long, setting = "JSON", value_parser = capabilities)]
    bounding_capabilities: Option<CapabilityInfo>,

    /// Default size of a private /dev/shm, such as 64MB
    #[arg(long, setting = "SIZE", value_parser = bytes)]
    default_container_shm_size: Option<u64>,

    /// Default environment of executors and tasks, such as {"LANG":"C.UTF-8"}
    #[arg(long, setting = "JSON", value_parser = variables, hide_env_values = true)]
    executor_environment_variables: Option<BTreeMap<String, String>>,

    /// Parent directory of the fetcher cache [default: --work_dir]
    #[arg(long, setting = "DIR", value_parser = absolute)]
    fetcher_cache_dir: Option<PathBuf>,

    /// Size of the fetcher cache; 0B disables it
    #[arg(long, setting = "SIZE", default_value = "2GB", value_parser = bytes)]
    fetcher_cache_size: u64,

    /// Time without progress after which a download fails
    #[arg(long, setting = "DURATION", default_value = "1mins")]
    fetcher_stall_timeout: MesosDuration,

    /// Base directory of URIs that are relative paths
    #[arg(long, setting = "DIR", value_parser = absolute)]
    frameworks_home: Option<PathBuf>,

    /// Hadoop installation that fetches hdfs and other URIs [default: HADOOP_HOME, or hadoop on the PATH]
    #[arg(long, setting = "DIR", value_parser = absolute)]
    hadoop_home: Option<PathBuf>,

    /// Fraction of the disk to keep free. Old sandboxes are kept for gc_delay * (1 - headroom - disk usage)
    #[arg(long, setting = "FRACTION", default_value_t = 0.1)]
    gc_disk_headroom: f64,

    /// How often old sandboxes are removed according to disk usage
    #[arg(long, setting = "DURATION", default_value = "1mins")]
    disk_watch_interval: MesosDuration,

    /// Kill containers that use more disk space than they were allocated
    #[arg(long, switch = false)]
    enforce_container_disk_quota: bool,

    /// Pause between measurements of the containers' disk usage
    #[arg(long, setting = "DURATION", default_value = "15secs")]
    container_disk_watch_interval: MesosDuration,
}

impl TaskFlags {
    pub(super) fn into_settings(self, isolation: &Isolation) -> TaskSettings {
        let mut settings = TaskSettings::default();
        isolation.apply(&mut settings);
        settings.cgroups_enable_cfs = self.cgroups_enable_cfs;
        settings.cgroups_limit_swap = self.cgroups_limit_swap;
        settings.effective_capabilities = self.effective_capabilities;
        settings.bounding_capabilities = self.bounding_capabilities;
        settings.default_container_shm_size = self.default_container_shm_size;
        settings.executor_environment_variables = self.executor_environment_variables.unwrap_or_default();
        settings.native_library = find_libmesos();
        settings.fetcher_cache_dir = self.fetcher_cache_dir;
        settings.fetcher_cache_size = self.fetcher_cache_size;
        settings.fetcher_stall_timeout = self.fetcher_stall_timeout.0;
        settings.frameworks_home = self.frameworks_home;
        settings.hadoop_home = self.hadoop_home;
        settings.gc_disk_headroom = self.gc_disk_headroom;
        settings.disk_watch_interval = self.disk_watch_interval.0;
        settings.enforce_container_disk_quota = self.enforce_container_disk_quota;
        settings.container_disk_watch_interval = self.container_disk_watch_interval.0;
        settings
    }
}

fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let units = [("", 0), ("B", 0), ("KB", 10), ("MB", 20), ("GB", 30), ("TB", 40)];
    let unit = units.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit));
    unit.and_then(|(_, shift)| number.parse::<u64>().ok()?.checked_mul(1 << shift))
        .ok_or("expected a whole number followed by B, KB, MB, GB or TB")
}

/// Where Apache's packages and `make install` put it, unless `LD_LIBRARY_PATH` has one.
fn find_libmesos() -> Option<PathBuf> {
    let configured = std::env::var_os("LD_LIBRARY_PATH").unwrap_or_default();
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let standard = [
        "/usr/local/lib",
        "/usr/local/lib64",
        "/usr/lib",
        "/usr/lib64",
        &multiarch,
    ]
    .map(PathBuf::from);
    let directories = std::env::split_paths(&configured)
        .filter(|it| it.is_absolute())
        .chain(standard);
    directories.map(|it| it.join("libmesos.so")).find(|it| it.is_file())
}

fn variables(text: &str) -> serde_json::Result<BTreeMap<String, String>> {
    serde_json::from_str(text)
}

/// Stricter than the protocol's decoder, which would drop a misspelled name.
fn capabilities(text: &str) -> Result<CapabilityInfo, String> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Names {
        #[serde(default, deserialize_with = "user_text::json::list")]
        capabilities: Vec<String>,
    }
    let names: Names = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let number = |name: &String| match Capability::from_str_name(name) {
        Some(Capability::Unknown) | None => Err(format!("unknown capability '{name}'")),
        Some(known) => Ok(known as i32),
    };
    let capabilities = names.capabilities.iter().map(number).collect::<Result<_, _>>()?;
    Ok(CapabilityInfo { capabilities })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_units_of_mesos() {
        assert_eq!(["2GB", "64mb", "0B"].map(bytes), [Ok(2 << 30), Ok(64 << 20), Ok(0)]);
        for invalid in ["", "GB", "1.5GB", "-1B", "99999999999TB"] {
            assert!(bytes(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_misspelled_capability_is_rejected() {
        let error = capabilities(r#"{"capabilities":["CHOWN","CAP_KILL"]}"#).unwrap_err();
        assert_eq!(error, "unknown capability 'CAP_KILL'");
    }
}

//! The flags for the rotation of task output, including those that select the logrotate module of Apache Mesos.

use std::path::PathBuf;

use agent::OutputSettings;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::containers::json;
use crate::flags::Declaration;

const LOGROTATE: &str = "org_apache_mesos_LogrotateContainerLogger";

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Task output")]
pub(super) struct OutputFlags {
    /// Size at which a task's stdout is rotated, such as 10MB [default: not rotated]
    #[arg(long, setting = "SIZE")]
    max_stdout_size: Option<String>,

    /// The same for stderr
    #[arg(long, setting = "SIZE")]
    max_stderr_size: Option<String>,

    /// Number of files that are kept of a rotated stream, including the current one [default: 5]
    #[arg(long, setting = "N")]
    max_output_files: Option<String>,

    /// org_apache_mesos_LogrotateContainerLogger: rotate at 10MB, or as that module's parameters say
    #[arg(long, setting = "NAME")]
    container_logger: Option<String>,

    /// Module manifest of Apache Mesos. Only the logrotate logger is accepted, and no library is loaded
    #[arg(long, setting = "JSON|FILE", hide_env_values = true)]
    modules: Option<String>,

    /// Directory of such manifests
    #[arg(long, setting = "DIR")]
    modules_dir: Option<PathBuf>,
}

/// Mesos's `Modules`.
#[derive(Deserialize)]
struct Manifest {
    #[serde(default, deserialize_with = "user_text::json::list")]
    libraries: Vec<Library>,
}

#[derive(Deserialize)]
struct Library {
    #[serde(default, deserialize_with = "user_text::json::list")]
    modules: Vec<Module>,
}

#[derive(Deserialize)]
struct Module {
    name: String,
    #[serde(default, deserialize_with = "user_text::json::list")]
    parameters: Vec<Parameter>,
}

#[derive(Deserialize)]
struct Parameter {
    key: String,
    value: String,
}

impl OutputFlags {
    pub(super) fn settings(&self) -> Result<OutputSettings> {
        let (mut settings, parameters) = (OutputSettings::default(), self.module_parameters()?);
        if let Some(logger) = &self.container_logger {
            ensure!(
                logger == LOGROTATE,
                "--container_logger={logger}: only {LOGROTATE} is supported"
            );
            for warning in settings.set_logrotate_module(&parameters)? {
                tracing::warn!("{warning}");
            }
        } else if !parameters.is_empty() {
            tracing::warn!("--modules has no effect without --container_logger={LOGROTATE}");
        }
        for (flag, value) in [
            ("max_stdout_size", &self.max_stdout_size),
            ("max_stderr_size", &self.max_stderr_size),
            ("max_output_files", &self.max_output_files),
        ] {
            value.iter().try_for_each(|value| settings.set_flag(flag, value))?;
        }
        Ok(settings)
    }

    fn module_parameters(&self) -> Result<Vec<(String, String)>> {
        let mut manifests = Vec::from_iter(self.modules.clone().map(|value| ("--modules".to_owned(), value)));
        if let Some(directory) = &self.modules_dir {
            let list = || {
                std::path::absolute(directory)?
                    .read_dir()?
                    .map(|entry| Ok(entry?.path()))
                    .collect()
            };
            let listed: std::io::Result<Vec<PathBuf>> = list();
            let mut files = listed.with_context(|| format!("--modules_dir={}", directory.display()))?;
            files.sort();
            let paths = files.iter().map(|file| file.display().to_string());
            manifests.extend(paths.map(|path| (format!("--modules_dir: {path}"), path)));
        }
        let mut parameters = Vec::new();
        for (origin, value) in manifests {
            let manifest: Manifest = json(value)
                .and_then(|text| Ok(serde_json::from_str(&text)?))
                .context(origin.clone())?;
            for module in manifest.libraries.into_iter().flat_map(|library| library.modules) {
                ensure!(
                    module.name == LOGROTATE,
                    "{origin}: the module {} cannot be loaded; only {LOGROTATE} is built in",
                    module.name
                );
                parameters.extend(module.parameters.into_iter().map(|it| (it.key, it.value)));
            }
        }
        Ok(parameters)
    }
}

//! How the output of a process is rotated: by the operator's settings, unless the task has its own.
//!
//! Source: the logrotate container logger of Mesos (`lib_logrotate.hpp`), and Docker's logging drivers.

use proto::v1::Parameter;

use super::{FILES_MAX, STREAMS};
use crate::ConfigError;
use crate::disk::parse_size;
use crate::spec::Rotation;

const FILE_BYTES_MIN: u64 = 1 << 10;
/// The default of Mesos's module.
const LOGROTATE_FILE_BYTES: u64 = 10 << 20;
/// The defaults of Docker's driver `local`.
const LOCAL_DRIVER: Limits = Limits {
    file_bytes: Some(20 << 20),
    files: 5,
};
/// One more than Docker's default, so that a reader can finish the file that has just been rotated.
const DOCKER_FILES: u32 = 2;

#[derive(Clone, Copy, Debug)]
struct Limits {
    /// `None`: the stream is not rotated.
    file_bytes: Option<u64>,
    files: u32,
}

/// The operator's defaults for the rotation of `stdout` and `stderr`. By default they are not rotated.
#[derive(Clone, Debug)]
pub struct OutputSettings {
    streams: [Limits; 2],
    /// Of the variables by which a task overrides them.
    prefix: String,
}

impl Default for OutputSettings {
    fn default() -> Self {
        let unlimited = Limits {
            file_bytes: None,
            files: 5,
        };
        OutputSettings {
            streams: [unlimited; 2],
            prefix: "CONTAINER_LOGGER_".into(),
        }
    }
}

impl OutputSettings {
    /// Takes the defaults and parameters of Mesos's logrotate module. Returns a warning for each that has no effect.
    pub fn set_logrotate_module(&mut self, parameters: &[(String, String)]) -> Result<Vec<String>, ConfigError> {
        let mut warnings = Vec::new();
        for stream in &mut self.streams {
            stream.file_bytes = Some(LOGROTATE_FILE_BYTES);
        }
        for (key, value) in parameters {
            let ignored = match key.as_str() {
                "environment_variable_prefix" => {
                    self.prefix.clone_from(value);
                    Ok(None)
                }
                // They concern the helper programs, of which there are none.
                "launcher_dir" | "logrotate_path" | "libprocess_num_worker_threads" => Ok(None),
                _ => self.set(key, value),
            };
            let ignored = ignored.map_err(|error| ConfigError(format!("--modules: '{key}': {error}")))?;
            warnings.extend(ignored.map(|what| format!("--modules: '{key}': {what}")));
        }
        Ok(warnings)
    }

    /// Sets `--max_stdout_size`, `--max_stderr_size` or `--max_output_files`, given without the dashes.
    pub fn set_flag(&mut self, flag: &str, value: &str) -> Result<(), ConfigError> {
        let result = match flag {
            "max_output_files" => files(value).map(|count| self.set_both(|stream| stream.files = count)),
            _ => self.set(flag, value).map(drop),
        };
        result.map_err(|error| ConfigError(format!("--{flag}: {error}")))
    }

    fn set_both(&mut self, change: impl FnMut(&mut Limits)) {
        self.streams.iter_mut().for_each(change);
    }

    /// Sets a parameter of the module. Returns what it ignores.
    fn set(&mut self, key: &str, value: &str) -> Result<Option<String>, String> {
        for (name, stream) in STREAMS.iter().zip(&mut self.streams) {
            // Task definitions have the size with and without the first word.
            if key.trim_start_matches("logrotate_") == format!("max_{name}_size") {
                stream.file_bytes = Some(file_bytes(value)?);
                return Ok(None);
            }
            if key == format!("logrotate_{name}_options") {
                return stream.set_logrotate_options(value);
            }
        }
        Ok(Some("it has no effect".into()))
    }

    /// The rotation of a process with these variables and Docker parameters. What is invalid or has no effect is added to
    /// `warnings`, and does not fail the task.
    pub(crate) fn rotation(
        &self,
        environment: &[(String, String)],
        docker: &[Parameter],
        warnings: &mut Vec<String>,
    ) -> [Option<Rotation>; 2] {
        let mut own = self.clone();
        if let Err(error) = own.set_docker(docker) {
            warnings.push(format!(
                "ignored a container setting: the Docker parameter 'log-opt': {error}"
            ));
        }
        for (name, value) in environment {
            if let Some(key) = name.strip_prefix(&self.prefix).filter(|_| !self.prefix.is_empty())
                && let Some(problem) = own.set(&key.to_ascii_lowercase(), value).unwrap_or_else(Some)
            {
                warnings.push(format!("the variable {name}: {problem}"));
            }
        }
        own.streams
            .map(|Limits { file_bytes, files }| file_bytes.map(|file_bytes| Rotation { file_bytes, files }))
    }

    fn set_docker(&mut self, parameters: &[Parameter]) -> Result<(), String> {
        let last = |key: &str, prefix: &str| {
            let mut values = parameters.iter().rev().filter(|it| it.key == key);
            values.find_map(|it| it.value.strip_prefix(prefix))
        };
        let is_local = last("log-driver", "") == Some("local");
        if is_local {
            self.streams = [LOCAL_DRIVER; 2];
        }
        if let Some(size) = last("log-opt", "max-size=").filter(|size| *size != "-1") {
            let (file_bytes, files) = (
                Some(file_bytes(size)?),
                if is_local { LOCAL_DRIVER.files } else { DOCKER_FILES },
            );
            self.streams = [Limits { file_bytes, files }; 2];
        }
        if let Some(count) = last("log-opt", "max-file=").map(files).transpose()? {
            if self.streams.iter().all(|stream| stream.file_bytes.is_none()) {
                return Err("'max-file' needs 'max-size'".into());
            }
            self.set_both(|stream| stream.files = count);
        }
        Ok(())
    }
}

impl Limits {
    /// Takes `rotate N` from directives of logrotate. Returns what it ignores.
    fn set_logrotate_options(&mut self, text: &str) -> Result<Option<String>, String> {
        let mut ignored = Vec::new();
        let mut words = text.split_whitespace();
        while let Some(word) = words.next() {
            match word {
                "rotate" => {
                    let older = words.next().and_then(|count| count.parse::<u32>().ok());
                    let older = older.filter(|older| *older < FILES_MAX);
                    self.files = 1 + older.ok_or_else(|| format!("expected 'rotate N' with N below {FILES_MAX}"))?;
                }
                "missingok" | "notifempty" | "nocompress" | "nomail" => {}
                _ => ignored.push(word),
            }
        }
        Ok((!ignored.is_empty()).then(|| format!("only 'rotate' has an effect, not '{:.200}'", ignored.join(" "))))
    }
}

fn file_bytes(text: &str) -> Result<u64, String> {
    let size = parse_size(text.trim()).ok().filter(|size| *size >= FILE_BYTES_MIN);
    size.ok_or_else(|| format!("expected a size of at least 1KB, such as 10MB, not '{text:.40}'"))
}

fn files(text: &str) -> Result<u32, String> {
    let count = text.trim().parse().ok().filter(|count| (1..=FILES_MAX).contains(count));
    count.ok_or_else(|| format!("expected 1 to {FILES_MAX} files, not '{text:.40}'"))
}

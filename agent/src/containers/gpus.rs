//! Assigns GPUs to containers. Source: the Container Device Interface (CDI) specification.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::containerd::RETRY_INTERVAL;
use super::lease::{self, Lease};
use super::{cannot, entries, lifecycle, read_or_empty, read_record, write_record};
use crate::spec::container::{Device, GpuSpec};

/// The file in a container's lease that names its GPUs.
pub(super) const CLAIM: &str = "gpus.json";

/// The GPUs of a killed supervisor are offered again before the sweeper has freed them.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpecFile {
    kind: String,
    devices: Vec<NamedDevice>,
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NamedDevice {
    name: String,
    container_edits: Edits,
}

/// The additions to a container that make a device usable.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Edits {
    pub(super) env: Vec<String>,
    pub(super) device_nodes: Vec<Device>,
    pub(super) mounts: Vec<Mount>,
    pub(super) hooks: Vec<Hook>,
    pub(super) additional_gids: Vec<u32>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Mount {
    pub(super) host_path: PathBuf,
    pub(super) container_path: PathBuf,
    pub(super) r#type: Option<String>,
    #[serde(default)]
    pub(super) options: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Hook {
    #[serde(skip_serializing)]
    pub(super) hook_name: String,
    path: PathBuf,
    args: Option<Vec<String>>,
    env: Option<Vec<String>>,
    timeout: Option<u32>,
}

/// Claims GPUs that no other container has.
pub(super) fn claim(spec: &GpuSpec, state: &Path, lease: &Lease) -> Result<Vec<Edits>, String> {
    let devices = devices(spec)?;
    let began = Instant::now();
    loop {
        let lock = lease::lock(&state.join("gpus.lock"))?;
        let mut taken = Vec::new();
        for other in entries(&state.join(lifecycle::LEASES))? {
            taken.extend(read_record::<Vec<String>>(&other.join(CLAIM))?.unwrap_or_default());
        }
        let free: Vec<&String> = devices
            .keys()
            .filter(|name| !taken.contains(name))
            .take(spec.count)
            .collect();
        if free.len() == spec.count {
            write_record(&lease.path(CLAIM), &free)?;
            let mut all = Vec::new();
            for edits in free.into_iter().flat_map(|name| &devices[name]) {
                if !all.contains(edits) {
                    all.push(edits.clone());
                }
            }
            return Ok(all);
        }
        if began.elapsed() > CLAIM_TIMEOUT {
            return Err(format!(
                "{} GPUs are allocated, but only {} are free",
                spec.count,
                free.len()
            ));
        }
        drop(lock);
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// The usable devices by name, each with the edits of its file and its own.
fn devices(spec: &GpuSpec) -> Result<BTreeMap<String, [Edits; 2]>, String> {
    let (mut devices, mut problems) = (BTreeMap::new(), String::new());
    for directory in &spec.spec_dirs {
        for path in entries(directory)? {
            let file: Result<SpecFile, _> = match path.extension().and_then(|it| it.to_str()) {
                Some("json") => serde_json::from_str(&read_or_empty(&path)?).map_err(cannot("decode", &path)),
                Some("yaml") => serde_saphyr::from_str(&read_or_empty(&path)?).map_err(cannot("decode", &path)),
                _ => continue,
            };
            match file {
                Ok(file) if file.kind == spec.kind => {
                    let edits =
                        |device: NamedDevice| (device.name, [file.container_edits.clone(), device.container_edits]);
                    devices.extend(file.devices.into_iter().map(edits));
                }
                Ok(_) => {}
                Err(problem) => problems += &format!("; {problem}"),
            }
        }
    }
    // Vendors list each GPU again under its UUID and in `all`.
    devices
        .retain(|name, _| spec.candidates.contains(name) || spec.candidates.is_empty() && name.parse::<u32>().is_ok());
    if devices.len() < spec.count {
        let (count, found, kind) = (spec.count, devices.len(), &spec.kind);
        return Err(format!(
            "{count} GPUs are allocated, but --cdi_spec_dirs has {found} devices of kind '{kind}'{problems}"
        ));
    }
    Ok(devices)
}

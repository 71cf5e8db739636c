//! Containers through containerd, and networks through CNI plugins.
//!
//! | module | runs in | job |
//! | --- | --- | --- |
//! | [`request`] | the agent | checks a `ContainerInfo` and turns it into a [`spec`]; no I/O |
//! | [`images`], [`oci`], [`lifecycle`] | a supervisor | pulls, configures, starts and removes one container |
//! | [`exec`] | a supervisor | runs checks and sessions in it |
//! | [`network`], [`ipc`] | a supervisor | namespaces, which the members of a task group share |
//! | [`sweeper`] | the agent | removes unused images, and whatever a supervisor could not remove |
//!
//! Nothing is created on the host before a [`lease`] covers it, so a crash at any step leaks nothing.

mod containerd;
pub(crate) mod exec;
mod gpus;
pub(crate) mod images;
pub(crate) mod ipc;
pub(crate) mod lease;
pub(crate) mod lifecycle;
pub(crate) mod monitor;
pub(crate) mod namespace;
pub(crate) mod network;
pub(crate) mod oci;
pub(crate) mod process;
pub(crate) mod request;
pub(crate) mod settings;
mod snapshot;
pub(crate) mod streams;
pub(crate) mod sweeper;
mod users;
mod volumes;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::disk::if_present;
use crate::store::atomic;

/// Limit for configuration files, some of which come from tasks and images.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Formats the error of a file operation.
fn cannot<E: Display>(action: &str, path: &Path) -> impl Fn(E) -> String {
    move |error| format!("cannot {action} {}: {error}", path.display())
}

fn read_text(file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The text of a file; empty if it is missing.
fn read_or_empty(path: &Path) -> Result<String, String> {
    let text = if_present(File::open(path).and_then(read_text));
    Ok(text.map_err(cannot("read", path))?.unwrap_or_default())
}

/// The sorted entries of a directory; none if it is missing.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let listed = std::fs::read_dir(directory).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<_> = if_present(listed)
        .map_err(cannot("list", directory))?
        .unwrap_or_default();
    paths.sort();
    Ok(paths)
}

/// Writes a record that has no meaning after a reboot.
fn write_record(path: &Path, record: &impl Serialize) -> Result<(), String> {
    let text = serde_json::to_vec(record).map_err(cannot("encode", path))?;
    atomic::write_volatile(path, &text).map_err(cannot("write", path))
}

/// `None` also for a record that a power failure has truncated.
fn read_record<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, String> {
    Ok(serde_json::from_str(&read_or_empty(path)?).ok())
}

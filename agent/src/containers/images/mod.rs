//! Pulls images through containerd's CRI image service, which has the registry client, the mirrors and the unpacking.

pub(crate) mod credentials;
pub(super) mod gc;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use serde::Deserialize;
use sha2::{Digest, Sha256};

use self::credentials::DockerConfig;
use super::containerd::messages::{FileSystems, ImageName, ImageRequest, ImageStatus, PullImage};
use super::containerd::{Client, IMAGES};
use super::{cannot, lease};
use crate::disk::if_present;
use crate::spec::container::{Auth, ContainerSpec};
use crate::spec::{ProcessSpec, Tenant};
use crate::store::layout::file_name;

/// Has a file for each image that this agent has pulled, named by its id and modified at its last use. Its lines are
/// the [`readers`].
const RECORDS: &str = "images";
/// Has a lock file for each name that is being pulled, which contains the name.
const PULLS: &str = "pulls";
/// Shared by launches except during their pull, exclusive for the removal of images.
const GC_LOCK: &str = "images.lock";
/// The reader of an image that was pulled without a task's credentials.
const ANYBODY: &str = "*";

/// An unpacked image. The agent does not remove it while this value exists.
#[derive(Debug)]
pub(crate) struct Image {
    pub(super) id: String,
    pub(super) snapshotter: String,
    /// The snapshot of its top layer.
    pub(super) chain_id: String,
    pub(super) config: ImageConfig,
    _gc_lock: File,
}

/// Source: OCI image specification, `config.md`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ImageConfig {
    pub(super) user: String,
    pub(super) env: Vec<String>,
    pub(super) entrypoint: Vec<String>,
    pub(super) cmd: Vec<String>,
    pub(super) working_dir: String,
    pub(super) stop_signal: Option<String>,
    pub(super) volumes: BTreeMap<PathBuf, serde::de::IgnoredAny>,
}

/// Finds the image of a container, and pulls it if it is missing or the pull is forced. A pull also proves that a principal may
/// have an image that another one has pulled with its credentials.
pub(crate) fn provide(container: &ContainerSpec, spec: &ProcessSpec) -> Result<Image, String> {
    let client = Client::new(&container.socket).retrying();
    let name = container.pull.image.to_string();
    let gc_lock = lease::lock_file(&container.state.join(GC_LOCK))?;
    gc_lock.lock_shared().map_err(cannot("lock", &container.state))?;
    let mut found = status(&client, &name)?;
    // An image that was there before a forced pull can be removed just as that ends.
    for attempt in 0..2 {
        // Without a record, another principal's pull may just be ending.
        let is_usable = may_use(container, &spec.setup.tenant, &found)? == Some(true);
        if found.image.is_none() || ((container.pull.is_forced || !is_usable) && attempt == 0) {
            let pulled = pull(&client, container, spec, &gc_lock);
            found = pulled.map_err(|error| format!("cannot pull image '{name}': {error}"))?;
        }
    }
    let id = found
        .image
        .ok_or_else(|| format!("image '{name}' was removed right after its pull"))?
        .id;
    note_use(&container.state, &id)?;
    let invalid = |error: serde_json::Error| format!("cannot decode the configuration of image '{name}': {error}");
    let info: serde_json::Value =
        serde_json::from_str(found.info.get("info").map_or("", String::as_str)).map_err(invalid)?;
    let directory = snapshotter_directory(&client)?;
    // It is named after the plugin, as in `io.containerd.snapshotter.v1.overlayfs`, unless the operator has moved it.
    let snapshotter = directory
        .rsplit_once(".snapshotter.v1.")
        .map_or("overlayfs", |(_, name)| name);
    Ok(Image {
        id,
        snapshotter: snapshotter.to_owned(),
        chain_id: String::deserialize(&info["chainID"]).map_err(invalid)?,
        config: Option::deserialize(&info["imageSpec"]["config"])
            .map_err(invalid)?
            .unwrap_or_default(),
        _gc_lock: gc_lock,
    })
}

/// Releases `gc_lock` while it waits: a pull is when space is needed. Its own image is safe, since it has no record yet.
fn pull(client: &Client, container: &ContainerSpec, spec: &ProcessSpec, gc_lock: &File) -> Result<ImageStatus, String> {
    let (pull, began) = (&container.pull, Instant::now());
    let name = pull.image.to_string();
    // Tasks that start together share one download.
    let path = container.state.join(PULLS).join(hex::encode(Sha256::digest(&name)));
    let _turn = unlocked(gc_lock, || lease::lock(&path))??;
    let found = status(client, &name)?;
    let is_usable = found.image.is_some() && may_use(container, &spec.setup.tenant, &found)? != Some(false);
    if is_usable && !pull.is_forced {
        return Ok(found);
    }
    std::fs::write(&path, &name).map_err(cannot("write", &path))?;
    let own = match &pull.task_auth {
        Some(auth) => Some(auth.clone()),
        None => DockerConfig::of_sandbox(&spec.sandbox)?.find(&pull.image),
    };
    let reader = own
        .as_ref()
        .map_or(ANYBODY.to_owned(), |_| reader_of(&spec.setup.tenant));
    let auth = own.or_else(|| pull.agent_auth.clone());
    // Without an address, containerd would send the credentials to mirrors too.
    let server_address = format!("https://{}", pull.image.api_host());
    let request = PullImage {
        image: ImageName { name },
        auth: auth.map(|auth| Auth { server_address, ..auth }),
    };
    let pulling = client.with_timeout(pull.timeout.saturating_sub(began.elapsed()));
    let pulled = unlocked(gc_lock, || pulling.call::<String>(IMAGES, "PullImage", request))?;
    if pulled.is_err() && began.elapsed() >= pull.timeout {
        return Err(format!(
            "not finished within --image_pull_timeout={}",
            proto::duration::format(pull.timeout)
        ));
    }
    // The crash that the name was written for has not happened.
    let recorded = pulled
        .map_err(String::from)
        .and_then(|id| add_reader(&record(&container.state, &id), &reader).map(|()| id));
    std::fs::write(&path, "").map_err(cannot("write", &path))?;
    status(client, &recorded?)
}

fn reader_of(tenant: &Tenant) -> String {
    format!("={}", file_name(&tenant.principal))
}

/// Who has pulled the image of this record. Release 0.7.0 has left none.
fn readers(record: &Path) -> Result<Option<Vec<String>>, String> {
    let text = if_present(std::fs::read_to_string(record)).map_err(cannot("read", record))?;
    Ok(text.map(|it| it.lines().map(str::to_owned).collect()))
}

fn add_reader(record: &Path, reader: &str) -> Result<(), String> {
    if readers(record)?.is_some_and(|all| all.iter().any(|it| it == reader)) {
        return Ok(());
    }
    let line = format!("{reader}\n");
    lease::lock_file(record)?
        .write_all(line.as_bytes())
        .map_err(cannot("write", record))
}

/// `None` for an image that this agent has not pulled.
fn may_use(container: &ContainerSpec, tenant: &Tenant, found: &ImageStatus) -> Result<Option<bool>, String> {
    let Some(image) = found.image.as_ref().filter(|_| tenant.is_isolated) else {
        return Ok(Some(true));
    };
    let is_listed = |all: &[String]| all.iter().any(|it| it == ANYBODY || *it == reader_of(tenant));
    let readers = readers(&record(&container.state, &image.id))?;
    Ok(readers.map(|all| is_listed(&all) || (all.is_empty() && !tenant.is_restricted)))
}

fn unlocked<T>(gc_lock: &File, work: impl FnOnce() -> T) -> Result<T, String> {
    let failed = |error| format!("cannot lock the images: {error}");
    gc_lock.unlock().map_err(failed)?;
    let result = work();
    gc_lock.lock_shared().map(|()| result).map_err(failed)
}

fn status(client: &Client, name: &str) -> Result<ImageStatus, String> {
    let request = ImageRequest {
        image: ImageName { name: name.into() },
        verbose: true,
    };
    Ok(client.call(IMAGES, "ImageStatus", request)?)
}

fn snapshotter_directory(client: &Client) -> Result<String, String> {
    let FileSystems { images } = client.call(IMAGES, "ImageFsInfo", ())?;
    Ok(images
        .into_iter()
        .next()
        .ok_or("containerd has no file system for images")?
        .id
        .mountpoint)
}

fn record(state: &Path, id: &str) -> PathBuf {
    state.join(RECORDS).join(file_name(id))
}

fn note_use(state: &Path, id: &str) -> Result<(), String> {
    let path = record(state, id);
    let touched = File::open(&path).and_then(|file| file.set_modified(SystemTime::now()));
    if_present(touched).map(drop).map_err(cannot("touch", &path))
}

//! The stock programs: downloaded and verified by each manager, cached by their hashes, and served to the agents.

mod cache;
mod definitions;
mod layout;
mod mirror;
mod server;
mod source;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use flate2::read::GzDecoder;
use kubernetes_api::Version;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;

use self::cache::{Cache, sha256};
pub(crate) use self::definitions::DEFINITIONS;
use self::layout::{Artifact, Layout, SERVERS};
pub use self::mirror::{Mirrored, fill_mirror, mirror_definitions};
use self::source::{FILE_BYTES_MAX, Source};

/// Receives a line of text for each step of a long operation.
pub type Progress<'a> = &'a (dyn Fn(String) + Send + Sync);

/// The keys of [`Release::sources`].
const SOURCES: [&str; 3] = ["etcd", "cni-plugins", "architecture"];
const ETCD_PROGRAMS: [&str; 2] = ["etcd", "etcdutl"];

/// The exact programs of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Release {
    pub(crate) version: Version,
    /// The SHA-256 of each executable and of `cni-plugins.tgz`, by name.
    pub(crate) files: BTreeMap<String, String>,
    /// Lets a manager with other defaults download the same files.
    pub(crate) sources: BTreeMap<String, String>,
}

#[derive(Clone)]
pub(crate) struct Programs {
    cache: Arc<Cache>,
    source: Arc<Source>,
}

impl Programs {
    pub(crate) fn open(dir: &Path, mirror: Option<&str>) -> Result<Self> {
        Ok(Programs {
            source: Arc::new(Source::new(mirror)?),
            cache: Arc::new(Cache::open(dir).with_context(|| format!("cannot prepare {}", dir.display()))?),
        })
    }

    /// Reads the published checksums, and downloads the files that are not cached.
    pub(crate) async fn download(&self, version: Version, progress: Progress<'_>) -> Result<Release> {
        let layout = Layout::for_this_machine(version)?;
        let sources = SOURCES.into_iter().zip([layout.etcd, layout.cni, layout.architecture]);
        Ok(Release {
            version,
            files: self.fetch_all(&layout, progress).await?,
            sources: sources.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        })
    }

    /// Downloads the files that are missing or damaged. Uses no network if there are none.
    pub(crate) async fn ensure(&self, release: &Release) -> Result<()> {
        for (name, hash) in &release.files {
            if self.cache.contains(hash).await? {
                continue;
            }
            let [Some(etcd), Some(cni), Some(architecture)] = SOURCES.map(|key| release.sources.get(key)) else {
                bail!("the cluster's record does not say where {name} is from");
            };
            let layout = Layout {
                kubernetes: release.version,
                etcd,
                cni,
                architecture,
            };
            let files = self.fetch_all(&layout, &|step| tracing::info!("{step}")).await?;
            ensure!(
                files.get(name) == Some(hash),
                "wrong checksum of {name}: the cluster uses the SHA-256 {hash}, and the download has another; do all \
                 managers have the same --mirror?"
            );
        }
        Ok(())
    }

    /// The same for the [`DEFINITIONS`].
    pub(crate) async fn ensure_definitions(&self) -> Result<()> {
        let Programs { cache, source } = self;
        for definition in &DEFINITIONS {
            let (artifact, hash) = (definition.artifact(), definition.sha256);
            if !cache.contains(hash).await? {
                let file = source.fetch(&artifact, hash, &cache.scratch, &drop).await?;
                cache.insert(hash, file).await?;
            }
        }
        Ok(())
    }

    /// A text file, if it is cached.
    pub(crate) async fn read(&self, hash: &str) -> Result<Option<String>> {
        match self.cache.contains(hash).await? {
            true => Ok(Some(tokio::fs::read_to_string(self.cache.path(hash)?).await?)),
            false => Ok(None),
        }
    }

    async fn fetch_all(&self, layout: &Layout<'_>, progress: Progress<'_>) -> Result<BTreeMap<String, String>> {
        let mut files = BTreeMap::new();
        for name in SERVERS {
            files.insert(name.to_owned(), self.fetch(&layout.program(name), progress).await?);
        }
        files.insert(
            "cni-plugins.tgz".to_owned(),
            self.fetch(&layout.cni_archive(), progress).await?,
        );
        let (etcd, cache) = (layout.etcd_archive(), self.cache.clone());
        let archive = cache.path(&self.fetch(&etcd, progress).await?)?;
        let unpacked = spawn_blocking(move || unpack_etcd(&archive, &cache.scratch)).await?;
        for (name, file) in unpacked.with_context(|| format!("cannot unpack {}", etcd.name))? {
            files.insert(name.to_owned(), self.insert(file).await?);
        }
        Ok(files)
    }

    async fn fetch(&self, artifact: &Artifact, progress: Progress<'_>) -> Result<String> {
        let Programs { cache, source } = self;
        let (hash, _) = source.checksum(artifact, &cache.scratch).await?;
        if !cache.contains(&hash).await? {
            cache
                .insert(&hash, source.fetch(artifact, &hash, &cache.scratch, progress).await?)
                .await?;
        }
        Ok(hash)
    }

    /// Moves a file of the same file system into the cache, and returns its SHA-256.
    pub(crate) async fn insert(&self, file: NamedTempFile) -> Result<String> {
        let hash = sha256(file.path()).await?;
        self.cache.insert(&hash, file).await?;
        Ok(hash)
    }

    /// Removes the files that have not been among `hashes` for a day.
    pub(crate) fn retain(&self, hashes: &BTreeSet<String>) -> Result<()> {
        Ok(self.cache.retain(hashes, Instant::now())?)
    }

    pub(crate) async fn serve(self, listener: TcpListener) {
        server::serve(self.cache, listener).await;
    }
}

fn unpack_etcd(archive: &Path, scratch: &Path) -> Result<BTreeMap<&'static str, NamedTempFile>> {
    let mut programs = BTreeMap::new();
    for entry in tar::Archive::new(GzDecoder::new(File::open(archive)?).take(FILE_BYTES_MAX)).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        if let Some(name) = ETCD_PROGRAMS.into_iter().find(|name| path.ends_with(name))
            && entry.header().entry_type().is_file()
        {
            let mut file = NamedTempFile::new_in(scratch)?;
            ensure!(
                std::io::copy(&mut entry, &mut file)? == entry.size(),
                "{name} is truncated"
            );
            programs.insert(name, file);
        }
    }
    ensure!(
        programs.len() == ETCD_PROGRAMS.len(),
        "it lacks {}",
        ETCD_PROGRAMS.join(" or ")
    );
    Ok(programs)
}

//! Fills a folder that serves as `--mirror`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use kubernetes_api::Version;
use tempfile::NamedTempFile;

use super::cache::{persist, sha256};
use super::layout::{Artifact, Layout, SERVERS};
use super::source::Source;
use super::{DEFINITIONS, Progress};

/// The verified files of one version.
#[derive(Debug)]
pub struct Mirrored {
    /// The folder of the Kubernetes programs, including kubectl.
    pub programs: PathBuf,
    /// etcd's release archive.
    pub etcd_archive: PathBuf,
}

/// Adds a version's downloads and checksum files to `root`, from the official hosts or another `mirror`. Intact files
/// are kept, so a complete folder needs no network. The `architecture`, such as `arm64`, defaults to this machine's.
pub async fn fill_mirror(
    root: &Path,
    mirror: Option<&str>,
    version: Version,
    architecture: Option<&str>,
    progress: Progress<'_>,
) -> Result<Mirrored> {
    version.check_supported().map_err(anyhow::Error::msg)?;
    let (source, mut layout) = (Source::new(mirror)?, Layout::for_this_machine(version)?);
    layout.architecture = architecture.unwrap_or(layout.architecture);
    fs::create_dir_all(root).with_context(|| format!("cannot create {}", root.display()))?;
    for name in SERVERS.into_iter().chain(["kubectl"]) {
        add(root, &source, &layout.program(name), 0o755, progress).await?;
    }
    add(root, &source, &layout.cni_archive(), 0o644, progress).await?;
    Ok(Mirrored {
        programs: root.join(layout.program("kubectl").folder),
        etcd_archive: add(root, &source, &layout.etcd_archive(), 0o644, progress).await?,
    })
}

/// Adds the definitions of the Gateway API to a folder from [`fill_mirror`].
pub async fn mirror_definitions(root: &Path, mirror: Option<&str>, progress: Progress<'_>) -> Result<()> {
    let source = Source::new(mirror)?;
    for definition in &DEFINITIONS {
        let artifact = definition.artifact();
        let path = root.join(&artifact.folder).join(&artifact.name);
        if !path.is_file() || sha256(&path).await? != definition.sha256 {
            let file = source.fetch(&artifact, definition.sha256, root, progress).await?;
            install(file, &path, 0o644).await?;
        }
    }
    Ok(())
}

async fn install(file: NamedTempFile, path: &Path, mode: u32) -> Result<()> {
    let folder = path.with_file_name("");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    persist(file, path).await
}

async fn add(root: &Path, source: &Source, artifact: &Artifact, mode: u32, progress: Progress<'_>) -> Result<PathBuf> {
    let folder = root.join(&artifact.folder);
    let (path, checksums_path) = (folder.join(&artifact.name), folder.join(&artifact.checksums));
    if let Ok(checksums) = fs::read(&checksums_path)
        && path.is_file()
        && artifact.find_checksum(&checksums) == Some(sha256(&path).await?)
    {
        return Ok(path);
    }
    let (hash, checksums) = source.checksum(artifact, root).await?;
    let file = source.fetch(artifact, &hash, root, progress).await?;
    install(file, &path, mode).await?;
    install(checksums, &checksums_path, 0o644).await?;
    Ok(path)
}

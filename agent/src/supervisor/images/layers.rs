//! Unpacks the layers of an image on top of each other.
//!
//! Names in an archive are not to be trusted: nothing is written or removed outside `root`, also not through links that an
//! earlier layer has made. Source: OCI image specification, `layer.md`.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use flate2::read::MultiGzDecoder;
use sha2::{Digest, Sha256};
use tar::{Archive, EntryType};

use super::hex;
use crate::beneath::{self, Links};

/// Begins the name of something that a layer takes away.
const WHITEOUT: &[u8] = b".wh.";

/// Takes away everything that earlier layers have in its directory.
const OPAQUE: &[u8] = b".wh..wh..opq";

/// Unpacks the archive of a whole image into an empty directory.
pub(super) fn unpack_archive(archive: &Path, into: &Path) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("cannot unpack {}: {error}", archive.display());
    let file = File::open(archive).map_err(failed)?;
    Archive::new(decompressed(file)?).unpack(into).map_err(failed)
}

fn decompressed(file: File) -> Result<Box<dyn Read>, String> {
    let failed = |error: std::io::Error| format!("cannot read an archive: {error}");
    let mut file = BufReader::new(file);
    match file.fill_buf().map_err(failed)? {
        [0x1f, 0x8b, ..] => Ok(Box::new(MultiGzDecoder::new(file))),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Err("a layer is compressed with zstd, which is not supported".into()),
        _ => Ok(Box::new(file)),
    }
}

/// Everything read from it is part of the digest.
struct Hashed<R> {
    inner: R,
    digest: Sha256,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.digest.update(&buffer[..count]);
        Ok(count)
    }
}

/// Unpacks one layer on top of those below it. `digest` is that of the layer without compression.
pub(super) fn unpack_layer(layer: File, digest: &str, root: &Path) -> Result<(), String> {
    let mut reader = Hashed {
        inner: decompressed(layer)?,
        digest: Sha256::new(),
    };
    let failed = |error: std::io::Error| format!("cannot unpack a layer: {error}");
    let mut archive = Archive::new(&mut reader);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(nix::unistd::geteuid().is_root());
    let mut made = HashSet::new();
    for entry in archive.entries().map_err(failed)? {
        let mut entry = entry.map_err(failed)?;
        let path: PathBuf = {
            let path = entry.path().map_err(failed)?;
            // Archives begin their names with `./`, `/`, or neither.
            let parts = path.components();
            parts
                .filter(|part| !matches!(part, Component::CurDir | Component::RootDir))
                .collect()
        };
        let name = path.file_name().unwrap_or_default().as_bytes();
        let parent = path.parent().unwrap_or(Path::new(""));
        if name == OPAQUE {
            clear(root, parent, &made)?;
        } else if let Some(hidden) = name.strip_prefix(WHITEOUT) {
            remove(root, parent, OsStr::from_bytes(hidden))?;
        } else if !matches!(
            entry.header().entry_type(),
            EntryType::Block | EntryType::Char | EntryType::Fifo
        ) {
            // Devices are the host's. A directory stays when it comes again, anything else is replaced.
            let is_directory = entry.header().entry_type() == EntryType::Directory;
            if !is_directory && let Some(name) = path.file_name() {
                remove(root, parent, name)?;
            }
            // It rejects links that lead out, by name. That is enough where nobody else can write.
            entry.unpack_in(root).map_err(failed)?;
            made.extend(path.ancestors().map(Path::to_path_buf));
        }
    }
    // What follows the end of the archive belongs to the digest, too.
    std::io::copy(&mut reader, &mut std::io::sink()).map_err(failed)?;
    let actual = format!("sha256:{}", hex(&reader.digest.finalize()));
    if actual == digest {
        Ok(())
    } else {
        Err(format!("a layer has digest {actual}, expected {digest}"))
    }
}

/// Removes what a directory has from earlier layers.
fn clear(root: &Path, directory: &Path, made: &HashSet<PathBuf>) -> Result<(), String> {
    let Some(open) = find(root, directory)? else {
        return Ok(());
    };
    let names = beneath::names_in(&open).map_err(|error| format!("cannot unpack a layer: {error}"))?;
    let mut earlier = names.iter().filter(|name| !made.contains(&directory.join(name)));
    earlier.try_for_each(|name| remove(root, directory, name))
}

/// Removes an entry of a directory, if it is there.
fn remove(root: &Path, directory: &Path, name: &OsStr) -> Result<(), String> {
    let removed = find(root, directory)?.map_or(Ok(()), |open| beneath::remove_in(&open, name));
    removed.map_err(|error| format!("cannot replace '{}': {error}", directory.join(name).display()))
}

fn find(root: &Path, directory: &Path) -> Result<Option<OwnedFd>, String> {
    let found = beneath::resolve(root, directory, Links::Never);
    let found = found.map_err(|error| format!("cannot open '{}' of a layer: {error}", directory.display()))?;
    Ok(found.exists().then_some(found.handle))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use tar::{Builder, Header};

    use super::*;

    /// A layer of files with their content, and its digest.
    fn layer(directory: &Path, name: &str, files: &[(&str, &str)]) -> (File, String) {
        let mut builder = Builder::new(Vec::new());
        for (path, content) in files {
            let mut header = Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            builder.append_data(&mut header, path, content.as_bytes()).unwrap();
        }
        let bytes = builder.into_inner().unwrap();
        let path = directory.join(name);
        fs::write(&path, &bytes).unwrap();
        (
            File::open(path).unwrap(),
            format!("sha256:{}", hex(&Sha256::digest(&bytes))),
        )
    }

    #[test]
    fn a_layer_adds_replaces_and_takes_away_and_never_outside() {
        let directory = tempfile::tempdir().unwrap();
        let (root, outside) = (directory.path().join("root"), directory.path().join("outside"));
        fs::create_dir_all(&root).unwrap();
        fs::create_dir_all(&outside).unwrap();
        fs::write(outside.join("victim"), "").unwrap();
        let add = |name: &str, files: &[(&str, &str)]| {
            let (file, digest) = layer(directory.path(), name, files);
            unpack_layer(file, &digest, &root)
        };
        add(
            "1",
            &[("etc/a", "1"), ("etc/b", "1"), ("opt/old/x", "1"), ("etc/dir/x", "1")],
        )
        .unwrap();
        add(
            "2",
            &[
                ("etc/a", "2"),
                ("etc/.wh.b", ""),
                ("opt/new", "2"),
                ("opt/.wh..wh..opq", ""),
                ("etc/dir", "2"),
            ],
        )
        .unwrap();
        let read = |name: &str| fs::read_to_string(root.join(name)).ok();
        assert_eq!(read("etc/a").as_deref(), Some("2"));
        assert_eq!(
            read("etc/dir").as_deref(),
            Some("2"),
            "a file takes the place of a directory"
        );
        assert_eq!(read("opt/new").as_deref(), Some("2"));
        assert!(!root.join("etc/b").exists() && !root.join("opt/old").exists());

        symlink(&outside, root.join("link")).unwrap();
        assert!(add("3", &[("link/.wh.victim", "")]).is_err());
        assert!(add("4", &[("link/new", "4")]).is_err());
        assert!(add("parent", &[(".wh...", "")]).is_err());
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
        let (file, _) = layer(directory.path(), "5", &[("x", "5")]);
        assert!(
            unpack_layer(file, "sha256:00", &root)
                .unwrap_err()
                .contains("expected sha256:00")
        );
    }
}

//! Unpacks the layers of an image on top of each other.
//!
//! Names in an archive are not to be trusted: nothing is written or removed outside `root`, also not through links that an
//! earlier layer has made. Source: OCI image specification, `layer.md`.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use flate2::read::MultiGzDecoder;
use rustix::fs::{XattrFlags, lsetxattr};
use rustix::io::Errno;
use sha2::{Digest, Sha256};
use tar::{Archive, Entry, EntryType};

use crate::beneath::{self, Found, Links};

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
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            continue;
        };
        let parent = find(root, parent)?;
        if name.as_bytes() == OPAQUE {
            hide(root, children(&parent)?, &made)?;
        } else if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT) {
            hide(
                root,
                vec![(parent.path.join(parent.missing), OsStr::from_bytes(hidden).to_owned())],
                &made,
            )?;
        } else {
            let real = parent.path.join(&parent.missing).join(name);
            let kind = entry.header().entry_type();
            // Two directories are merged. In any other case the new entry replaces the old one.
            if !(kind.is_dir() && is_directory(&real)) {
                remove(&parent, name)?;
            }
            // `unpack_in` rejects links that lead out, by name. That is enough where nobody else can write.
            let is_special = matches!(kind, EntryType::Block | EntryType::Char | EntryType::Fifo);
            if !is_special && entry.unpack_in(root).map_err(failed)? {
                made.extend(real.ancestors().map(Path::to_path_buf));
                if kind.is_file() || kind.is_dir() {
                    set_attributes(&mut entry, &real).map_err(failed)?;
                }
            }
        }
    }
    // What follows the end of the archive belongs to the digest, too.
    std::io::copy(&mut reader, &mut std::io::sink()).map_err(failed)?;
    let actual = format!("sha256:{}", hex::encode(reader.digest.finalize()));
    if actual == digest {
        Ok(())
    } else {
        Err(format!("a layer has digest {actual}, expected {digest}"))
    }
}

/// Sets file capabilities and `user` attributes. Other namespaces, and those of overlayfs, would configure the host.
fn set_attributes(entry: &mut Entry<'_, impl Read>, path: &Path) -> std::io::Result<()> {
    for record in entry.pax_extensions()?.into_iter().flatten() {
        let Ok(record) = record else {
            // The tar crate cannot parse a value that contains a newline.
            complain!("skipped an unreadable attribute of {}", path.display());
            continue;
        };
        let name = record.key_bytes().strip_prefix(b"SCHILY.xattr.").unwrap_or_default();
        if name == b"security.capability" || name.starts_with(b"user.") && !name.starts_with(b"user.overlay.") {
            match lsetxattr(path, name, record.value_bytes(), XattrFlags::empty()) {
                // The agent is not root, or the file system has no attributes. Most images work without them.
                Err(error @ (Errno::PERM | Errno::ACCESS | Errno::NOTSUP)) => {
                    complain!("cannot set {} of {}: {error}", name.escape_ascii(), path.display());
                }
                result => result?,
            }
        }
    }
    Ok(())
}

/// Removes what lower layers have at and below these entries. Whiteouts never apply to what their own layer has `made`.
fn hide(root: &Path, mut entries: Vec<(PathBuf, OsString)>, made: &HashSet<PathBuf>) -> Result<(), String> {
    while let Some((directory, name)) = entries.pop() {
        let path = directory.join(&name);
        if !made.contains(&path) {
            remove(&find(root, &directory)?, &name)?;
        } else if is_directory(&path) {
            entries.extend(children(&find(root, &path)?)?);
        }
    }
    Ok(())
}

fn children(directory: &Found) -> Result<Vec<(PathBuf, OsString)>, String> {
    if !directory.exists() || !directory.is_directory() {
        return Ok(Vec::new());
    }
    let names = beneath::names_in(&directory.handle).map_err(|error| format!("cannot unpack a layer: {error}"))?;
    Ok(names.into_iter().map(|name| (directory.path.clone(), name)).collect())
}

fn is_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

/// Removes an entry of a directory, if it is there.
fn remove(directory: &Found, name: &OsStr) -> Result<(), String> {
    if !directory.exists() || !directory.is_directory() {
        return Ok(());
    }
    beneath::remove_in(&directory.handle, name).map_err(|error| format!("cannot replace '{}': {error}", name.display()))
}

/// Follows relative links that stay in the image, such as `lib` to `usr/lib`.
fn find(root: &Path, directory: &Path) -> Result<Found, String> {
    let found = beneath::resolve(root, directory, Links::All);
    found.map_err(|error| format!("cannot open '{}' of a layer: {error}", directory.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use tar::{Builder, Header};

    use super::*;

    /// `cap_net_bind_service=ep`.
    const CAPABILITY: &[u8] = b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

    /// A layer and its digest. `name/` is a directory, the content `-> target` a link, and `server` has attributes.
    fn layer(directory: &Path, name: &str, files: &[(&str, &str)]) -> (File, String) {
        let mut builder = Builder::new(Vec::new());
        for (path, mut content) in files.iter().copied() {
            let mut header = Header::new_gnu();
            if let Some(target) = content.strip_prefix("-> ") {
                header.set_entry_type(EntryType::Symlink);
                header.set_link_name(target).unwrap();
                content = "";
            } else if path.ends_with('/') {
                header.set_entry_type(EntryType::Directory);
            } else if path == "server" {
                let attributes = [
                    ("SCHILY.xattr.security.capability", CAPABILITY),
                    ("SCHILY.xattr.trusted.overlay.redirect", b"/x"),
                ];
                builder.append_pax_extensions(attributes).unwrap();
            }
            header.set_size(content.len() as u64);
            header.set_mode(0o755);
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
            format!("sha256:{}", hex::encode(Sha256::digest(&bytes))),
        )
    }

    fn unpacked(layers: &[&[(&str, &str)]]) -> tempfile::TempDir {
        let (archives, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for files in layers {
            let (file, digest) = layer(archives.path(), "layer", files);
            unpack_layer(file, &digest, root.path()).unwrap();
        }
        root
    }

    #[test]
    fn a_directory_replaces_a_link_or_file_and_other_links_are_followed() {
        let lower = [("usr/old", ""), ("lib", "-> usr"), ("bin", "-> usr"), ("file", "")];
        let upper = [
            ("lib/", ""),
            ("lib/x", ""),
            ("file/", ""),
            ("bin/y", ""),
            ("usr/.wh..wh..opq", ""),
        ];
        let root = unpacked(&[&lower, &upper]);
        let has = |path: &str| root.path().join(path).exists();
        assert!(has("lib/x") && has("file/.") && has("usr/y"));
        assert!(!has("usr/x") && !has("usr/old"));
    }

    #[test]
    fn whiteouts_hide_only_lower_layers_in_any_order() {
        for whiteout in ["a/.wh..wh..opq", "a/.wh.b", ".wh.a"] {
            let mut upper = [("a/b/c/new", ""), (whiteout, ""), ("f", "new"), (".wh.f", "")];
            for _ in 0..2 {
                let root = unpacked(&[&[("a/b/c/old", ""), ("f", "old")], &upper]);
                let has = |path: &str| root.path().join(path).exists();
                assert!(has("a/b/c/new") && !has("a/b/c/old"), "{upper:?}");
                assert_eq!(fs::read_to_string(root.path().join("f")).unwrap(), "new");
                upper.reverse();
            }
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn file_capabilities_are_kept_and_overlay_attributes_are_not() {
        let root = unpacked(&[&[("server", "")]]);
        let (path, mut value) = (root.path().join("server"), [0; 20]);
        rustix::fs::getxattr(&path, "security.capability", &mut value).unwrap();
        assert_eq!(value, CAPABILITY);
        assert_eq!(
            rustix::fs::getxattr(&path, "trusted.overlay.redirect", &mut value),
            Err(Errno::NODATA)
        );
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

//! Container images for tests, as `docker save` writes them or in a registry.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

use crate::cluster::PATIENCE;
use crate::http;

/// The files of an image.
pub struct Layer {
    archive: Vec<u8>,
    digest: String,
}

impl Layer {
    /// Everything below a folder, as root's.
    pub fn of(root: &Path) -> Result<Self> {
        let mut layer = Builder::new(Vec::new());
        layer.follow_symlinks(false);
        layer.sparse(false);
        layer.append_dir_all(".", root)?;
        Ok(Self::new(layer.into_inner()?))
    }

    /// The directories of a root file system, which has the programs of the host once its `/usr` is mounted; `/etc/of-image` holds `text`.
    pub fn of_host(text: &str) -> Result<Self> {
        let mut layer = Builder::new(Vec::new());
        for directory in ["usr/", "run/", "tmp/", "etc/"] {
            layer.append_data(&mut header(EntryType::Directory, 0), directory, &[][..])?;
        }
        layer.append_data(
            &mut header(EntryType::Regular, text.len()),
            "etc/of-image",
            text.as_bytes(),
        )?;
        for link in ["bin", "sbin", "lib", "lib64"] {
            layer.append_link(&mut header(EntryType::Symlink, 0), link, format!("usr/{link}"))?;
        }
        Ok(Self::new(layer.into_inner()?))
    }

    fn new(archive: Vec<u8>) -> Self {
        let digest = digest(&archive);
        Layer { archive, digest }
    }

    /// Programs of the host with their libraries, each as `/bin/NAME`.
    pub fn of_programs(programs: &[(&str, &Path)]) -> Result<Self> {
        let mut layer = Builder::new(Vec::new());
        layer.sparse(false);
        for (name, file) in with_libraries(programs)? {
            layer
                .append_path_with_name(&file, name)
                .with_context(|| format!("cannot read {}", file.display()))?;
        }
        Ok(Self::new(layer.into_inner()?))
    }

    /// The host's static busybox with all its commands.
    pub fn of_busybox() -> Result<Self> {
        let mut layer = Builder::new(Vec::new());
        layer.sparse(false);
        layer.append_path_with_name("/bin/busybox", "bin/busybox")?;
        let listed = String::from_utf8(Command::new("/bin/busybox").arg("--list").output()?.stdout)?;
        for name in listed.lines().filter(|name| *name != "busybox") {
            layer.append_link(&mut header(EntryType::Symlink, 0), format!("bin/{name}"), "busybox")?;
        }
        Ok(Self::new(layer.into_inner()?))
    }

    /// Executable files with these paths and contents. A path that ends with a slash is a directory that all may write to.
    pub fn of_files(files: &[(&str, &str)]) -> Result<Self> {
        let mut layer = Builder::new(Vec::new());
        for (path, content) in files {
            let mut header = header(EntryType::Regular, content.len());
            if path.ends_with('/') {
                header.set_entry_type(EntryType::Directory);
                header.set_mode(0o1777);
            }
            layer.append_data(&mut header, path, content.as_bytes())?;
        }
        Ok(Self::new(layer.into_inner()?))
    }

    /// Uploads an image of this layer as `REPOSITORY:TAG` to the registry at a port of this machine.
    pub fn push(&self, port: u16, name: &str, entrypoint: &[&str], command: &[&str]) -> Result<()> {
        push(port, &[], name, &[self], &program(entrypoint, command)).map(drop)
    }

    /// Writes `NAME.tar` into the folder, an image of this layer with a program of its own.
    pub fn write(&self, folder: &Path, name: &str, entrypoint: &[&str], command: &[&str]) -> Result<()> {
        let configuration = configuration(&[self], &program(entrypoint, command));
        let manifest = json!([{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]);
        let manifest = manifest.to_string();
        let path = folder.join(format!("{name}.tar"));
        std::fs::create_dir_all(path.parent().context("an image without a folder")?)?;
        let mut archive = Builder::new(std::fs::File::create(path)?);
        for (path, content) in [
            ("config.json", configuration.as_bytes()),
            ("manifest.json", manifest.as_bytes()),
            ("layer.tar", &self.archive),
        ] {
            archive.append_data(&mut header(EntryType::Regular, content.len()), path, content)?;
        }
        archive.finish()?;
        Ok(())
    }
}

fn program(entrypoint: &[&str], command: &[&str]) -> Value {
    json!({"Entrypoint": entrypoint, "Cmd": command, "Env": ["PATH=/bin:/usr/bin:/sbin:/usr/sbin"]})
}

fn configuration(layers: &[&Layer], config: &Value) -> String {
    let digests: Vec<&String> = layers.iter().map(|layer| &layer.digest).collect();
    let configuration = json!({
        "os": "linux",
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": digests},
    });
    configuration.to_string()
}

/// Uploads an image, and returns the digest of its manifest.
pub(crate) fn push(
    port: u16,
    headers: &[(&str, &str)],
    name: &str,
    layers: &[&Layer],
    config: &Value,
) -> Result<String> {
    const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
    let (repository, tag) = name.split_once(':').context("an image without a tag")?;
    let send = |method: &str, path: &str, kind: &str, body: &[u8]| {
        let headers = [headers, &[("Content-Type", kind)]].concat();
        let answer = http::request(port, method, path, &headers, body, PATIENCE)?;
        ensure!(answer.status < 300, "{method} {path}: {}", answer.text());
        Ok(answer)
    };
    let upload = |kind: &str, content: &[u8], digest: &str| {
        let begun = send("POST", &format!("/v2/{repository}/blobs/uploads/"), kind, b"")?;
        let (_, place) = begun
            .header("location")
            .and_then(|url| url.split_once("/v2/"))
            .context("no place for the upload")?;
        send(
            "PUT",
            &format!("/v2/{place}&digest={digest}"),
            "application/octet-stream",
            content,
        )?;
        anyhow::Ok(json!({"mediaType": kind, "digest": digest, "size": content.len()}))
    };
    let configuration = configuration(layers, config).into_bytes();
    let layers = layers
        .iter()
        .map(|layer| upload("application/vnd.oci.image.layer.v1.tar", &layer.archive, &layer.digest));
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": upload("application/vnd.oci.image.config.v1+json", &configuration, &digest(&configuration))?,
        "layers": layers.collect::<Result<Vec<_>>>()?,
    });
    let manifest = manifest.to_string().into_bytes();
    send("PUT", &format!("/v2/{repository}/manifests/{tag}"), MANIFEST, &manifest)?;
    Ok(digest(&manifest))
}

/// The files of the host that these programs need, by their paths in an image.
pub fn with_libraries(programs: &[(&str, &Path)]) -> Result<BTreeMap<String, PathBuf>> {
    let mut files = BTreeMap::new();
    for (name, program) in programs {
        files.insert(format!("bin/{name}"), program.to_path_buf());
        let listed = String::from_utf8(Command::new("ldd").arg(program).output()?.stdout)?;
        for path in listed.split_whitespace().filter_map(|word| word.strip_prefix('/')) {
            // An image has no `ld.so.cache`, so its loader searches only the default directories.
            let name = match path.rsplit_once('/') {
                Some((_, name)) if !path.trim_start_matches("usr/").starts_with("lib") => format!("usr/lib/{name}"),
                _ => path.to_owned(),
            };
            files.insert(name, Path::new("/").join(path));
        }
    }
    Ok(files)
}

fn digest(content: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(content)))
}

fn header(kind: EntryType, size: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(size as u64);
    header
}

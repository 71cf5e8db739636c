//! Which files an image consists of: the manifests of OCI layouts and of `docker save`.
//!
//! Source: OCI image specification, `image-layout.md`, `image-index.md`, `manifest.md`; Docker image specification 1.2.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::beneath::{self, Found, Links};

/// The manifest of `docker save`.
const SAVED: &str = "manifest.json";

/// Indexes within indexes that are followed.
const DEPTH_MAX: u32 = 4;

/// Configuration and layers, the lowest first. All are regular files below the directory of the image.
#[derive(Debug)]
pub(super) struct Parts {
    pub(super) configuration: File,
    pub(super) layers: Vec<File>,
}

/// One image of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    layers: Vec<String>,
}

/// An index or a manifest: which of the two is told by what is in it.
#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct Content {
    manifests: Vec<Descriptor>,
    config: Option<Descriptor>,
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    #[serde(default)]
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Platform {
    architecture: String,
    os: String,
}

impl Parts {
    /// Reads the manifest in `directory`.
    pub(super) fn read(directory: &Path) -> Result<Parts, String> {
        if directory.join(SAVED).symlink_metadata().is_ok() {
            let images: Vec<Saved> = decode(directory, SAVED)?;
            let [image] = images.as_slice() else {
                return Err(format!("{} images in one archive, expected 1", images.len()));
            };
            let layers = image.layers.iter().map(|layer| inside(directory, layer));
            return Ok(Parts {
                configuration: inside(directory, &image.config)?,
                layers: layers.collect::<Result<_, _>>()?,
            });
        }
        let mut content: Content = decode(directory, "index.json")?;
        for _ in 0..DEPTH_MAX {
            if let Some(configuration) = &content.config {
                let layers = content.layers.iter().map(|layer| inside(directory, &blob(layer)));
                return Ok(Parts {
                    configuration: inside(directory, &blob(configuration))?,
                    layers: layers.collect::<Result<_, _>>()?,
                });
            }
            let suits = |descriptor: &&Descriptor| descriptor.platform.as_ref().is_none_or(Platform::is_own);
            let next = content.manifests.iter().find(suits);
            let next = next.ok_or("its index has no manifest for this agent's platform")?;
            content = decode(directory, &blob(next))?;
        }
        Err("its index does not resolve to a manifest".into())
    }
}

impl Platform {
    fn is_own(&self) -> bool {
        let own = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        self.os == "linux" && self.architecture == own
    }
}

fn decode<T: DeserializeOwned>(directory: &Path, name: &str) -> Result<T, String> {
    let file = BufReader::new(inside(directory, name)?);
    serde_json::from_reader(file).map_err(|error| format!("cannot decode its '{name}': {error}"))
}

fn blob(descriptor: &Descriptor) -> String {
    let (algorithm, digest) = descriptor.digest.split_once(':').unwrap_or_default();
    format!("blobs/{algorithm}/{digest}")
}

/// Opens a file of the image. `docker save` writes a layer that comes twice as a link.
fn inside(directory: &Path, name: &str) -> Result<File, String> {
    let file = beneath::resolve(directory, Path::new(name), Links::All).and_then(Found::read);
    file.map_err(|error| format!("it has no file '{name}': {error}"))
}

//! Container images from a local directory: found by name, unpacked once, shared by all containers of this agent.
//!
//! An image is content-addressed: its configuration names the digest of each layer, which is checked, and the digest of the
//! configuration names the unpacked image. Must never write outside the store ([`layers`]).
//!
//! | where `--image_dir` has | it is |
//! | --- | --- |
//! | `NAME:TAG.tar` | an archive made by `docker save` |
//! | `NAME:TAG/` | an OCI image layout, or such an archive unpacked |

mod layers;
mod manifest;

use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use sha2::{Digest, Sha256};

use self::manifest::Parts;
use crate::beneath::remove;
use crate::spec::{ImageSpec, ProcessSpec, RootSpec};
use crate::storage::{ARCHIVES, NAMES, ROOTS, root_of};
use crate::store::atomic;

/// Where the sandbox is in a container with an image, as in Mesos.
pub(super) const SANDBOX: &str = "/mnt/mesos/sandbox";

/// An image's configuration, as far as it matters here. Source: OCI image specification, `config.md`.
#[derive(Debug, Deserialize)]
struct Configuration {
    #[serde(default)]
    config: Option<Defaults>,
    rootfs: Layers,
}

#[derive(Debug, Deserialize)]
struct Layers {
    diff_ids: Vec<String>,
}

/// What a container does if its task does not say otherwise.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "PascalCase", default)]
struct Defaults {
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    working_dir: Option<String>,
}

/// Makes a work order that of a container with this image; the image is unpacked if this is its first one.
///
/// Errors: a sentence for the task's status: there is no such image, or it is damaged.
pub(super) fn apply(spec: &ProcessSpec, image: &ImageSpec, changes: PathBuf) -> Result<ProcessSpec, String> {
    let failed = |error: String| format!("image '{}': {error}", image.name);
    let (lower, defaults) = unpacked(image).map_err(failed)?;
    let (names, id) = (image.store.join(NAMES), lower.file_name().unwrap_or_default());
    // Without the record, the image is listed by its digest and may be collected early.
    if let Err(error) = fs::create_dir_all(&names).and_then(|()| fs::write(names.join(id), &image.name)) {
        complain!("cannot record the use of the image in {}: {error}", names.display());
    }
    let mut spec = with_defaults(spec.clone(), &defaults, image).map_err(failed)?;
    let directory = defaults.working_dir.filter(|directory| directory.starts_with('/'));
    spec.root = Some(RootSpec {
        lower,
        changes,
        directory: directory.unwrap_or_else(|| SANDBOX.into()).into(),
    });
    Ok(spec)
}

/// The task's own variables and command count; what it leaves open is the image's. Source: Mesos `docs/container-image.md`, and the
/// table in `src/slave/containerizer/mesos/isolators/docker/runtime.cpp`.
fn with_defaults(mut spec: ProcessSpec, defaults: &Defaults, image: &ImageSpec) -> Result<ProcessSpec, String> {
    for (name, value) in &mut spec.environment {
        if name == "MESOS_SANDBOX" {
            *value = SANDBOX.into();
        }
    }
    for variable in defaults.env.iter().flatten() {
        let (name, value) = variable.split_once('=').unwrap_or((variable, ""));
        let own = spec.environment.iter_mut().find(|(own, _)| own == name);
        match own {
            // Otherwise the agent's, which knows nothing of the image.
            Some((_, own)) if name == "PATH" && !image.keeps_path => *own = value.to_owned(),
            Some((_, own)) if image.default_variables.iter().any(|default| default == name) => *own = value.to_owned(),
            Some(_) => {}
            None => spec.environment.push((name.to_owned(), value.to_owned())),
        }
    }
    if spec.shell || spec.value.is_some() {
        return Ok(spec);
    }
    // The program and its first arguments, and what follows unless the task says something else.
    let entrypoint = defaults.entrypoint.clone().unwrap_or_default();
    let cmd = defaults.cmd.clone().unwrap_or_default();
    let (fixed, rest) = match cmd.split_first() {
        Some((program, rest)) if entrypoint.is_empty() && (!image.replaces_cmd || spec.arguments.is_empty()) => {
            (vec![program.clone()], rest.to_vec())
        }
        _ => (entrypoint, cmd),
    };
    let given = if spec.arguments.is_empty() {
        rest
    } else {
        spec.arguments
    };
    spec.arguments = [fixed, given].concat();
    let program = spec.arguments.first();
    spec.value = Some(
        program
            .ok_or("neither the image nor the task specifies a command")?
            .clone(),
    );
    Ok(spec)
}

/// The root directory of an image, and its defaults.
fn unpacked(image: &ImageSpec) -> Result<(PathBuf, Defaults), String> {
    let source = find(&image.directory, &image.name)?;
    let record = record_of(&source, &image.store)?;
    // Without the lock, so that no launch waits for another image.
    if let Some(found) = cached(&source, record.as_deref(), &image.store) {
        return Ok(found);
    }
    let failed = |error: std::io::Error| format!("cannot write to {}: {error}", image.store.display());
    for name in [ROOTS, ARCHIVES] {
        fs::create_dir_all(image.store.join(name)).map_err(failed)?;
    }
    // Programs of images that run as their owner are not for the users of this host.
    fs::set_permissions(&image.store, Permissions::from_mode(0o700)).map_err(failed)?;
    // One at a time: containers of a group want the same image at the same moment.
    let lock = File::create(image.store.join("lock")).map_err(failed)?;
    lock.lock().map_err(failed)?;
    if let Some(found) = cached(&source, record.as_deref(), &image.store) {
        return Ok(found);
    }
    let temporary = image.store.join("unpacking");
    remove(&temporary).map_err(failed)?;
    let result = unpack(&source, &image.store, &temporary);
    remove(&temporary).map_err(failed)?;
    let text = result?;
    if let Some(record) = record {
        atomic::write(&record, &text).map_err(failed)?;
    }
    Ok((root_of(&image.store, &text), decode(&text)?.config.unwrap_or_default()))
}

/// The file for the configuration of an archive; its name changes with the archive. A directory needs none.
fn record_of(source: &Path, store: &Path) -> Result<Option<PathBuf>, String> {
    let file = fs::metadata(source).map_err(|error| format!("cannot read {}: {error}", source.display()))?;
    let version = (source, file.ino(), file.size(), file.ctime(), file.ctime_nsec());
    let name = hex::encode(Sha256::digest(format!("{version:?}")));
    Ok((!file.is_dir()).then(|| store.join(ARCHIVES).join(name)))
}

/// The image, if it is unpacked already. Errors are left to [`unpack`], which repairs or reports them.
fn cached(source: &Path, record: Option<&Path>, store: &Path) -> Option<(PathBuf, Defaults)> {
    let mut file = match record {
        Some(record) => File::open(record).ok()?,
        None => Parts::read(source).ok()?.configuration,
    };
    let mut text = Vec::new();
    file.read_to_end(&mut text).ok()?;
    let root = Some(root_of(store, &text)).filter(|root| root.is_dir())?;
    Some((root, decode(&text).ok()?.config.unwrap_or_default()))
}

fn decode(text: &[u8]) -> Result<Configuration, String> {
    serde_json::from_slice(text).map_err(|error| format!("cannot decode its configuration: {error}"))
}

/// Unpacks an image into the store, and returns its configuration.
fn unpack(source: &Path, store: &Path, temporary: &Path) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("cannot unpack it: {error}");
    let archive = temporary.join("archive");
    let mut parts = if source.is_dir() {
        Parts::read(source)?
    } else {
        fs::create_dir_all(&archive).map_err(failed)?;
        layers::unpack_archive(source, &archive)?;
        Parts::read(&archive)?
    };
    let mut text = Vec::new();
    parts.configuration.read_to_end(&mut text).map_err(failed)?;
    let diff_ids = decode(&text)?.rootfs.diff_ids;
    if diff_ids.len() != parts.layers.len() {
        return Err(format!("{} layers, expected {}", parts.layers.len(), diff_ids.len()));
    }
    let root = root_of(store, &text);
    if root.is_dir() {
        return Ok(text);
    }
    let unfinished = temporary.join("root");
    fs::create_dir_all(&unfinished).map_err(failed)?;
    // Opened first: `syncfs` reports the write errors since then.
    let file_system = File::open(&unfinished).map_err(failed)?;
    for (layer, digest) in parts.layers.into_iter().zip(&diff_ids) {
        layers::unpack_layer(layer, digest, &unfinished)?;
    }
    remove(&archive).map_err(failed)?;
    // Otherwise a power loss could keep the name and lose the contents. One call costs less than a sync of each file.
    nix::unistd::syncfs(file_system).map_err(|error| failed(error.into()))?;
    fs::rename(&unfinished, &root).map_err(failed)?;
    Ok(text)
}

/// Where the image of this name is.
fn find(directory: &Path, name: &str) -> Result<PathBuf, String> {
    let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    let tagged = if has_tag {
        name.to_owned()
    } else {
        format!("{name}:latest")
    };
    let parts = Path::new(&tagged).components();
    if !parts.clone().all(|part| matches!(part, Component::Normal(_))) {
        return Err("invalid image name".into());
    }
    let layout = directory.join(&tagged);
    let archive = directory.join(format!("{tagged}.tar"));
    let found = [layout, archive].into_iter().find(|path| path.exists());
    found.ok_or_else(|| format!("--image_dir has neither '{tagged}.tar' nor a directory '{tagged}'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(value: Option<&str>, arguments: &[&str]) -> ProcessSpec {
        let mut spec = ProcessSpec::for_tests();
        spec.value = value.map(str::to_owned);
        spec.arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        spec.environment = vec![("PATH".into(), "/agent".into()), ("A".into(), "task".into())];
        spec
    }

    fn image(keeps_path: bool, replaces_cmd: bool) -> ImageSpec {
        ImageSpec {
            default_variables: Vec::new(),
            name: "i".into(),
            directory: "/i".into(),
            store: "/s".into(),
            keeps_path,
            replaces_cmd,
        }
    }

    fn words(words: &str) -> Option<Vec<String>> {
        (!words.is_empty()).then(|| words.split(' ').map(str::to_owned).collect())
    }

    #[test]
    fn program_and_arguments_are_put_together_as_mesos_does() {
        // Entrypoint and Cmd of the image; value and arguments of the task; what runs, and with which argv.
        for (entrypoint, cmd, value, arguments, replaces_cmd, expected) in [
            ("/entry -e", "cmd", None, "", false, Some(("/entry", "/entry -e cmd"))),
            (
                "/entry -e",
                "cmd",
                None,
                "own 1",
                false,
                Some(("/entry", "/entry -e own 1")),
            ),
            ("/entry -e", "", None, "", false, Some(("/entry", "/entry -e"))),
            ("", "/cmd a", None, "", false, Some(("/cmd", "/cmd a"))),
            ("", "/cmd a", None, "own 1", false, Some(("/cmd", "/cmd own 1"))),
            (
                "/entry -e",
                "cmd",
                Some("/own"),
                "own 1",
                false,
                Some(("/own", "own 1")),
            ),
            ("", "", None, "", false, None),
            // As Kubernetes means it.
            (
                "/entry -e",
                "cmd",
                None,
                "own 1",
                true,
                Some(("/entry", "/entry -e own 1")),
            ),
            ("", "/cmd a", None, "/own 1", true, Some(("/own", "/own 1"))),
            ("", "/cmd a", None, "", true, Some(("/cmd", "/cmd a"))),
        ] {
            let defaults = Defaults {
                entrypoint: words(entrypoint),
                cmd: words(cmd),
                ..Defaults::default()
            };
            let given: Vec<&str> = arguments.split_whitespace().collect();
            let made = with_defaults(spec(value, &given), &defaults, &image(false, replaces_cmd)).ok();
            let made = made.map(|spec| (spec.value.unwrap(), spec.arguments.join(" ")));
            let expected = expected.map(|(program, argv)| (program.to_owned(), argv.to_owned()));
            assert_eq!(made, expected, "{entrypoint}, {cmd}, {value:?}, {arguments}");
        }
    }

    #[test]
    fn the_variables_of_the_task_count_more_than_those_of_the_image() {
        let defaults = Defaults {
            env: words("PATH=/image A=image B=image"),
            ..Defaults::default()
        };
        let environment = |keeps_path| {
            let spec = with_defaults(spec(Some("/own"), &[]), &defaults, &image(keeps_path, false));
            spec.unwrap().environment
        };
        let pairs =
            |path: &str| [("PATH", path), ("A", "task"), ("B", "image")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        assert_eq!(environment(false), pairs("/image"));
        assert_eq!(environment(true), pairs("/agent"));
    }

    #[test]
    fn images_are_found_by_name_and_tag_and_only_in_their_directory() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("library/web:latest")).unwrap();
        fs::write(directory.path().join("db:17.tar"), "").unwrap();
        let found = |name: &str| find(directory.path(), name);
        assert!(found("library/web").unwrap().ends_with("library/web:latest"));
        assert!(found("db:17").unwrap().ends_with("db:17.tar"));
        assert!(found("db").unwrap_err().contains("'db:latest.tar'"));
        for name in ["../db:17", "/etc", ""] {
            assert!(found(name).is_err(), "{name}");
        }
    }
}

//! What the volumes of a container are to its supervisor, and which of them this agent refuses.
//!
//! Pure: whether the host has what is named is found out by the supervisor, which then fails the task with the reason.

use std::path::{Component, Path, PathBuf};

use proto::v1::volume::source::{Type, sandbox_path};
use proto::v1::{ContainerInfo, Resource, mount_propagation, secret, volume};
use secrecy::SecretSlice;

use crate::spec::{Volume, VolumeSource, secret_mode};

const EXPECTED_PATH: &str = "expected a path without '..' below '/' or the sandbox";

/// Where volumes that show a directory of a sandbox find it.
#[derive(Debug)]
pub(super) struct Sandboxes {
    /// The container's own.
    pub(super) own: PathBuf,
    /// That of its task group's executor.
    pub(super) parent: Option<PathBuf>,
    /// Persistent volumes in the latter: name and directory.
    pub(super) persistent: Vec<(String, PathBuf)>,
    /// Containers of several users share the latter.
    pub(super) has_many_users: bool,
}

/// Volumes in the order of the container, and the contents of those that are secrets.
#[derive(Debug, Default)]
pub(super) struct Volumes {
    pub(super) volumes: Vec<Volume>,
    pub(super) secrets: Vec<SecretSlice<u8>>,
}

impl Volumes {
    /// Mounts persistent volumes at their own directory where the sandbox's link is not enough: a link cannot be
    /// read-only, and an image lacks its target. Other volumes that show a part of a read-only one become read-only too. One
    /// with an absolute path is mounted there as well.
    pub(super) fn mount_persistent(&mut self, resources: &[Resource], layout: &crate::store::Layout, has_image: bool) {
        for resource in resources {
            let mount = resource.disk.as_ref().and_then(|disk| disk.volume.as_ref());
            let is_read_only = mount.is_some_and(|mount| mount.mode() == volume::Mode::Ro);
            let Some(directory) = layout.volume(resource) else {
                continue;
            };
            let absolute = mount
                .and_then(|it| mount_path(&it.container_path))
                .filter(|it| it.is_absolute());
            for volume in &mut self.volumes {
                if matches!(&volume.source, VolumeSource::Directory { root, .. } if *root == directory) {
                    volume.is_read_only |= is_read_only;
                }
            }
            let own = (is_read_only || has_image).then(|| directory.clone());
            self.volumes
                .extend(own.into_iter().chain(absolute).map(|container_path| Volume {
                    container_path,
                    source: VolumeSource::Host {
                        path: directory.clone(),
                    },
                    is_read_only,
                }));
        }
    }
}

/// Reads the volumes of a container.
///
/// Errors: a sentence for the task's status that names the volume.
pub(super) fn read(container: Option<&ContainerInfo>, sandboxes: &Sandboxes) -> Result<Volumes, String> {
    let mut read = Volumes::default();
    for volume in container.into_iter().flat_map(|container| &container.volumes) {
        let source = source(volume, sandboxes, &mut read.secrets);
        let failed = |error: String| {
            format!(
                "Failed to launch container: volume at '{}': {error}",
                volume.container_path
            )
        };
        let volume = Volume {
            container_path: mount_path(&volume.container_path).ok_or_else(|| failed(EXPECTED_PATH.into()))?,
            source: source.map_err(failed)?,
            is_read_only: volume.mode == volume::Mode::Ro as i32,
        };
        let nested = persistent_below(&volume, sandboxes);
        read.volumes.extend([volume].into_iter().chain(nested));
    }
    Ok(read)
}

/// A default executor's sandbox has no links to its volumes, so a member that mounts a directory above one needs it mounted too.
fn persistent_below(outer: &Volume, sandboxes: &Sandboxes) -> Vec<Volume> {
    let VolumeSource::Directory { root, path, is_open } = &outer.source else {
        return Vec::new();
    };
    let nested = |(name, directory): &(String, PathBuf)| {
        let rest = Path::new(name).strip_prefix(path).ok().filter(|it| it.is_relative())?;
        Some(Volume {
            container_path: outer.container_path.join(rest),
            source: VolumeSource::Directory {
                root: directory.clone(),
                path: PathBuf::new(),
                is_open: *is_open,
            },
            is_read_only: outer.is_read_only,
        })
    };
    let of_parent = sandboxes
        .persistent
        .iter()
        .filter(|_| sandboxes.parent.as_ref() == Some(root));
    of_parent.filter_map(nested).collect()
}

fn mount_path(path: &str) -> Option<PathBuf> {
    inside(path).filter(|path| !path.as_os_str().is_empty() && path != Path::new("/"))
}

/// A path without anything that leads upwards; the rest of it as it is.
fn inside(path: &str) -> Option<PathBuf> {
    let parts = Path::new(path).components();
    let is_inside = !parts.clone().any(|part| part == Component::ParentDir);
    is_inside.then(|| parts.filter(|part| *part != Component::CurDir).collect())
}

fn source(
    volume: &proto::v1::Volume,
    sandboxes: &Sandboxes,
    secrets: &mut Vec<SecretSlice<u8>>,
) -> Result<VolumeSource, String> {
    if volume.image.is_some() {
        return Err("image volumes are not supported".into());
    }
    let source = match (&volume.host_path, &volume.source) {
        // The older way to say it: relative means the container's own sandbox.
        (Some(path), None) if path.starts_with('/') => return Ok(VolumeSource::Host { path: path.into() }),
        (Some(path), None) => return directory(&sandboxes.own, path, false),
        (None, Some(source)) => source,
        _ => return Err("expected one of 'host_path', 'image' and 'source'".into()),
    };
    match source.r#type.and_then(|number| Type::try_from(number).ok()) {
        Some(Type::HostPath) => {
            let host = source.host_path.as_ref().ok_or("'source.host_path' is not set")?;
            let propagation = host.mount_propagation.as_ref().and_then(|propagation| propagation.mode);
            if propagation == Some(mount_propagation::Mode::Bidirectional as i32) {
                return Err("mount propagation to the host is not supported".into());
            }
            if !host.path.starts_with('/') {
                return Err(format!("the host path '{}' is not absolute", host.path));
            }
            Ok(VolumeSource::Host {
                path: host.path.clone().into(),
            })
        }
        Some(Type::SandboxPath) => {
            let path = source.sandbox_path.as_ref().ok_or("'source.sandbox_path' is not set")?;
            let is_open = source.file_mode == Some(0o777);
            match path.r#type.and_then(|number| sandbox_path::Type::try_from(number).ok()) {
                Some(sandbox_path::Type::Self_) => directory(&sandboxes.own, &path.path, is_open),
                Some(sandbox_path::Type::Parent) => shared(&path.path, sandboxes, is_open || sandboxes.has_many_users),
                _ => Err("'source.sandbox_path.type' is neither SELF nor PARENT".into()),
            }
        }
        Some(Type::Secret) => {
            let secret = source.secret.as_ref().ok_or("'source.secret' is not set")?;
            let value = secret.value.as_ref();
            let value = value.filter(|_| secret.r#type == Some(secret::Type::Value as i32));
            let value = value.ok_or("this agent resolves secrets by value only")?;
            secrets.push(value.data.to_vec().into());
            Ok(VolumeSource::Secret {
                bytes: value.data.len(),
                mode: source.file_mode.map_or_else(secret_mode, |mode| mode & 0o777),
            })
        }
        Some(Type::DockerVolume | Type::CsiVolume) => Err("Docker volumes and CSI volumes are not supported".into()),
        Some(Type::Unknown) | None => Err("'source.type' is unknown".into()),
    }
}

fn directory(root: &Path, path: &str, is_open: bool) -> Result<VolumeSource, String> {
    let inside = inside(path).filter(|path| path.is_relative());
    let inside = inside.ok_or_else(|| format!("'{path}' is not a path inside a sandbox"))?;
    Ok(VolumeSource::Directory {
        root: root.to_path_buf(),
        path: inside,
        is_open,
    })
}

/// A directory of the executor's sandbox, which the containers of its groups share.
fn shared(path: &str, sandboxes: &Sandboxes, is_open: bool) -> Result<VolumeSource, String> {
    let parent = sandboxes.parent.as_ref();
    let parent = parent.ok_or("only containers of a task group have a parent with a sandbox")?;
    let path = path.trim_start_matches("./");
    let mut persistent = sandboxes.persistent.iter();
    match persistent.find_map(|(name, volume)| Some((volume, Path::new(path).strip_prefix(name).ok()?.to_str()?))) {
        Some((volume, rest)) => directory(volume, rest, is_open),
        None => directory(parent, path, is_open),
    }
}

/// Persistent volumes among resources: the path that the framework gave, and the directory.
pub(super) fn persistent(resources: &[Resource], layout: &crate::store::Layout) -> Vec<(String, PathBuf)> {
    let link = |resource: &Resource| {
        let path = mount_path(persistent_path(resource)?)?;
        Some((path.display().to_string(), layout.volume(resource)?))
    };
    resources.iter().filter_map(link).collect()
}

fn persistent_path(resource: &Resource) -> Option<&str> {
    let disk = resource.disk.as_ref().filter(|disk| disk.persistence.is_some())?;
    Some(disk.volume.as_ref().map_or("", |it| &it.container_path))
}

/// Why a resource is a persistent volume that cannot be attached.
pub(super) fn unattachable(resource: &Resource) -> Option<String> {
    let path = persistent_path(resource).filter(|path| mount_path(path).is_none())?;
    Some(format!("persistent volume at '{path}': {EXPECTED_PATH}"))
}

#[cfg(test)]
mod tests {
    use proto::v1::volume::Source;
    use proto::v1::volume::source::{HostPath, SandboxPath};
    use proto::v1::{Secret, container_info};
    use secrecy::ExposeSecret;

    use super::*;

    fn sandboxes() -> Sandboxes {
        Sandboxes {
            own: "/own".into(),
            parent: Some("/parent".into()),
            persistent: vec![("data".into(), "/volumes/v1".into())],
            has_many_users: false,
        }
    }

    fn one(container_path: &str, source: Source) -> Result<Volumes, String> {
        let volume = proto::v1::Volume {
            container_path: container_path.into(),
            mode: volume::Mode::Ro as i32,
            source: Some(source),
            ..Default::default()
        };
        let container = ContainerInfo {
            r#type: container_info::Type::Mesos as i32,
            volumes: vec![volume],
            ..Default::default()
        };
        read(Some(&container), &sandboxes())
    }

    fn sandbox(kind: sandbox_path::Type, path: &str) -> Source {
        Source {
            r#type: Some(Type::SandboxPath as i32),
            sandbox_path: Some(SandboxPath {
                r#type: Some(kind as i32),
                path: path.into(),
            }),
            ..Default::default()
        }
    }

    #[test]
    fn a_directory_is_open_to_all_users_if_its_mode_says_so() {
        let source = Source {
            file_mode: Some(0o777),
            ..sandbox(sandbox_path::Type::Parent, "cache")
        };
        let read = one("/cache", source).unwrap();
        assert!(matches!(
            read.volumes[0].source,
            VolumeSource::Directory { is_open: true, .. }
        ));
    }

    #[test]
    fn directories_of_sandboxes_are_found_below_them_and_nowhere_else() {
        let source = |kind, path: &str| one("/x", sandbox(kind, path)).map(|mut read| read.volumes.remove(0).source);
        let at = |root: &str, path: &str| VolumeSource::Directory {
            root: root.into(),
            path: path.into(),
            is_open: false,
        };
        let (own, parent) = (sandbox_path::Type::Self_, sandbox_path::Type::Parent);
        assert_eq!(source(own, "a/./b").unwrap(), at("/own", "a/b"));
        assert_eq!(source(parent, "a").unwrap(), at("/parent", "a"));
        assert_eq!(source(parent, "data/x").unwrap(), at("/volumes/v1", "x"));
        assert_eq!(source(parent, "data").unwrap(), at("/volumes/v1", ""));
        for path in ["../a", "a/../../b", "/etc"] {
            let error = source(parent, path).unwrap_err();
            assert!(error.contains("'/x'") && error.contains("not a path inside"), "{error}");
        }
        for path in ["", ".", "/", "../x", "/etc/../x"] {
            let error = one(path, sandbox(own, "a")).unwrap_err();
            assert!(error.contains("expected a path without '..'"), "{error}");
        }
    }

    #[test]
    fn the_content_of_a_secret_is_kept_apart_and_shown_by_no_debug_text() {
        let secret = Source {
            r#type: Some(Type::Secret as i32),
            secret: Some(Secret {
                r#type: Some(secret::Type::Value as i32),
                value: Some(secret::Value {
                    data: "hush-hush".into(),
                }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let read = one("/run/token", secret).unwrap();
        assert_eq!(read.volumes[0].source, VolumeSource::Secret { bytes: 9, mode: 0o400 });
        assert!(read.volumes[0].is_read_only);
        assert_eq!(read.secrets[0].expose_secret(), b"hush-hush");
        assert!(!format!("{read:?}").contains(&format!("{:?}", b'h')), "{read:?}");
    }

    #[test]
    fn what_this_agent_does_not_have_is_refused_by_name() {
        let host = |path: &str| Source {
            r#type: Some(Type::HostPath as i32),
            host_path: Some(HostPath {
                path: path.into(),
                mount_propagation: None,
            }),
            ..Default::default()
        };
        assert!(one("/x", host("/srv")).is_ok());
        for (source, word) in [
            (host("srv"), "not absolute"),
            (Source::default(), "unknown"),
            (
                Source {
                    r#type: Some(Type::CsiVolume as i32),
                    ..Default::default()
                },
                "CSI",
            ),
            (
                Source {
                    r#type: Some(Type::Secret as i32),
                    secret: Some(Secret {
                        r#type: Some(secret::Type::Reference as i32),
                        ..Default::default()
                    }),
                    ..Default::default()
                },
                "by value only",
            ),
        ] {
            let error = one("/x", source).unwrap_err();
            assert!(error.contains(word) && error.contains("'/x'"), "{error}");
        }
    }
}

//! What a container finds mounted.
//!
//! Directories are shared or the host's; values of ConfigMaps, Secrets and of the pod itself are files that the agent writes once,
//! when the container starts (Mesos's volumes of type SECRET).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, DownwardAPIVolumeFile, KeyToPath, Pod, ResourceFieldSelector, Volume, VolumeMount, VolumeProjection,
};
use proto::v1;
use proto::v1::volume::{Mode, Source, source};

use super::environment::{Host, expand, field_of, variables};
use super::sources::{Origin, Sources};
use super::{containers, demand};
use crate::quantity;

/// Folder of a pod's shared directories, in the sandbox of its executor.
const SHARED: &str = "volumes";

/// Files of a volume by their paths below it.
type Files = BTreeMap<String, File>;

/// A value as a file.
struct File {
    content: Vec<u8>,
    /// Its permissions, if the pod names them.
    mode: Option<i32>,
}

/// Permissions of files that nobody speaks about, as Kubernetes has them.
const FILE_MODE: i32 = 0o644;

/// The volumes of a container, as Mesos mounts them.
///
/// Errors: a sentence for the pod's condition.
pub(crate) fn mounts(
    pod: &Pod,
    container: &Container,
    sources: &Sources,
    host: &Host,
) -> Result<Vec<v1::Volume>, String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let by_name: BTreeMap<&str, &Volume> = volumes.map(|volume| (volume.name.as_str(), volume)).collect();
    let mut mounted = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let volume = by_name.get(mount.name.as_str());
        let volume = volume.ok_or_else(|| {
            format!(
                "container '{}' mounts '{}', which is not a volume",
                container.name, mount.name
            )
        })?;
        let below = match &mount.sub_path_expr {
            Some(expression) => {
                let variables = variables(pod, container, sources, host)?.into_iter().collect();
                let path = expand(expression, &variables);
                if path.is_empty() || path.contains("$(") {
                    return Err(format!(
                        "container '{}' mounts '{expression}' of '{}', which has no value",
                        container.name, mount.name
                    ));
                }
                Some(path)
            }
            None => mount.sub_path.clone(),
        };
        let below = below.filter(|path| !path.is_empty());
        mounted.extend(mount_of(pod, volume, mount, below.as_deref(), sources, host)?);
    }
    Ok(mounted)
}

fn mount_of(
    pod: &Pod,
    volume: &Volume,
    mount: &VolumeMount,
    below: Option<&str>,
    sources: &Sources,
    host: &Host,
) -> Result<Vec<v1::Volume>, String> {
    let joined = |path: &str| match below {
        Some(below) => format!("{}/{below}", path.trim_end_matches('/')),
        None => path.to_owned(),
    };
    let mode = if mount.read_only == Some(true) {
        Mode::Ro
    } else {
        Mode::Rw
    };
    if volume.empty_dir.is_some() {
        let path = joined(&format!("{SHARED}/{}", volume.name));
        let source = Source {
            r#type: Some(source::Type::SandboxPath as i32),
            sandbox_path: Some(source::SandboxPath {
                r#type: Some(source::sandbox_path::Type::Parent as i32),
                path,
            }),
            // As kubelets make it: the program of an image may change its user.
            file_mode: Some(0o777),
            ..Source::default()
        };
        return Ok(vec![mounted(&mount.mount_path, mode, source)]);
    }
    if let Some(host_path) = &volume.host_path {
        let source = Source {
            r#type: Some(source::Type::HostPath as i32),
            host_path: Some(source::HostPath {
                path: joined(&host_path.path),
                mount_propagation: None,
            }),
            ..Source::default()
        };
        return Ok(vec![mounted(&mount.mount_path, mode, source)]);
    }
    let files = files_of(pod, volume, sources, host)?;
    let modes = [
        volume.config_map.as_ref().and_then(|it| it.default_mode),
        volume.secret.as_ref().and_then(|it| it.default_mode),
        volume.projected.as_ref().and_then(|it| it.default_mode),
        volume.downward_api.as_ref().and_then(|it| it.default_mode),
    ];
    let mode = modes.into_iter().flatten().next().unwrap_or(FILE_MODE);
    let at = mount.mount_path.trim_end_matches('/');
    let files = files.into_iter().filter_map(|(path, file)| {
        let path = match below {
            None => format!("{at}/{path}"),
            Some(below) if path == below => at.to_owned(),
            Some(below) => format!("{at}/{}", path.strip_prefix(below)?.strip_prefix('/')?),
        };
        Some(mounted(
            &path,
            Mode::Ro,
            secret(file.content, file.mode.unwrap_or(mode)),
        ))
    });
    Ok(files.collect())
}

fn mounted(container_path: &str, mode: Mode, source: Source) -> v1::Volume {
    v1::Volume {
        container_path: container_path.to_owned(),
        mode: mode as i32,
        source: Some(source),
        ..v1::Volume::default()
    }
}

fn secret(content: Vec<u8>, mode: i32) -> Source {
    Source {
        file_mode: u32::try_from(mode).ok(),
        r#type: Some(source::Type::Secret as i32),
        secret: Some(v1::Secret {
            r#type: Some(v1::secret::Type::Value as i32),
            value: Some(v1::secret::Value { data: content.into() }),
            reference: None,
        }),
        ..Source::default()
    }
}

fn files_of(pod: &Pod, volume: &Volume, sources: &Sources, host: &Host) -> Result<Files, String> {
    let mut files = Files::new();
    if let Some(it) = &volume.config_map {
        take(
            &mut files,
            sources,
            Origin::ConfigMap(&it.name),
            it.items.as_deref(),
            it.optional,
        )?;
    }
    if let Some(it) = &volume.secret {
        let name = it.secret_name.as_deref().unwrap_or_default();
        take(
            &mut files,
            sources,
            Origin::Secret(name),
            it.items.as_deref(),
            it.optional,
        )?;
    }
    if let Some(it) = &volume.downward_api {
        for file in it.items.iter().flatten() {
            files.insert(file.path.clone(), downward(pod, file, host)?);
        }
    }
    for source in volume.projected.iter().flat_map(|it| it.sources.iter().flatten()) {
        project(&mut files, pod, source, sources, host)?;
    }
    Ok(files)
}

fn project(
    files: &mut Files,
    pod: &Pod,
    source: &VolumeProjection,
    sources: &Sources,
    host: &Host,
) -> Result<(), String> {
    if let Some(it) = &source.config_map {
        take(
            files,
            sources,
            Origin::ConfigMap(&it.name),
            it.items.as_deref(),
            it.optional,
        )?;
    }
    if let Some(it) = &source.secret {
        take(
            files,
            sources,
            Origin::Secret(&it.name),
            it.items.as_deref(),
            it.optional,
        )?;
    }
    for file in source.downward_api.iter().flat_map(|it| it.items.iter().flatten()) {
        files.insert(file.path.clone(), downward(pod, file, host)?);
    }
    if let Some(it) = &source.service_account_token {
        let token = sources.tokens.get(&it.audience);
        let token = token.ok_or("cannot obtain its service account token")?;
        let content = token.clone().into_bytes();
        files.insert(it.path.clone(), File { content, mode: None });
    }
    if source.cluster_trust_bundle.is_some() || source.pod_certificate.is_some() {
        return Err(
            "clusterTrustBundle and podCertificate are not supported as sources of projected volumes".to_owned(),
        );
    }
    Ok(())
}

/// All keys of an object, or the named ones under the paths they are given.
fn take(
    files: &mut Files,
    sources: &Sources,
    origin: Origin<'_>,
    items: Option<&[KeyToPath]>,
    optional: Option<bool>,
) -> Result<(), String> {
    let Some(entries) = sources.entries(origin) else {
        return if optional == Some(true) {
            Ok(())
        } else {
            Err(format!("{origin} does not exist"))
        };
    };
    match items {
        None => files.extend(entries.into_iter().map(|(key, value)| {
            let content = value.to_vec();
            (key.to_owned(), File { content, mode: None })
        })),
        Some(items) => {
            for item in items {
                match entries.get(item.key.as_str()) {
                    Some(value) => {
                        let content = value.to_vec();
                        files.insert(
                            item.path.clone(),
                            File {
                                content,
                                mode: item.mode,
                            },
                        );
                    }
                    None if optional == Some(true) => {}
                    None => return Err(format!("{origin} has no key '{}'", item.key)),
                }
            }
        }
    }
    Ok(())
}

fn downward(pod: &Pod, file: &DownwardAPIVolumeFile, host: &Host) -> Result<File, String> {
    let text = match (&file.field_ref, &file.resource_field_ref) {
        (Some(field), _) => field_of(pod, field, host)?,
        (None, Some(resource)) => resource_field(pod, None, resource)?,
        (None, None) => return Err(format!("the file '{}' has no source", file.path)),
    };
    Ok(File {
        content: text.into_bytes(),
        mode: file.mode,
    })
}

/// A request or limit of a container, in whole units of the divisor, rounded up.
pub(crate) fn resource_field(
    pod: &Pod,
    container: Option<&Container>,
    field: &ResourceFieldSelector,
) -> Result<String, String> {
    let named = field.container_name.as_deref();
    let of_name = |name: &str| containers(pod).iter().find(|container| container.name == name);
    let container = named.and_then(of_name).or(container);
    let container = container.ok_or_else(|| format!("'{}' names no container of the pod", field.resource))?;
    let demand = demand::of_container(container);
    let limits = demand::limits(container);
    let bytes = |megabytes: f64| megabytes * 1_048_576.0;
    let value = match field.resource.as_str() {
        "requests.cpu" => demand.cpus,
        "requests.memory" => bytes(demand.mem),
        "limits.cpu" => limits.get("cpus").copied().unwrap_or(demand.cpus),
        "limits.memory" => bytes(limits.get("mem").copied().unwrap_or(demand.mem)),
        other => return Err(format!("unknown container resource '{other}'")),
    };
    let divisor = field.divisor.as_ref().and_then(quantity::parse).filter(|it| *it > 0.0);
    Ok(format!("{}", (value / divisor.unwrap_or(1.0)).ceil()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::task_mode::pod::sample;

    /// Path, mode and what is there: a directory's path, or a file's content.
    fn shown(volume: &v1::Volume) -> String {
        let source = volume.source.as_ref().unwrap();
        let what = match (&source.sandbox_path, &source.host_path, &source.secret) {
            (Some(path), ..) => format!("shared {}", path.path),
            (_, Some(path), _) => format!("host {}", path.path),
            (.., Some(secret)) => {
                let text = String::from_utf8_lossy(&secret.value.as_ref().unwrap().data).into_owned();
                format!("'{text}' {:o}", source.file_mode.unwrap())
            }
            _ => "nothing".to_owned(),
        };
        let mode = if volume.mode == Mode::Ro as i32 { "ro" } else { "rw" };
        format!("{} {mode} {what}", volume.container_path)
    }

    #[test]
    fn directories_are_mounted_and_values_written() {
        let pod = sample(json!({
            "containers": [{"name": "a", "env": [{"name": "X", "value": "x"}], "volumeMounts": [
                {"name": "tmp", "mountPath": "/scratch", "subPathExpr": "$(X)"},
                {"name": "logs", "mountPath": "/var/log/app", "readOnly": true},
                {"name": "conf", "mountPath": "/etc/app/"},
                {"name": "conf", "mountPath": "/etc/one", "subPath": "b.txt"},
                {"name": "all", "mountPath": "/run/all"},
            ]}],
            "volumes": [
                {"name": "tmp", "emptyDir": {}},
                {"name": "logs", "hostPath": {"path": "/var/log"}},
                {"name": "conf", "configMap": {"name": "c", "defaultMode": 0o440, "items": [{"key": "a", "path": "deep/a.txt", "mode": 0o600}, {"key": "b", "path": "b.txt"}]}},
                {"name": "all", "projected": {"sources": [
                    {"serviceAccountToken": {"path": "token"}},
                    {"downwardAPI": {"items": [{"path": "ns", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
                ]}},
            ],
        }));
        let config_map = json!({"metadata": {"name": "c"}, "data": {"a": "1", "b": "2", "c": "3"}});
        let sources = Sources {
            config_maps: [("c".to_owned(), serde_json::from_value(config_map).unwrap())].into(),
            tokens: [(None, "t0ken".to_owned())].into(),
            ..Sources::default()
        };
        let mounts = mounts(&pod, &containers(&pod)[0], &sources, &Host::default()).unwrap();
        let shown: Vec<String> = mounts.iter().map(shown).collect();
        assert_eq!(
            shown,
            [
                "/scratch rw shared volumes/tmp/x",
                "/var/log/app ro host /var/log",
                "/etc/app/b.txt ro '2' 440",
                "/etc/app/deep/a.txt ro '1' 600",
                "/etc/one ro '2' 440",
                "/run/all/ns ro 'shop' 644",
                "/run/all/token ro 't0ken' 644",
            ]
        );
    }

    #[test]
    fn resources_are_told_in_the_units_asked_for() {
        let pod =
            sample(json!({"containers": [{"name": "a", "resources": {"limits": {"cpu": "1500m", "memory": "64Mi"}}}]}));
        let field = |resource: &str, divisor: &str| {
            let field = json!({"containerName": "a", "resource": resource, "divisor": divisor});
            resource_field(&pod, None, &serde_json::from_value(field).unwrap())
        };
        assert_eq!(field("limits.cpu", "1").unwrap(), "2");
        assert_eq!(field("limits.cpu", "1m").unwrap(), "1500");
        assert_eq!(field("requests.memory", "1Mi").unwrap(), "64");
        assert!(field("limits.color", "1").is_err());
    }
}

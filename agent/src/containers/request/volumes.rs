//! Docker's ways to name a volume, reduced to paths of the host.

use std::path::Path;

use proto::v1::volume::Mode;
use proto::v1::{ContainerInfo, Volume};

/// Turns the `volume` parameters and the `DOCKER_VOLUME` sources of a DOCKER container into volumes with a `host_path`.
/// A volume with a name is a directory in `named`.
pub(crate) fn with_host_paths(info: &ContainerInfo, named: &Path) -> Result<ContainerInfo, String> {
    let mut plain = info.clone();
    let Some(docker) = info.docker.as_ref().filter(|_| super::is_docker(info)) else {
        return Ok(plain);
    };
    #[allow(deprecated)]
    let default_driver = docker.volume_driver.as_deref().filter(|driver| !driver.is_empty());
    for volume in &mut plain.volumes {
        let (driver, name) = match (
            volume.source.as_ref().and_then(|source| source.docker_volume.as_ref()),
            &volume.host_path,
        ) {
            (Some(source), _) => (source.driver.as_deref().or(default_driver), &source.name),
            (None, Some(name)) if default_driver.is_some() => (default_driver, name),
            _ => continue,
        };
        volume.host_path = Some(host_path(name, driver, named)?);
        volume.source = None;
    }
    for parameter in docker.parameters.iter().filter(|parameter| parameter.key == "volume") {
        let volume = parse(&parameter.value, default_driver, named, plain.volumes.len());
        plain
            .volumes
            .push(volume.map_err(|error| format!("Docker parameter 'volume': {error}"))?);
    }
    Ok(plain)
}

fn parse(text: &str, driver: Option<&str>, named: &Path, index: usize) -> Result<Volume, String> {
    let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => (format!(".volumes/{index}"), target, ""),
        [source, target] => (host_path(source, driver, named)?, target, ""),
        [source, target, options] => (host_path(source, driver, named)?, target, options),
        _ => return Err("expected [SOURCE:]TARGET[:OPTIONS]".into()),
    };
    if !target.starts_with('/') {
        return Err(format!("'{target}' is not an absolute path"));
    }
    let mut mode = Mode::Rw;
    for option in options.split(',') {
        match option {
            "ro" => mode = Mode::Ro,
            // Containers have no SELinux label, and see the host's later mounts.
            "" | "rw" | "z" | "Z" | "slave" | "rslave" | "nocopy" => {}
            _ => return Err(format!("the option '{option}' is not supported")),
        }
    }
    Ok(Volume {
        host_path: Some(source),
        container_path: target.into(),
        mode: mode as i32,
        ..Volume::default()
    })
}

fn host_path(name: &str, driver: Option<&str>, named: &Path) -> Result<String, String> {
    if name.starts_with('/') {
        return Ok(name.to_owned());
    }
    if let Some(driver) = driver.filter(|driver| !matches!(*driver, "" | "local")) {
        return Err(format!("the volume driver '{driver}' is not supported"));
    }
    if !name.starts_with(|it: char| it.is_ascii_alphanumeric()) || name.contains('/') {
        return Err(format!("'{name}' is neither an absolute path nor a volume name"));
    }
    Ok(named.join(name).display().to_string())
}

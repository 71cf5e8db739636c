//! `DockerInfo.parameters`, which are options of `docker run`. One that is not handled here fails the task.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use proto::v1::Parameter;

use super::confinement::set_rlimit;
use super::networks::port_mapping;
use crate::containers::oci::capabilities;
use crate::containers::process::parse_signal;
use crate::disk::parse_size;
use crate::spec::CPU_PERIOD_MICROS;
use crate::spec::container::{Confinement, ContainerSpec, Device, Ipc, PortMapping, Tuning};

/// The parameters that are no field of a [`ContainerSpec`].
#[derive(Debug, Default)]
pub(super) struct Parameters {
    pub(super) environment: Vec<(String, String)>,
    pub(super) network: Option<String>,
    pub(super) ports: Vec<PortMapping>,
    pub(super) ips: Vec<IpAddr>,
    pub(super) added_capabilities: BTreeSet<String>,
    pub(super) dropped_capabilities: BTreeSet<String>,
    pub(super) is_unconfined: bool,
    pub(super) has_terminal: bool,
    /// For those that are accepted, but have no effect.
    pub(super) warnings: Vec<String>,
}

impl Parameters {
    pub(super) fn apply(all: &[Parameter], container: &mut ContainerSpec) -> Result<Parameters, String> {
        let mut parameters = Parameters::default();
        for Parameter { key, value } in all {
            parameters
                .set(key, value, container)
                .map_err(|error| format!("Docker parameter '{key}': {error}"))?;
        }
        Ok(parameters)
    }

    fn set(&mut self, key: &str, value: &str, container: &mut ContainerSpec) -> Result<(), String> {
        let (name, assigned) = value.split_once('=').unwrap_or((value, ""));
        match key {
            "env" if name.is_empty() => return Err("expected NAME=VALUE".into()),
            // A name alone copies a variable of the task, which the container has anyway.
            "env" => self
                .environment
                .extend(value.contains('=').then(|| (name.into(), assigned.into()))),
            // These instruct containerd, for example to keep a snapshot or to run a logging program.
            "label" if name.starts_with("containerd.io/") || name.starts_with("io.cri-containerd") => {
                return Err(unsupported(name));
            }
            "label" => container.labels.extend([(name.into(), assigned.into())]),
            "user" => container.user = Some(value.to_owned()).filter(|user| !user.is_empty()),
            "group-add" => container.groups.push(word(value)?),
            "workdir" => container.working_dir = Some(absolute(value)?),
            "entrypoint" => container.entrypoint = Some(value.into()),
            "init" => container.has_init = switch(value)?,
            "tty" => self.has_terminal = switch(value)?,
            "stop-signal" => container.stop_signal = Some(parse_signal(value)?),
            "hostname" => container.hostname = Some(word(value)?),
            "net" | "network" if value.starts_with("container:") => return Err(unsupported(value)),
            "net" | "network" => self.network = Some(word(value)?),
            "ip" | "ip6" => self.ips.push(parse(value)?),
            "publish" => self.ports.push(published(value)?),
            "dns" => container.dns.nameservers.push(parse::<IpAddr>(value)?.to_string()),
            "dns-search" => container.dns.search.push(word(value)?),
            "dns-opt" | "dns-option" => container.dns.options.push(word(value)?),
            "add-host" => {
                let (host, ip) = value.split_once([':', '=']).ok_or("expected HOST:IP")?;
                container
                    .extra_hosts
                    .push((word(host)?, parse(ip.trim_matches(['[', ']']))?));
            }
            "tmpfs" => {
                let (path, options) = value.split_once(':').unwrap_or((value, ""));
                container.tmpfs.insert(
                    absolute(path)?,
                    options
                        .split_terminator(',')
                        .map(tmpfs_option)
                        .collect::<Result<_, _>>()?,
                );
            }
            "shm-size" => container.shm_bytes = parse_size(value)?,
            // runc rejects those that would affect the host.
            "sysctl" => container.sysctls.extend([(word(name)?, assigned.into())]),
            "ulimit" => {
                let (soft, hard) = assigned.split_once(':').unwrap_or((assigned, assigned));
                let limit = |text| if text == "-1" { Ok(u64::MAX) } else { parse(text) };
                set_rlimit(container, name, (limit(soft)?, limit(hard)?))?;
            }
            "cpus" | "cpu-quota" | "cpuset-cpus" | "pids-limit" | "memory-swap" | "memory-swappiness" => {
                tune(key, value, &mut container.tuning)?
            }
            // The rest is read by `with_host_paths`.
            "volume" => match value.split(':').collect::<Vec<_>>()[..] {
                [target] => container.anonymous_volumes.push(target.into()),
                [_, target, options] if options.split(',').any(|option| option == "nocopy") => {
                    container.empty_volumes.push(target.into());
                }
                _ => {}
            },
            _ => self.set_confinement(key, value, &mut container.confinement)?,
        }
        Ok(())
    }

    fn set_confinement(&mut self, key: &str, value: &str, confinement: &mut Confinement) -> Result<(), String> {
        match (key, value) {
            ("privileged", _) => confinement.is_privileged = switch(value)?,
            ("read-only", _) => confinement.is_read_only = switch(value)?,
            ("cap-add", _) => self.added_capabilities.extend([capabilities::parse(value)?]),
            ("cap-drop", _) => self.dropped_capabilities.extend([capabilities::parse(value)?]),
            ("device", _) => confinement.devices.push(device(value)?),
            ("pid", "host") => confinement.has_host_pids = true,
            ("uts", "host") => confinement.has_host_uts = true,
            ("ipc", "host") => confinement.ipc = Ipc::Host,
            ("ipc", "private" | "shareable") => confinement.ipc = Ipc::Private,
            ("pid" | "uts" | "ipc", _) => return Err(unsupported(value)),
            ("security-opt", _) => match value.split_once(['=', ':']).unwrap_or((value, "true")) {
                ("no-new-privileges", value) => confinement.no_new_privileges = switch(value)?,
                ("seccomp", "unconfined") => self.is_unconfined = true,
                ("apparmor", "unconfined") | ("label", "disable") => {}
                ("apparmor", profile) => confinement.apparmor = Some(word(profile)?),
                _ => return Err(unsupported(value)),
            },
            _ => {
                let ignored =
                    |(name, reason)| format!("ignored a container setting: the Docker parameter '{name}': {reason}");
                self.warnings.extend(without_effect(key, value)?.map(ignored));
            }
        }
        Ok(())
    }
}

/// Accepts parameters that ask for what holds anyway, or whose absence does no harm. Returns the name of one of the
/// latter, and why it has no effect.
fn without_effect(key: &str, value: &str) -> Result<Option<(String, &'static str)>, String> {
    // The value of a log option may be a token.
    let name = value.split('=').next().unwrap_or_default();
    let reason = match (key, name) {
        // Read by `OutputSettings`.
        ("log-driver", "json-file" | "local") | ("log-opt", "max-size" | "max-file") => return Ok(None),
        ("log-opt", "compress" | "tag" | "labels" | "env") => {
            return Ok(Some((format!("{key}={name}"), "output is stored as plain text")));
        }
        ("no-healthcheck", _) | ("restart", "no") | ("userns", "host") | ("runtime", "runc") => return Ok(None),
        ("volume-driver", "local") => return Ok(None),
        ("rm", _) if switch(value) == Ok(true) => return Ok(None),
        ("interactive", _) if switch(value) == Ok(false) => return Ok(None),
        ("oom-kill-disable", _) if !switch(value)? => return Ok(None),
        ("cpu-period", _) if parse::<u64>(value)? == CPU_PERIOD_MICROS => return Ok(None),
        ("log-driver", "none") => "output always goes to the sandbox",
        ("rm", _) => "the container is removed when the task ends",
        ("expose", _) => "only port mappings and 'publish' open ports",
        ("interactive", _) => "only a task with a terminal has an input",
        // Mesos passes the task's grace period to `docker stop`, which overrides it.
        ("stop-timeout", _) => "the task's kill policy sets the grace period",
        ("restart", _) => "the task ends with the first exit of its container",
        ("log-driver" | "log-opt" | "userns" | "runtime" | "volume-driver" | "oom-kill-disable" | "cpu-period", _) => {
            return Err(unsupported(name));
        }
        _ => return Err("not supported".into()),
    };
    Ok(Some((key.to_owned(), reason)))
}

fn tune(key: &str, value: &str, tuning: &mut Tuning) -> Result<(), String> {
    // Zero and -1 mean no limit.
    let limit = |number: i64| u64::try_from(number).ok().filter(|number| *number > 0);
    match key {
        "cpus" => tuning.cpu_quota_micros = limit((parse::<f64>(value)? * CPU_PERIOD_MICROS as f64) as i64),
        "cpu-quota" => tuning.cpu_quota_micros = limit(parse(value)?),
        "cpuset-cpus" => tuning.cpuset = Some(word(value)?),
        "pids-limit" => tuning.pids_max = limit(parse(value)?),
        "memory-swappiness" => tuning.swappiness = Some(parse(value)?),
        _ if matches!(value, "-1" | "0") => tuning.memory_swap_bytes = None,
        _ => tuning.memory_swap_bytes = Some(parse_size(value)?),
    }
    Ok(())
}

fn unsupported(value: &str) -> String {
    format!("'{value}' is not supported")
}

fn invalid(value: &str) -> String {
    format!("invalid value '{value}'")
}

fn parse<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| invalid(text))
}

/// Text that cannot add a field or a line to a configuration file.
pub(super) fn word(text: &str) -> Result<String, String> {
    let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_word.then(|| text.to_owned()).ok_or_else(|| invalid(text))
}

fn absolute(text: &str) -> Result<PathBuf, String> {
    text.starts_with('/')
        .then(|| text.into())
        .ok_or_else(|| format!("'{text}' is not an absolute path"))
}

fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "" | "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        _ => Err(invalid(text)),
    }
}

/// runc would also take options such as `bind`.
fn tmpfs_option(option: &str) -> Result<String, String> {
    const KNOWN: &str =
        "size mode uid gid nr_inodes nr_blocks ro rw exec noexec suid nosuid dev nodev noatime relatime";
    let is_known = KNOWN.split(' ').any(|known| Some(known) == option.split('=').next());
    is_known.then(|| option.to_owned()).ok_or_else(|| unsupported(option))
}

fn published(text: &str) -> Result<PortMapping, String> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    let mut parts = ports.rsplitn(3, ':');
    let (container, host) = parts
        .next()
        .zip(parts.next())
        .ok_or("expected [IP:]HOST_PORT:CONTAINER_PORT[/PROTOCOL]")?;
    Ok(PortMapping {
        host_ip: parts.next().map(|ip| parse(ip.trim_matches(['[', ']']))).transpose()?,
        ..port_mapping(parse(host)?, parse(container)?, protocol)?
    })
}

fn device(text: &str) -> Result<Device, String> {
    let is_access = |text: &str| !text.is_empty() && text.chars().all(|it| "rwm".contains(it));
    let (host, path, access) = match text.split(':').collect::<Vec<_>>()[..] {
        [host] => (host, host, None),
        [host, access] if is_access(access) => (host, host, Some(access)),
        [host, path] => (host, path, None),
        [host, path, access] if is_access(access) => (host, path, Some(access)),
        _ => return Err("expected HOST_PATH[:PATH][:rwm]".into()),
    };
    Ok(Device {
        path: absolute(path)?,
        host_path: Some(absolute(host)?),
        permissions: access.map(str::to_owned),
    })
}

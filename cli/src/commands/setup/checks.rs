//! What is checked before anything is changed.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use enrollment::{Role, SECOND};
use nix::unistd::AccessFlags;

use super::machine::Machine;
use super::service::{Service, systemctl};
use crate::identity::now;

const FREE_MIB_MIN: u64 = 512;
/// 2025-01-01. A machine without a clock source starts earlier.
const PLAUSIBLE_SINCE: u64 = 1_735_689_600 * SECOND;
const NODE_PROGRAMS: [&str; 6] = ["containerd", "curl", "ip", "iptables", "modprobe", "nft"];

pub(super) fn permission(machine: &Machine) -> Result<()> {
    let etc = machine.etc("");
    nix::unistd::access(existing(&etc), AccessFlags::W_OK)
        .with_context(|| format!("cannot write to {}; run this as root, or use --root", etc.display()))
}

/// Reports all problems at once.
pub(super) fn fitness(machine: &Machine, roles: &[Role], address: Ipv4Addr) -> Result<()> {
    ensure!(
        now() > PLAUSIBLE_SINCE,
        "this machine's clock shows {}; synchronize it",
        jiff::Timestamp::now()
    );
    tls::pki::check_hosts(&machine.hosts).context("--hosts")?;
    let services = roles
        .iter()
        .filter(|it| it.is_service())
        .map(|it| machine.service(it.clone()));
    let services = services.collect::<Result<Vec<_>>>()?;
    let outcomes = services
        .iter()
        .flat_map(|it| [ports(it, address), disk(it), programs(it)]);
    let mut problems = Vec::from_iter(outcomes.filter_map(Result::err).map(|error| format!("{error:#}")));
    problems.dedup();
    ensure!(
        problems.is_empty(),
        "nothing was changed, because {}",
        problems.join("; and ")
    );
    Ok(())
}

fn ports(service: &Service<'_>, address: Ipv4Addr) -> Result<()> {
    let address = service.listen_ip_at(address)?;
    // Unless it restarts at another address.
    let is_running = service.is_running()? && (service.listen_ip()? == address || address.is_unspecified());
    let settings = &service.settings;
    let mut ports = match service.role {
        _ if is_running => Vec::new(),
        Role::Master => vec![service.port()?, service.raft_port()?],
        Role::Agent => vec![service.port()?],
        _ => vec![service.port()?, settings.parsed("programs_port")?.unwrap_or(5061)],
    };
    let mut added = BTreeMap::new();
    if service.role == Role::Master && service.machine.adds_store() {
        added.extend([("zk_port", 2181), ("zk_tls_port", 2281)]);
    }
    if service.is_relay() {
        added.extend(service.relay_ports()?);
    }
    for flag in ["zk_port", "zk_tls_port", "relay_zk_port"] {
        let configured = settings.parsed(flag)?;
        ports.extend(configured.map_or(added.get(flag).copied(), |port| (!is_running).then_some(port)));
    }
    for port in ports {
        match TcpListener::bind((address, port)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => bail!("port {port} is in use"),
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
                bail!("{address} is not an address of this machine")
            }
            bound => drop(bound.with_context(|| format!("cannot listen on {address}:{port}"))?),
        }
    }
    Ok(())
}

fn disk(service: &Service<'_>) -> Result<()> {
    let directory = service.work_dir();
    let usable = nix::unistd::access(existing(&directory), AccessFlags::W_OK)
        .and_then(|()| nix::sys::statvfs::statvfs(existing(&directory)));
    let disk = usable.with_context(|| format!("cannot write to {}", directory.display()))?;
    let free = disk.blocks_available().saturating_mul(disk.fragment_size()) >> 20;
    ensure!(
        free >= FREE_MIB_MIN || service.has_data(),
        "{} has {free} MiB free, and needs {FREE_MIB_MIN}",
        directory.display()
    );
    Ok(())
}

fn programs(service: &Service<'_>) -> Result<()> {
    if service.machine.has_systemd() {
        systemctl(&["cat", &service.unit()])
            .ok()
            .context("the systemd units are missing: install the package")?;
    }
    ensure!(
        service.role != Role::Manager || cfg!(feature = "kubernetes"),
        "this binary was built without Kubernetes"
    );
    if service.role == Role::Agent && service.machine.kubernetes {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let directories = Vec::from_iter(std::env::split_paths(&path).chain(["/usr/sbin".into()]));
        let missing = Vec::from_iter(
            NODE_PROGRAMS
                .into_iter()
                .filter(|name| !directories.iter().any(|it| it.join(name).exists())),
        );
        ensure!(
            missing.is_empty(),
            "a Kubernetes node needs the programs {} (a master's machine can do without an agent: --agent=false)",
            missing.join(", ")
        );
    }
    Ok(())
}

fn existing(path: &Path) -> &Path {
    path.ancestors().find(|it| it.exists()).unwrap_or(path)
}

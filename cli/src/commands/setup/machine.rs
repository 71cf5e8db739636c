//! The machine that is being installed: its directories, its address and its services.

use std::fs::{self, File, Permissions};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use enrollment::Role;
use nix::net::if_::InterfaceFlags;

use super::service::Service;
use crate::duration::MesosDuration;
use crate::identity::IdentityDir;

/// Interfaces of containers and virtual machines.
const LOCAL_INTERFACES: [&str; 7] = ["docker", "br-", "cni", "flannel", "veth", "virbr", "podman"];

#[derive(Debug, clap::Args)]
pub(super) struct Machine {
    /// IPv4 address at which the other machines reach this one [default: detected]
    #[arg(long = "ip", value_name = "IP")]
    ip: Option<Ipv4Addr>,
    /// Further DNS names and addresses for this master's certificates
    #[arg(long = "hosts", value_name = "HOSTS", value_delimiter = ',')]
    pub(super) hosts: Vec<String>,
    /// Run an agent beside the master [default: true, unless this machine has joined without one]
    #[arg(long = "agent", value_name = "BOOL")]
    agent: Option<bool>,
    /// Prepare for `mesoraft kubernetes create`: a master gets a manager and the ZooKeeper store, an agent can become a node
    #[arg(long = "kubernetes")]
    pub(super) kubernetes: bool,
    /// Keep etc/ and var/ below this directory, and start the services without systemd
    #[arg(long = "root", value_name = "DIR", default_value = "/", value_parser = |text: &str| std::path::absolute(text))]
    root: PathBuf,
    /// How long to wait for the masters and for this machine's services
    #[arg(long = "timeout", value_name = "DURATION", default_value = "15mins")]
    pub(super) timeout: MesosDuration,
}

impl Machine {
    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.root.join(relative)
    }

    pub(super) fn etc(&self, name: &str) -> PathBuf {
        self.path("etc/mesoraft").join(name)
    }

    pub(super) fn is_system(&self) -> bool {
        self.root == Path::new("/")
    }

    pub(super) fn has_systemd(&self) -> bool {
        self.is_system() && Path::new("/run/systemd/system").exists()
    }

    pub(super) fn identity(&self, role: &Role) -> IdentityDir {
        IdentityDir::new(self.etc("identity").join(role.name()))
    }

    pub(super) fn service(&self, role: Role) -> Result<Service<'_>> {
        Service::read(self, role)
    }

    /// Those for a token of this role, in the order of starting. A repeated join keeps what the machine has.
    pub(super) fn services(&self, token: &Role) -> Result<Vec<Service<'_>>> {
        let is_master = *token == Role::Master;
        let adds_agent = self
            .agent
            .unwrap_or_else(|| !self.identity(&Role::Operator).has_identity());
        let wanted = [
            (Role::Master, is_master),
            (Role::Agent, adds_agent || !is_master),
            (Role::Manager, is_master && self.kubernetes),
        ];
        let roles = wanted
            .into_iter()
            .filter(|(role, is_wanted)| *is_wanted || self.identity(role).has_identity());
        roles.map(|(role, _)| self.service(role)).collect()
    }

    /// The first change. The result keeps a second `init` or `join` out.
    pub(super) fn lock(&self) -> Result<File> {
        let directory = self.etc("identity");
        create_public(&directory)?;
        let lock = File::open(directory)?;
        lock.try_lock()
            .ok()
            .context("another `mesoraft init` or `mesoraft join` is running on this machine")?;
        Ok(lock)
    }

    /// From the services' identities and settings, `--ip`, the route to one of `masters`, or the interfaces.
    pub(super) fn address(&self, services: &[Service<'_>], masters: &[String]) -> Result<Ipv4Addr> {
        let mut chosen = self.ip;
        for service in services {
            let advertised = service
                .settings
                .parsed("advertise_ip")?
                .or(service.settings.parsed("ip")?);
            let enrolled = service.identity.bundle()?.and_then(|it| it.identity.address);
            for known in enrolled
                .into_iter()
                .chain(advertised.filter(|it: &Ipv4Addr| !it.is_unspecified()))
            {
                let chosen = *chosen.get_or_insert(known);
                ensure!(
                    chosen == known,
                    "this machine's {} has the address {known}, not {chosen}",
                    service.role.name()
                );
            }
        }
        let address = chosen
            .or_else(|| masters.iter().find_map(|it| source_towards(it)))
            .map_or_else(choose_interface, Ok)?;
        ensure!(
            !address.is_unspecified(),
            "--ip must be an address that the other machines can reach"
        );
        Ok(address)
    }
}

/// The services' users have to pass through it, whatever the umask.
pub(super) fn create_public(directory: &Path) -> Result<()> {
    for missing in Vec::from_iter(directory.ancestors().take_while(|it| !it.exists()))
        .into_iter()
        .rev()
    {
        let created =
            fs::create_dir_all(missing).and_then(|()| fs::set_permissions(missing, Permissions::from_mode(0o755)));
        created.with_context(|| format!("cannot create {}", missing.display()))?;
    }
    Ok(())
}

/// Asks the routing table; no packet is sent.
fn source_towards(master: &str) -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(master).ok()?;
    match socket.local_addr().ok()?.ip() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

fn choose_interface() -> Result<Ipv4Addr> {
    let interfaces = nix::ifaddrs::getifaddrs().context("cannot list the network interfaces")?;
    let usable = interfaces.filter(|it| {
        it.flags.contains(InterfaceFlags::IFF_UP)
            && !LOCAL_INTERFACES.iter().any(|name| it.interface_name.starts_with(name))
    });
    let addresses = usable.filter_map(|it| Some(it.address?.as_sockaddr_in()?.ip()));
    let addresses = Vec::from_iter(addresses.filter(|it| !it.is_loopback() && !it.is_link_local()));
    if let [only] = addresses[..] {
        return Ok(only);
    }
    let answer = crate::question::read_line(&format!(
        "This machine has the addresses {addresses:?}. At which do the others reach it?"
    ));
    answer
        .and_then(|it| it.trim().parse().ok())
        .with_context(|| format!("this machine has the addresses {addresses:?}; choose one with --ip"))
}

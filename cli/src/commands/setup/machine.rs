//! The machine that is being installed: its directories, its address and its services.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use enrollment::{Authority, Role, Trust};
use nix::net::if_::InterfaceFlags;

use super::plan::Flags;
use super::service::Service;
use crate::duration::MesosDuration;
use crate::identity::IdentityDir;

/// Interfaces of containers and virtual machines.
const LOCAL_INTERFACES: [&str; 7] = ["docker", "br-", "cni", "flannel", "veth", "virbr", "podman"];

#[derive(Debug, clap::Args)]
pub(super) struct Machine {
    /// IPv4 address at which the other machines reach this one [default: detected]
    #[arg(long = "ip", value_name = "IP")]
    pub(super) ip: Option<Ipv4Addr>,
    /// Further DNS names and addresses for this master's certificates
    #[arg(long = "hosts", value_name = "HOSTS", value_delimiter = ',')]
    pub(super) hosts: Vec<String>,
    /// Run an agent beside the master [default: true, unless it is a relay or has joined without one]
    #[arg(long = "agent", value_name = "BOOL")]
    pub(super) agent: Option<bool>,
    /// Prepare for `mesoraft kubernetes create`: a master gets a manager and the ZooKeeper store, an agent can become a node
    #[arg(long = "kubernetes")]
    pub(super) kubernetes: bool,
    /// `init --restore` of a cluster that has data in the ZooKeeper store.
    #[arg(skip)]
    pub(super) store: bool,
    /// `join --spare`.
    #[arg(skip)]
    pub(super) spare: bool,
    /// `join --relay`.
    #[arg(skip)]
    pub(super) relay: bool,
    /// Keep etc/ and var/ below this directory, and start the services without systemd
    #[arg(long = "root", value_name = "DIR", default_value = "/", value_parser = |text: &str| std::path::absolute(text))]
    root: PathBuf,
    /// How long to wait for the masters and for this machine's services
    #[arg(long = "timeout", value_name = "DURATION", default_value = "15mins")]
    pub(super) timeout: MesosDuration,
}

impl Machine {
    /// For a command that installs nothing.
    pub(super) fn at(root: PathBuf) -> Machine {
        Machine {
            ip: None,
            hosts: Vec::new(),
            agent: None,
            kubernetes: false,
            store: false,
            spare: false,
            relay: false,
            root,
            timeout: MesosDuration(std::time::Duration::ZERO),
        }
    }

    pub(super) fn flags(&self, token: Option<Role>) -> Flags {
        Flags {
            token,
            init: None,
            agent: self.agent,
            kubernetes: self.kubernetes,
            spare: self.spare,
            relay: self.relay,
            has_hosts: !self.hosts.is_empty(),
        }
    }

    /// Whether its master gets the ZooKeeper store, with TLS only.
    pub(super) fn adds_store(&self) -> bool {
        self.kubernetes || self.store
    }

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

    /// The master's, or else the agent's.
    pub(super) fn any_identity(&self) -> Option<IdentityDir> {
        let mut directories = [Role::Master, Role::Agent].into_iter().map(|it| self.identity(&it));
        directories.find(IdentityDir::has_identity)
    }

    /// As its identity lists them.
    pub(super) fn known_masters(&self) -> Result<Vec<String>> {
        let bundle = self.any_identity().map(|it| it.require_bundle()).transpose()?;
        Ok(bundle.map(|it| it.masters).unwrap_or_default())
    }

    /// Where its master is, or is about to move to. That may be the only one.
    pub(super) fn own_master(&self) -> Result<Option<String>> {
        let master = self.service(Role::Master)?;
        let (address, port) = (self.ip.or(master.advertised_ip()?), master.advertised_port()?);
        Ok(address
            .filter(|_| master.is_configured())
            .map(|it| format!("{it}:{port}")))
    }

    /// That of its master's identity or data; empty if it has neither.
    pub(super) fn own_cluster(&self) -> Result<Trust> {
        let master = self.service(Role::Master)?;
        let owner = master.owner_of_data()?;
        let bundle = master.identity.bundle()?.or(owner.map(|it| it.bundle));
        Ok(bundle
            .and_then(|it| it.authority)
            .map(|it| cluster_of(&it))
            .unwrap_or_default())
    }

    /// The first change. The result keeps a second command out.
    pub(super) fn lock(&self) -> Result<File> {
        let directory = self.etc("identity");
        create_public(&directory)?;
        let lock = File::open(directory)?;
        lock.try_lock()
            .ok()
            .context("another `mesoraft init`, `join` or `leave` is running on this machine")?;
        Ok(lock)
    }

    /// From `--ip`, the services' settings and identities, the route to one of `masters`, or the interfaces.
    pub(super) fn address(&self, masters: &[String]) -> Result<Ipv4Addr> {
        if let Some(address) = self.ip {
            ensure!(
                !address.is_unspecified(),
                "--ip must be an address that the other machines can reach"
            );
            return Ok(address);
        }
        // An address that the operator has edited wins over the others.
        let (mut edited, mut kept) = (BTreeSet::new(), BTreeSet::new());
        for role in [Role::Master, Role::Agent, Role::Manager] {
            let service = self.service(role)?;
            let enrolled = service.identity.bundle()?.and_then(|it| it.identity.address);
            match service.advertised_ip()? {
                Some(lost) if enrolled.is_some() && !service.can_listen()? => {
                    // An address may come up late, and a master's is known to many.
                    ensure!(
                        !self.identity(&Role::Master).has_identity(),
                        "{lost} is not an address of this machine now; if it has a new one, name that with --ip"
                    );
                }
                Some(address) if Some(address) != enrolled => drop(edited.insert(address)),
                _ => kept.extend(enrolled),
            }
        }
        match Vec::from_iter(if edited.is_empty() { kept } else { edited })[..] {
            [] => detect_address(masters),
            [address] => Ok(address),
            ref several => bail!("this machine's services have the addresses {several:?}; choose one with --ip"),
        }
    }
}

pub(super) fn cluster_of(authority: &Authority) -> Trust {
    let mut trust = Trust::default();
    trust.cluster_uid.clone_from(&authority.cluster_uid);
    trust.roots = authority.roots.iter().map(|it| it.api.clone()).collect();
    trust
}

/// From the route to one of `masters`, or the interfaces.
pub(super) fn detect_address(masters: &[String]) -> Result<Ipv4Addr> {
    masters
        .iter()
        .find_map(|it| crate::ports::source_towards(it))
        .map_or_else(choose_interface, Ok)
}

pub(super) fn is_local(address: Ipv4Addr) -> bool {
    !TcpListener::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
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

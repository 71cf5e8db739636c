//! `--insecure`: a port without authentication serves only its owner, or keeps its service from starting.

mod local_networks;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use nix::unistd::User;
use seams::{Gate, GatedNetwork};

use crate::flags::Declaration;

/// A setting with which a restart cannot succeed either.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refusal(pub(crate) String);

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Authentication")]
pub(crate) struct ExposureFlags {
    /// Serve everybody on the ports that lack authentication. Otherwise those need a loopback address, and serve only
    /// root and this process's user
    #[arg(long, switch = false)]
    pub(crate) insecure: bool,

    /// Further users that the ports without authentication serve, and that can then do everything. The packaged units name
    /// each other's
    #[arg(long, setting = "USERS", value_delimiter = ',')]
    local_users: Vec<String>,

    /// Internal: exit at once, with an error if the service needs --insecure
    #[arg(long = "check_exposure", hide = true)]
    pub(crate) is_check: bool,

    /// Internal: a directory of links to the other network namespaces of `mesoraft local`, which count as this host
    #[arg(long = "local_networks", value_name = "DIR", hide = true)]
    local_networks: Option<PathBuf>,
}

/// The ports of a service that lack authentication.
#[derive(Debug, Default)]
pub(crate) struct OpenPorts {
    ports: Vec<u16>,
    /// For each, the rest of a sentence that begins with the service.
    lacks: Vec<String>,
    /// See [`Gate::host_names`].
    pub(crate) host_names: Vec<String>,
    /// See [`Gate::passes_strangers`].
    pub(crate) passes_strangers: bool,
}

impl OpenPorts {
    pub(crate) fn add(&mut self, ports: impl IntoIterator<Item = u16>, lack: impl Into<String>) {
        self.ports.extend(ports);
        self.lacks.push(lack.into());
    }

    /// Adds a port at which the service itself turns strangers away from the requests that lack authentication.
    pub(crate) fn watch(&mut self, port: u16) {
        self.ports.push(port);
    }

    /// Adds them if one of the `flags` is not set.
    pub(crate) fn require<'a>(
        &mut self,
        ports: impl IntoIterator<Item = u16>,
        flags: impl IntoIterator<Item = (&'a str, bool)>,
    ) {
        let unset = Vec::from_iter(flags.into_iter().filter(|it| !it.1).map(|it| format!("--{}", it.0)));
        if !unset.is_empty() {
            self.add(ports, format!("lacks {}", unset.join(", ")));
        }
    }
}

impl ExposureFlags {
    /// Errors: other hosts would reach an open port of the `service` that listens at `ip`.
    pub(crate) fn check(&self, service: &str, ip: Ipv4Addr, open: &OpenPorts) -> Result<(), Refusal> {
        if self.insecure || ip.is_loopback() || self.local_networks.is_some() || open.lacks.is_empty() {
            return Ok(());
        }
        Err(Refusal(format!(
            "other hosts could use this {service} at {ip} without authentication, because it {}. Set up a secured cluster \
             with `mesoraft init`, or secure this one as docs/security.md says. To serve everybody, add --insecure \
             (MESOS_INSECURE=true)",
            open.lacks.join("; it ")
        )))
    }

    /// The network on which the open ports serve only their owner.
    pub(crate) fn network(&self, mut open: OpenPorts) -> GatedNetwork {
        if self.insecure {
            return GatedNetwork::default();
        }
        let mut gate = Gate::default();
        gate.is_partial = open.lacks.is_empty();
        if !gate.is_partial {
            gate.users = self.local_users.iter().filter_map(|it| user_id(it)).collect();
        }
        open.host_names.extend(dns_lookup::get_hostname());
        (gate.host_names, gate.passes_strangers) = (open.host_names, open.passes_strangers);
        if let Some(directory) = self.local_networks.clone() {
            gate.find_user = Box::new(move |client, server| local_networks::find_user(&directory, client, server));
        }
        let gate = Arc::new(gate);
        GatedNetwork {
            gates: BTreeMap::from_iter(open.ports.into_iter().map(|it| (it, gate.clone()))),
            closes_first: None,
        }
    }
}

fn user_id(name: &str) -> Option<u32> {
    let user = User::from_name(name).and_then(|it| it.ok_or(nix::Error::ENOENT));
    let warn = |error: &_| tracing::warn!(name, %error, "cannot find a user of --local_users, so it is not served");
    Some(user.inspect_err(warn).ok()?.uid.as_raw())
}

//! A network namespace, attached to CNI networks. The first member of a task group creates it, the last removes it.

mod cni;
mod config;
mod masquerade;
pub(super) mod resolver;

use std::borrow::Cow;
use std::fs::File;
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns};

use self::cni::Chain;
use super::lease::{self, Lease};
use super::{cannot, namespace, read_record, write_record};
use crate::disk::if_present;
use crate::spec::ProcessSpec;
use crate::spec::container::{Attached, NetworkSpec};
use crate::store::atomic;

/// The network of Docker's mode BRIDGE.
pub(super) const BRIDGE: &str = "bridge";
/// These hold the address of the container instead of the agent's.
pub(super) const ADDRESS_VARIABLES: [&str; 2] = ["MESOS_CONTAINER_IP", "LIBPROCESS_IP"];
/// The directory of these leases.
pub(super) const LEASES: &str = "networks";

const ATTEMPTS: u32 = 4;

const NAMESPACE: &str = "namespace";
/// The plugin calls, recorded before they are made: the operator may change the configuration meanwhile.
const CHAINS: &str = "chains.json";
/// Their results, recorded once all have succeeded.
const RESULTS: &str = "results.json";

/// Membership of a network namespace. The calling thread is inside until it drops this value, and so are the threads
/// and processes that it starts, such as health checks.
#[derive(Debug)]
pub(crate) struct Network {
    lease: Lease,
    host: File,
    pub(crate) attached: Vec<Attached>,
}

impl Network {
    /// Joins the network of a process, if it has one, and adds the address to its environment.
    pub(crate) fn for_process(spec: &ProcessSpec) -> Result<(Cow<'_, ProcessSpec>, Option<Network>), String> {
        let network = spec.network.as_ref().map(Network::join).transpose()?;
        let mut spec = Cow::Borrowed(spec);
        if let Some(ip) = network
            .iter()
            .flat_map(|network| &network.attached)
            .find_map(|it| it.ips.first())
        {
            let names = ADDRESS_VARIABLES.map(|name| (name.to_owned(), ip.to_string()));
            spec.to_mut().environment.splice(..0, names);
        }
        Ok((spec, network))
    }

    fn join(spec: &NetworkSpec) -> Result<Network, String> {
        let host = Path::new("/proc/thread-self/ns/net");
        let mut network = Network {
            host: File::open(host).map_err(cannot("open", host))?,
            lease: Lease::acquire(spec.state.join(LEASES).join(&spec.id))?,
            attached: Vec::new(),
        };
        let _setup = lease::lock(&network.lease.path("setup"))?;
        let results = match read_record(&network.lease.path(RESULTS))? {
            Some(results) if namespace::exists(&path(spec)) => results,
            _ => create_with_retries(spec, &network.lease)?,
        };
        let pairs = spec.attachments.iter().zip(&results);
        network.attached = pairs
            .map(|(attachment, result)| cni::attached(attachment, result))
            .collect();
        enter(spec)?;
        Ok(network)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let left = setns(&self.host, CloneFlags::CLONE_NEWNET).map_err(|error| error.to_string());
        if let Err(error) = left.and_then(|()| self.lease.release(remove)) {
            complain!("cannot remove the network; the agent will retry: {error}");
        }
    }
}

pub(super) fn path(spec: &NetworkSpec) -> PathBuf {
    spec.state.join(LEASES).join(&spec.id).join(NAMESPACE)
}

/// Moves the calling thread into the namespace.
pub(crate) fn enter(spec: &NetworkSpec) -> Result<(), String> {
    let path = path(spec);
    let file = File::open(&path).map_err(cannot("open", &path))?;
    setns(file, CloneFlags::CLONE_NEWNET).map_err(cannot("enter", &path))
}

/// Plugins race to create their shared iptables chains when the first containers of a host start together.
fn create_with_retries(spec: &NetworkSpec, lease: &Lease) -> Result<Vec<serde_json::Value>, String> {
    // Another member may have crashed halfway.
    remove(lease)?;
    for _ in 1..ATTEMPTS {
        match create(spec, lease) {
            Err(error) if remove(lease).is_ok() => complain!("retrying: {error}"),
            outcome => return outcome,
        }
    }
    create(spec, lease)
}

fn create(spec: &NetworkSpec, lease: &Lease) -> Result<Vec<serde_json::Value>, String> {
    let chain = |(index, attachment)| Chain::new(spec, format!("eth{index}"), config::plugins(spec, attachment)?);
    let chains = spec
        .attachments
        .iter()
        .enumerate()
        .map(chain)
        .collect::<Result<Vec<_>, String>>()?;
    namespace::create(CloneFlags::CLONE_NEWNET, "net", &lease.path(NAMESPACE))?;
    Chain::new(spec, "lo".into(), config::loopback())?.add(lease)?;
    // Durable, because an address may stay reserved across a reboot.
    let record = lease.path(CHAINS);
    let text = serde_json::to_vec(&chains).map_err(cannot("encode", &record))?;
    let mut parents = lease.directory.ancestors().skip(1).take(3);
    atomic::write(&record, &text)
        .and_then(|()| parents.try_for_each(atomic::sync_directory))
        .map_err(cannot("write", &record))?;
    let results = chains.iter().map(|chain| chain.add(lease)).collect::<Result<_, _>>()?;
    write_record(&lease.path(RESULTS), &results)?;
    Ok(results)
}

pub(super) fn remove(lease: &Lease) -> Result<(), String> {
    let delete = |name| if_present(std::fs::remove_file(lease.path(name))).map_err(cannot("clear", &lease.directory));
    delete(RESULTS)?;
    let chains: Vec<Chain> = read_record(&lease.path(CHAINS))?.unwrap_or_default();
    let outcomes: Vec<_> = chains.iter().rev().map(|chain| chain.delete(lease)).collect();
    outcomes.into_iter().collect::<Result<(), _>>()?;
    delete(CHAINS)?;
    namespace::unmount(&lease.path(NAMESPACE))
}

//! Creates, starts, stops and removes a container.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};

use super::containerd::messages::{
    self, Any, CreateTask, CreatedTask, Kill, Mounts, OneContainer, ProcessId, Runtime, Snapshot,
};
use super::containerd::shim::{self, Shim};
use super::containerd::{CONTAINERS, Client, Error, SNAPSHOTS, TASKS, unless_not_found};
use super::images::Image;
use super::lease::Lease;
use super::network::resolver;
use super::oci::{self, Configuration, Mount};
use super::process::{Process, log_failure, parse_signal};
use super::streams::Streams;
use super::users::{Accounts, User};
use super::volumes::Volumes;
use super::{cannot, entries, gpus, ipc, namespace, read_or_empty, read_record, write_record};
use crate::cgroup::Cgroup;
use crate::disk::if_present;
use crate::spec::container::{Attached, ContainerSpec, Ipc};
use crate::spec::{CgroupSpec, ProcessSpec};
use crate::user::Identity;

/// The directory of the leases of containers, each named by its id.
pub(super) const LEASES: &str = "containers";
/// The label that names the agent's state directory. Agents and kubelets may share a containerd.
pub(super) const OWNER_LABEL: &str = "mesoraft/agent";
/// The configuration of the first process, from which further ones inherit.
pub(super) const PROCESS: &str = "process.json";
const CGROUP: &str = "cgroup.json";
const STAGING: &str = "staging";

/// After this the task's end is reported, and the sweeper takes over.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
const EXIT_POLL: Duration = Duration::from_millis(20);

/// A container from before its creation. End with [`Container::destroy`].
pub(crate) struct Container<'a> {
    spec: &'a ProcessSpec,
    own: &'a ContainerSpec,
    pub(crate) cgroup: Cgroup<'a>,
    client: Client,
    lease: Lease,
    group_ipc: Option<Lease>,
    stop_signal: i32,
}

/// What the supervisor has prepared.
pub(crate) struct Inputs<'a> {
    pub(crate) image: Image,
    /// The task's user on the host, unless that is the agent's.
    pub(crate) host_user: Option<Identity>,
    pub(crate) secrets: Vec<Vec<u8>>,
    pub(crate) networks: &'a [Attached],
    /// For its anonymous volumes.
    pub(crate) layer: PathBuf,
}

impl<'a> Container<'a> {
    pub(crate) fn new(spec: &'a ProcessSpec, own: &'a ContainerSpec) -> Result<Self, String> {
        let cgroup = spec
            .cgroup
            .as_ref()
            .ok_or("containers need cgroups, which this agent cannot use; its log says why")?;
        Ok(Container {
            spec,
            own,
            cgroup: Cgroup(cgroup),
            client: Client::new(&own.socket).retrying(),
            lease: Lease::acquire(own.state.join(LEASES).join(&own.id))?,
            group_ipc: None,
            stop_signal: Signal::SIGTERM as i32,
        })
    }

    /// Creates the container and its first process, which waits for [`Container::start`].
    pub(crate) fn create(&mut self, inputs: Inputs<'_>, streams: &mut Streams) -> Result<Process, String> {
        let (own, image) = (self.own, &inputs.image);
        let of_image = || {
            image
                .config
                .stop_signal
                .as_deref()
                .map_or(Ok(self.stop_signal), parse_signal)
        };
        self.stop_signal = own.stop_signal.map_or_else(of_image, Ok)?;
        write_record(&self.lease.path(CGROUP), self.cgroup.0)?;
        Cgroup::create(self.cgroup.0).map_err(|error| format!("cannot set limits: {error}"))?;
        if let Ipc::Group(group) = &own.confinement.ipc {
            self.group_ipc = Some(ipc::join(own.state.join(ipc::LEASES).join(group), Some(own.shm_bytes))?);
        }
        // The record comes first, because it is what keeps containerd from collecting the snapshot. Its configuration
        // has to follow the snapshot, which has the users.
        self.store("Create", image, &json!({}))?;
        let snapshot = Snapshot {
            snapshotter: image.snapshotter.clone(),
            key: own.id.clone(),
            parent: image.chain_id.clone(),
        };
        let Mounts { mounts } = self
            .client
            .call(SNAPSHOTS, "Prepare", snapshot)
            .map_err(|error| format!("cannot create the root file system: {error}"))?;
        let mut configuration = self.configure(&inputs, &mounts)?;
        streams.describe(&mut configuration["process"]);
        write_record(&self.lease.path(PROCESS), &configuration["process"])?;
        self.store("Update", image, &configuration)?;
        let [stdin, stdout, stderr] = streams.paths();
        let request = CreateTask {
            container_id: own.id.clone(),
            rootfs: mounts,
            stdin,
            stdout,
            stderr,
            terminal: streams.is_terminal(),
        };
        let CreatedTask { pid } = self.client.call(TASKS, "Create", request)?;
        namespace::unmount(&self.lease.path(STAGING))?;
        let id = ProcessId {
            container_id: own.id.clone(),
            exec_id: String::new(),
        };
        let process = Process::new(Client::new(&own.socket), id, pid, Shim::of(pid.cast_signed()))?;
        streams.connect(&process);
        Ok(process)
    }

    fn store(&self, method: &str, image: &Image, configuration: &Value) -> Result<(), String> {
        let mut labels = self.own.labels.clone();
        labels.insert(OWNER_LABEL.into(), self.own.state.display().to_string());
        let container = messages::Container {
            id: self.own.id.clone(),
            labels,
            // By id, because a later pull may move the tag.
            image: image.id.clone(),
            runtime: Runtime {
                name: "io.containerd.runc.v2".into(),
            },
            spec: Any::oci("Spec", configuration),
            snapshotter: image.snapshotter.clone(),
            snapshot_key: self.own.id.clone(),
        };
        self.client
            .call(CONTAINERS, method, OneContainer { container })
            .map_err(|error| format!("cannot create the container: {error}"))
    }

    fn configure(&self, inputs: &Inputs<'_>, snapshot: &[messages::Mount]) -> Result<Value, String> {
        let (spec, container, staging) = (self.spec, self.own, self.lease.path(STAGING));
        let user = self.user(inputs, snapshot)?;
        let hostname = match (&container.hostname, &spec.network) {
            (Some(name), _) => name.clone(),
            (None, Some(network)) if !container.confinement.has_host_uts => network.id.clone(),
            _ => read_or_empty(Path::new("/proc/sys/kernel/hostname"))?.trim().to_owned(),
        };
        let mut volumes = Vec::new();
        for (name, content) in resolver::files(container, &hostname, spec.network.as_ref(), inputs.networks)? {
            let path = self.lease.path(name);
            fs::write(&path, content).map_err(cannot("write", &path))?;
            volumes.push(Mount::bind(
                &path,
                Path::new("/etc").join(name),
                container.confinement.is_read_only,
            ));
        }
        let owner = Identity {
            uid: user.uid,
            gid: user.gid,
        };
        volumes.extend(
            Volumes {
                spec,
                container,
                owner,
                staging: &staging,
                snapshot: (snapshot, &self.lease.directory),
                layer: &inputs.layer,
            }
            .prepare(&inputs.image.config, &inputs.secrets)?,
        );
        let gpus = container
            .gpus
            .as_ref()
            .map(|wanted| gpus::claim(wanted, &container.state, &self.lease));
        let configuration = Configuration {
            spec,
            container,
            cgroup: self.cgroup.0,
            image: &inputs.image.config,
            user,
            hostname,
            volumes,
            gpus: gpus.transpose()?.unwrap_or_default(),
            group_ipc: self.group_ipc.as_ref(),
            available_capabilities: self.client.capabilities()?,
        };
        configuration.build()
    }

    fn user(&self, inputs: &Inputs<'_>, snapshot: &[messages::Mount]) -> Result<User, String> {
        if self.own.runs_as_host_user {
            let (uid, gid) = inputs.host_user.map_or((0, 0), |user| (user.uid, user.gid));
            return Ok(User {
                uid,
                gid,
                additional_gids: vec![gid],
            });
        }
        let name = self.own.user.as_ref().unwrap_or(&inputs.image.config.user);
        let accounts = match name.is_empty() && self.own.groups.is_empty() {
            true => Accounts::default(),
            false => Accounts::of_snapshot(snapshot, &self.lease.directory)?,
        };
        accounts.resolve(name, &self.own.groups)
    }

    pub(crate) fn start(&self, process: &Process) -> Result<(), String> {
        Ok(self.client.call(TASKS, "Start", process.id.clone())?)
    }

    /// Begins the grace period. Docker signals the first process, the Mesos containerizer all of them.
    pub(crate) fn terminate(&self, first: &Process) {
        if self.own.is_docker {
            return first.signal_number(self.stop_signal);
        }
        // The kernel discards a signal for which process 1 has no handler. Such a process is stopped instead, and killed
        // once the others have used their grace period.
        if !first.handles(Signal::SIGTERM) {
            first.signal(Signal::SIGSTOP);
            let (first, cgroup) = (first.clone(), self.cgroup.0.clone());
            std::thread::spawn(move || {
                while Cgroup(&cgroup).processes().is_ok_and(|all| all.len() > 1) {
                    std::thread::sleep(EXIT_POLL);
                }
                first.signal(Signal::SIGKILL);
            });
        }
        match self.cgroup.processes() {
            Ok(all) => all
                .into_iter()
                .for_each(|pid| log_failure(Signal::SIGTERM, kill(pid, Signal::SIGTERM))),
            Err(error) => complain!("cannot list the processes of the container: {error}"),
        }
    }

    /// Errors: something remains, which the agent's sweeper will remove.
    pub(crate) fn destroy(self) -> Result<(), String> {
        self.lease
            .release(|lease| remove(Some(&Client::new(&self.own.socket)), lease))?;
        self.group_ipc
            .map(|group| group.release(ipc::remove))
            .transpose()
            .map(drop)
    }
}

/// Removes whatever exists of a container. Its processes end even if containerd is down.
pub(super) fn remove(client: Option<&Client>, lease: &Lease) -> Result<(), String> {
    let cgroup: Option<CgroupSpec> = read_record(&lease.path(CGROUP))?;
    if let Some(cgroup) = &cgroup {
        Cgroup(cgroup).kill().map_err(cannot("kill", &cgroup.path))?;
    }
    namespace::unmount(&lease.path(STAGING))?;
    for name in [gpus::CLAIM, PROCESS] {
        if_present(fs::remove_file(lease.path(name))).map_err(cannot("clear", &lease.directory))?;
    }
    let client = client
        .ok_or("the agent was started without --containerd")?
        .with_timeout(REMOVAL_TIMEOUT);
    match delete_task(&client, lease.id()) {
        Err(Error::NotFound(_)) => {
            shim::kill_orphans(&lease.id()).map_err(cannot("kill the shim of", &lease.directory))?
        }
        deleted => deleted?,
    }
    unless_not_found(delete_record(&client, lease.id()))?;
    cgroup.as_ref().map_or(Ok(()), remove_cgroup)
}

fn delete_record(client: &Client, id: String) -> Result<(), Error> {
    let OneContainer { container } = client.call(CONTAINERS, "Get", id.clone())?;
    // containerd would collect it, but overlooks a deletion that happens during a collection.
    let snapshot = Snapshot {
        snapshotter: container.snapshotter,
        key: container.snapshot_key,
        ..Snapshot::default()
    };
    unless_not_found(client.call(SNAPSHOTS, "Remove", snapshot))?;
    client.call(CONTAINERS, "Delete", id)
}

fn delete_task(client: &Client, id: String) -> Result<(), Error> {
    match client.call(TASKS, "Delete", id.clone()) {
        // It still runs, or the shim has not noticed its exit yet.
        Err(Error::Failed(_)) => {
            let request = Kill {
                container_id: id.clone(),
                signal: Signal::SIGKILL as u32,
                all: true,
            };
            unless_not_found(client.call(TASKS, "Kill", request))?;
            client.call::<()>(TASKS, "Wait", id.clone())?;
            client.call(TASKS, "Delete", id)
        }
        result => result,
    }
}

/// With cgroups v1, runc also uses hierarchies that the agent does not, and leaves the cgroup of a task group there.
fn remove_cgroup(cgroup: &CgroupSpec) -> Result<(), String> {
    Cgroup(cgroup).remove().map_err(cannot("remove", &cgroup.path))?;
    let (mount, relative) = oci::split_cgroup(&cgroup.path)?;
    let Some(hierarchies) = mount.parent().filter(|_| !cgroup.v1_paths.is_empty()) else {
        return Ok(());
    };
    for removed in relative.ancestors().take(2).filter(|path| !mount.join(path).exists()) {
        for hierarchy in entries(hierarchies)?.iter().filter(|path| path.is_dir()) {
            let path = hierarchy.join(removed);
            if_present(fs::remove_dir(&path)).map_err(cannot("remove", &path))?;
        }
    }
    Ok(())
}

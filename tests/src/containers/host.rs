//! A private containerd in new network and mount namespaces.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;

use super::Registry;
use crate::cluster::PATIENCE;
use crate::image::Layer;
use crate::node::Node;
use crate::wait::wait_until;
use crate::{network, processes};

/// The usual socket of containerd. Each [`Host`] has its own `/run`.
pub const SOCKET: &str = "/run/containerd/containerd.sock";
/// Debian's directory of CNI plugins.
pub const CNI_PLUGINS: &str = "/usr/lib/cni";
/// The address of a [`Host`] that containers on a bridge can reach.
pub const IP: &str = "198.18.0.1";

const CONTAINERD_CONFIG: &str = r#"version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
cni = {conf_dir = "/run/containerd-cni"}
registry = {config_path = "/run/registries"}
"#;

/// The namespaces of one test, with an empty `/run` and `/var/lib` and no route to any other host. Dropping it removes
/// its containers and kills the processes in it.
pub struct Host {
    /// The daemon, which a test may kill and restart.
    pub containerd: Node,
    /// A registry without credentials. It has `busybox:1`, and stands in for Docker Hub.
    pub registry: Registry,
    folder: PathBuf,
    mount_namespace: PathBuf,
    passed: bool,
}

impl Host {
    /// Moves this thread, and the threads and processes that it starts from now on, to a new host. Needs root.
    pub fn enter() -> Result<Host> {
        let folder = tempfile::Builder::new().prefix("mesoraft-host-").tempdir()?.keep();
        network::enter_own(&format!("{IP}/32"))?;
        enter_mount_namespace(&folder)?;
        fs::write("/run/containerd.toml", CONTAINERD_CONFIG)?;
        let arguments = vec!["--config=/run/containerd.toml".to_owned()];
        let mut host = Host {
            containerd: Node::new("containerd", "containerd", arguments, folder.join("containerd.log")),
            registry: Registry::open(&folder)?,
            mount_namespace: fs::read_link("/proc/thread-self/ns/mnt")?,
            folder,
            passed: false,
        };
        host.registry.serve_as("docker.io")?;
        host.start_containerd()?;
        Layer::of_busybox()?.push(host.registry.port, "busybox:1", &[], &["sh"])?;
        Ok(host)
    }

    /// The directory with the logs and data of this host.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The full name of the image `busybox:1`.
    pub fn busybox(&self) -> String {
        self.registry.image("busybox:1")
    }

    /// Starts containerd and waits until it responds.
    pub fn start_containerd(&mut self) -> Result<()> {
        self.containerd.start()?;
        wait_until("containerd responds", PATIENCE, || {
            std::os::unix::net::UnixStream::connect(SOCKET)?;
            self.ctr(&["version"]).map(|_| true)
        })
    }

    /// Runs `ctr` and returns its output.
    pub fn ctr(&self, arguments: &[&str]) -> Result<String> {
        ensure!(
            fs::read_link("/proc/thread-self/ns/mnt")? == self.mount_namespace,
            "this thread is not on the test's host"
        );
        let output = Command::new("ctr")
            .args(["--address", SOCKET])
            .args(arguments)
            .output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "ctr {}: {errors}", arguments.join(" "));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The namespace and id of all `containers`, `tasks`, `images` or `leases`.
    pub fn list(&self, kind: &str) -> Result<Vec<(String, String)>> {
        let mut found = Vec::new();
        for namespace in self.ctr(&["namespaces", "list", "--quiet"])?.lines() {
            let ids = self.ctr(&["--namespace", namespace, kind, "list", "--quiet"])?;
            found.extend(ids.lines().map(|id| (namespace.to_owned(), id.to_owned())));
        }
        Ok(found)
    }

    /// Lets the directory be removed. A failed test keeps it.
    pub fn passed(mut self) {
        self.passed = true;
    }

    fn remove_containers(&mut self) -> Result<()> {
        if self.containerd.is_paused() {
            self.containerd.resume()?;
        }
        if !self.containerd.is_running() {
            self.start_containerd()?;
        }
        wait_until("the containers are removed", PATIENCE, || {
            for (namespace, id) in self.list("tasks")? {
                self.ctr(&["--namespace", &namespace, "tasks", "delete", "--force", &id])?;
            }
            Ok(true)
        })
    }

    /// Shims outlive containerd, and are nobody's children.
    fn kill_processes(&self) -> Result<()> {
        let is_here = |pid: &u32| {
            *pid != std::process::id()
                && fs::read_link(format!("/proc/{pid}/ns/mnt")).is_ok_and(|it| it == self.mount_namespace)
        };
        wait_until("the processes of the host have ended", PATIENCE, || {
            let entries = fs::read_dir("/proc")?.flatten();
            let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
            let pids: Vec<u32> = pids.filter(is_here).flat_map(processes::descendants).collect();
            for pid in &pids {
                // It may have ended meanwhile; the next round tells.
                processes::signal(*pid, Signal::SIGKILL).ok();
            }
            Ok(pids.is_empty())
        })
    }

    fn remove_folder(&self) -> Result<()> {
        ensure!(self.passed, "the host's logs are kept in {}", self.folder.display());
        umount2("/var/lib", MntFlags::MNT_DETACH)?;
        fs::remove_dir_all(&self.folder).with_context(|| format!("cannot remove {}", self.folder.display()))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let steps = [self.remove_containers(), self.kill_processes(), self.remove_folder()];
        for error in steps.into_iter().filter_map(Result::err) {
            eprintln!("{error:#}");
        }
    }
}

fn enter_mount_namespace(folder: &Path) -> Result<()> {
    const NONE: Option<&str> = None;
    unshare(CloneFlags::CLONE_NEWNS).context("cannot create a mount namespace")?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
    mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;
    let data = folder.join("lib");
    fs::create_dir(&data)?;
    mount(Some(&data), "/var/lib", NONE, MsFlags::MS_BIND, NONE)?;
    // As under systemd. The peer groups are new, so no mount propagates to the real host.
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SHARED, NONE)?;
    Ok(())
}

//! The additional duties of a node in a managed cluster, whose machine provides only a container runtime.

mod api_access;
mod network;

use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kubernetes_api::NodeRelease;
use tokio::task::spawn_blocking;

pub(super) use self::api_access::ApiAccess;
use super::at;
use super::check::{Findings, examine};
use super::protocol::{NodePrograms, NodeSettings};
use super::services::{Bootstrap, home};
use crate::cluster::limited;

/// Points the settings to the programs that the fetcher has put into the sandbox.
pub(super) fn use_fetched(settings: &mut NodeSettings, sandbox: &Path) {
    let path = |name: &str| sandbox.join(name).display().to_string();
    if settings.managed.is_some() {
        settings.programs.kubelet = path("kubelet");
        settings.programs.kube_proxy = settings.programs.kube_proxy.as_ref().map(|_| path("kube-proxy"));
    }
}

/// Prepares the machine before the kubelet first starts. Clones share their progress.
#[derive(Clone, Default)]
pub(super) struct Installer {
    /// The executor cancels checks, but a blocking step runs on. These make each step run once, and alone.
    verified: Arc<OnceLock<Result<(), String>>>,
    is_installed: Arc<Mutex<bool>>,
}

impl Installer {
    /// Like [`examine`]. Findings without problems for a `bootstrap` mean that the machine is prepared.
    pub(super) async fn run(
        self,
        node: &str,
        release: NodeRelease,
        programs: &NodePrograms,
        bootstrap: Option<&str>,
    ) -> Findings {
        let (Installer { verified, is_installed }, copy) = (self, release.clone());
        // First, because the checks run the programs.
        let check = move || verify(&copy, Path::new("")).map_err(|error| error.to_string());
        if let Err(problem) = blocking(move || verified.get_or_init(check).clone().map_err(io::Error::other)).await {
            return Findings {
                problems: vec![problem],
                ..Findings::default()
            };
        }
        let mut findings = examine(programs, bootstrap, false).await;
        // The checks have found the kubelet's ports free, so no other node uses the machine.
        let Some(bootstrap) = bootstrap.filter(|_| findings.problems.is_empty()).map(str::to_owned) else {
            return findings;
        };
        let directories = findings.cni.clone();
        let keeps_identity = is_identity_usable(node, &bootstrap).await;
        let install = move || {
            let mut is_installed = is_installed.lock().unwrap_or_else(PoisonError::into_inner);
            if *is_installed {
                return Ok(());
            }
            let authority = Bootstrap::parse(&bootstrap).map_err(io::Error::other)?.authority;
            if fs::read(home("ca.crt")).is_ok_and(|former| former != authority) {
                network::remove_overlay();
            }
            // The kubelet creates its serving certificate again, which a power loss may have truncated.
            let stale: &[&str] = if keeps_identity {
                &["pki/kubelet.crt", "pki/kubelet.key", "pki/kubelet-server-current.pem"]
            } else {
                &["kubeconfig", "pki"]
            };
            stale
                .iter()
                .chain(&["bootstrap.kubeconfig"])
                .try_for_each(|name| remove(&home(name)))?;
            network::prepare(&directories, &release)?;
            *is_installed = true;
            Ok(())
        };
        findings.problems.extend(blocking(install).await.err());
        // The runtime's last response may describe the network of the previous node.
        findings.network_problem = Some("the pod network is starting".to_owned());
        findings
    }
}

async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), String> {
    let outcome = spawn_blocking(work).await.unwrap_or_else(|panic| Err(panic.into()));
    outcome.map_err(|error| error.to_string())
}

fn verify(release: &NodeRelease, sandbox: &Path) -> io::Result<()> {
    for (name, expected) in &release.files {
        let path = sandbox.join(name);
        let found = crate::supervision::sha256(&path).map_err(at(&path))?;
        if found != *expected {
            return Err(io::Error::other(format!(
                "the fetched {name} has the SHA-256 checksum {found} instead of {expected}: kill the node's task to \
                 fetch it again"
            )));
        }
    }
    Ok(())
}

/// A request for a new certificate is a write, which admission can block. But the stored one may be another cluster's,
/// truncated by a power loss, or from an authority that a rotation is about to remove.
async fn is_identity_usable(node: &str, bootstrap: &str) -> bool {
    let check = async {
        let authority = String::from_utf8(Bootstrap::parse(bootstrap)?.authority)?;
        if fs::read_to_string(home("ca.crt"))? != authority || authority.matches("BEGIN CERTIFICATE").count() > 1 {
            return Err("the authority has changed, or is being rotated".into());
        }
        let cluster = crate::connect(Some(&home("kubeconfig")), false).await?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(limited(Api::<Node>::all(cluster.client()).get(node)).await?)
    };
    check
        .await
        .inspect_err(|reason| tracing::info!(%reason, "the kubelet will request a new certificate"))
        .is_ok()
}

/// Removes a file, a link or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path).map_err(at(path)),
        _ => fs::remove_file(path).map_err(at(path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_was_altered_in_transit_is_rejected() {
        let sandbox = tempfile::tempdir().unwrap();
        let checksum = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let release = NodeRelease {
            version: kubernetes_api::Version::DEFAULT,
            base_url: String::new(),
            files: [("kubelet".to_owned(), checksum.to_owned())].into(),
        };
        let with = |content| {
            fs::write(sandbox.path().join("kubelet"), content).and_then(|()| verify(&release, sandbox.path()))
        };
        with("abc").unwrap();
        assert!(
            with("abd")
                .unwrap_err()
                .to_string()
                .contains("kubelet has the SHA-256 checksum")
        );
    }
}

//! The protections of the installation guide for the cluster of a run: their files, and the flags that name them.

mod certificates;
pub(super) mod identities;
pub(super) mod rotation;
mod secrets;

use std::fs::{self, DirBuilder};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use credentials::Credential;
use seams::Seams;

use self::certificates::{Authority, HARNESS, OPERATOR};
use self::secrets::Secrets;
use super::cluster::Cluster;
use super::config::AddTls;
use super::config::Config;
use super::network::Host;

const PACKAGED_ACLS: &str = include_str!("../../../../tools/packaging/etc/acls.json");
const ACLS: &str = "acls.json";

pub(crate) struct Security {
    directory: PathBuf,
    add_tls: AddTls,
    authority: Authority,
    secrets: Secrets,
}

impl Security {
    /// Creates the files for every host of `cluster`. `faketime` is the library with which faults set clocks, if they do.
    pub(super) async fn create(
        config: &Config,
        cluster: &Cluster,
        add_tls: AddTls,
        faketime: Option<PathBuf>,
    ) -> Result<Security> {
        let directory = config.directory.join("security");
        let created = DirBuilder::new().mode(0o700).create(&directory);
        created.with_context(|| format!("cannot create {}", directory.display()))?;
        replace(&directory.join(ACLS), PACKAGED_ACLS)?;
        Ok(Security {
            authority: Authority::create(&config.program, &directory, cluster, faketime).await?,
            secrets: Secrets::create(&directory)?,
            directory,
            add_tls,
        })
    }

    fn path(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }

    /// The flags of a master or a real agent.
    pub(super) fn flags(&self, host: Host) -> Vec<String> {
        let (certificates, audit_log) = (host.to_string(), format!("{host}.audit.jsonl"));
        let mut files = vec![("tls_dir", &*certificates), ("acls", ACLS), ("audit_log", &audit_log)];
        let mut realms = vec!["http_readwrite", "http_readonly"];
        if host.is_master() {
            files.extend([("credentials", secrets::OF_MASTERS), ("secrets_key", secrets::KEYS)]);
            realms.extend(["agents", "frameworks", "http_frameworks"]);
        } else {
            files.extend([("credential", secrets::AGENT), ("http_credentials", secrets::OF_AGENTS)]);
            realms.push("http_executors");
        }
        let files = files.iter().map(|(flag, file)| format!("--{flag}={}", self.path(file)));
        files
            .chain(realms.iter().map(|realm| format!("--authenticate_{realm}")))
            .collect()
    }

    /// The settings of the operator's commands.
    pub(super) fn environment(&self) -> [(&str, String); 2] {
        [
            ("MESOS_TLS_DIR", self.path(OPERATOR)),
            ("MESOS_CREDENTIAL", self.path(secrets::CLIENT)),
        ]
    }

    /// Adds TLS to a host of this process.
    pub(super) fn secure(&self, seams: Seams) -> Result<Seams> {
        let network = (self.add_tls)(seams.network.clone(), &self.directory.join(HARNESS))?;
        Ok(seams.with_network(network))
    }

    pub(super) fn client_credential(&self) -> Credential {
        self.secrets.client.credential()
    }

    /// Valid until the first rotation.
    pub(super) fn agent_credential(&self) -> Credential {
        self.secrets.first.agent.credential()
    }
}

/// Replaces a private file at once, because a process may be reading it.
fn replace(file: &Path, content: &str) -> Result<()> {
    let beside = file.with_extension("new");
    let opened = fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&beside);
    opened
        .and_then(|mut opened| opened.write_all(content.as_bytes()))
        .and_then(|()| fs::rename(&beside, file))
        .with_context(|| format!("cannot write {}", file.display()))
}

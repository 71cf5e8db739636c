//! Everything that is stored about a cluster. It is encrypted as a whole, in the store and in backups.

use anyhow::{Context, Result, ensure};
use kubernetes_api::{NodeCounts, Phase, Spec, Status, Version};
use serde::{Deserialize, Serialize};

use crate::component::protocol::Snapshot;
use crate::pki::Secrets;
use crate::programs::Release;
use crate::state::State;
use crate::store::keys::Keys;

/// The first byte of an encoded record.
const FORMAT: u8 = 1;

/// Not `Debug`: it holds private keys.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// `kubernetes-NAME-RANDOM`. It labels the reservations, and starts the framework ids.
    pub(crate) uid: String,
    /// The id of the last `create` or `restore`, to recognize a retry.
    pub(crate) request: String,
    pub(crate) spec: Spec,
    pub(crate) secrets: Secrets,
    pub(crate) api_port: u16,
    /// Those of `state.version` and `state.node_version`.
    pub(crate) releases: Vec<Release>,
    /// What a seed starts from.
    pub(crate) snapshot: Option<Snapshot>,
    /// How often each framework has been torn down. The masters never accept such an id again.
    pub(crate) control_plane_teardowns: u32,
    pub(crate) nodes_teardowns: u32,
    pub(crate) state: State,
}

/// The role of the reservations. Pods cannot take those of a subrole, but the quota of their role covers it.
pub(crate) fn control_plane_role(spec: &Spec) -> String {
    match spec.roles.first().map(String::as_str) {
        None | Some("*") => "kubernetes/control-plane".to_owned(),
        Some(role) => format!("{role}/control-plane"),
    }
}

impl Record {
    pub(crate) fn new(request: &str, spec: Spec, secrets: Secrets, release: Release) -> Record {
        Record {
            uid: format!("kubernetes-{}-{:08x}", spec.name, rand::random::<u32>()),
            request: request.to_owned(),
            state: State::new(release.version, crate::now()),
            spec,
            secrets,
            api_port: 0,
            releases: vec![release],
            snapshot: None,
            control_plane_teardowns: 0,
            nodes_teardowns: 0,
        }
    }

    pub(crate) fn encode(&self, keys: &Keys) -> Result<Vec<u8>> {
        Ok([vec![FORMAT], keys.encrypt(&serde_json::to_vec(self)?)?].concat())
    }

    pub(crate) fn decode(bytes: &[u8], keys: &Keys) -> Result<Record> {
        let (format, encrypted) = bytes.split_first().context("it is empty")?;
        ensure!(
            *format == FORMAT,
            "it has format {format}, which this release cannot read"
        );
        Ok(serde_json::from_slice(&keys.decrypt(encrypted)?)?)
    }

    pub(crate) fn release(&self, version: Version) -> Result<&Release> {
        let release = self.releases.iter().find(|release| release.version == version);
        release.with_context(|| format!("the checksums of Kubernetes {version} are not stored"))
    }

    /// The manager chooses the ids, so that no crash can lose them.
    pub(crate) fn control_plane_framework(&self) -> String {
        format!("{}-control-plane-{}", self.uid, self.control_plane_teardowns)
    }

    pub(crate) fn nodes_framework(&self) -> String {
        format!("{}-nodes-{}", self.uid, self.nodes_teardowns)
    }

    pub(crate) fn expires_at(&self) -> u64 {
        self.state.issued_at + self.spec.certificate_seconds
    }

    /// The status without any observations.
    pub(crate) fn status(&self, phase: Phase) -> Status {
        Status {
            name: self.spec.name.clone(),
            phase,
            version: self.state.version,
            roles: self.spec.roles.clone(),
            attributes: self.spec.attributes.clone(),
            api_port: self.api_port,
            control_plane_framework: self.control_plane_framework(),
            nodes_framework: self.nodes_framework(),
            wanted_members: self.spec.members,
            members: Vec::new(),
            nodes: NodeCounts::default(),
            certificates_expire: self.state.oldest_issued_at + self.spec.certificate_seconds,
            waits: Vec::new(),
        }
    }
}

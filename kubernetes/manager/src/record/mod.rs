//! Everything that is stored about a cluster. It is encrypted as a whole, in the store, on the members' volumes and
//! in backups.

mod changes;
mod generations;
pub(crate) mod lockout;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use kubernetes_api::{NodeCounts, Phase, Spec, Status, Version};
use serde::{Deserialize, Serialize};

pub(crate) use self::generations::Verification;
use self::lockout::Lockout;
use crate::component::protocol::{RecordCopy, Snapshot};
use crate::pki::{Keyring, Secrets};
use crate::programs::Release;
use crate::sizing::{QuotaShare, Size};
use crate::state::{Operation, State};
use crate::store::keys::{Key, Keys};

/// The first byte of an encoded record. It keeps an older manager from leading, which would drop keys and settings.
const FORMAT: u8 = 4;
const FORMAT_OF_0_3: u8 = 1;

/// Not `Debug`: it holds private keys.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// `kubernetes-NAME-RANDOM`. It labels the reservations, and starts the framework ids.
    pub(crate) uid: String,
    /// The id of the last request that must not be repeated, to recognize a retry.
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
    /// It stays when the cluster's roles change, because the volumes are reserved for it.
    #[serde(default)]
    pub(crate) control_plane_role: String,
    /// The managers' hosts and `--api_host`, for the API servers' certificates.
    #[serde(default)]
    pub(crate) api_names: BTreeSet<String>,
    /// Those at which no manager runs, and since when.
    #[serde(default)]
    pub(crate) unserved_names: BTreeMap<String, u64>,
    /// They replace `secrets` at the end of the rotation.
    #[serde(default)]
    pub(crate) next_secrets: Option<Secrets>,
    /// The names and keys that decrypt the Secrets of restored backups from before a rotation.
    #[serde(default)]
    pub(crate) restored_keys: Vec<(String, Key)>,
    /// The record is from 0.3.0, and its database has not been compared with the derived quota yet.
    #[serde(default)]
    pub(crate) has_former_quota: bool,
    #[serde(default)]
    pub(crate) quota_share: QuotaShare,
    /// Rotated keys that the data on the volume of a former member may need.
    #[serde(default)]
    pub(crate) retired_keys: Vec<(String, Key)>,
    #[serde(default)]
    pub(crate) lockout: Lockout,
    /// Grows with each change. It is unrelated to the nodes' generation in `state`.
    #[serde(default)]
    pub(crate) generation: u64,
    /// The last generation that a majority of the members has stored.
    #[serde(default)]
    pub(crate) committed: u64,
    /// Identifies the first key of `--secrets_key`, so that its rotation rewrites the members' copies.
    #[serde(default)]
    pub(crate) key_id: String,
    /// When the masters that have stored it began with a snapshot.
    #[serde(default)]
    pub(crate) masters_restored_at: Option<u64>,
    #[serde(default)]
    pub(crate) verification: Option<Verification>,
    /// Only the uid, the name and the role are real.
    #[serde(default)]
    pub(crate) is_placeholder: bool,
    /// The id of the identity that the masters have issued for the nodes' framework, if they issue any.
    #[serde(default)]
    pub(crate) nodes_identity: Option<String>,
    /// No kubelet still has the self-signed serving certificate of release 0.7.0.
    #[serde(default)]
    pub(crate) are_kubelets_certified: bool,
}

/// The role of the reservations. Pods cannot take those of a subrole, but the quota of their role covers it.
pub(crate) fn control_plane_role(spec: &Spec) -> String {
    match spec.roles.first().map(String::as_str) {
        None | Some("*") => "kubernetes/control-plane".to_owned(),
        Some(role) => format!("{role}/control-plane"),
    }
}

/// The cluster's name in a uid. Any principal that may reserve resources can write one into a label.
pub(crate) fn name_of(uid: &str) -> Option<&str> {
    let (name, _) = uid.strip_prefix("kubernetes-")?.rsplit_once('-')?;
    (kubernetes_api::is_label(uid) && kubernetes_api::is_label(name)).then_some(name)
}

impl Record {
    pub(crate) fn new(request: &str, spec: Spec, secrets: Secrets, release: Release) -> Record {
        Record {
            uid: format!("kubernetes-{}-{:08x}", spec.name, rand::random::<u32>()),
            request: request.to_owned(),
            state: State::new(release.version, crate::now()),
            control_plane_role: control_plane_role(&spec),
            api_names: BTreeSet::new(),
            unserved_names: BTreeMap::new(),
            next_secrets: None,
            restored_keys: Vec::new(),
            has_former_quota: false,
            quota_share: QuotaShare::Eighth,
            retired_keys: Vec::new(),
            lockout: Lockout::default(),
            generation: 1,
            committed: 0,
            key_id: String::new(),
            masters_restored_at: None,
            verification: None,
            is_placeholder: false,
            nodes_identity: None,
            are_kubelets_certified: true,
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
            (FORMAT_OF_0_3..=FORMAT).contains(format),
            "it has format {format}, which this release cannot read"
        );
        let mut record: Record = serde_json::from_slice(&keys.decrypt(encrypted)?)?;
        // The format is not authenticated, so the content has to agree.
        if *format == FORMAT_OF_0_3 && record.control_plane_role.is_empty() {
            (record.control_plane_role, record.has_former_quota) = (control_plane_role(&record.spec), true);
            for member in &mut record.state.members {
                member.size = Size::of(&record.spec);
            }
        }
        Ok(record)
    }

    pub(crate) fn copy(&self, keys: &Keys) -> Result<RecordCopy> {
        Ok(RecordCopy {
            generation: self.generation,
            encrypted: BASE64_STANDARD.encode(self.encode(keys)?),
        })
    }

    /// Decodes a member's copy of this cluster's record.
    pub(crate) fn open_copy(&self, copy: &RecordCopy, keys: &Keys) -> Result<Record> {
        let found = Record::decode(&BASE64_STANDARD.decode(&copy.encrypted)?, keys)?;
        ensure!(found.uid == self.uid, "it is that of the cluster {}", found.uid);
        ensure!(
            found.generation == copy.generation,
            "it has another generation than it claims"
        );
        Ok(found)
    }

    pub(crate) fn keyring(&self) -> Keyring<'_> {
        let stage = self.state.rotation.map(|rotation| rotation.stage);
        Keyring::new(&self.secrets, self.next_secrets.as_ref().zip(stage))
    }

    /// The names and keys that decrypt Secrets. The first also encrypts.
    pub(crate) fn encryption_keys(&self) -> Vec<(String, Key)> {
        let mut keys = self.keyring().accepted(Secrets::encryption_key);
        for restored in &self.restored_keys {
            if !keys.contains(restored) {
                keys.push(restored.clone());
            }
        }
        keys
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

    /// Whether the API servers and metrics-server verify the kubelets' serving certificates.
    pub(crate) fn verifies_kubelets(&self) -> bool {
        self.are_kubelets_certified && crate::overrides::certifies_kubelets(&self.spec)
    }

    pub(crate) fn expires_at(&self) -> u64 {
        self.state.issued_at + self.spec.certificate_seconds
    }

    /// What is shown in place of the phase.
    pub(crate) fn activity(&self) -> Option<String> {
        let activity = match (self.state.operation, &self.state.update, self.state.rotation) {
            (operation, ..) if self.verification.is_some() && operation != Some(Operation::Delete) => "verifying",
            (None, Some(_), _) => "updating",
            (None, None, Some(rotation)) if !rotation.is_paused => "rotating",
            _ => return None,
        };
        Some(activity.to_owned())
    }

    /// The status without any observations.
    pub(crate) fn status(&self, phase: Phase) -> Status {
        Status {
            details: Default::default(),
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_record_of_0_3_keeps_its_role_its_size_and_the_key_of_its_secrets() {
        let authority = json!({"name": "ca", "identity": {"certificate": "c", "key": "k"}});
        let member = json!({"id": 1, "agent": "a", "hostname": "h", "ip": "10.0.0.1", "role": "Voter"});
        let stored = json!({
            "uid": "kubernetes-prod-1", "request": "r", "api_port": 16443, "releases": [], "snapshot": null,
            "control_plane_teardowns": 0, "nodes_teardowns": 0,
            "spec": {"name": "prod", "roles": ["web"], "member_memory_mb": 4096},
            "secrets": {
                "kubernetes": authority, "etcd": authority, "front_proxy": authority, "service_account_key": "s",
                "seed": vec![7; 32],
            },
            "state": {
                "operation": null, "members": [member], "last_member_id": 1, "seed": 1, "version": "1.34.3",
                "node_version": "1.34.3", "issued_at": 5, "oldest_issued_at": 5, "stopping": null,
            },
        });
        let keys = Keys(vec![Key::random()]);
        let encrypted = keys.encrypt(stored.to_string().as_bytes()).unwrap();
        let record = Record::decode(&[vec![1], encrypted].concat(), &keys).unwrap();
        assert_eq!(record.control_plane_role, "web/control-plane");
        assert_eq!(record.state.members[0].size.memory_mb, 4096);
        assert_eq!(Size::of(&record.spec).quota_mb(record.quota_share), 1024);
        assert!(record.encryption_keys() == [("1".to_owned(), Key([7; 32]).derive("Secrets"))]);
        assert!(record.has_former_quota && Record::decode(&record.encode(&keys).unwrap(), &keys).unwrap() == record);
    }
}

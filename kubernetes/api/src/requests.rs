//! What `update`, `rotate` and `kubeconfig` ask of a manager. A manager rejects fields that it does not know.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Network, Spec};

/// The fields of a [`Spec`] that an update sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "those of Spec")]
pub struct Changes {
    pub roles: Option<Vec<String>>,
    pub attributes: Option<BTreeMap<String, String>>,
    pub members: Option<usize>,
    pub member_cpus: Option<f64>,
    pub member_memory_mb: Option<u64>,
    pub member_disk_mb: Option<u64>,
    pub pod_network: Option<bool>,
    pub pod_cidr: Option<Network>,
    pub service_cidr: Option<Network>,
    /// An empty one restores the default.
    pub image_repository: Option<String>,
    /// An empty one restores the default.
    pub kubelet_config: Option<String>,
    /// Programs and their flags. These replace the earlier flags with the same names.
    pub flags: Vec<(String, String)>,
    /// Programs and the names of their flags.
    pub removed_flags: Vec<(String, String)>,
    pub certificate_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disabled_addons: Option<BTreeSet<String>>,
    /// Add-ons to install, whether they were disabled or are newer than the cluster.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub enabled_addons: BTreeSet<String>,
    /// Declares the manager's record current, although the members do not confirm it or have other data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub trust_record: bool,
    /// Machines that have left after running a member, and whose keys nobody else can get.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub safe_disks: BTreeSet<std::net::Ipv4Addr>,
}

fn flag_name(flag: &str) -> String {
    crate::split_flag(flag).0
}

impl Changes {
    /// The changed settings. Errors: a flag to be removed is not set, or the changes contradict each other.
    pub fn apply(&self, old: &Spec) -> Result<Spec, String> {
        let text = |new: &Option<String>, old: &Option<String>| {
            new.as_ref().or(old.as_ref()).filter(|it| !it.is_empty()).cloned()
        };
        if let Some(name) = self
            .disabled_addons
            .iter()
            .flatten()
            .find(|it| self.enabled_addons.contains(*it))
        {
            return Err(format!("{name} is in both --enable_addons and --disable_addons"));
        }
        let mut flags = old.flags.clone();
        for (program, removed) in &self.removed_flags {
            let mut set = old.flags.get(program).into_iter().flatten();
            if !set.any(|flag| flag_name(flag) == flag_name(removed)) {
                return Err(format!("--remove_flag: {program} has no flag {removed}"));
            }
        }
        for (program, replaced) in self.removed_flags.iter().chain(&self.flags) {
            let of_program = flags.entry(program.clone()).or_default();
            of_program.retain(|flag| flag_name(flag) != flag_name(replaced));
        }
        for (program, flag) in &self.flags {
            flags.entry(program.clone()).or_default().push(flag.clone());
        }
        flags.retain(|_, of_program| !of_program.is_empty());
        // Setting a flag again must not restart its program just because it has moved to the end.
        for (program, new) in &mut flags {
            let earlier = old.flags.get(program).map_or(&[][..], Vec::as_slice);
            new.sort_by_key(|flag| {
                let position = earlier.iter().position(|it| flag_name(it) == flag_name(flag));
                position.unwrap_or(usize::MAX)
            });
        }
        Ok(Spec {
            name: old.name.clone(),
            roles: self.roles.as_ref().unwrap_or(&old.roles).clone(),
            attributes: self.attributes.as_ref().unwrap_or(&old.attributes).clone(),
            members: self.members.unwrap_or(old.members),
            member_cpus: self.member_cpus.unwrap_or(old.member_cpus),
            member_memory_mb: self.member_memory_mb.unwrap_or(old.member_memory_mb),
            member_disk_mb: self.member_disk_mb.unwrap_or(old.member_disk_mb),
            pod_network: self.pod_network.unwrap_or(old.pod_network),
            pod_cidr: self.pod_cidr.unwrap_or(old.pod_cidr),
            service_cidr: self.service_cidr.unwrap_or(old.service_cidr),
            image_repository: text(&self.image_repository, &old.image_repository),
            disabled_addons: self.disabled_addons.as_ref().unwrap_or(&old.disabled_addons) - &self.enabled_addons,
            network_policies: true,
            load_balancers: old.load_balancers || self.enabled_addons.contains(Spec::LOAD_BALANCER),
            ingress: old.ingress || self.enabled_addons.contains(Spec::INGRESS),
            kubelet_config: text(&self.kubelet_config, &old.kubelet_config),
            flags,
            certificate_seconds: self.certificate_seconds.unwrap_or(old.certificate_seconds),
        })
    }
}

/// The keys that a rotation replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RotatedKeys {
    /// The certificate authorities of Kubernetes, etcd and the front proxy.
    pub authorities: bool,
    /// The key that signs service account tokens.
    pub service_account: bool,
    /// The key that encrypts Secrets.
    pub secrets: bool,
}

/// The holder of a kubeconfig who is not an administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    /// The name that RBAC bindings refer to.
    pub name: String,
    /// The same for groups.
    #[serde(default)]
    pub groups: Vec<String>,
}

impl User {
    /// A member of these groups.
    pub fn new(name: String, groups: Vec<String>) -> User {
        User { name, groups }
    }

    /// The name of its context and credentials in a kubeconfig.
    pub fn context(&self, cluster: &str) -> String {
        format!("{}@{cluster}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn apply(changes: Value) -> Result<Spec, String> {
        let old = json!({"image_repository": "r", "flags": {"etcd": ["--a=1", "-b=1", "--b=2", "--c"]}});
        let changes: Changes = serde_json::from_value(changes).unwrap();
        changes.apply(&serde_json::from_value(old).unwrap())
    }

    #[test]
    fn flags_are_replaced_and_removed_by_name_and_the_other_settings_stay() {
        let changes = json!({"flags": [["etcd", "--d"], ["etcd", "--b=3"]], "removed_flags": [["etcd", "--a"]]});
        let changed = apply(changes).unwrap();
        assert_eq!(changed.flags["etcd"], ["--b=3", "--c", "--d"]);
        assert_eq!(changed.image_repository.as_deref(), Some("r"));
        assert_eq!(apply(json!({"flags": [["etcd", "--a=1"]]})), apply(json!({})));
        assert_eq!(apply(json!({"image_repository": ""})).unwrap().image_repository, None);
        let error = apply(json!({"removed_flags": [["kube-proxy", "--a"]]})).unwrap_err();
        assert!(error.contains("kube-proxy has no flag --a"), "{error}");
    }
}

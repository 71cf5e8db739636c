//! The checks before a cluster is created or updated, so that a rejected request leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow, bail, ensure};
use kubernetes_api::{Spec, User, is_label};
use master_common::resources::{is_strict_subrole, role_syntax};
use serde::Deserialize;

use crate::fleet::rounded;
use crate::plan::observed::Agent;
use crate::plan::placement::{explain, obstacle};
use crate::record::Record;
use crate::sizing::Size;
use crate::state::Component;

const NAME_CHARS_MAX: usize = 40;
/// RFC 5280 limits a common name and an organization to this.
const USER_CHARS_MAX: usize = 64;
const GROUPS_MAX: usize = 32;
const SPEC_BYTES_MAX: usize = 64 << 10;
pub(crate) const KUBE_PROXY: &str = "kube-proxy";
pub(crate) const KUBELET: &str = "kubelet";
pub(crate) const NODE_PROGRAMS: [&str; 2] = [KUBELET, KUBE_PROXY];

pub(crate) fn spec(spec: &Spec) -> Result<()> {
    let Spec {
        name,
        pod_cidr,
        service_cidr,
        ..
    } = spec;
    ensure!(
        serde_json::to_vec(spec)?.len() <= SPEC_BYTES_MAX,
        "the settings exceed {SPEC_BYTES_MAX} bytes"
    );
    ensure!(
        is_label(name) && !name.contains(['_', '.']) && name.len() <= NAME_CHARS_MAX && *name == name.to_lowercase(),
        "invalid name {name:?}: use up to {NAME_CHARS_MAX} lowercase letters, digits and inner hyphens"
    );
    ensure!(!spec.roles.is_empty(), "--roles: expected at least one role");
    for (index, role) in spec.roles.iter().enumerate() {
        role_syntax(role).map_err(|problem| anyhow!("--roles: {problem}"))?;
        ensure!(!spec.roles[..index].contains(role), "--roles: '{role}' is given twice");
        ensure!(
            role.split('/').skip(1).all(|part| part != "control-plane"),
            "--roles: pods in '{role}' could take the reservations of a control plane"
        );
    }
    for text in spec.attributes.iter().flat_map(|(name, value)| [name, value]) {
        ensure!(
            is_label(text),
            "--attributes: {text:?} is not valid in a Kubernetes label"
        );
    }
    ensure!([1, 3, 5].contains(&spec.members), "--members: expected 1, 3 or 5");
    ensure!(spec.member_cpus >= 0.2, "--member_cpus: expected at least 0.2");
    ensure!(
        spec.member_memory_mb >= 1536,
        "--member_memory: expected at least 1536MB"
    );
    ensure!(spec.member_disk_mb >= 1024, "--member_disk: expected at least 1GB");
    ensure!(
        (120..=3650 * 24 * 3600).contains(&spec.certificate_seconds),
        "--certificate_lifetime: expected between 2mins and 3650days"
    );
    ensure!(
        !pod_cidr.contains(service_cidr.host(0)) && !service_cidr.contains(pod_cidr.host(0)),
        "--pod_cidr={pod_cidr} overlaps --service_cidr={service_cidr}"
    );
    ensure!(
        service_cidr.prefix() >= 12,
        "--service_cidr: expected a /12 or a smaller network"
    );
    ensure!(
        spec.kubelet_config
            .as_ref()
            .is_none_or(|text| text.contains("KubeletConfiguration")),
        "--kubelet_config: the file lacks 'kind: KubeletConfiguration'"
    );
    for flag in spec.flags.get(KUBELET).into_iter().flatten() {
        kubernetes::check_kubelet_flag(flag).map_err(|problem| anyhow!("--flag: {problem}"))?;
    }
    let optional = crate::addons::OPTIONAL.map(|(name, _)| name);
    for name in &spec.disabled_addons {
        ensure!(
            optional.contains(&name.as_str()),
            "--disable_addons: expected any of {}, not {name:?}; for flannel, create the cluster with --pod_network=none",
            optional.join(", ")
        );
    }
    for program in spec.flags.keys() {
        ensure!(
            Component::named(program).is_some() || NODE_PROGRAMS.contains(&program.as_str()),
            "--flag: unknown program {program:?}; expected {}, {KUBELET} or {KUBE_PROXY}",
            Component::ALL.map(Component::name).join(", ")
        );
    }
    Ok(())
}

pub(crate) fn enabled_addons(names: &BTreeSet<String>, spec: &Spec) -> Result<()> {
    let optional = crate::addons::OPTIONAL.map(|(name, _)| name);
    for name in names {
        ensure!(
            optional.contains(&name.as_str()),
            "--enable_addons: expected any of {}, not {name:?}",
            optional.join(", ")
        );
        ensure!(
            spec.has_addon(name),
            "--enable_addons: {name} needs the default pod network; use the policies of yours"
        );
    }
    Ok(())
}

/// The settings that an update cannot change.
pub(crate) fn fixed_settings(old: &Spec, new: &Spec) -> Result<()> {
    for (is_changed, flag, reason) in [
        (
            old.pod_cidr != new.pod_cidr,
            "--pod_cidr",
            "each Node keeps its part of the range for life",
        ),
        (
            old.service_cidr != new.service_cidr,
            "--service_cidr",
            "each Service keeps its address, also those of the API and DNS",
        ),
        (
            old.pod_network != new.pod_network,
            "--pod_network",
            "pods of the two networks could not reach each other",
        ),
    ] {
        ensure!(
            !is_changed,
            "{flag} cannot be changed, because {reason}; create another cluster"
        );
    }
    Ok(())
}

pub(crate) fn user(user: &User) -> Result<()> {
    ensure!(
        user.groups.len() <= GROUPS_MAX,
        "--groups: expected at most {GROUPS_MAX}"
    );
    let groups = user.groups.iter().map(|group| ("--groups", group));
    for (flag, name) in groups.chain([("--user", &user.name)]) {
        ensure!(
            (1..=USER_CHARS_MAX).contains(&name.chars().count()) && !name.contains(char::is_control),
            "{flag}: expected a name of 1 to {USER_CHARS_MAX} printable characters"
        );
        ensure!(
            !name.starts_with("system:"),
            "{flag}: {name:?} is reserved for Kubernetes itself; omit --user for an administrator"
        );
    }
    Ok(())
}

pub(crate) fn beside_all(spec: &Spec, others: &[Record]) -> Result<()> {
    let name = &spec.name;
    ensure!(
        others.iter().all(|other| other.spec.name != *name),
        "the name '{name}' is in use: such a cluster already exists"
    );
    others.iter().try_for_each(|other| beside(spec, &other.spec))
}

/// No agent, present or future, may belong to two clusters: a machine runs one kubelet.
pub(crate) fn beside(spec: &Spec, other: &Spec) -> Result<()> {
    let name = &other.name;
    let differs = |(key, value)| spec.attributes.get(key).is_some_and(|own| own != value);
    match other.attributes.first_key_value() {
        _ if other.attributes.iter().any(differs) => Ok(()),
        None => bail!("the cluster '{name}' uses all agents; to share a fleet, every cluster needs --attributes"),
        Some((key, value)) => {
            bail!(
                "the agents overlap with those of the cluster '{name}': use --attributes with a {key} other than {value}"
            )
        }
    }
}

pub(crate) fn agents(spec: &Spec, agents: &BTreeMap<String, Agent>) -> Result<()> {
    let (members, selected) = (spec.members, agents.values().filter(|agent| agent.is_selected));
    let machines: BTreeSet<_> = selected.clone().map(|agent| agent.ip).collect();
    let which = if spec.attributes.is_empty() {
        ""
    } else {
        " with these --attributes"
    };
    ensure!(
        machines.len() >= members,
        "too few agents: --members={members} needs {members} on different machines, and the fleet has {}{which}",
        machines.len()
    );
    let usable: BTreeSet<_> = selected
        .filter(|agent| obstacle(agent).is_none())
        .map(|agent| agent.ip)
        .collect();
    ensure!(
        usable.len() >= members,
        "no room for the control plane: it needs {members} of the agents, and {} can take a member{}",
        usable.len(),
        explain(agents)
    );
    for (flag, network) in [("--pod_cidr", spec.pod_cidr), ("--service_cidr", spec.service_cidr)] {
        if let Some(Agent { hostname, ip, .. }) = agents.values().find(|agent| network.contains(agent.ip)) {
            bail!("{flag}={network} contains {ip}, the address of the agent {hostname}");
        }
    }
    ensure!(
        1 << (24 - spec.pod_cidr.prefix()) >= machines.len(),
        "--pod_cidr={} is too small to give each of {} nodes a /24",
        spec.pod_cidr,
        machines.len()
    );
    Ok(())
}

/// The masters' `/roles`.
#[derive(Deserialize)]
pub(crate) struct Roles {
    roles: Vec<Role>,
}

#[derive(Deserialize)]
struct Role {
    name: String,
    quota: Quota,
}

#[derive(Deserialize)]
struct Quota {
    limit: BTreeMap<String, f64>,
    consumed: BTreeMap<String, f64>,
}

/// The masters would accept reservations beyond a quota, and then offer nothing for nodes and pods.
/// `current` are the settings for which the cluster has reserved already.
pub(crate) fn quota(spec: &Spec, current: Option<&Spec>, own: &str, roles: &Roles) -> Result<()> {
    let total = |spec: &Spec| {
        Size::of(spec)
            .amounts()
            .map(|(name, size)| (name, size * spec.members as f64))
    };
    let reserved = current.map(total).unwrap_or_default();
    for Role { name, quota } in roles
        .roles
        .iter()
        .filter(|it| it.name == own || is_strict_subrole(&it.name, own))
    {
        for ((resource, wanted), (_, reserved)) in total(spec).into_iter().zip(reserved) {
            let Some(limit) = quota.limit.get(resource) else {
                continue;
            };
            let (used, needed) = (quota.consumed.get(resource).unwrap_or(&0.0), rounded(wanted - reserved));
            ensure!(
                needed <= 0.0 || rounded(used + needed) <= *limit,
                "the quota of the role '{name}' allows {limit} {resource}: {used} are in use, and the control plane needs {needed}"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn with(name: &str, field: &str, value: &Value) -> Spec {
        serde_json::from_value(json!({"name": name, field: value})).unwrap()
    }

    #[test]
    fn invalid_settings_are_rejected_by_name() {
        spec(&with("prod-1", "roles", &json!(["*", "a/b"]))).unwrap();
        for (field, value, cause) in [
            ("name", json!("../x"), "invalid name"),
            ("name", json!("Prod"), "lowercase"),
            ("roles", json!(["a b"]), "--roles"),
            ("roles", json!(["a", "a/control-plane"]), "reservations"),
            ("members", json!(2), "1, 3 or 5"),
            ("member_memory_mb", json!(3), "--member_memory"),
            ("pod_cidr", json!("10.0.0.0/8"), "overlaps"),
            ("flags", json!({"apiserver": []}), "kube-apiserver"),
            ("flags", json!({"kubelet": ["--cgroup_root=/"]}), "--cgroup-root"),
            ("disabled_addons", json!(["flannel"]), "--pod_network=none"),
            ("kubelet_config", json!("x".repeat(SPEC_BYTES_MAX)), "exceed"),
        ] {
            let error = spec(&with("prod", field, &value)).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn clusters_coexist_only_if_no_agent_could_match_both() {
        let coexist = |a, b| beside(&with("a", "attributes", &a), &with("b", "attributes", &b)).is_ok();
        assert!(coexist(
            json!({"pool": "a", "os": "x"}),
            json!({"pool": "b", "os": "x"})
        ));
        assert!(!coexist(json!({"pool": "a"}), json!({"rack": "b"})));
        assert!(!coexist(json!({"pool": "a"}), json!({})));
    }
}

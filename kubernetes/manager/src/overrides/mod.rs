//! An operator's flags and kubelet configuration, where they meet the manager's.

mod rules;

use anyhow::{Result, bail, ensure};
use kubernetes_api::{Spec, split_flag};
use serde_json::Value;

use self::rules::{KUBELET_FIELDS, Rule};
use crate::record::Record;
use crate::state::{Component, Operation};
use crate::validate::KUBELET;

/// They replace the pods of a dead machine in about the time that Mesos takes to give up its agent. The stock grace period
/// of 50 s lets a kubelet notice a dead API server, which a node's forwarder does within 15 s.
const INITIAL_FLAGS: [(Component, &str); 2] = [
    (Component::ApiServer, "--default-unreachable-toleration-seconds=20"),
    (Component::ControllerManager, "--node-monitor-grace-period=40s"),
];

/// They become the cluster's own flags, so existing clusters keep their behavior, and `update` changes them.
pub(crate) fn add_initial_flags(spec: &mut Spec) {
    for (component, flag) in INITIAL_FLAGS {
        if values(spec, component.name(), &split_flag(flag).0).is_empty() {
            spec.flags
                .entry(component.to_string())
                .or_default()
                .insert(0, flag.to_owned());
        }
    }
}

/// All that the operator has given to this flag.
pub(crate) fn values<'a>(spec: &'a Spec, program: &str, name: &str) -> Vec<&'a str> {
    let flags = spec.flags.get(program).into_iter().flatten().map(|it| split_flag(it));
    flags
        .filter(|(found, _)| found == name)
        .map(|(_, value)| value)
        .collect()
}

/// False if the operator's own certificates are in use, or a cloud provider gives the Nodes addresses that no agent vouches for.
pub(crate) fn certifies_kubelets(spec: &Spec) -> bool {
    let config = kubernetes::parse_kubelet_config(spec.kubelet_config.as_deref().unwrap_or_default());
    let flags = [
        (Component::ApiServer.name(), "kubelet-certificate-authority"),
        (KUBELET, "cloud-provider"),
        (KUBELET, "tls-cert-file"),
        (KUBELET, "rotate-server-certificates"),
    ];
    flags
        .iter()
        .all(|(program, name)| values(spec, program, name).is_empty())
        && config.is_ok_and(|it| it["tlsCertFile"].is_null() && it["serverTLSBootstrap"].is_null())
}

/// As Go parses it.
pub(crate) fn is_true(value: &str) -> bool {
    ["1", "t", "T", "true", "True", "TRUE"].contains(&value)
}

pub(crate) fn has_rule(component: Component, name: &str) -> bool {
    rules::find(component.name(), &split_flag(name).0).is_some()
}

fn flags(spec: &Spec) -> impl Iterator<Item = (&str, &str)> {
    let programs = spec.flags.iter();
    programs.flat_map(|(program, flags)| flags.iter().map(|flag| (program.as_str(), flag.as_str())))
}

fn flag_conflict(program: &str, flag: &str) -> Option<String> {
    let (name, value) = split_flag(flag);
    let (_, rule, reason) = rules::find(program, &name)?;
    let listed = |items: &[&str]| value.split(',').find(|it| items.contains(it));
    let demand = match rule {
        Rule::Reserved | Rule::Storage => "cannot be set".to_owned(),
        Rule::True if !is_true(value) => "must be true".to_owned(),
        Rule::Includes(items) if listed(items).is_none() => format!("needs {}", items.join(" or ")),
        Rule::Excludes(items) => format!("cannot include {}", listed(items)?),
        _ => return None,
    };
    let written = flag.split_once('=').map_or(flag, |(name, _)| name);
    Some(format!("--flag: {program}'s {written} {demand}, because {reason}"))
}

/// Each with the value that causes it, which may be a secret.
pub(crate) fn conflicts(spec: &Spec) -> Vec<(String, String)> {
    let of_flags = flags(spec).filter_map(|(program, flag)| Some((flag_conflict(program, flag)?, flag.to_owned())));
    let (mut found, text) = (
        Vec::from_iter(of_flags),
        spec.kubelet_config.as_deref().unwrap_or_default(),
    );
    let config = kubernetes::parse_kubelet_config(text).unwrap_or_else(|problem| {
        found.push((problem, text.to_owned()));
        Value::Null
    });
    for (pointer, valid, reason) in KUBELET_FIELDS {
        let value = config.pointer(pointer).filter(|it| !it.is_null());
        let value = value.map(|it| it.as_str().map_or(it.to_string(), str::to_owned));
        let message = format!(
            "--kubelet_config: {} cannot be changed, because {reason}",
            pointer[1..].replace('/', ".")
        );
        found.extend(value.filter(|it| it != valid).map(|value| (message, value)));
    }
    let domain = values(spec, KUBELET, "cluster-domain")
        .pop()
        .or(config["clusterDomain"].as_str());
    if let Some(domain) = domain.filter(|it| it.trim_end_matches('.') != "cluster.local" && spec.has_addon("coredns")) {
        let message =
            "the kubelets' cluster domain must be cluster.local, which CoreDNS serves; or use --disable_addons=coredns";
        found.push((message.to_owned(), domain.to_owned()));
    }
    let registration = kubernetes::check_registration(&config, spec.flags.get(KUBELET).map_or(&[], Vec::as_slice));
    found.extend(registration.err().map(|problem| (problem, String::new())));
    found
}

fn provider_id(spec: &Spec) -> Option<String> {
    let config = kubernetes::parse_kubelet_config(spec.kubelet_config.as_deref().unwrap_or_default()).ok()?;
    let id = values(spec, KUBELET, "provider-id")
        .pop()
        .or(config["providerID"].as_str());
    id.filter(|it| !it.is_empty()).map(str::to_owned)
}

/// Rejects the conflicts that the `current` cluster does not run with already.
pub(crate) fn check(spec: &Spec, current: Option<&Record>) -> Result<()> {
    let known = current.map(|it| conflicts(&it.spec)).unwrap_or_default();
    let new = Vec::from_iter(
        conflicts(spec)
            .into_iter()
            .filter(|it| !known.contains(it))
            .map(|(message, _)| message),
    );
    ensure!(new.is_empty(), "{}", new.join(". "));
    let Some(record) = current.filter(|it| it.state.operation != Some(Operation::Create)) else {
        return Ok(());
    };
    ensure!(
        provider_id(&record.spec)
            .zip(provider_id(spec))
            .is_none_or(|(old, new)| old == new),
        "the kubelets' provider id cannot be changed, because each Node keeps it for life; remove it, then set the new \
         one and delete the Nodes"
    );
    // An unfinished update that has added such a flag can be undone.
    let before = record.state.update.as_ref().and_then(|it| it.previous.as_ref());
    for (program, flag) in flags(before.map_or(&record.spec, |(spec, _)| spec)) {
        let name = split_flag(flag).0;
        let is_removed = values(spec, program, &name).is_empty() && !values(&record.spec, program, &name).is_empty();
        if is_removed && rules::find(program, &name).is_some_and(|(_, rule, _)| *rule == Rule::Storage) {
            bail!(
                "--remove_flag: {program} cannot read its data without --{name}; move the workloads to a new cluster"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(settings: &[&str]) -> Spec {
        let mut spec = Spec::default();
        for setting in settings {
            match setting.split_once('=') {
                Some((program, flag)) => spec.flags.entry(program.to_owned()).or_default().push(flag.to_owned()),
                None => spec.kubelet_config = Some(format!("kind: KubeletConfiguration\n{setting}")),
            }
        }
        spec
    }

    #[test]
    fn a_harmful_or_ineffective_setting_is_rejected_with_its_alternative() {
        for (setting, alternative) in [
            (
                "kube-apiserver=--encryption-provider-config=/a",
                "rotate --keys=secrets",
            ),
            ("kube-apiserver=--tls_cert_file=/a", "--tls-sni-cert-key"),
            ("kube-scheduler=--config=/a", "extender"),
            ("kube-scheduler=--leader-elect=0", "must be true"),
            ("kube-controller-manager=--controllers=*,-csrsigning", "-csrsigning"),
            ("etcd=-force-new-cluster", "rebuild"),
            ("etcd=--listen-metrics-urls=http://0.0.0.0:9000", "127.0.0.1:2381"),
            ("kube-proxy=--config=/a", "each setting"),
            ("framework=--kubelet_flag=--v=1", "--flag=kubelet="),
            ("kubelet=--register-with-taints=a=b", "NoSchedule"),
            ("cgroupDriver: systemd", "SystemdCgroup"),
            ("authentication: {x509: {clientCAFile: /a}}", "rotate"),
            ("clusterDomain: example", "--disable_addons"),
            ("a: [", "--kubelet_config"),
        ] {
            let error = check(&with(&[setting]), None).unwrap_err().to_string();
            assert!(error.contains(alternative), "{setting}: {error}");
        }
    }

    #[test]
    fn the_settings_of_hardening_guides_are_accepted() {
        let spec = with(&[
            "etcd=--client-cert-auth",
            "etcd=--peer-auto-tls=false",
            "etcd=--listen-metrics-urls=http://0.0.0.0:2381",
            "kube-apiserver=--authorization-mode=Node,RBAC",
            "kube-apiserver=--audit-log-path=-",
            "kube-controller-manager=--cluster-signing-duration=720h",
            "kube-scheduler=--bind-address=127.0.0.1",
            "rotateCertificates: true\nreadOnlyPort: 0\ncontainerRuntimeEndpoint: ''",
        ]);
        assert_eq!(conflicts(&spec), []);
    }

    #[test]
    fn a_running_cluster_keeps_its_flags_and_cannot_drop_the_one_that_reads_its_data() {
        let (encryption, scheduler) = (
            "kube-apiserver=--encryption-provider-config=/a",
            "kube-scheduler=--config=/a",
        );
        let mut record = Record::placeholder("", "", "").unwrap();
        (record.spec, record.state.operation) = (with(&[encryption, scheduler]), None);
        let accepts = |settings: &[&str]| check(&with(settings), Some(&record)).is_ok();
        assert!(accepts(&[encryption, scheduler, "etcd=--log-level=warn"]) && accepts(&[encryption]));
        assert!(!accepts(&[scheduler]) && !accepts(&[encryption, "kube-scheduler=--config=/b"]));
    }

    #[test]
    fn the_operators_value_replaces_an_initial_flag() {
        let mut spec = with(&["kube-apiserver=--default-unreachable-toleration-seconds=300"]);
        add_initial_flags(&mut spec);
        assert_eq!(
            Vec::from_iter(flags(&spec).map(|(_, it)| split_flag(it).1)),
            ["300", "40s"]
        );
    }
}

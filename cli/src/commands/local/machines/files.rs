//! The files of a local cluster with kubelets. Rights and the scheduler's settings are those of the manual.

use std::fs;
use std::io::Write;
use std::path::Path;

use anyhow::Context;
use serde_json::{Value, json};

use super::SCRIPT;

const RIGHTS: &str = include_str!("../../../../../docs/kubernetes/nodes-rbac.yaml");
const SCHEDULER: &str = include_str!("../../../../../docs/kubernetes/scheduler.yaml");
/// As many as `machines.sh` makes folders for.
const VOLUMES_EACH: usize = 4;

/// Writes them into `data`, which has its certificates and its token already.
pub(super) fn write(
    data: &Path,
    kube: &Path,
    machines: usize,
    extender_port: u16,
    images: Option<&Path>,
) -> anyhow::Result<()> {
    let quoted = |name: &str| json!(data.join(name).display().to_string()).to_string();
    let scheduler = SCHEDULER
        .replace("/etc/kubernetes/scheduler.conf", &quoted("scheduler.kubeconfig"))
        .replace(":10261", &format!(":{extender_port}"));
    let corefile = format!(
        ". {{\n  errors\n  kubernetes cluster.local in-addr.arpa {{\n    kubeconfig {}\n    pods insecure\n  }}\n}}\n",
        quoted("kubeconfig")
    );
    let mut objects = vec![
        include_str!("objects.yaml").to_owned(),
        token(data)?.to_string(),
        RIGHTS.to_owned(),
    ];
    for machine in 1..=machines {
        objects.extend((1..=VOLUMES_EACH).map(|number| volume(machine, number).to_string()));
    }
    for (name, text) in [
        (SCRIPT, include_str!("machines.sh")),
        ("kubelet.yaml", include_str!("kubelet.yaml")),
        ("scheduler.yaml", &scheduler),
        ("Corefile", &corefile),
        ("objects.yaml", &objects.join("\n---\n")),
    ] {
        let file = crate::private::file().write(true).truncate(true).open(data.join(name));
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .with_context(|| format!("cannot write {}", quoted(name)))?;
    }
    fs::create_dir_all(data.join("bin"))?;
    for (name, target) in [
        ("bin/kubectl", Some(kube)),
        ("bin/kubelet", Some(kube)),
        ("bin/kube-proxy", Some(kube)),
        ("own-images", images),
    ] {
        let link = data.join(name);
        if link.is_symlink() {
            fs::remove_file(&link)?;
        }
        if let Some(target) = target {
            let target = target
                .canonicalize()
                .with_context(|| format!("cannot find {}", target.display()))?;
            std::os::unix::fs::symlink(target, link)?;
        }
    }
    Ok(())
}

fn token(data: &Path) -> anyhow::Result<Value> {
    let token = fs::read_to_string(data.join("bootstrap.token")).context("cannot read the bootstrap token")?;
    let (id, secret) = token.split_once('.').context("the bootstrap token has no id")?;
    Ok(json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "bootstrap.kubernetes.io/token",
        "metadata": {"name": format!("bootstrap-token-{id}"), "namespace": "kube-system"},
        "stringData": {
            "token-id": id,
            "token-secret": secret,
            "usage-bootstrap-authentication": "true",
            "auth-extra-groups": "system:bootstrappers:mesoraft",
        },
    }))
}

fn volume(machine: usize, number: usize) -> Value {
    let on_machine = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [format!("agent-{machine}")]});
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": format!("agent-{machine}-{number}")},
        "spec": {
            "storageClassName": "local",
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": format!("/var/lib/volumes/{number}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_machine]}]}},
        },
    })
}

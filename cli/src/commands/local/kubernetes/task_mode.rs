//! A control plane of downloaded programs for `--nodes=tasks`. It runs beside the agents, because a manager needs root.

use std::path::Path;

use anyhow::Result;
use kubernetes_manager::Mirrored;
use serde_json::json;
use tokio::process::Command;

use super::{framework, free_ports, member};
use crate::commands::local::Args;
use crate::commands::local::machines::{files, run, tie};
use crate::commands::local::plan::Plan;

const SIGNING_KEY: &str = "service-accounts.key";

/// The data has the layout of the combined binary's, so either can open it.
pub(super) async fn add(plan: &mut Plan, data: &Path, downloads: &Mirrored, flags: &Args) -> Result<()> {
    let ports = free_ports(plan, 6).await?;
    let (api, etcd, peers, controllers) = (ports[0], ports[1], ports[2], ports[3]);
    write_credentials(data, api)?;
    let mut unpack = Command::new("tar");
    unpack
        .arg("-xzf")
        .arg(&downloads.etcd_archive)
        .current_dir(data.join("bin"));
    run(unpack.args(["--no-same-owner", "--strip-components=1", "--wildcards", "*/etcd"])).await?;
    let mut add = |folder: &Path, name, port, flags: &str, further: Vec<String>| {
        let flags = flags
            .split(' ')
            .map(|flag| flag.replace("DATA", &data.display().to_string()));
        let mut process = member(data, name, port, Vec::new());
        tie(
            &mut process,
            std::iter::once(folder.join(name).display().to_string())
                .chain(flags)
                .chain(further),
        );
        plan.members.push(process);
    };
    let [of_etcd, to_etcd] = super::etcd::flags(data, etcd, peers)?;
    add(
        &data.join("bin"),
        "etcd",
        etcd,
        "--data-dir=DATA/etcd --log-level=warn",
        of_etcd,
    );
    let serving = |port| format!("--bind-address=127.0.0.1 --secure-port={port} --cert-dir=DATA/certificates");
    let (first, last) = flags.node_port_range;
    // This plugin mounts a token into every pod, which agents can do only as root.
    let disabled = if nix::unistd::getuid().is_root() {
        ""
    } else {
        "ServiceAccount"
    };
    let api_flags = format!(
        "{} --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
         --token-auth-file=DATA/tokens.csv --authorization-mode=RBAC --allow-privileged \
         --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=DATA/{SIGNING_KEY} \
         --service-account-signing-key-file=DATA/{SIGNING_KEY} --disable-admission-plugins={disabled} \
         --service-cluster-ip-range=10.0.0.0/24 --service-node-port-range={first}-{last}",
        serving(api)
    );
    add(&downloads.programs, "kube-apiserver", api, &api_flags, to_etcd);
    let controller_flags = format!(
        "{} --kubeconfig=DATA/kubeconfig --leader-elect=false --kube-api-qps=200 --kube-api-burst=400 \
         --service-account-private-key-file=DATA/{SIGNING_KEY} --root-ca-file=DATA/certificates/apiserver.crt",
        serving(controllers)
    );
    add(
        &downloads.programs,
        "kube-controller-manager",
        controllers,
        &controller_flags,
        Vec::new(),
    );
    let mut framework = framework(plan, data, ports[4], ports[5]);
    framework.args.push("--nodes=tasks".to_owned());
    plan.members.push(framework);
    Ok(())
}

fn write_credentials(data: &Path, api_port: u16) -> Result<()> {
    if !data.join(SIGNING_KEY).exists() {
        let key = kubernetes::certificates::new_key()?;
        // kube-apiserver cannot derive the public key from an EC key in PKCS #8.
        files::write(
            data,
            SIGNING_KEY,
            &String::from_utf8([key.private_key_to_pem_pkcs8()?, key.public_key_to_pem()?].concat())?,
        )?;
    }
    let token = format!("{:032x}", rand::random::<u128>());
    let cluster = json!({"server": format!("https://127.0.0.1:{api_port}"), "insecure-skip-tls-verify": true});
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "local", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin"}}],
        "current-context": "local",
    });
    files::write(data, "tokens.csv", &format!("{token},admin,1,system:masters\n"))?;
    files::write(data, "kubeconfig", &format!("{kubeconfig:#}\n"))
}

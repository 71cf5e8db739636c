//! The certificates, scheduler, DNS and volumes that kubelets need. RBAC and the scheduler's settings are the manual's.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use crate::commands::local::machines::{
    HOST, KUBE_PROXY_FLAGS, Machines, PODS, ROLES, SERVICES, SWITCH, files, run, tie,
};
use crate::commands::local::own_binary;
use crate::commands::local::plan::{Kind, Member, Plan};
use crate::output::complain;

const API_SERVICE: &str = "10.215.0.1";
/// After so long without its first objects the control plane is in trouble, and that is said.
const SEED_PATIENCE: Duration = Duration::from_secs(120);
const RIGHTS: &str = include_str!("../../../../../../docs/kubernetes/nodes-rbac.yaml");
const SCHEDULER: &str = include_str!("../../../../../../docs/kubernetes/scheduler.yaml");
/// As many as `machines.sh` makes folders for.
const VOLUMES_EACH: usize = 4;

/// Moves a plan that has a control plane onto machines.
pub(super) async fn add(
    plan: &mut Plan,
    kube: &Path,
    data: &Path,
    extender_port: u16,
    images: Option<&Path>,
) -> anyhow::Result<Machines> {
    run(Command::new(kube).arg("certify").arg(data).args([HOST, API_SERVICE]))
        .await
        .context("cannot create certificates; is the control plane binary from an earlier release?")?;
    write_files(data, kube, plan.of_kind(Kind::Agent).count(), extender_port)?;
    let machines = Machines::add(plan, data, images).await?;
    let (own, switch) = (own_binary()?, machines.switch_pid()?);
    for member in &mut plan.members {
        member.args.retain(|argument| !argument.starts_with("--kubeconfig="));
        member.args.extend(flags(data, &member.name, &own, extender_port));
    }
    let file = |name| data.join(name).display().to_string();
    let (kube, framework) = (
        kube.display().to_string(),
        plan.members.last().context("the plan is empty")?.clone(),
    );
    let scheduler = [
        &kube,
        "kube-scheduler",
        "--secure-port=0",
        "--leader-elect=false",
        "--config",
        &file("scheduler.yaml"),
    ];
    let names = [
        "nsenter",
        "--net",
        "--target",
        &switch,
        &kube,
        "coredns",
        &file("Corefile"),
    ];
    for (name, command) in [("kube-scheduler", &scheduler[..]), ("coredns", &names[..])] {
        let log = framework.log.with_file_name(format!("{name}.log"));
        let mut member = Member {
            name: name.to_owned(),
            address: String::new(),
            log,
            ..framework.clone()
        };
        tie(&mut member, command.iter().map(|word| (*word).to_owned()));
        plan.members.push(member);
    }
    Ok(machines)
}

/// What a member of the control plane needs besides.
fn flags(data: &Path, member: &str, own: &str, extender_port: u16) -> Vec<String> {
    let data = data.display();
    match member {
        "kube-apiserver" => vec![
            format!("--bind-address={HOST}"),
            format!("--advertise-address={HOST}"),
            format!("--service-cluster-ip-range={SERVICES}"),
            format!("--tls-cert-file={data}/apiserver.crt"),
            format!("--tls-private-key-file={data}/apiserver.key"),
            format!("--client-ca-file={data}/ca.crt"),
            format!("--kubelet-client-certificate={data}/admin.crt"),
            format!("--kubelet-client-key={data}/admin.key"),
            "--kubelet-preferred-address-types=InternalIP".to_owned(),
            "--authorization-mode=Node".to_owned(),
            "--enable-admission-plugins=NodeRestriction".to_owned(),
            "--enable-bootstrap-token-auth".to_owned(),
            "--endpoint-reconciler-type=lease".to_owned(),
            // For webhooks and metrics-server. The host has no kube-proxy, but routes to the pods.
            "--enable-aggregator-routing".to_owned(),
            format!("--proxy-client-cert-file={data}/proxy.crt"),
            format!("--proxy-client-key-file={data}/proxy.key"),
            format!("--requestheader-client-ca-file={data}/ca.crt"),
            "--requestheader-allowed-names=front-proxy".to_owned(),
            "--requestheader-username-headers=X-Remote-User".to_owned(),
            "--requestheader-group-headers=X-Remote-Group".to_owned(),
            "--requestheader-extra-headers-prefix=X-Remote-Extra-".to_owned(),
        ],
        "kube-controller-manager" => vec![
            format!("--root-ca-file={data}/ca.crt"),
            format!("--cluster-signing-cert-file={data}/ca.crt"),
            format!("--cluster-signing-key-file={data}/ca.key"),
        ],
        "kubernetes" => [
            "--nodes=kubelets".to_owned(),
            format!("--roles={}", ROLES.join(",")),
            format!("--kubeconfig={data}/framework.kubeconfig"),
            format!("--bootstrap_kubeconfig={data}/bootstrap.kubeconfig"),
            format!("--extender_port={extender_port}"),
            format!("--cluster_dns={SWITCH}"),
            format!("--executor={own}"),
            format!("--kubelet={data}/bin/kubelet"),
            format!("--kubelet_config={data}/kubelet.yaml"),
            format!("--kube_proxy={data}/bin/kube-proxy"),
            format!("--kube_proxy_flag=--cluster-cidr={PODS}"),
        ]
        .into_iter()
        .chain(KUBE_PROXY_FLAGS.map(|flag| format!("--kube_proxy_flag={flag}")))
        .collect(),
        _ => Vec::new(),
    }
}

/// Gives the control plane its first objects, as soon as it answers.
pub(super) fn seed(data: &Path, api_port: u16) {
    let mut apply = files::apply_objects(data);
    seams::spawn(async move {
        while TcpStream::connect((HOST, api_port)).await.is_err() {
            sleep(Duration::from_millis(200)).await;
        }
        let mut quiet_until = Instant::now() + SEED_PATIENCE;
        while let Err(error) = run(&mut apply).await {
            if Instant::now() > quiet_until {
                complain(&format!("mesoraft local: no node can join yet: {error:#}"));
                quiet_until += SEED_PATIENCE;
            }
            sleep(Duration::from_secs(1)).await;
        }
    });
}

fn write_files(data: &Path, kube: &Path, machines: usize, extender_port: u16) -> anyhow::Result<()> {
    let quoted = |name: &str| json!(data.join(name).display().to_string()).to_string();
    let scheduler = SCHEDULER
        .replace("/etc/kubernetes/scheduler.conf", &quoted("scheduler.kubeconfig"))
        .replace(":10261", &format!(":{extender_port}"));
    let corefile = format!(
        ". {{\n  errors\n  kubernetes cluster.local in-addr.arpa {{\n    kubeconfig {}\n    pods insecure\n  }}\n}}\n",
        quoted("kubeconfig")
    );
    let mut objects = vec![
        include_str!("storage-class.yaml").to_owned(),
        files::HOST_IMAGE.to_owned(),
        token(data)?.to_string(),
        RIGHTS.to_owned(),
    ];
    for machine in 1..=machines {
        objects.extend((1..=VOLUMES_EACH).map(|number| volume(machine, number).to_string()));
    }
    files::write(data, "kubelet.yaml", files::KUBELET_CONFIG)?;
    files::write(data, "scheduler.yaml", &scheduler)?;
    files::write(data, "Corefile", &corefile)?;
    files::write(data, "objects.yaml", &objects.join("\n---\n"))?;
    files::link(data, "bin/kubelet", Some(kube))?;
    files::link(data, "bin/kube-proxy", Some(kube))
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

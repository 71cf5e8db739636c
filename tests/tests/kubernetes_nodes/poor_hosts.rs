//! Machines and settings that cannot work say why.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::binary;
use cluster_tests::kube::fleet::{Fleet, eventually_says, mesoraft, output};
use cluster_tests::network;
use cluster_tests::node::Node;

use crate::kubernetes_nodes::deployment;

fn refusal(result: Result<String>) -> Result<String> {
    Ok(result.err().context("it has succeeded")?.to_string())
}

#[test]
#[ignore = "needs root, Go and containerd"]
fn check_names_everything_that_a_machine_lacks() -> Result<()> {
    network::enter_own("192.0.2.1")?;
    let folder = tempfile::tempdir()?;
    let path = folder.path().display();
    let _taken = TcpListener::bind("127.0.0.1:10250")?;
    fs::write("/proc/sys/net/ipv4/ip_forward", "0")?;
    let check = format!("kubernetes check --runtime_socket={path}/socket --kubelet={path}/none --kube_proxy=true");
    // In a user namespace without a mapping, root is nobody.
    let said = refusal(output(
        Command::new("unshare")
            .arg("--user")
            .arg(binary()?)
            .args(check.split(' ')),
    ))?;
    for sentence in [
        "install containerd and start it",
        "needs root",
        "IP forwarding is off",
        "install kubelet",
        "port 10250, which is in use",
        "'true' is not kube-proxy",
    ] {
        ensure!(said.contains(sentence), "no '{sentence}' in {said}");
    }
    // A containerd before 1.6 gives the same answer as one without the plugin.
    let settings = format!(
        "version = 2\nroot = '{path}/root'\nstate = '{path}/state'\ngrpc.address = '{path}/socket'\n\
         disabled_plugins = ['io.containerd.grpc.v1.cri', 'io.containerd.internal.v1.opt']"
    );
    fs::write(folder.path().join("settings"), settings)?;
    let mut containerd = Node::new(
        "containerd",
        "containerd",
        vec![format!("--config={path}/settings")],
        folder.path().join("log"),
    );
    containerd.start()?;
    eventually_says("install containerd 1.6 or newer", || refusal(mesoraft(&check)))
}

#[test]
#[ignore = "needs root, Go and containerd"]
fn settings_that_cannot_work_are_refused() -> Result<()> {
    network::enter_own("192.0.2.1")?;
    for (flags, sentence) in [
        ("--name=k", "needs --bootstrap_kubeconfig"),
        ("--name=k", "needs --nodes=tasks"),
        (
            "--nodes=tasks --attributes=pool:web",
            "--attributes needs --nodes=kubelets",
        ),
        ("--nodes=kubelets --attributes=web", "expected name:value"),
        ("--nodes=kubelets --container_memory=64", "without a unit means bytes"),
        (
            "--nodes=kubelets --bootstrap_kubeconfig=/dev/null",
            "exactly one cluster and one user",
        ),
    ] {
        let said = refusal(mesoraft(&format!("kubernetes {flags}")))?;
        ensure!(said.contains(sentence), "no '{sentence}' in {said}");
    }
    Ok(())
}

/// On a fleet of one machine.
pub(crate) fn a_node_says_what_is_wrong(fleet: &Fleet) -> Result<()> {
    let other_kind = refusal(mesoraft(&format!(
        "kubernetes --nodes=tasks --kubeconfig={}",
        fleet.api.kubeconfig().display()
    )))?;
    ensure!(other_kind.contains("was started with --nodes=kubelets"), "{other_kind}");

    // The machine has to join anew, with a token that has expired, a port that is taken, and no pod network.
    let expire = |year: u32| {
        let patch = format!(r#"{{"stringData":{{"expiration":"{year}-01-01T00:00:00Z"}}}}"#);
        fleet.kubectl(&format!(
            "patch secret bootstrap-token-mesos0 --namespace=kube-system --patch={patch}"
        ))
    };
    expire(2001)?;
    mesoraft("agents drain agent-1 --wait")?;
    let machine = fleet.pid("agent-1")?;
    let root = format!("/proc/{machine}/root");
    fs::remove_dir_all(format!("{root}/var/lib/mesoraft-node"))?;
    let network = format!("{root}/run/cni.d/10-pods.conflist");
    let settings = fs::read(&network)?;
    fs::remove_file(&network)?;
    let listen = format!("--target={machine} --net busybox httpd -f -p 10250");
    let squatter = fleet.spawn("squatter", Command::new("nsenter").args(listen.split(' ')))?;
    mesoraft("agents reactivate agent-1")?;
    fleet.api.apply(&deployment("late", 1, "32Mi"))?;

    fleet.node_says("agent-1", "rejected the bootstrap token: it has expired")?;
    fleet.node_says("agent-1", "kubelet needs port 10250")?;
    ensure!(fs::read_to_string(fleet.folder.join("kubernetes.log"))?.contains("kubelet needs port 10250"));
    drop(squatter);
    expire(2999)?;
    fleet.node_says("agent-1", "install the CNI plugins")?;
    ensure!(
        fleet
            .api
            .pods("late")?
            .iter()
            .all(|pod| pod["spec"]["nodeName"].is_null()),
        "a pod was placed there"
    );
    fs::write(network, settings)?;
    fleet.ready("late", 1).map(drop)
}

//! Machines that join, are revoked, return, leave and lose power, on servers from `init` and `join`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Result, ensure};
use cluster_tests::http;
use cluster_tests::kube::fleet::{eventually, eventually_says, items, text};
use cluster_tests::kube::managed::Servers;
use cluster_tests::kube::{Api, kubectl_program};
use cluster_tests::releases::previous_binary;
use serde_json::json;

use crate::kubernetes_nodes::deployment;

pub(super) const STATUS: &str = "mesoraft kubernetes status prod 2>&1 || true";

pub(super) fn status_says(servers: &Servers, part: &str) -> Result<()> {
    eventually_says(part, || servers.run(1, STATUS))
}

pub(super) fn join(servers: &Servers, number: usize, flags: &str) -> Result<String> {
    let token = servers.run(1, "mesoraft tokens create agent 2>/dev/null")?;
    servers.run(number, &format!("mesoraft join {flags} {token}"))
}

pub(super) fn wait_for_removal(api: &Api, number: usize) -> Result<()> {
    let (began, path) = (Instant::now(), format!("/api/v1/nodes/{}", Servers::ip(number)));
    eventually_says("NotFound", || Ok(api.get(&path)?["reason"].to_string()))?;
    println!("the Node was removed after {:.0?}", began.elapsed());
    Ok(())
}

/// Whether the files on a node's disk let it read a Secret, register, renew its certificate, and ask for another one.
pub(super) fn access(servers: &Servers, node: usize, member: usize) -> Result<[bool; 4]> {
    let (kubectl, name, server) = (kubectl_program()?, Servers::ip(node), Servers::ip(member));
    let registration = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
    let request = "openssl req -new -key pki/kubelet-client-current.pem -subj /CN=test | base64 -w0";
    let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": "test"},
        "spec": {"signerName": "example.com/test", "usages": ["client auth"], "request": format!("'$({request})'")}});
    let create = |object| format!("create --dry-run=server --validate=false -f- <<<'{object}'");
    let attempt = |file: &str, words: String, refusal: &str| {
        let script = format!(
            "cd /var/lib/mesoraft-node; {} --kubeconfig={file} --server=https://{server}:6443 {words}",
            kubectl.display()
        );
        match servers.run(node, &script).map_err(|error| error.to_string()) {
            Err(error) if error.contains(refusal) => Ok(false),
            Err(error) if !error.contains("AlreadyExists") => anyhow::bail!(error),
            _ => Ok(true),
        }
    };
    Ok([
        attempt("kubeconfig", "get secret kept".to_owned(), "Forbidden")?,
        attempt("kubeconfig", create(&registration), "has left the cluster")?,
        attempt("kubeconfig", create(&request), "has left the cluster")?,
        attempt("bootstrap.kubeconfig", create(&request), "logged in")?,
    ])
}

pub(super) fn wait_for_lockout(servers: &Servers, node: usize, member: usize) -> Result<()> {
    eventually("the machine has no access", || {
        let access = access(servers, node, member)?;
        ensure!(access == [false; 4], "{access:?}");
        Ok(())
    })
}

/// With the Secret `kept`. Its controller keeps creating pods for that node.
pub(super) fn pin_a_pod(api: &Api, node: usize) -> Result<()> {
    api.kubectl(&["create", "secret", "generic", "kept"])?;
    let mut pinned = deployment("pinned", 1, "24Mi");
    let pod = &mut pinned["spec"]["template"]["spec"];
    pod["nodeName"] = json!(Servers::ip(node));
    pod["volumes"] = json!([{"name": "kept", "secret": {"secretName": "kept"}}]);
    api.apply(&pinned)?;
    eventually("the pod runs", || api.wait_for_ready("pinned", 1)).map(drop)
}

fn revoke_and_join_again(servers: &Servers, api: &Api) -> Result<()> {
    pin_a_pod(api, 3)?;
    assert_eq!(access(servers, 3, 2)?, [true; 4]);
    servers.run(1, "systemctl stop mesoraft-kubernetes-manager")?;
    status_says(servers, "no manager is active")?;
    let said = servers.run(1, &format!("mesoraft identities revoke {}", Servers::ip(3)))?;
    ensure!(said.contains("keeps its access") && !said.contains("rotate"), "{said}");
    servers.run(1, "systemctl start mesoraft-kubernetes-manager")?;
    wait_for_removal(api, 3)?;
    wait_for_lockout(servers, 3, 2)?;
    ensure!(api.pods("pinned")?.is_empty());
    eventually("the pod has stopped", || {
        ensure!(servers.machine(3)?.processes("httpd").is_empty());
        Ok(())
    })?;
    status_says(servers, "1/1 ready")?;

    // Without a certificate it needs the new token.
    servers.run(3, "rm /var/lib/mesoraft-node/kubeconfig")?;
    join(servers, 3, "--kubernetes")?;
    status_says(servers, "2/2 ready")?;
    assert_eq!(access(servers, 3, 2)?[1..], [true; 3]);
    Ok(())
}

/// Returns the names of the Secrets that were acknowledged.
pub(super) fn cut_power_during_writes(servers: &mut Servers, api: &Api, numbers: &[usize]) -> Result<Vec<String>> {
    let (port, count) = (api.port(), AtomicUsize::new(0));
    let write = |writer: usize| {
        let names = (0..10_000).map(|it| format!("written-{writer}-{it}"));
        Vec::from_iter(names.take_while(|name| {
            let secret = json!({"metadata": {"name": name}});
            let response = http::post_json(port, "/api/v1/namespaces/default/secrets", &secret, &[]);
            count.fetch_add(1, Ordering::Relaxed);
            response.is_ok_and(|it| it.status == 201)
        }))
    };
    std::thread::scope(|scope| {
        let writers = [0, 1, 2, 3].map(|it| scope.spawn(move || write(it)));
        eventually("writes are acknowledged", || {
            ensure!(count.load(Ordering::Relaxed) > 200);
            Ok(())
        })?;
        numbers.iter().try_for_each(|it| servers.power_off(*it))?;
        Ok(Vec::from_iter(
            writers.into_iter().flat_map(|it| it.join().expect("no panic")),
        ))
    })
}

pub(super) fn check_secrets(api: &Api, acknowledged: &[String]) -> Result<()> {
    let stored = eventually("the API responds", || {
        let list = api.get("/api/v1/namespaces/default/secrets")?;
        ensure!(list["kind"] == "SecretList", "{list}");
        Ok(list)
    })?;
    let stored = BTreeSet::from_iter(items(&stored["items"]).iter().map(|it| text(&it["metadata"]["name"])));
    let lost = Vec::from_iter(acknowledged.iter().filter(|it| !stored.contains(it.as_str())));
    ensure!(acknowledged.len() > 190 && lost.is_empty(), "lost: {lost:?}");
    Ok(())
}

fn rebuild_before_etcd_has_run(servers: &mut Servers) -> Result<()> {
    servers.run(1, "systemctl stop mesoraft-kubernetes-manager")?;
    servers.power_on(3)?;
    servers.run(3, "busybox httpd -p 2380 </dev/null >/dev/null 2>&1")?;
    servers.run(1, "systemctl start mesoraft-kubernetes-manager")?;
    status_says(servers, "address already in use")?;
    servers.run(1, "mesoraft kubernetes rebuild prod --yes --detach")?;
    eventually_says("2", || {
        servers.run(
            3,
            "ls -d /var/lib/mesoraft-agent/volumes/roles/*/*/member-*[0-9] | wc -l",
        )
    })?;
    servers.machine(3)?.kill("busybox httpd")
}

#[test]
#[ignore = "needs root, containerd and Kubernetes"]
fn machines_that_have_left_are_locked_out_and_a_rebuild_loses_no_write() -> Result<()> {
    let mut servers = Servers::start()?;
    servers.install(&[1], "--agent=false", &[2])?;
    let api = servers.create(1, "prod", "--members=1")?;

    servers.add(3)?;
    // As an agent that has joined with 0.6.0.
    servers.run(3, "echo MESOS_ISOLATION=posix/cpu,posix/mem >>/etc/mesoraft/agent")?;
    join(&servers, 3, "")?;
    status_says(&servers, "no cgroup")?;
    servers.run(
        3,
        "sed -i /ISOLATION/d /etc/mesoraft/agent /etc/mesoraft/agent.installed; mesoraft join --kubernetes",
    )?;
    status_says(&servers, "2/2 ready")?;

    revoke_and_join_again(&servers, &api)?;

    let said = servers.run(2, "mesoraft leave --yes")?;
    ensure!(said.contains("`mesoraft kubernetes rotate prod`"), "{said}");
    wait_for_removal(&api, 2)?;
    wait_for_lockout(&servers, 2, 3)?;
    status_says(&servers, "1/1 healthy")?;

    let acknowledged = cut_power_during_writes(&mut servers, &api, &[3])?;
    rebuild_before_etcd_has_run(&mut servers)?;
    check_secrets(&api, &acknowledged)?;
    servers.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, containerd and Kubernetes"]
fn soak_upgraded_managers_lock_out_a_machine_that_the_previous_release_has_revoked() -> Result<()> {
    let mut servers = Servers::start()?;
    let current = std::mem::replace(&mut servers.package, previous_binary()?);
    servers.install(&[1], "--agent=false", &[2])?;
    let api = servers.create(1, "prod", "--members=1")?;
    servers.add(3)?;
    join(&servers, 3, "--kubernetes")?;
    status_says(&servers, "2/2 ready")?;
    pin_a_pod(&api, 3)?;
    servers.run(1, &format!("mesoraft identities revoke {}", Servers::ip(3)))?;

    let upgrade = format!(
        "ln -sf {} /usr/local/bin/mesoraft
        systemctl restart mesoraft-master; systemctl restart mesoraft-kubernetes-manager",
        current.display()
    );
    servers.run(1, &upgrade)?;
    wait_for_removal(&api, 3)?;
    wait_for_lockout(&servers, 3, 2)?;
    // The previous release's framework passes the new token on.
    servers.destroy(3)?;
    servers.add(4)?;
    join(&servers, 4, "--kubernetes")?;
    status_says(&servers, "2/2 ready")?;

    // Deleting its Node also locks out a machine that is merely unreachable, until it returns.
    servers.power_off(4)?;
    status_says(&servers, "agents gone")?;
    api.kubectl(&["delete", "node", &Servers::ip(4)])?;
    let policy = || api.kubectl(&["get", "validatingadmissionpolicy", "mesoraft-lockout", "-oyaml"]);
    eventually_says(&Servers::ip(4), policy)?;
    servers.power_on(4)?;
    status_says(&servers, "2/2 ready")?;
    servers.passed()
}

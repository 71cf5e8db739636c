//! Machines that join, are revoked, return, leave and lose power, on servers from `init` and `join`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Result, ensure};
use cluster_tests::http;
use cluster_tests::kube::fleet::{eventually, eventually_says, items, text};
use cluster_tests::kube::managed::Servers;
use cluster_tests::kube::stage::uids;
use cluster_tests::kube::{Api, kubectl_program};
use cluster_tests::releases::previous_binary;
use serde_json::json;

use crate::kubernetes_nodes::deployment;

pub(super) const STATUS: &str = "mesoraft kubernetes status prod 2>&1 || true";
/// Part of the error for a certificate that the API servers reject.
const REVOKED: &str = "this-node-has-left-the-cluster";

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
            Err(error) if error.contains(refusal) || error.contains(REVOKED) => Ok(false),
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
    check_serving_certificate(servers, api, 3)?;
    keep_certificate(servers, 3, "revoked.pem")?;
    let watch = with_certificate("revoked.pem", "get services --watch")?;
    servers.run(1, &format!("({watch}; touch watch.ended) >watch.log 2>&1 </dev/null &"))?;
    eventually_says("ClusterIP", || servers.run(1, "cat watch.log; test ! -e watch.ended"))?;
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

    eventually("its watch has ended", || servers.run(1, "test -e watch.ended"))?;

    join(servers, 3, "--kubernetes")?;
    wait_for_successor(servers, api, "revoked.pem")
}

/// A machine at the address of server 3 takes its place, although that has never left.
fn reinstall(servers: &mut Servers, api: &Api) -> Result<()> {
    keep_certificate(servers, 3, "replaced.pem")?;
    servers.destroy(3)?;
    servers.add(3)?;
    join(servers, 3, "--kubernetes")?;
    wait_for_successor(servers, api, "replaced.pem")
}

/// Server 3 gets its pod and its Secret, and the former certificate of that name opens nothing.
fn wait_for_successor(servers: &Servers, api: &Api, former: &str) -> Result<()> {
    eventually("the node has a certificate", || {
        servers.run(3, "test -e /var/lib/mesoraft-node/pki/kubelet-server-current.pem")
    })?;
    for words in ["get secret kept", "get services"] {
        // The revocation restarts the only API server. A single success fails the test.
        let error = eventually("the API server responds", || {
            match servers.run(1, &with_certificate(former, words)?) {
                Err(error) if !error.to_string().contains(REVOKED) => Err(error),
                outcome => Ok(outcome.err()),
            }
        })?;
        ensure!(
            error.as_ref().is_some_and(|it| it.to_string().contains(REVOKED)),
            "{words}: {error:?}"
        );
    }
    status_says(servers, "2/2 ready")?;
    // A starting kubelet rejects a pod that names its node, until it has published its capacity. Such a pod stays.
    api.kubectl(&["delete", "pods", "--field-selector=status.phase=Failed"])?;
    api.kubectl(&["rollout", "restart", "deployment/pinned"])?;
    eventually("the pod runs", || api.wait_for_ready("pinned", 1))?;
    eventually("the node has access", || {
        let access = access(servers, 3, 2)?;
        ensure!(access == [true; 4], "{access:?}");
        Ok(())
    })
}

/// Copies a kubelet's certificate and key into the servers' folder.
fn keep_certificate(servers: &Servers, node: usize, file: &str) -> Result<()> {
    servers
        .run(
            node,
            &format!("cp -L /var/lib/mesoraft-node/pki/kubelet-client-current.pem {file}"),
        )
        .map(drop)
}

/// A command for the member on server 2.
fn with_certificate(file: &str, words: &str) -> Result<String> {
    Ok(format!(
        "{} --kubeconfig=/dev/null --server=https://{}:6443 --insecure-skip-tls-verify --client-certificate={file} \
         --client-key={file} {words}",
        kubectl_program()?.display(),
        Servers::ip(2)
    ))
}

/// The kubelet's certificate is the cluster's and names only its host, and the API server insists on one.
fn check_serving_certificate(servers: &Servers, api: &Api, node: usize) -> Result<()> {
    let ip = Servers::ip(node);
    let health = || api.kubectl(&["get", "--raw", &format!("/api/v1/nodes/{ip}/proxy/healthz")]);
    eventually_says("ok", health)?;
    let presented = format!(
        "openssl s_client -connect {ip}:10250 -CAfile /var/lib/mesoraft-node/ca.crt -verify_return_error </dev/null 2>/dev/null |
        openssl x509 -noout -ext subjectAltName | tail -1"
    );
    let names = servers.run(node, &presented)?;
    ensure!(names == format!("IP Address:{ip}"), "{names}");
    servers
        .run(
            2,
            "grep -qs kubelet-certificate-authority /proc/$(pgrep -of ^./kube-apiserver)/cmdline",
        )
        .map(drop)
}

/// Returns the names of the Secrets that were acknowledged.
pub(super) fn cut_power_during_writes(servers: &mut Servers, api: &Api, numbers: &[usize]) -> Result<Vec<String>> {
    let (port, count, is_off) = (api.port(), AtomicUsize::new(0), AtomicBool::new(false));
    // The writers outlast failures, because a revocation may still restart the only API server.
    let write = |writer: usize| {
        let names = (0_u64..).map(|it| format!("written-{writer}-{it}"));
        let acknowledged = names.take_while(|_| !is_off.load(Ordering::Relaxed)).filter(|name| {
            let secret = json!({"metadata": {"name": name}});
            let response = http::post_json(port, "/api/v1/namespaces/default/secrets", &secret, &[]);
            let is_stored = response.is_ok_and(|it| it.status == 201);
            count.fetch_add(is_stored.into(), Ordering::Relaxed);
            is_stored
        });
        Vec::from_iter(acknowledged)
    };
    std::thread::scope(|scope| {
        let writers = [0, 1, 2, 3].map(|it| scope.spawn(move || write(it)));
        let cut = eventually("writes are acknowledged", || {
            ensure!(count.load(Ordering::Relaxed) > 200);
            Ok(())
        })
        .and_then(|()| numbers.iter().try_for_each(|it| servers.power_off(*it)));
        is_off.store(true, Ordering::Relaxed);
        cut.map(|()| Vec::from_iter(writers.into_iter().flat_map(|it| it.join().expect("no panic"))))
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
    reinstall(&mut servers, &api)?;

    let said = servers.run(2, "mesoraft leave --yes")?;
    ensure!(said.contains("`mesoraft kubernetes rotate prod`"), "{said}");
    wait_for_removal(&api, 2)?;
    wait_for_lockout(&servers, 2, 3)?;
    status_says(&servers, "1/1 healthy")?;
    eventually_says("--safe_disks", || servers.run(1, "mesoraft status"))?;
    servers.run(
        1,
        &format!("mesoraft kubernetes update prod --safe_disks={}", Servers::ip(2)),
    )?;
    eventually("the warning has ended", || {
        servers.run(1, "! mesoraft status 2>&1 | grep 'knows the keys'")
    })?;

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
    keep_certificate(&servers, 3, "revoked.pem")?;
    servers.run(1, &format!("mesoraft identities revoke {}", Servers::ip(3)))?;

    let upgrade = format!(
        "ln -sf {} /usr/local/bin/mesoraft
        systemctl restart mesoraft-master; systemctl restart mesoraft-kubernetes-manager",
        current.display()
    );
    servers.run(1, &upgrade)?;
    wait_for_removal(&api, 3)?;
    wait_for_lockout(&servers, 3, 2)?;
    eventually_says(REVOKED, || {
        Ok(format!(
            "{:?}",
            servers.run(1, &with_certificate("revoked.pem", "get services")?)
        ))
    })?;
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

    // Upgraded agents give their kubelets signed certificates, while the pods keep running.
    api.apply(&deployment("steady", 2, "24Mi"))?;
    let pods = eventually("the pods run", || api.wait_for_ready("steady", 2))?;
    for number in [2, 4] {
        let install = format!("ln -sf {} /usr/local/bin/mesoraft", current.display());
        servers.run(number, &format!("{install}; systemctl restart mesoraft-agent"))?;
    }
    eventually("the API server verifies the kubelets", || {
        check_serving_certificate(&servers, &api, 4)
    })?;
    ensure!(uids(&eventually("the pods run", || api.wait_for_ready("steady", 2))?) == uids(&pods));
    servers.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, containerd and Kubernetes"]
fn soak_a_kubeconfig_with_the_masters_name_outlasts_any_server() -> Result<()> {
    let mut servers = Servers::start()?;
    let hosts = [1, 2, 3].map(|it| format!("echo {} masters.test >>/etc/hosts\n", Servers::ip(it)));
    for number in 1..=4 {
        servers.add(number)?;
        servers.run(number, &(hosts.concat() + "echo multi on >/etc/host.conf"))?;
    }
    servers.run(1, "mesoraft init --kubernetes --agent=false --names=masters.test")?;
    for number in [2, 3] {
        let token = servers.run(1, "mesoraft tokens create master 2>/dev/null")?;
        servers.run(number, &format!("mesoraft join --kubernetes --agent=false {token}"))?;
    }
    join(&servers, 4, "--kubernetes")?;
    servers.create_without_connecting(1, "prod", "--members=1")?;
    let said = servers.run(1, "mesoraft kubernetes kubeconfig prod >named.kubeconfig")?;
    ensure!(said.is_empty(), "{said}");

    let kubectl = kubectl_program()?;
    let list = format!("{} --kubeconfig=named.kubeconfig get nodes", kubectl.display());
    for number in 1..=3 {
        servers.power_off(number)?;
        let nodes = servers.run(4, &list)?;
        ensure!(nodes.contains(&Servers::ip(4)), "without server {number}: {nodes}");
        servers.power_on(number)?;
        eventually("the server is back", || {
            servers.run(4, &format!("{list} --server=https://{}:16443", Servers::ip(number)))?;
            servers.run(number, "mesoraft status")
        })?;
    }
    servers.passed()
}

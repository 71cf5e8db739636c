//! A LoadBalancer Service for the pods of `addons.yaml`, as a host outside the cluster sees it.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says, output};
use cluster_tests::kube::managed::Fleet;
use serde_json::json;

use crate::kubernetes_clusters::addons::kubectl;

fn has_addresses(api: &Api, service: &str, expected: &[&str]) -> Result<()> {
    eventually(&format!("{service} has the addresses {expected:?}"), || {
        let found = kubectl(
            api,
            &format!("get service {service} -o jsonpath={{.status.loadBalancer.ingress[*].ip}}"),
        )?;
        ensure!(found == expected.join(" "), "it has '{found}'");
        Ok(())
    })
}

fn gets(ip: &str, port: u16, page: &str) -> Result<()> {
    let words = ["-sSfm", "10", "--noproxy", "*", &format!("{ip}:{port}")];
    eventually_says(page, || output(Command::new("curl").args(words)))
}

fn has_event(api: &Api, service: &str, message: &str) -> Result<()> {
    eventually_says(message, || kubectl(api, &format!("events --for=service/{service}")))
}

/// Leaves the Service `web` at the addresses of both machines.
pub(super) fn publish(fleet: &Fleet, api: &Api) -> Result<()> {
    let [first, second] = [0, 1].map(|index| fleet.machines[index].ip.as_str());
    let apply = |name: &str, port: u16, mut spec: serde_json::Value| {
        spec["ports"] = json!([{"port": port, "targetPort": 8080}]);
        api.apply(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}))
    };
    let balancer = || json!({"type": "LoadBalancer", "selector": {"app": "web"}});
    apply(
        "other",
        81,
        json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/other"}),
    )?;
    apply("web", 8000, balancer())?;
    has_addresses(api, "web", &[first, second])?;
    gets(first, 8000, "web-")?;
    gets(second, 8000, "web-")?;
    has_addresses(api, "other", &[])?;

    // An aggregated API server would watch the parameters' kind, and never become ready if it may not.
    let policies = kubectl(api, "get validatingadmissionpolicies -o yaml")?;
    ensure!(!policies.contains("paramKind"), "{policies}");
    // The kubelet listens on the first port, and the agent offers the second.
    for port in [10250, 31500] {
        let conflict = format!("port {port} is taken on the node");
        for attempt in [
            apply("web", port, balancer()),
            apply("direct", port, json!({"externalIPs": [second]})),
        ] {
            let error = attempt.err().with_context(|| format!("a Service has port {port}"))?;
            ensure!(format!("{error:#}").contains(&conflict), "{error:#}");
        }
        let name = format!("on-{port}");
        apply(&name, port, balancer())?;
        has_event(api, &name, &format!("port {port}/TCP is taken"))?;
        has_addresses(api, &name, &[])?;
    }
    let error = apply("direct", 5050, json!({"externalIPs": [Fleet::manager_ip(0)]})).err();
    ensure!(format!("{error:?}").contains("is not a node"), "{error:?}");
    let selector = json!({"statefulset.kubernetes.io/pod-name": "web-0"});
    let local = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "selector": selector});
    apply("local", 83, local)?;
    let host = kubectl(api, "get pod web-0 -o jsonpath={.status.hostIP}")?;
    has_addresses(api, "local", &[&host])?;
    gets(&host, 83, "web-0")?;
    apply("twin", 8000, balancer())?;
    has_event(api, "twin", "the Service default/web has port 8000/TCP")?;
    kubectl(api, "delete service other local twin on-10250 on-31500")?;

    // Programs that start later get their ports too. Nothing can withdraw an external IP.
    apply(
        "direct",
        82,
        json!({"externalIPs": [first], "selector": {"app": "web"}}),
    )?;
    gets(first, 82, "web-")?;
    let serve = "mkdir -p /run/site; echo host >/run/site/index.html
        for port in 8000 82; do busybox httpd -p $port -h /run/site >/dev/null 2>&1; done";
    fleet.machines[0].run(serve)?;
    gets(first, 82, "host")?;
    has_event(api, "direct", "uses port 82/tcp")?;
    has_addresses(api, "web", &[second])?;
    gets(first, 8000, "host")?;
    fleet.machines[0].run("pkill -f '/run/[s]ite'")?;
    kubectl(api, "delete service direct")?;
    has_addresses(api, "web", &[first, second])?;
    gets(first, 8000, "web-")
}

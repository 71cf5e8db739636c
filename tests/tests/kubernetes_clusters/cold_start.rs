//! A hardened cluster on a busy fleet: nothing waits for what depends on it.

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says};
use cluster_tests::kube::managed::{Fleet, OLDER_VERSIONS};

use crate::kubernetes_clusters::failures::active_manager;
use crate::kubernetes_clusters::loaded::{fails, operate};
use crate::kubernetes_clusters::worst_day::{SAVE_MASTERS, lose_masters_and_power};
use crate::kubernetes_nodes::deployment;

/// Its Service does not exist, so it blocks every write, also of Leases and requests for certificates.
const WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: down}
webhooks:
- name: down.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  rules: [{apiGroups: ['*'], apiVersions: ['*'], resources: ['*'], operations: ['*']}]
  clientConfig: {service: {namespace: default, name: down}}
";

fn runs(fleet: &Fleet, program: &str) -> Result<()> {
    let machine = fleet.machines.iter().find(|it| !it.processes(program).is_empty());
    machine
        .map(drop)
        .with_context(|| format!("{program} does not run: {:?}", fleet.mesoraft("kubernetes status prod")))
}

/// The pod and the waiting task each need most of the node's memory.
fn replace_the_node_beside_a_rival(fleet: &Fleet, api: &Api) -> Result<()> {
    api.apply(&deployment("web", 1, "2000Mi"))?;
    eventually("the pod runs", || api.wait_for_ready("web", 1))?;
    let mut rival = fleet.spawn("rival", "run --resources=cpus:0.1;mem:1500 --command=sleep${IFS}2222")?;
    fails(fleet, "update prod --flag=kubelet=--bad", "failed: kubelet exited")?;
    eventually("the pod returns", || api.wait_for_ready("web", 1))?;
    ensure!(
        rival.is_running() && runs(fleet, "sleep 2222").is_err(),
        "{}",
        rival.log_text()
    );
    Ok(())
}

fn replace_an_addon(fleet: &Fleet, api: &Api) -> Result<()> {
    api.kubectl(&["create", "serviceaccount", "coredns", "-n", "kube-system"])?;
    let objects = || api.kubectl(&["get", "deployments,apiservices,serviceaccounts", "-A", "-o", "name"]);
    ensure!(objects()?.contains("metrics.k8s.io"));
    operate(
        fleet,
        "update prod --disable_addons=coredns,metrics-server,local-path,ingress",
    )?;
    eventually("only the operator's object is left", || {
        let left = objects()?;
        ensure!(
            left.contains("serviceaccount/coredns") && !left.contains("deployment.apps") && !left.contains("metrics"),
            "{left}"
        );
        Ok(())
    })
}

#[test]
#[ignore = "needs root, Go and containerd"]
fn a_cluster_that_is_newer_than_the_masters_backup_starts_while_admission_blocks_all_writes() -> Result<()> {
    let mut fleet = Fleet::start(2, 2)?;
    fleet.mesoraft(SAVE_MASTERS)?;
    let filler = fleet.spawn("filler", "run --resources=cpus:4;mem:6144 --command=sleep${IFS}1111")?;
    eventually("an agent is full", || runs(&fleet, "sleep 1111"))?;
    let flags = "--flag=kube-apiserver=--anonymous-auth=false --flag=kubelet=--max-pods=77 --disable_addons=coredns";
    let api = fleet.create("prod", &format!("--members=1 --version={} {flags}", OLDER_VERSIONS[1]))?;
    eventually_says("77", || {
        api.kubectl(&["get", "nodes", "-o", "jsonpath={..capacity.pods}"])
    })?;
    replace_an_addon(&fleet, &api)?;
    replace_the_node_beside_a_rival(&fleet, &api)?;

    api.kubectl(&["create", "secret", "generic", "kept"])?;
    api.kubectl_with(&["apply", "-f", "-"], WEBHOOK)?;
    // The manager that the nodes' ConfigMap names does not return.
    let active = active_manager(&fleet, None)?;
    drop((fleet.managers.remove(active), filler, api));
    lose_masters_and_power(&mut fleet)?;
    eventually("the pod runs again", || runs(&fleet, "httpd"))?;
    eventually_says("down.example.com", || fleet.mesoraft("kubernetes status prod"))?;

    let api = fleet.connect("prod")?;
    api.kubectl(&["delete", "validatingwebhookconfiguration", "down"])?;
    api.kubectl(&["get", "secret", "kept"])?;
    eventually("a Deployment is created", || api.apply(&deployment("after", 1, "24Mi")))?;
    eventually("its pod runs", || api.wait_for_ready("after", 1))?;
    fleet.passed()
}

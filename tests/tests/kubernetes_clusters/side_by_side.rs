//! Two clusters on one fleet.

use anyhow::{Result, ensure};
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, items, text};
use cluster_tests::kube::managed::{Fleet, OLDER_VERSIONS};
use serde_json::Value;

/// Creates a cluster, checks that `node` is its only one, and runs a pod.
fn create(fleet: &Fleet, name: &str, node: &str, version: &str) -> Result<(Api, Value)> {
    let api = fleet.create(
        name,
        &format!("--members=1 --attributes=pool:{node} --version={version}"),
    )?;
    let nodes = api.get("/api/v1/nodes")?;
    let nodes: Vec<_> = items(&nodes["items"])
        .iter()
        .map(|it| {
            (
                text(&it["metadata"]["name"]),
                text(&it["status"]["nodeInfo"]["kubeletVersion"]),
            )
        })
        .collect();
    ensure!(
        matches!(nodes[..], [(only, kubelet)] if only == node && kubelet.contains(version)),
        "{nodes:?}"
    );
    api.kubectl(&["create", "deployment", "web", "--image=busybox:1", "--", "httpd", "-f"])?;
    let pod = eventually("a pod runs", || api.wait_for_ready("web", 1))?.remove(0);
    Ok((api, pod))
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_clusters_on_disjoint_agents_are_independent() -> Result<()> {
    let fleet = Fleet::start_with(1, 2, |fleet| {
        for machine in &mut fleet.machines {
            machine.set_flag("attributes", &format!("pool:{}", machine.name));
        }
    })?;
    let (first, _) = create(&fleet, "first", "agent-1", OLDER_VERSIONS[1])?;
    let (second, pod) = create(&fleet, "second", "agent-2", OLDER_VERSIONS[0])?;

    let overlapping = fleet.mesoraft("kubernetes create third --members=1 --attributes=pool:agent-1 --detach");
    ensure!(
        format!("{overlapping:?}").contains("overlap with those of the cluster 'first'"),
        "{overlapping:?}"
    );
    let server = format!(
        "--server=https://{}:{}",
        Fleet::manager_ip(0),
        fleet.status("second")?["api_port"]
    );
    let foreign = first.kubectl(&["get", "nodes", &server, "--insecure-skip-tls-verify"]);
    ensure!(format!("{foreign:?}").contains("must be logged in"), "{foreign:?}");

    fleet.mesoraft("kubernetes delete first --yes --timeout=7mins")?;
    // The machine has the certificates, pod network and newer kubelet state of the deleted cluster.
    create(&fleet, "third", "agent-1", OLDER_VERSIONS[0])?;
    let later = second.wait_for_ready("web", 1)?.remove(0);
    ensure!(
        later["status"]["containerStatuses"] == pod["status"]["containerStatuses"],
        "{pod} became {later}"
    );
    fleet.passed()
}

//! A Deployment scales while the leading master is killed. Every CI run has this test, so it needs no compiled Kubernetes.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::kube::fleet::{eventually, items, text};
use cluster_tests::kube::is_ready;
use cluster_tests::kube::managed::{Fleet, OLDER_VERSIONS};
use cluster_tests::kube::stage::{restarts, uids};
use cluster_tests::wait::wait_until;
use serde_json::json;

use crate::kubernetes_nodes::deployment;

const PODS_EACH_ROUND: usize = 8;

#[test]
#[ignore = "needs root, containerd and Kubernetes"]
fn a_deployment_scales_while_the_leading_master_is_killed() -> Result<()> {
    let mut fleet = Fleet::start_without_addons(1, 1, |_| ())?;
    let api = fleet.create(
        "prod",
        &format!("--members=1 --version={} --pod_network=none", OLDER_VERSIONS[1]),
    )?;
    let subnet = eventually("the node has a subnet", || {
        api.get("/api/v1/nodes/agent-1")?["spec"]
            .get("podCIDR")
            .cloned()
            .context("it has none")
    })?;
    let bridge = json!({"type": "bridge", "isGateway": true, "ipam": {"type": "host-local", "subnet": subnet}});
    let network = json!({"cniVersion": "0.4.0", "name": "test", "plugins": [bridge]});
    fleet.machines[0].run(&format!(
        "mkdir -p /etc/cni/net.d; echo '{network}' >/etc/cni/net.d/test.conflist"
    ))?;
    api.apply(&deployment("web", 2, "24Mi"))?;
    let mut pods = eventually("the first pods are ready", || api.wait_for_ready("web", 2))?;
    let programs = |fleet: &Fleet| ["etcd", "kube-apiserver", "kubelet"].map(|name| fleet.machines[0].processes(name));
    let first_programs = programs(&fleet);
    ensure!(first_programs.iter().all(|pids| pids.len() == 1), "{first_programs:?}");

    let mut kills_while_scaling = 0;
    for _ in 0..3 {
        let (before, count) = (uids(&pods), pods.len() + PODS_EACH_ROUND);
        let (leader, _) = eventually("a master leads", || fleet.ask_leader(&json!({"type": "GET_AGENTS"})))?;
        api.kubectl(&["scale", "deployment/web", &format!("--replicas={count}")])?;
        wait_until("a new pod exists", PATIENCE, || {
            Ok(api.pods("web")?.len() > before.len())
        })?;
        fleet.masters[leader].kill9()?;
        kills_while_scaling += usize::from(api.pods("web")?.iter().filter(|pod| is_ready(pod)).count() < count);

        pods = api.wait_for_ready("web", count)?;
        ensure!(uids(&pods).is_superset(&before), "pods were replaced");
        for pod in &pods {
            ensure!(restarts(pod) == 0, "{} has restarted", pod["metadata"]["name"]);
        }
        fleet.masters[leader].start()?;
        eventually("the masters are healthy", || fleet.mesoraft("status"))?;
    }
    ensure!(kills_while_scaling > 0, "each kill came too late");
    ensure!(programs(&fleet) == first_programs, "Kubernetes has restarted");
    eventually("each pod has one task", || {
        let tasks = fleet.ask_leader(&json!({"type": "GET_TASKS"}))?.1["get_tasks"]["tasks"].take();
        for uid in uids(&pods) {
            let count = items(&tasks)
                .iter()
                .filter(|task| text(&task["task_id"]["value"]).contains(&uid))
                .count();
            ensure!(count == 1, "{uid} has {count}");
        }
        Ok(())
    })?;
    fleet.passed()
}

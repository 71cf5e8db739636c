//! Kubernetes with stock kubelets, containerd and kube-scheduler on Mesos offers. A cluster takes long to start, so each test goes
//! through several things on one.

mod conformance;
mod contention;
mod joining;
mod leaving;
mod memory;
mod node_ports;
mod pod_tasks;
mod poor_hosts;
mod sharing;
mod strangers;
mod under_fire;
mod virtual_machine;
mod workloads;

use cluster_tests::kube::stage::maker;
use serde_json::{Value, json};

/// The command line of [`server`].
const SERVER: &str = "httpd -f -p 8080 -h /etc";

/// A container that answers `/hostname` at port 8080.
fn server(memory: &str) -> Value {
    json!({
        "name": "main",
        "image": "busybox:1",
        "command": SERVER.split(' ').collect::<Vec<_>>(),
        "resources": {"requests": {"cpu": "10m"}, "limits": {"memory": memory}},
    })
}

pub(crate) fn deployment(app: &str, replicas: usize, memory: &str) -> Value {
    maker(
        "apps/v1",
        "Deployment",
        app,
        &server(memory),
        &json!({"replicas": replicas}),
    )
}

//! A few of Kubernetes's own specifications; `cargo xtask conformance` runs all.

use anyhow::{Result, ensure};
use cluster_tests::kube::conformance::{Results, Selection, images};
use cluster_tests::kube::fleet::Fleet;

/// Each selects one. They are those in which Mesos, the pods' control groups or the network could get in the way.
const CHOSEN: &[&str] = &[
    "should be restarted with a GRPC liveness probe",
    "should invoke init containers on a RestartNever pod",
    "should run a job to completion when tasks sometimes fail and are locally restarted",
    "RecreateDeployment should delete old pods and create new ones",
    "should block an eviction until the PDB is updated to allow it",
    "should function for intra-pod communication: udp",
    "should be able to create a functioning NodePort service",
    "should provide DNS for the cluster",
    "should mount an API token into pods",
    "should mutate pod and apply defaults after mutation",
    "should support subpaths with secret pod",
    "should support remote command execution over websockets",
    "validates that NodeSelector is respected if matching",
];

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_chosen_specifications_of_kubernetes_pass() -> Result<()> {
    let fleet = Fleet::watched(3)?;
    images::push_common()?;
    let file = fleet.folder.join("results.jsonl");
    Selection {
        patterns: CHOSEN,
        labels: "Conformance",
        left_out: &[],
        at_once: 4,
    }
    .run(&fleet.api.kubeconfig(), &file)?;
    let results = Results::read(&file)?;
    ensure!((results.passed(), results.failed()) == (CHOSEN.len(), 0), "{results}");
    fleet.passed()
}

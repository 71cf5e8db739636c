//! Runs the end-to-end specifications of Kubernetes that are tagged `[Conformance]` against pods on Mesos agents, and writes what came of
//! each into a page. `cargo xtask conformance` builds what it needs and starts it.

mod kubelets;

use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use cluster_tests::cluster::Cluster;
use cluster_tests::kube::conformance::{Results, Selection, images};
use cluster_tests::kube::stage::Stage;
use cluster_tests::{image, network};

/// What is left out, by the beginning of the names or a part of them, and why. The first that applies counts.
const LEFT_OUT: &[(&str, &str)] = &[
    (
        "[sig-network]",
        "needs a pod network, cluster DNS or kube-proxy: pods use the host network",
    ),
    ("[sig-storage] CSI", "needs a storage driver"),
    ("[sig-storage] PersistentVolumes", "needs a storage driver"),
    ("[sig-storage] VolumeAttachment", "needs a storage driver"),
    ("[sig-storage] StorageClasses", "needs a storage driver"),
    ("[sig-storage] VolumeAttributesClass", "needs a storage driver"),
    ("[sig-storage] CSIStorageCapacity", "needs a storage driver"),
    ("[sig-storage] Subpath", "needs init containers"),
    ("[DRA]", "needs a dynamic resource allocation driver"),
    (
        "AdmissionWebhook",
        "the API server calls an in-cluster Service, which needs kube-proxy",
    ),
    (
        "CustomResourceConversionWebhook",
        "the API server calls an in-cluster Service, which needs kube-proxy",
    ),
    (
        "Aggregator",
        "the API server calls an in-cluster Service, which needs kube-proxy",
    ),
    (
        "InitContainer",
        "init containers are not supported: a pod's containers start together",
    ),
    ("Lifecycle Hook", "lifecycle hooks are not supported"),
    ("PreStop", "lifecycle hooks are not supported"),
    ("Ephemeral Containers", "containers cannot be added to a running pod"),
    ("Pod InPlace Resize", "a running pod cannot be resized"),
    ("RuntimeClass", "runtime classes are not supported"),
    ("Sysctls", "sysctls are not supported"),
    ("SchedulerPreemption", "preemption is not supported"),
    (
        "KubeletManagedEtcHosts",
        "pods use the /etc/hosts of their host or image",
    ),
    ("ImageVolume", "image volumes are not supported"),
    ("should be reflected in volume", WRITTEN_ONCE),
    ("should update labels on modification", WRITTEN_ONCE),
    ("should update annotations on modification", WRITTEN_ONCE),
    ("termination message", "termination messages are not supported"),
    ("TerminationMessage", "termination messages are not supported"),
    ("tmpfs", "memory-backed volumes are not supported"),
    ("allowPrivilegeEscalation", NOT_CONFINED),
    ("AllowPrivilegeEscalation", NOT_CONFINED),
    ("readOnlyRootFilesystem", NOT_CONFINED),
    ("read only busybox", NOT_CONFINED),
    ("privileged as false", NOT_CONFINED),
    ("hostAliases", "pods use the /etc/hosts of their host or image"),
    ("StatefulSetBasic", SAME_PORT),
    ("Basic StatefulSet", SAME_PORT),
    ("StatefulSet", SAME_PORT),
    ("should serve a basic image on each replica", SAME_PORT),
    ("Guestbook", SAME_PORT),
    ("Update Demo", SAME_PORT),
    ("Probing container", SAME_PORT),
    (
        "failing subpath expansion",
        "an unset variable expands to an empty string instead of failing",
    ),
    (
        "matching on DisruptionTarget",
        "agents do not create host directories (hostPath of type DirectoryOrCreate)",
    ),
    ("same hostPort", "needs ports that the test agents do not offer"),
    ("subpath with", "the pod is rejected before it is bound to a node"),
    (
        "on default medium should have the correct mode",
        "only mesoraft agents make an emptyDir world-writable",
    ),
    ("unprivileged when false", NOT_CONFINED),
    ("OIDC discovery", "needs cluster DNS"),
    (
        "environment variables for services",
        "Service environment variables are not set, because cluster IPs need kube-proxy",
    ),
    (
        "CustomResourceFieldSelectors",
        "the API server calls an in-cluster Service, which needs kube-proxy",
    ),
    (
        "locally restarted",
        "an emptyDir is cleared when the pod's containers restart",
    ),
    (
        "mount an API token into pods",
        "tokens are issued before the pod is bound, so they lack the node name",
    ),
    ("retrieve and filter logs", "logs have no timestamps"),
    (
        "exits should run with the expected status",
        "memory-backed volumes are not supported",
    ),
    (
        "pod generation should start",
        "init containers are not supported: a pod's containers start together",
    ),
];

const WRITTEN_ONCE: &str = "volume contents are written once, at container start";
const NOT_CONFINED: &str = "agents do not enforce this security context, so such pods are rejected by default";
const SAME_PORT: &str = "the test's pods all listen on the same port, and pods share the host network";

/// Which images of the specifications are made of what: `agnhost` is Kubernetes's own test program, built here; where a web server is
/// expected, a program that waits stands in for it.
const IMAGES: &[(&str, &[&str], &[&str])] = &[
    (
        "registry.k8s.io/e2e-test-images/agnhost:2.66.1",
        &["/agnhost"],
        &["pause"],
    ),
    (
        "registry.k8s.io/e2e-test-images/agnhost:2.55",
        &["/agnhost"],
        &["pause"],
    ),
    ("registry.k8s.io/e2e-test-images/busybox:1.37.0-1", &[], &["sh"]),
    (
        "registry.k8s.io/e2e-test-images/nginx:1.15-4",
        &["/agnhost", "pause"],
        &[],
    ),
    (
        "registry.k8s.io/e2e-test-images/nginx:1.27-0",
        &["/agnhost", "pause"],
        &[],
    ),
    (
        "registry.k8s.io/e2e-test-images/httpd:2.4.38-4",
        &["/agnhost", "pause"],
        &[],
    ),
    ("registry.k8s.io/pause:3.10.2", &["/agnhost", "pause"], &[]),
];

/// Of a range that is kept for documentation.
const ADDRESS: &str = "192.0.2.1";
/// Keeps the results of the run before, and runs only what has not passed.
const RESUME: &str = "--resume";

fn main() -> Result<()> {
    let (mut flags, words): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|word| word.starts_with("--"));
    let [page, results, patterns @ ..] = &words[..] else {
        bail!("expected two output paths: the page and the results file");
    };
    let resumes = flags.extract_if(.., |flag| flag == RESUME).count() > 0;
    let run = match flags.join(" ").as_str() {
        "" | "--nodes=kubelets" => kubelets::run,
        "--nodes=tasks" => on_tasks,
        other => bail!("expected {RESUME}, --nodes=tasks or --nodes=kubelets, not {other}"),
    };
    if !resumes {
        fs::write(results, "")?;
    }
    let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
    run(Path::new(page), Path::new(results), &patterns)
}

fn on_tasks(page: &Path, results: &Path, patterns: &[&str]) -> Result<()> {
    network::enter_own(ADDRESS)?;
    let folder = tempfile::tempdir()?;
    let layer = image::Layer::of(images::root()?.path())?;
    for (name, entrypoint, command) in IMAGES {
        layer.write(&folder.path().join("images"), name, entrypoint, command)?;
    }
    let images = format!("--image_dir={}", folder.path().join("images").display());
    let mut stage = Stage::set(Cluster::builder().agents(3).agent_ip(ADDRESS).agent_flag(&images))?;
    stage.framework.kill9()?;
    stage.framework.add_argument("--ignore_security_context");
    stage.framework.start()?;

    let selection = Selection {
        patterns,
        labels: "Conformance",
        left_out: LEFT_OUT,
        at_once: 12,
    };
    selection.run(&stage.control_plane.kubeconfig(), results)?;
    let about = "`cargo xtask conformance --nodes=tasks` runs them. Skipped tests are grouped by reason.\n\
                 See also the [supported pod features](task-mode.md#supported-pod-features).";
    let results = Results::read(results)?;
    println!("{results}");
    fs::write(page, results.page(about, LEFT_OUT))?;
    stage.cluster.passed()
}

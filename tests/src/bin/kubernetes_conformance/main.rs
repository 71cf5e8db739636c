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
        "needs a pod network, cluster DNS or kube-proxy: pods have the network of their host",
    ),
    ("[sig-storage] CSI", "needs a storage driver"),
    ("[sig-storage] PersistentVolumes", "needs a storage driver"),
    ("[sig-storage] VolumeAttachment", "needs a storage driver"),
    ("[sig-storage] StorageClasses", "needs a storage driver"),
    ("[sig-storage] VolumeAttributesClass", "needs a storage driver"),
    ("[sig-storage] CSIStorageCapacity", "needs a storage driver"),
    ("[sig-storage] Subpath", "needs init containers"),
    ("[DRA]", "needs a driver of dynamic resources"),
    (
        "AdmissionWebhook",
        "the API server calls a Service of the cluster, which takes kube-proxy",
    ),
    (
        "CustomResourceConversionWebhook",
        "the API server calls a Service of the cluster, which takes kube-proxy",
    ),
    (
        "Aggregator",
        "the API server calls a Service of the cluster, which takes kube-proxy",
    ),
    (
        "InitContainer",
        "init containers are refused: the containers of a pod start together",
    ),
    ("Lifecycle Hook", "lifecycle hooks are refused: agents do not run them"),
    ("PreStop", "lifecycle hooks are refused: agents do not run them"),
    ("Ephemeral Containers", "containers cannot be added to a pod that runs"),
    ("Pod InPlace Resize", "a pod that runs keeps its resources"),
    ("RuntimeClass", "runtime classes are refused"),
    ("Sysctls", "sysctls are refused"),
    ("SchedulerPreemption", "nobody is evicted for others"),
    (
        "KubeletManagedEtcHosts",
        "pods have the /etc/hosts of their host or image",
    ),
    ("ImageVolume", "images are no volumes"),
    ("should be reflected in volume", WRITTEN_ONCE),
    ("should update labels on modification", WRITTEN_ONCE),
    ("should update annotations on modification", WRITTEN_ONCE),
    (
        "termination message",
        "how a container ended is in its log, not in a file of its own",
    ),
    (
        "TerminationMessage",
        "how a container ended is in its log, not in a file of its own",
    ),
    ("tmpfs", "volumes in memory are refused"),
    ("allowPrivilegeEscalation", NOT_CONFINED),
    ("AllowPrivilegeEscalation", NOT_CONFINED),
    ("readOnlyRootFilesystem", NOT_CONFINED),
    ("read only busybox", NOT_CONFINED),
    ("privileged as false", NOT_CONFINED),
    ("hostAliases", "pods have the /etc/hosts of their host or image"),
    ("StatefulSetBasic", SAME_PORT),
    ("Basic StatefulSet", SAME_PORT),
    ("StatefulSet", SAME_PORT),
    ("should serve a basic image on each replica", SAME_PORT),
    ("Guestbook", SAME_PORT),
    ("Update Demo", SAME_PORT),
    ("Probing container", SAME_PORT),
    (
        "failing subpath expansion",
        "a variable without a value is empty, not an error",
    ),
    (
        "matching on DisruptionTarget",
        "agents make no directories on their host (hostPath of type DirectoryOrCreate)",
    ),
    ("same hostPort", "it wants ports that agents here do not offer"),
    ("subpath with", "such a pod is refused before it has a node"),
    (
        "on default medium should have the correct mode",
        "only mesoraft's agents open an emptyDir to all users",
    ),
    ("unprivileged when false", NOT_CONFINED),
    ("OIDC discovery", "needs cluster DNS"),
    (
        "environment variables for services",
        "the cluster address of a Service leads nowhere without kube-proxy, so it is not told",
    ),
    (
        "CustomResourceFieldSelectors",
        "the API server calls a Service of the cluster, which takes kube-proxy",
    ),
    (
        "locally restarted",
        "an emptyDir begins empty when the containers of a pod are started again",
    ),
    (
        "mount an API token into pods",
        "tokens are made a moment before the pod has its node, which they would name",
    ),
    ("retrieve and filter logs", "logs have no times"),
    (
        "exits should run with the expected status",
        "volumes in memory are refused",
    ),
    (
        "pod generation should start",
        "init containers are refused: the containers of a pod start together",
    ),
];

const WRITTEN_ONCE: &str = "values of volumes are written once, when the container starts";
const NOT_CONFINED: &str =
    "agents do not confine containers so; such pods are refused unless the operator says otherwise";
const SAME_PORT: &str = "every pod of it wants the same port, and pods share the network of their host";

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
        bail!("expected the paths of the page and of the results to write");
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
    let about = "`cargo xtask conformance --nodes=tasks` runs them. The others are left out, each group for its reason; what it means \
                 for pods is in [kubernetes.md](task-mode.md#what-a-container-is).";
    let results = Results::read(results)?;
    println!("{results}");
    fs::write(page, results.page(about, LEFT_OUT))?;
    stage.cluster.passed()
}

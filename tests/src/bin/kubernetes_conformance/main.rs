//! Runs the end-to-end specifications of Kubernetes that are tagged `[Conformance]` against pods on Mesos agents, and writes what came of
//! each into a page. `cargo xtask conformance` builds what it needs and starts it; it takes the better part of an hour.

mod kubelets;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::kube::stage::Stage;
use cluster_tests::{image, network};
use serde_json::Value;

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
    ("[sig-node] DRA", "needs a driver of dynamic resources"),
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
/// Specifications at the same time: they mostly wait.
const AT_ONCE: &str = "12";

fn program(name: &str) -> Result<PathBuf> {
    let folder =
        std::env::var_os("MESORAFT_KUBE").context("MESORAFT_KUBE is not set: use `cargo xtask conformance`")?;
    let path = Path::new(&folder).with_file_name(name);
    ensure!(
        path.exists(),
        "{} is not there: use `cargo xtask conformance`",
        path.display()
    );
    Ok(path)
}

/// The files of all images.
fn image_root() -> Result<tempfile::TempDir> {
    let root = tempfile::tempdir()?;
    for directory in [
        "bin", "etc", "tmp", "usr", "var", "run", "proc", "sys", "dev", "root", "home",
    ] {
        fs::create_dir(root.path().join(directory))?;
    }
    fs::copy(program("agnhost")?, root.path().join("agnhost"))?;
    symlink("agnhost", root.path().join("agnhost-2"))?;
    let busybox = Command::new("busybox")
        .arg("--list")
        .output()
        .context("cannot start busybox")?;
    fs::copy("/bin/busybox", root.path().join("bin/busybox"))?;
    for applet in String::from_utf8(busybox.stdout)?
        .lines()
        .filter(|applet| *applet != "busybox")
    {
        symlink("busybox", root.path().join("bin").join(applet))?;
    }
    // Unlike the shell of busybox it passes variables on whose names it does not understand, which Kubernetes allows.
    fs::remove_file(root.path().join("bin/sh"))?;
    fs::copy("/bin/bash-static", root.path().join("bin/sh")).context("missing: Debian's bash-static")?;
    symlink("../bin", root.path().join("usr/bin"))?;
    fs::write(
        root.path().join("etc/passwd"),
        "root:x:0:0:root:/root:/bin/sh\ndefault-user:x:1000:1000::/home:/bin/sh\n",
    )?;
    fs::write(root.path().join("etc/group"), "root:x:0:\n")?;
    Ok(root)
}

fn main() -> Result<()> {
    let (flags, words): (Vec<String>, Vec<String>) = std::env::args().skip(1).partition(|word| word.starts_with("--"));
    let page = words.first().context("expected the path of the page to write")?;
    let focus = words.get(1).map_or("\\[Conformance\\]", String::as_str);
    match flags.join(" ").as_str() {
        "" | "--nodes=kubelets" => kubelets::run(page, focus),
        "--nodes=tasks" => on_tasks(page, focus),
        other => bail!("expected --nodes=tasks or --nodes=kubelets, not {other}"),
    }
}

fn on_tasks(page: &str, focus: &str) -> Result<()> {
    network::enter_own(ADDRESS)?;
    let folder = tempfile::tempdir()?;
    let layer = image::Layer::of(image_root()?.path())?;
    for (name, entrypoint, command) in IMAGES {
        layer.write(&folder.path().join("images"), name, entrypoint, command)?;
    }
    let images = format!("--image_dir={}", folder.path().join("images").display());
    let mut stage = Stage::set(Cluster::builder().agents(3).agent_ip(ADDRESS).agent_flag(&images))?;
    stage.framework.kill9()?;
    stage.framework.add_argument("--ignore_security_context");
    stage.framework.start()?;

    let about = "`cargo xtask conformance --nodes=tasks` runs them. The others are left out, each group for its reason; what it means \
                 for pods is in [kubernetes.md](../kubernetes.md#what-a-container-is).";
    fs::write(
        page,
        specifications(&stage.control_plane.kubeconfig(), focus, LEFT_OUT)?.page(about, LEFT_OUT),
    )?;
    stage.cluster.passed()
}

fn specifications(kubeconfig: &Path, focus: &str, left_out: &[(&str, &str)]) -> Result<Results> {
    let folder = tempfile::tempdir()?;
    let report = folder.path().join("report.json");
    let skip: Vec<String> = left_out
        .iter()
        .map(|(part, _)| part.replace('[', "\\[").replace(']', "\\]"))
        .collect();
    let status = Command::new(program("ginkgo")?)
        .args(["--procs", AT_ONCE, "--timeout=2h", "--no-color", "--silence-skips"])
        .arg(format!("--focus={focus}"))
        .args(skip.iter().map(|part| format!("--skip={part}")))
        .arg("--label-filter=Conformance")
        .arg(format!("--output-dir={}", folder.path().display()))
        .arg("--json-report=report.json")
        .arg(program("conformance.test")?)
        .arg("--")
        .arg(format!("--kubeconfig={}", kubeconfig.display()))
        .arg(format!("--kubectl-path={}", kubectl(folder.path())?.display()))
        .args([
            "--provider=skeleton",
            "--num-nodes=3",
            "--dump-logs-on-failure=false",
            "--allowed-not-ready-nodes=-1",
        ])
        .status()?;
    println!("ginkgo: {status}");
    let report: Value = serde_json::from_slice(&fs::read(&report).context("there is no report")?)?;
    let results = Results::of(&report)?;
    println!("{} passed, {} failed", results.count("passed"), results.count("failed"));
    Ok(results)
}

/// `kubectl` as a program of its own.
fn kubectl(folder: &Path) -> Result<PathBuf> {
    let path = folder.join("kubectl");
    fs::write(
        &path,
        format!("#!/bin/sh\nexec {} kubectl \"$@\"\n", program("kube")?.display()),
    )?;
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(&path, executable)?;
    Ok(path)
}

/// State and, if it failed, the first line of the reason, by the names of the specifications.
struct Results(BTreeMap<String, (String, String)>);

impl Results {
    fn of(report: &Value) -> Result<Self> {
        let mut results = BTreeMap::new();
        let specs = report[0]["SpecReports"]
            .as_array()
            .context("the report has no specifications")?;
        for spec in specs.iter().filter(|spec| spec["LeafNodeType"] == "It") {
            let texts = spec["ContainerHierarchyTexts"]
                .as_array()
                .into_iter()
                .flatten()
                .chain([&spec["LeafNodeText"]]);
            let name: Vec<&str> = texts.filter_map(Value::as_str).collect();
            let name = name.join(" ");
            let labels = spec["LeafNodeLabels"].as_array().into_iter().flatten();
            if !labels.into_iter().any(|label| label == "Conformance") && !name.contains("[Conformance]") {
                continue;
            }
            let state = spec["State"].as_str().unwrap_or("unknown").to_owned();
            let message = spec["Failure"]["Message"].as_str().unwrap_or_default();
            let reason = message.lines().next().unwrap_or_default().to_owned();
            results.insert(name.replace("[Conformance]", "").trim().to_owned(), (state, reason));
        }
        if results.is_empty() {
            bail!("no specification was found");
        }
        Ok(Results(results))
    }

    fn count(&self, state: &str) -> usize {
        self.0.values().filter(|(it, _)| it == state).count()
    }

    fn page(&self, about: &str, left_out: &[(&str, &str)]) -> String {
        let left_out = |name: &str| {
            left_out
                .iter()
                .find(|(part, _)| name.contains(part))
                .map(|(_, reason)| *reason)
        };
        let (passed, run) = (self.count("passed"), self.0.len() - self.count("skipped"));
        let mut text = format!(
            "# Conformance\n\nOf the {} end-to-end specifications of Kubernetes 1.36.8 that are tagged `[Conformance]`, {run} were run \
             and {passed} passed.\n{about}\n\n",
            self.0.len()
        );
        let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, (state, _)) in &self.0 {
            if state == "skipped" {
                reasons
                    .entry(left_out(name).unwrap_or("it was not selected, or skips itself on this cluster"))
                    .or_default()
                    .push(name);
            }
        }
        text.push_str("## Failed\n\n");
        for (name, (_, reason)) in self
            .0
            .iter()
            .filter(|(_, (state, _))| !matches!(state.as_str(), "passed" | "skipped"))
        {
            text.push_str(&format!("* {name}: {reason}\n"));
        }
        text.push_str("\n## Left out\n\n");
        for (reason, names) in reasons {
            text.push_str(&format!("**{reason}** ({})\n\n", names.len()));
            names.iter().for_each(|name| text.push_str(&format!("* {name}\n")));
            text.push('\n');
        }
        text.push_str("## Passed\n\n");
        for (name, _) in self.0.iter().filter(|(_, (state, _))| state == "passed") {
            text.push_str(&format!("* {name}\n"));
        }
        text
    }
}

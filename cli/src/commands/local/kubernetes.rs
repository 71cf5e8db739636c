//! `mesoraft local --kubernetes`: a stock control plane and the framework that runs its pods, beside the cluster.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, bail, ensure};
use tokio::process::Command;

use super::Args;
use super::machines::{self, Machines};
use super::plan::{Kind, Member, Plan, first_busy_port};
use crate::commands::kubernetes::Nodes;
use crate::output::say;

/// Where the control plane's program comes from, below the folder of the sources.
const SOURCES: &str = "tests/kube";
const PROGRAM: &str = "target/clients/kube/kube";
/// Names another program instead.
const VARIABLE: &str = "MESORAFT_KUBE";
/// Its ports begin so far above the masters': API server, etcd, its peers, controllers, kubelet API, health and metrics, extender.
const PORT_OFFSET: u16 = 200;

/// Parses `--node_port_range`.
pub(super) fn port_range(text: &str) -> Result<(u16, u16), &'static str> {
    text.split_once('-')
        .and_then(|(first, last)| first.parse().ok().zip(last.parse().ok()))
        .filter(|(first, last)| (1..=*last).contains(first))
        .ok_or("expected two ascending ports, such as 30000-32767")
}

/// What a user has to know.
pub(super) struct ControlPlane {
    program: PathBuf,
    kubeconfig: PathBuf,
    machines: Option<Machines>,
}

/// Whether the nodes are kubelets. A cluster keeps the kind that it began with.
///
/// Errors: kubelets are needed and cannot be had, or the cluster is of the other kind.
async fn has_kubelets(args: &Args, work_dir: &Path, data: &Path) -> anyhow::Result<bool> {
    let kind = if data.join(machines::SCRIPT).exists() {
        Nodes::Kubelets
    } else {
        Nodes::Tasks
    };
    let before = work_dir.join("master-1").exists().then_some(kind);
    // The demonstration looks at the processes of tasks, which it would not see on other machines.
    let asked = args.nodes.or(args.demo.then_some(Nodes::Tasks));
    if before.zip(asked).is_some_and(|(before, asked)| before != asked) {
        bail!(
            "the cluster in {} was created with a different --nodes: choose another --work_dir",
            work_dir.display()
        );
    }
    if asked.or(before) == Some(Nodes::Tasks) {
        ensure!(args.image_dir.is_none(), "--image_dir needs --nodes=kubelets");
        return Ok(false);
    }
    let Some(obstacle) = machines::obstacle(work_dir).await else {
        return Ok(true);
    };
    ensure!(
        asked.or(before).is_none() && args.image_dir.is_none(),
        "for --nodes=kubelets, {obstacle}"
    );
    say(&format!(
        "Pods run as plain tasks. For kubelets, with images and Services, {obstacle}"
    ));
    Ok(false)
}

/// Adds the processes to the plan. Builds their program if there is none yet.
///
/// Errors: it cannot be built, with what to install; a port is in use.
pub(super) async fn add(plan: &mut Plan, work_dir: &Path, flags: &Args) -> anyhow::Result<ControlPlane> {
    let data = work_dir.join("kubernetes");
    let has_kubelets = has_kubelets(flags, work_dir, &data).await?;
    let program = program().await?;
    let ports: Vec<u16> = (0..7).map(|index| plan.port + PORT_OFFSET + index).collect();
    if let Some(busy) = first_busy_port(&ports).await {
        bail!("--kubernetes: {busy}; choose others with --port");
    }
    let prepared = Command::new(&program)
        .arg("prepare")
        .arg(&data)
        .args(ports[..4].iter().map(u16::to_string))
        .status()
        .await;
    if !prepared
        .with_context(|| format!("cannot start {}", program.display()))?
        .success()
    {
        bail!("{} did not prepare {}", program.display(), data.display());
    }
    let kubeconfig = data.join("kubeconfig");
    let member = |name: &str, port: u16, program: Option<&PathBuf>, args: Vec<String>| Member {
        name: name.to_owned(),
        kind: Kind::Kubernetes,
        program: program.cloned(),
        address: format!("127.0.0.1:{port}"),
        raft_address: None,
        data: data.clone(),
        log: work_dir.join(format!("{name}.log")),
        args,
    };
    for (name, port) in [
        ("etcd", ports[1]),
        ("kube-apiserver", ports[0]),
        ("kube-controller-manager", ports[3]),
    ] {
        let mut args = vec!["run".to_owned(), name.to_owned(), data.display().to_string()];
        if let Some((first, last)) = flags.node_port_range.filter(|_| name == "kube-apiserver") {
            args.push(format!("--service-node-port-range={first}-{last}"));
        }
        plan.members.push(member(name, port, Some(&program), args));
    }
    let args = vec![
        "kubernetes".to_owned(),
        format!("--master={}", plan.master_list()),
        format!("--kubeconfig={}", kubeconfig.display()),
        format!("--port={}", ports[4]),
        format!("--status_port={}", ports[5]),
    ];
    plan.members.push(member("kubernetes", ports[4], None, args));
    let mut machines = None;
    if has_kubelets {
        let added = Machines::add(plan, &program, &data, ports[6], flags.image_dir.as_deref()).await?;
        machines.insert(added).seed(ports[0]);
    }
    Ok(ControlPlane {
        program,
        kubeconfig,
        machines,
    })
}

impl ControlPlane {
    /// Removes what is left once all processes have ended.
    pub(super) async fn clean(self) -> anyhow::Result<()> {
        match self.machines {
            Some(machines) => machines.clean().await,
            None => Ok(()),
        }
    }

    /// Says how to use it.
    pub(super) fn introduce(&self) {
        let kubectl = format!("{} kubectl", self.program.display());
        say("Kubernetes is starting. Use your own kubectl, or the bundled one:");
        say(&format!("  export KUBECONFIG={}", self.kubeconfig.display()));
        say(&format!("  {kubectl} get nodes"));
        let examples: &[&str] = match self.machines {
            None => &["create deployment web --image=host --replicas=6 -- sleep 1000000"],
            Some(_) => &[
                "create deployment web --image=busybox:local --replicas=2 -- httpd -f -h /etc",
                "expose deployment web --port=80",
                "run client --image=host -it --rm -- sh -c 'while sleep 1; do curl -s web/hostname; done'",
            ],
        };
        for example in examples {
            say(&format!("  {kubectl} {example}"));
        }
        say(&format!(
            "  {kubectl} get pods --watch      and kill the leading master meanwhile"
        ));
        say("");
    }
}

/// The program: the one that is named, one that was built before, or a new one.
async fn program() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os(VARIABLE) {
        return Ok(PathBuf::from(path));
    }
    let own = std::env::current_exe().context("cannot find the path of this binary")?;
    let here = std::env::current_dir().unwrap_or_default();
    let mut folders = own.ancestors().chain(here.ancestors());
    let Some(root) = folders.find(|folder| folder.join(SOURCES).join("go.mod").exists()) else {
        bail!(
            "--kubernetes: cannot find the sources of the control plane ({SOURCES}) above {} or {}; set {VARIABLE} to \
             its binary",
            own.display(),
            here.display()
        );
    };
    let program = root.join(PROGRAM);
    // That of an earlier release has no kubelet.
    let asked = Command::new(&program).args(["kubelet", "--version"]).output().await;
    if asked.is_ok_and(|output| output.status.success()) {
        return Ok(program);
    }
    say("Building the Kubernetes control plane (first run only); this takes several minutes.");
    let script = root.join(SOURCES).join("build.sh");
    // The script would say it in its own words.
    let version = Command::new("go").arg("version").stdout(Stdio::null()).status().await;
    if let Err(error) = version {
        bail!(
            "--kubernetes: cannot start Go ({error}): install Go 1.26 or later from https://go.dev/dl, or build \
             {SOURCES} elsewhere and set {VARIABLE} to the binary"
        );
    }
    let built = Command::new(&script).arg(&program).status().await;
    let built = built.with_context(|| format!("cannot start {}", script.display()))?;
    if !built.success() {
        bail!("--kubernetes: {} failed with {built}", script.display());
    }
    Ok(program)
}

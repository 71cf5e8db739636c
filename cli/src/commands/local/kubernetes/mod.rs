//! `mesoraft local --kubernetes`: chooses the kind of nodes and the source of the programs.

mod combined;
mod etcd;
mod managed;
mod task_mode;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use kubernetes_api::Version;
use kubernetes_manager::{Mirrored, fill_mirror};

use self::managed::Managed;
use super::machines::{self, Machines, files};
use super::narrator::Narrator;
use super::plan::{Kind, Member, Plan, first_busy_port};
use super::{Args, own_binary};
use crate::commands::kubernetes::Nodes;
use crate::output::{complain, say};

/// The control plane's ports begin this far above the masters'.
const PORT_OFFSET: u16 = 200;

/// Parses `--node_port_range`.
pub(super) fn port_range(text: &str) -> Result<(u16, u16), &'static str> {
    text.split_once('-')
        .and_then(|(first, last)| first.parse().ok().zip(last.parse().ok()))
        .filter(|(first, last)| (1..=*last).contains(first))
        .ok_or("expected two ascending ports, such as 30000-32767")
}

/// The Kubernetes part of a local cluster.
pub(super) struct ControlPlane {
    data: PathBuf,
    machines: Option<Machines>,
    managed: Option<Managed>,
}

enum Programs {
    /// The root of a mirror, and the files in it.
    Downloaded(PathBuf, Mirrored),
    Combined(PathBuf),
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

/// Adds the processes to the plan, after downloading their programs if necessary.
pub(super) async fn add(plan: &mut Plan, work_dir: &Path, flags: &Args) -> anyhow::Result<ControlPlane> {
    let data = work_dir.join("kubernetes");
    let has_kubelets = has_kubelets(flags, work_dir, &data).await?;
    // A manager has nowhere to run a control plane without agents.
    let needs_combined = has_kubelets && flags.agents == 0 && flags.members.is_none();
    let spec = (has_kubelets && !needs_combined)
        .then(|| managed::spec(flags))
        .transpose()?;
    ensure!(
        spec.is_some() || flags.members.is_none(),
        "--members needs --nodes=kubelets"
    );
    let created = DirBuilder::new().recursive(true).mode(0o700).create(data.join("bin"));
    created.with_context(|| format!("cannot create {}", data.display()))?;
    let (mut machines, mut managed) = (None, None);
    let programs = match needs_combined {
        true => Programs::Combined(combined::program().await?),
        false => programs(flags, &data).await?,
    };
    match programs {
        Programs::Combined(program) => machines = combined::add(plan, &data, &program, has_kubelets, flags).await?,
        Programs::Downloaded(mirror, downloads) => {
            files::link(&data, "bin/kubectl", Some(&downloads.programs.join("kubectl")))?;
            if let Some(spec) = spec {
                managed = Some(Managed::add(plan, &data, spec, &mirror).await?);
                machines = Some(Machines::add(plan, &data, flags.image_dir.as_deref()).await?);
            } else {
                task_mode::add(plan, &data, &downloads, flags).await?;
            }
        }
    }
    Ok(ControlPlane {
        data,
        machines,
        managed,
    })
}

/// A cluster with kubelets keeps the kind of control plane that it began with.
async fn programs(flags: &Args, data: &Path) -> anyhow::Result<Programs> {
    let is_managed = data.join(managed::SECRETS_KEY).exists();
    let was_combined = !is_managed && data.join(machines::SCRIPT).exists();
    let needs_downloads = is_managed || flags.mirror.is_some() || flags.members.is_some();
    ensure!(
        !(was_combined && needs_downloads),
        "this cluster was created without a manager: for --mirror and --members, choose another --work_dir"
    );
    if was_combined || (!needs_downloads && combined::named().is_some()) {
        return combined::program().await.map(Programs::Combined);
    }
    let mirror = flags.mirror.as_deref();
    let root = match mirror {
        Some(folder) if Path::new(folder).is_dir() => std::path::absolute(folder)?,
        // A mirror's files must not pass for the official ones in a later run.
        Some(_) => data.join("downloads"),
        None => user_cache().map_or_else(|| data.join("downloads"), |cache| cache.join("mesoraft/kubernetes")),
    };
    say(&format!(
        "Preparing Kubernetes {} in {}",
        Version::DEFAULT,
        root.display()
    ));
    match fill_mirror(&root, mirror, Version::DEFAULT, None, &|step| say(&format!("  {step}"))).await {
        Err(error) if !needs_downloads && combined::checkout().is_some() => {
            complain(&format!("mesoraft local: {error:#}"));
            say("Using the Kubernetes build of this checkout instead, without a manager.");
            combined::program().await.map(Programs::Combined)
        }
        downloads => Ok(Programs::Downloaded(root, downloads?)),
    }
}

fn user_cache() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    named
        .into_iter()
        .chain(std::env::home_dir().map(|home| home.join(".cache")))
        .find(|path| path.is_absolute())
}

async fn free_ports(plan: &Plan, count: usize) -> anyhow::Result<Vec<u16>> {
    let ports: Vec<u16> = (plan.port..=u16::MAX).skip(PORT_OFFSET.into()).take(count).collect();
    ensure!(
        ports.len() == count,
        "--port={} is too high for --kubernetes",
        plan.port
    );
    match first_busy_port(&ports).await {
        Some(busy) => bail!("--kubernetes: {busy}; choose others with --port"),
        None => Ok(ports),
    }
}

fn member(data: &Path, name: &str, port: u16, args: Vec<String>) -> Member {
    Member {
        name: name.to_owned(),
        kind: Kind::Kubernetes,
        program: None,
        address: format!("127.0.0.1:{port}"),
        raft_address: None,
        data: data.to_owned(),
        log: data.with_file_name(format!("{name}.log")),
        args,
    }
}

/// The framework for a control plane without a manager.
fn framework(plan: &Plan, data: &Path, port: u16, status_port: u16) -> Member {
    let args = vec![
        "kubernetes".to_owned(),
        format!("--master={}", plan.master_list()),
        format!("--kubeconfig={}", data.join("kubeconfig").display()),
        format!("--port={port}"),
        format!("--status_port={status_port}"),
    ];
    member(data, "kubernetes", port, args)
}

impl ControlPlane {
    /// Does what has to wait until the plan's processes run.
    pub(super) async fn bring_up(&self, plan: &Plan, narrator: &Narrator) -> anyhow::Result<()> {
        match &self.managed {
            Some(managed) => managed.bring_up(plan, narrator).await,
            None => Ok(()),
        }
    }

    /// Removes what is left once all processes have ended.
    pub(super) async fn clean(self) -> anyhow::Result<()> {
        match self.machines {
            Some(machines) => machines.clean().await,
            None => Ok(()),
        }
    }

    /// Says how to use it.
    pub(super) fn introduce(&self) {
        let data = self.data.display();
        say("Kubernetes is starting. Use your own kubectl, or the bundled one:");
        say(&format!("  export KUBECONFIG={data}/kubeconfig PATH=$PATH:{data}/bin"));
        say("  kubectl get nodes");
        let examples: &[&str] = match self.machines {
            None => &["create deployment web --image=host --replicas=6 -- sleep 1000000"],
            Some(_) => &[
                "create deployment web --image=busybox:local --replicas=2 -- httpd -f -h /etc",
                "expose deployment web --port=80",
                "run client --image=host -it --rm -- sh -c 'while sleep 1; do curl -s web/hostname; done'",
            ],
        };
        for example in examples {
            say(&format!("  kubectl {example}"));
        }
        say("  kubectl get pods --watch      and kill the leading master meanwhile");
        say("");
    }
}

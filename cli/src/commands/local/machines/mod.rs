//! `mesoraft local --kubernetes` with kubelets: each agent gets a machine of its own, which `machines.sh` makes of namespaces.

pub(super) mod files;
mod pulls;

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, ensure};
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

use super::plan::{Kind, Member, Plan};
use crate::output::complain;

/// Addresses, as in `machines.sh`. This host has the first of the network, the switch the second, machine N the number 10 + N.
const NETWORK: &str = "10.213.0";
pub(super) const HOST: &str = "10.213.0.1";
pub(super) const SWITCH: &str = "10.213.0.2";
pub(super) const PODS: &str = "10.214.0.0/16";
pub(super) const SERVICES: &str = "10.215.0.0/16";
const INTERFACE: &str = "mesoraft0";
const LOOPBACK: &str = "127.0.0.1";
/// Its presence marks a folder as that of a cluster with kubelets.
pub(super) const SCRIPT: &str = "machines.sh";
/// Below the control plane's folder on the host, and below `/run` on a machine. See `--local_networks`.
const NETWORKS: &str = "networks";
/// Programs, and the Debian packages that bring them.
const NEEDS: [(&str, &str); 8] = [
    ("curl", "curl"),
    ("containerd", "containerd"),
    ("runc", "runc"),
    ("host-local", "containernetworking-plugins"),
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("iptables", "iptables"),
    ("setpriv", "util-linux"),
];
/// Searched besides `PATH`.
const FOLDERS: [&str; 5] = ["/usr/sbin", "/sbin", "/opt/cni/bin", "/usr/libexec/cni", "/usr/lib/cni"];
pub(super) const ROLES: [&str; 2] = ["kubernetes", "batch"];
/// The size of the connection table is the whole host's.
pub(super) const KUBE_PROXY_FLAGS: [&str; 2] = ["--proxy-mode=nftables", "--conntrack-max-per-core=0"];

/// Why this host cannot have such machines, in one line.
pub(super) async fn obstacle(work_dir: &Path) -> Option<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders: Vec<PathBuf> = std::env::split_paths(&path).chain(FOLDERS.map(PathBuf::from)).collect();
    let find = |program: &str| {
        folders
            .iter()
            .map(|folder| folder.join(program))
            .find(|file| file.exists())
    };
    let mut missing: Vec<&str> = NEEDS
        .iter()
        .filter(|(program, _)| find(program).is_none())
        .map(|need| need.1)
        .collect();
    // ldd fails for a program that is linked statically.
    let is_static = match find("busybox") {
        Some(busybox) => run(Command::new("ldd").arg(busybox)).await.is_err(),
        None => false,
    };
    missing.extend((!is_static).then_some("busybox-static"));
    let interfaces = std::fs::read_to_string("/proc/self/net/dev").unwrap_or_default();
    if !missing.is_empty() {
        Some(format!("run as root after: apt-get install {}", missing.join(" ")))
    } else if run(Command::new("unshare").args(["--net", "--mount", "true"]))
        .await
        .is_err()
    {
        Some("run as root, with permission to create namespaces".to_owned())
    } else if interfaces.contains(&format!("{INTERFACE}:")) {
        Some(format!(
            "stop the other local cluster, which has the interface {INTERFACE}"
        ))
    } else {
        let hidden = ["/run", "/var/lib", "/var/log"]
            .into_iter()
            .find(|folder| work_dir.starts_with(folder))?;
        Some(format!(
            "choose a --work_dir outside {hidden}, which is private to each machine"
        ))
    }
}

pub(super) async fn run(command: &mut Command) -> anyhow::Result<()> {
    output(command).await.map(drop)
}

/// [`run`], with the standard output.
pub(super) async fn output(command: &mut Command) -> anyhow::Result<String> {
    let program = command.as_std().get_program().display().to_string();
    let output = command
        .kill_on_drop(true)
        .output()
        .await
        .with_context(|| format!("cannot start {program}"))?;
    ensure!(
        output.status.success(),
        "{program} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The network of the machines; it ends when this is dropped.
pub(super) struct Machines {
    /// The folder of the control plane.
    data: PathBuf,
    switch: Child,
}

/// Arguments of `sh` for a step of the script.
fn step(data: &Path, name: &str) -> [String; 3] {
    [
        data.join(SCRIPT).display().to_string(),
        name.to_owned(),
        std::process::id().to_string(),
    ]
}

/// Makes a member run `command`, and die with this process.
pub(super) fn tie(member: &mut Member, command: impl IntoIterator<Item = String>) {
    member.program = Some("setpriv".into());
    member.args = std::iter::once("--pdeathsig=KILL".to_owned()).chain(command).collect();
}

impl Machines {
    /// Makes the network, and changes a plan that has a control plane so that it uses it.
    pub(super) async fn add(plan: &mut Plan, data: &Path, images: Option<&Path>) -> anyhow::Result<Self> {
        let count = plan.of_kind(Kind::Agent).count();
        files::write(data, SCRIPT, include_str!("machines.sh"))?;
        files::link(data, "own-images", images)?;
        crate::private::create_directory(&data.join(NETWORKS))?;
        run(Command::new("sh").args(step(data, "images"))).await?;
        let mut switch = Command::new("unshare")
            .args(["--net", "sh"])
            .args(step(data, "switch"))
            .arg(count.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .context("cannot start unshare")?;
        let said = switch
            .stdout
            .as_mut()
            .context("the switch has no output")?
            .read_u8()
            .await;
        said.context("cannot create the machines' network; --nodes=tasks does not need one")?;
        let machines = Machines {
            data: data.to_owned(),
            switch,
        };
        match TcpListener::bind((HOST, pulls::PORT)).await {
            Ok(listener) => drop(seams::spawn(pulls::serve(listener))),
            Err(error) => complain(&format!(
                "mesoraft local: cannot pull images from registries: port {}: {error}",
                pulls::PORT
            )),
        }
        machines.change(plan).await?;
        Ok(machines)
    }

    /// A process in the switch's network namespace.
    pub(super) fn switch_pid(&self) -> anyhow::Result<String> {
        Ok(self.switch.id().context("the switch has exited")?.to_string())
    }

    async fn change(&self, plan: &mut Plan) -> anyhow::Result<()> {
        let (own, switch) = (super::own_binary()?, self.switch_pid()?);
        let (count, mut number) = (plan.of_kind(Kind::Agent).count(), 0);
        for member in &mut plan.members {
            if member.kind == Kind::Master || member.name == "kube-apiserver" {
                let listener = TcpListener::bind(&member.address)
                    .await
                    .with_context(|| format!("cannot listen on {}", member.address))?;
                member.address = member.address.replace(LOOPBACK, HOST);
                member.raft_address = member
                    .raft_address
                    .as_ref()
                    .map(|address| address.replace(LOOPBACK, HOST));
                seams::spawn(forward(listener, member.address.clone()));
            }
            member
                .args
                .iter_mut()
                .filter(|argument| member.name != "etcd" && !argument.starts_with("--etcd-"))
                .for_each(|argument| *argument = argument.replace(LOOPBACK, HOST));
            if member.kind == Kind::Master || member.name == "manager" {
                let networks = self.data.join(NETWORKS);
                member.args.push(format!("--local_networks={}", networks.display()));
            }
            if member.kind == Kind::Agent {
                number += 1;
                let ip = format!("{NETWORK}.{}", 10 + number);
                member.address = format!("{ip}:5051");
                let mut command = ["unshare", "--net", "sh"].map(str::to_owned).to_vec();
                command.extend(step(&self.data, "machine"));
                command.extend([switch.clone(), count.to_string(), number.to_string(), own.clone()]);
                command.extend(
                    member
                        .args
                        .drain(..)
                        .filter(|it| !it.starts_with("--ip=") && !it.starts_with("--port=")),
                );
                command.extend([
                    format!("--ip={ip}"),
                    format!("--hostname={}", member.name),
                    format!("--local_networks=/run/{NETWORKS}"),
                    "--isolation=cgroups/cpu,cgroups/mem".to_owned(),
                ]);
                tie(member, command);
            }
        }
        Ok(())
    }

    /// Removes what machines leave behind once their processes have ended.
    pub(super) async fn clean(self) -> anyhow::Result<()> {
        run(Command::new("sh").args(step(&self.data, "clean")))
            .await
            .context("cannot remove the machines' cgroups")
    }
}

/// Keeps an address on 127.0.0.1 working, which is the default of every command. The target takes all its clients for
/// this process's user.
async fn forward(listener: TcpListener, target: String) {
    let gate = seams::Gate::default();
    while let Ok((mut near, _)) = gate.accept(&listener).await {
        let target = target.clone();
        // The caller learns of a failure by its closed connection.
        seams::spawn(async move { copy_bidirectional(&mut near, &mut TcpStream::connect(target).await?).await });
    }
}

//! Servers: copies of a fresh Debian, each booted with its own systemd by `systemd-nspawn`, on a network that leads nowhere else.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for, wait_for_slowly};
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

/// What a command prints; it must succeed.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {command:?}"))?;
    let (said, errors) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    ensure!(
        output.status.success(),
        "{command:?}: {}\n{said}{errors}",
        output.status
    );
    Ok(said.trim().to_owned())
}

fn shell(script: &str) -> Result<String> {
    output(Command::new("sh").args(["-ec", script]))
}

/// Gives this thread mounts and a network of its own, which the first server shares as 10.0.0.1.
pub(crate) fn enter_site() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)
        .context("cannot create namespaces: run this test as root")?;
    shell(
        "mount --make-rprivate /
         mount -t tmpfs tmpfs /run
         ip link set lo up
         ip link add site address 02:00:00:00:00:01 up type bridge
         ip address add 10.0.0.1/24 dev site",
    )
    .map(drop)
}

/// The cgroups that a server's systemd uses.
#[derive(Clone, Copy)]
pub(crate) enum Cgroups {
    /// Version 1 where this host has it.
    OfHost,
    V2,
    /// The host's version, with controllers that the server can use. It also manages its own network, as a kubelet must.
    Delegated,
}

pub(crate) struct Server {
    nspawn: Node,
    /// Its systemd, as this host numbers it.
    init: String,
    root: PathBuf,
    groups: Vec<PathBuf>,
    _folder: TempDir,
}

impl Server {
    /// Boots 10.0.0.`number`, with the files of `home` in root's home directory.
    pub(crate) fn boot(number: u8, fresh_root: &Path, home: &Path, cgroups: Cgroups) -> Result<Self> {
        let name = format!("server{number}");
        let folder = tempfile::Builder::new().prefix("mesoraft-server-").tempdir()?;
        let root = PathBuf::from(format!("/run/{name}/root"));
        shell(&format!(
            "mkdir /run/{name}; cd /run/{name}; mkdir -m 755 root upper work
             mount -t overlay overlay -o 'lowerdir={},upperdir=upper,workdir=work' root
             echo {name} > root/etc/hostname; : > root/etc/resolv.conf
             for file in '{}'/*; do ln -s \"/mnt/${{file##*/}}\" root/root/; done",
            fresh_root.display(),
            home.display()
        ))?;
        let groups = own_groups(folder.path().file_name().context("no name")?.as_ref(), cgroups)?;
        let mut script = String::new();
        for group in &groups {
            fs::create_dir(group).with_context(|| format!("cannot create {}", group.display()))?;
            // A new cpuset of version 1 is empty.
            for name in ["cpuset.cpus", "cpuset.mems"]
                .into_iter()
                .filter(|name| group.with_file_name(name).exists())
            {
                fs::write(group.join(name), fs::read(group.with_file_name(name))?)?;
            }
            script += &format!("echo 0 > '{}/cgroup.procs'\n", group.display());
        }
        if let Cgroups::V2 = cgroups {
            script += "[ -e /sys/fs/cgroup/cgroup.procs ] || mount --bind /sys/fs/cgroup/unified /sys/fs/cgroup\n";
        }
        let mut options = String::new();
        if let Cgroups::Delegated = cgroups {
            script += "export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network\n";
            // The root is in memory, and sandboxes with Kubernetes programs are large.
            let sandboxes = folder.path().join("agent");
            fs::create_dir(&sandboxes)?;
            options = format!(
                "--capability=CAP_NET_ADMIN '--system-call-filter=@keyring bpf' --tmpfs=/var/lib/containerd \
                 '--bind={}:/var/lib/mesoraft-agent' '--bind-ro={}:/opt/kube'",
                sandboxes.display(),
                cluster_tests::kube::program()?.with_file_name("").display()
            );
        }
        script += &format!(
            "exec setpriv --pdeathsig TERM systemd-nspawn --boot --register=no --keep-unit --link-journal=no --resolv-conf=off \
             --console=read-only --kill-signal=SIGKILL --machine={name} --directory={} '--bind-ro={}:/mnt' {options}",
            root.display(),
            home.display()
        );
        if number > 1 {
            shell(&format!(
                "ip netns add {name}
                 ip link add {name} up master site type veth peer name eth0 netns {name}
                 ip -n {name} address add 10.0.0.{number}/24 dev eth0
                 ip -n {name} link set lo up
                 ip -n {name} link set eth0 up"
            ))?;
            script += &format!(" --network-namespace-path=/run/netns/{name}");
        }
        let arguments = ["--mount", "sh", "-ec", &script].map(str::to_owned).to_vec();
        let nspawn = Node::new(name, "unshare", arguments, folder.path().join("console"));
        let mut server = Server {
            nspawn,
            init: String::new(),
            root,
            groups,
            _folder: folder,
        };
        server.start().with_context(|| server.nspawn.log_text())?;
        Ok(server)
    }

    fn start(&mut self) -> Result<()> {
        self.nspawn.start()?;
        let pid = self.nspawn.pid().context("it does not run")?;
        self.init = wait_for("systemd starts", PATIENCE, || {
            let is_init = |child: &u32| {
                cluster_tests::processes::parent(*child) == Some(pid)
                    && fs::read_to_string(format!("/proc/{child}/comm")).is_ok_and(|name| name == "systemd\n")
            };
            Ok(cluster_tests::processes::descendants(pid).into_iter().find(is_init))
        })?
        .to_string();
        self.eventually("systemctl is-active multi-user.target").map(drop)
    }

    /// Where this host sees a file of the server.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Runs a script until it succeeds.
    pub(crate) fn eventually(&self, script: &str) -> Result<String> {
        wait_for_slowly(script, 2 * PATIENCE, || self.run(script).map(Some))
    }

    /// Runs a script as root in its home directory. Every command must succeed.
    pub(crate) fn run(&self, script: &str) -> Result<String> {
        let mut command = Command::new("nsenter");
        command
            .env_clear()
            .env("HOME", "/root")
            .env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin");
        command.args(["--all", "--target", &self.init, "timeout", "600", "bash", "-exc"]);
        output(command.arg(format!("cd; umask 022\n{script}")))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The cause of a failure may be on any server.
        if let Ok(journal) = self.run("journalctl -n 40 -o cat -u 'mesoraft*'") {
            println!("--- {}\n{journal}", self.nspawn.name());
        }
        let removed =
            self.nspawn
                .terminate(PATIENCE)
                .map(drop)
                .and(wait_for_slowly("its cgroups are empty", PATIENCE, || {
                    for group in self.groups.iter().filter(|group| group.exists()) {
                        output(Command::new("find").arg(group).args(["-type", "d", "-delete"]))?;
                    }
                    Ok(Some(()))
                }));
        if let Err(error) = removed {
            eprintln!("{}: {error:#}", self.nspawn.name());
        }
    }
}

/// A cgroup below this process's own in each hierarchy that systemd manages: two of them cannot share one.
fn own_groups(name: &Path, cgroups: Cgroups) -> Result<Vec<PathBuf>> {
    let own = fs::read_to_string("/proc/self/cgroup")?;
    let mut hierarchies = Vec::from([("", ""), ("unified", ""), ("systemd", "name=systemd")]);
    if let Cgroups::Delegated = cgroups {
        // On version 2, only the root can both have processes and delegate controllers.
        if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            return Ok(vec![Path::new("/sys/fs/cgroup").join(name)]);
        }
        hierarchies.extend(own.lines().filter_map(|line| line.split(':').nth(1)).map(|it| (it, it)));
    }
    let groups = hierarchies.into_iter().filter_map(|(folder, controllers)| {
        let mount = Path::new("/sys/fs/cgroup").join(folder);
        let (_, path) = own
            .lines()
            .find_map(|line| line.split_once(&format!(":{controllers}:/")))?;
        mount.join("cgroup.procs").exists().then(|| mount.join(path).join(name))
    });
    Ok(groups.collect())
}

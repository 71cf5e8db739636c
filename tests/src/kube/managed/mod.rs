//! A fleet for `mesoraft kubernetes create`, in a network of the test's own that has no way out.

mod machine;
mod servers;

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

pub use self::machine::Machine;
use self::machine::Switch;
pub use self::servers::Servers;
use super::fleet::{REGISTRY_PORT, eventually, items, output, registry};
use super::{Api, program};
use crate::cluster::{PATIENCE, binary};
use crate::image::Layer;
use crate::node::Node;
use crate::{http, network};

/// The address of the test, the masters and the registry.
pub const HOST: &str = "10.213.0.1";
/// The value of `--master`.
pub const MASTERS: &str = "10.213.0.1:6050,10.213.0.1:6051,10.213.0.1:6052";
/// The masters' ports, for the functions of [`http`].
pub const MASTER_PORTS: [u16; 3] = [6050, 6051, 6052];
/// The mirror has these two besides the default version.
pub const OLDER_VERSIONS: [&str; 2] = ["1.33.4", "1.34.3"];
const MIRROR_PORT: u16 = 8000;
/// A link to the binary of the managers and executors.
const INSTALLED: &str = "mesoraft";
/// The machines share the host's disk.
const KUBELET_CONFIG: &str = "apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
volumePluginDir: /var/lib/kubelet/volume-plugins
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 10Mi, nodefs.available: 100Mi, imagefs.available: 100Mi}
";

/// The folder that `tests/kube/mirror.sh` has filled.
pub fn mirror() -> Result<PathBuf> {
    let mirror = program()?.with_file_name("mirror").canonicalize();
    mirror.context("there is no mirror: run `cargo xtask clients`")
}

/// Serves `folder/mirror`, a tree of links into [`mirror`] that a test may replace. Returns the server and its URL.
pub fn serve_mirror(folder: &Path) -> Result<(Node, String)> {
    let (root, address) = (folder.join("mirror"), format!("127.0.0.1:{MIRROR_PORT}"));
    output(Command::new("cp").arg("-rs").arg(mirror()?).arg(&root))?;
    let mut server = tied(
        folder,
        "mirror",
        Command::new("busybox")
            .args(["httpd", "-f", "-p", &address, "-h"])
            .arg(root),
    );
    server.start()?;
    eventually("the mirror listens", || http::connect(MIRROR_PORT, PATIENCE))?;
    Ok((server, format!("http://{address}")))
}

/// Starts the registry from which machines pull all images. It has `busybox:1` and the add-ons.
pub fn serve_images(folder: &Path) -> Result<Node> {
    let server = serve_busybox(folder)?;
    super::addon_images::push(REGISTRY_PORT).map(|()| server)
}

fn serve_busybox(folder: &Path) -> Result<Node> {
    let mut server = registry(folder, "registry", &json!({"addr": format!(":{REGISTRY_PORT}")}))?;
    server.start()?;
    eventually("the registry listens", || http::connect(REGISTRY_PORT, PATIENCE))?;
    Layer::of_busybox()?.push(REGISTRY_PORT, "library/busybox:1", &[], &["sh"])?;
    Ok(server)
}

/// A process that ends with the thread that starts it, even if the test is killed.
fn tied(folder: &Path, name: &str, command: &Command) -> Node {
    let words = ["--pdeathsig=KILL".as_ref(), command.get_program()]
        .into_iter()
        .chain(command.get_args());
    Node::new(
        name,
        "setpriv",
        words.map(|word| word.display().to_string()).collect(),
        folder.join(format!("{name}.log")),
    )
}

fn service(folder: &Path, name: &str, program: &Path, words: &str) -> Node {
    let mut process = tied(folder, name, Command::new(program).args(words.split(' ')));
    process.set_env("MESOS_INSECURE", "true");
    process.set_flag("work_dir", &folder.join(name).display().to_string());
    process.set_flag("secrets_key", &folder.join("secrets.key").display().to_string());
    process
}

fn master(folder: &Path, index: usize) -> Result<Node> {
    let (id, port) = (index + 1, MASTER_PORTS[index]);
    http::set_host(port, HOST.parse()?);
    let words = format!(
        "master --node_id={id} --ip={HOST} --port={port} --raft_port=615{id} --zk_port=218{id} --zk_store --cluster=test \
         --initial_cluster=1={HOST}:6151,2={HOST}:6152,3={HOST}:6153"
    );
    Ok(service(folder, &format!("master-{id}"), &binary()?, &words))
}

fn manager(folder: &Path, index: usize, mirror: &str) -> Result<Node> {
    let ip = Fleet::manager_ip(index);
    network::ip(&["address", "add", &format!("{ip}/24"), "dev", "mesoraft0"])?;
    let words = format!(
        "kubernetes manager --master={MASTERS} --zk={HOST}:2181,{HOST}:2182,{HOST}:2183 --ip={ip} --mirror={mirror}"
    );
    let program = folder.join(INSTALLED);
    let mut process = service(folder, &format!("manager-{}", index + 1), &program, &words);
    process.set_flag("executor", &program.display().to_string());
    Ok(process)
}

/// Masters, managers and machines, without a cluster. Nothing restarts them but the test, which must do so from its
/// own thread. The folder is kept unless the test has [passed](Fleet::passed).
pub struct Fleet {
    /// Data and logs.
    pub folder: PathBuf,
    /// Three, with the ZooKeeper store.
    pub masters: Vec<Node>,
    /// Each on the default ports of its [own address](Fleet::manager_ip).
    pub managers: Vec<Node>,
    /// Each has room for a member of the default size.
    pub machines: Vec<Machine>,
    /// See [`serve_mirror`].
    pub mirror: Node,
    _registry: Node,
    _switch: Switch,
}

impl Fleet {
    /// Moves this thread into a new network, starts everything there, and waits for the agents.
    pub fn start(managers: usize, machines: usize) -> Result<Fleet> {
        Self::start_with(managers, machines, |_| ())
    }

    /// The same; `adjust` sets flags, such as the agents' attributes, before the first start.
    pub fn start_with(managers: usize, machines: usize, adjust: impl FnOnce(&mut Fleet)) -> Result<Fleet> {
        let fleet = Self::start_without_addons(managers, machines, adjust)?;
        super::addon_images::push(REGISTRY_PORT).map(|()| fleet)
    }

    /// The same without the images of the add-ons, whose programs take minutes to compile.
    pub fn start_without_addons(managers: usize, machines: usize, adjust: impl FnOnce(&mut Fleet)) -> Result<Fleet> {
        network::enter_new()?;
        let folder = tempfile::Builder::new().prefix("mesoraft-clusters-").tempdir()?.keep();
        println!("data and logs: {}", folder.display());
        let key = tempfile::NamedTempFile::new_in(&folder)?;
        std::fs::write(&key, BASE64_STANDARD.encode(rand::random::<[u8; 32]>()))?;
        key.persist(folder.join("secrets.key"))?;
        std::fs::write(folder.join("kubelet.yaml"), KUBELET_CONFIG)?;
        symlink(binary()?, folder.join(INSTALLED))?;
        let (switch, (mirror, url)) = (Switch::start(&folder)?, serve_mirror(&folder)?);
        let mut fleet = Fleet {
            masters: (0..MASTER_PORTS.len())
                .map(|index| master(&folder, index))
                .collect::<Result<_>>()?,
            managers: (0..managers)
                .map(|index| manager(&folder, index, &url))
                .collect::<Result<_>>()?,
            machines: (1..=machines)
                .map(|number| switch.machine(number))
                .collect::<Result<_>>()?,
            mirror,
            _registry: serve_busybox(&folder)?,
            _switch: switch,
            folder,
        };
        adjust(&mut fleet);
        fleet
            .masters
            .iter_mut()
            .chain(&mut fleet.managers)
            .try_for_each(Node::start)?;
        fleet.machines.iter_mut().try_for_each(Machine::power_on)?;
        eventually("the agents register", || {
            let registered = fleet.agents()?.len();
            ensure!(registered == machines, "{registered} have");
            Ok(())
        })?;
        for manager in &mut fleet.managers {
            ensure!(manager.is_running(), "{}", manager.log_text());
        }
        Ok(fleet)
    }

    /// Replaces the binary of the managers, which restart, and of the executors.
    pub fn install_managers(&mut self, program: &Path) -> Result<()> {
        self.managers.iter_mut().try_for_each(Node::kill9)?;
        std::fs::remove_file(self.folder.join(INSTALLED))?;
        symlink(program, self.folder.join(INSTALLED))?;
        self.managers.iter_mut().try_for_each(Node::start)
    }

    /// The address of `managers[index]`.
    pub fn manager_ip(index: usize) -> String {
        format!("10.213.0.{}", 3 + index)
    }

    /// The index of the leading master, and its response to a call of the operator API.
    pub fn ask_leader(&self, call: &Value) -> Result<(usize, Value)> {
        for (index, port) in MASTER_PORTS.into_iter().enumerate() {
            match http::post_json(port, "/api/v1", call, &[]) {
                Ok(response) if response.status < 300 => return Ok((index, response.json().unwrap_or_default())),
                Ok(response) if (400..500).contains(&response.status) => bail!("{call}: {}", response.text()),
                _ => {}
            }
        }
        bail!("no master answers {call}")
    }

    /// The registered agents, as `GET_AGENTS` lists them.
    pub fn agents(&self) -> Result<Vec<Value>> {
        Ok(items(&self.ask_leader(&json!({"type": "GET_AGENTS"}))?.1["get_agents"]["agents"]).to_vec())
    }

    /// `mesoraft` with these words, for this fleet and in its folder.
    pub fn command(&self, words: &str) -> Result<Command> {
        let mut command = Command::new(binary()?);
        command
            .args(words.split(' '))
            .env("MESOS_MASTER", MASTERS)
            .current_dir(&self.folder);
        Ok(command)
    }

    /// Runs `mesoraft`, which has to succeed; returns its standard output.
    pub fn mesoraft(&self, words: &str) -> Result<String> {
        let ran = self.command(words)?.output()?;
        let printed = String::from_utf8(ran.stdout)?;
        ensure!(
            ran.status.success(),
            "mesoraft {words}: {printed}{}",
            String::from_utf8_lossy(&ran.stderr)
        );
        Ok(printed)
    }

    /// Starts `mesoraft` beside the test, with its output in `NAME.log`.
    pub fn spawn(&self, name: &str, words: &str) -> Result<Node> {
        let mut command = Command::new("env");
        command
            .arg("--chdir")
            .arg(&self.folder)
            .arg(binary()?)
            .args(words.split(' '));
        let mut process = tied(&self.folder, name, &command).env("MESOS_MASTER", MASTERS);
        process.start()?;
        Ok(process)
    }

    /// Starts `kubernetes create`, with the flags that machines on a shared kernel and disk need besides `flags`.
    pub fn start_create(&self, name: &str, flags: &str) -> Result<Node> {
        let words = format!(
            "kubernetes create {name} --kubelet_config=kubelet.yaml --flag=kube-proxy=--conntrack-max-per-core=0 \
             {flags}"
        );
        self.spawn(&format!("create-{name}"), words.trim_end())
    }

    /// Creates a cluster and connects to it.
    pub fn create(&self, name: &str, flags: &str) -> Result<Api> {
        let mut create = self.start_create(name, flags)?;
        let status = create.wait_for_exit(7 * PATIENCE).with_context(|| create.log_text())?;
        ensure!(status.success(), "{}", create.log_text());
        self.connect(name)
    }

    /// Fetches a cluster's kubeconfig, and uses its current context.
    pub fn connect(&self, name: &str) -> Result<Api> {
        let folder = self.folder.join(format!("cluster-{name}"));
        std::fs::create_dir_all(&folder)?;
        std::fs::write(
            folder.join("kubeconfig"),
            self.mesoraft(&format!("kubernetes kubeconfig {name}"))?,
        )?;
        Api::connect(folder)
    }

    /// The output of `kubernetes status -o json`, whatever its exit code.
    pub fn status(&self, name: &str) -> Result<Value> {
        let ran = self.command(&format!("kubernetes status {name} -o json"))?.output()?;
        serde_json::from_slice(&ran.stdout).with_context(|| String::from_utf8_lossy(&ran.stderr).into_owned())
    }

    /// Runs Helm in the fleet's folder, which has to succeed.
    pub fn helm(&self, api: &Api, words: &str) -> Result<String> {
        let mut helm = Command::new(program()?.with_file_name("helm"));
        helm.env("KUBECONFIG", api.kubeconfig()).env("HOME", &self.folder);
        output(helm.args(words.split(' ')).current_dir(&self.folder))
    }

    /// Checks that no master or manager has panicked, stops everything and removes the folder.
    pub fn passed(self) -> Result<()> {
        for process in self.masters.iter().chain(&self.managers) {
            ensure!(
                !process.log_text().contains("panicked at"),
                "{} panicked",
                process.name()
            );
        }
        let folder = self.folder.clone();
        drop(self);
        Ok(std::fs::remove_dir_all(folder)?)
    }
}

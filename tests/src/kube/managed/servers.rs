//! Servers for `mesoraft init --kubernetes` and `mesoraft join --kubernetes`, with the default paths and ports. Tests drive them
//! with shell scripts, as operators do; `servers.sh` has the vocabulary.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::machine::{Machine, Switch};
use super::{KUBELET_CONFIG, OLDER_VERSIONS, mirror, serve_busybox};
use crate::cluster::binary;
use crate::kube::Api;
use crate::kube::fleet::eventually;
use crate::network;
use crate::node::Node;

/// Servers by number, from 1 to 99. The folder is kept unless the test has [passed](Servers::passed).
pub struct Servers {
    /// The working directory of all scripts, which outlasts the servers. Server N logs to `machine-N/log`.
    pub folder: PathBuf,
    /// The binary of the servers that are added from now on.
    pub package: PathBuf,
    machines: BTreeMap<usize, Machine>,
    _registry: Node,
    switch: Switch,
}

impl Servers {
    /// Moves this thread into a new network, which has no server yet. Its registry has only `busybox:1`.
    pub fn start() -> Result<Servers> {
        network::enter_new()?;
        let folder = tempfile::Builder::new().prefix("mesoraft-servers-").tempdir()?.keep();
        println!("data and logs: {}", folder.display());
        std::fs::write(folder.join("kubelet.yaml"), KUBELET_CONFIG)?;
        Ok(Servers {
            switch: Switch::start(&folder)?,
            _registry: serve_busybox(&folder)?,
            package: binary()?,
            machines: BTreeMap::new(),
            folder,
        })
    }

    /// The address of a server, which is also the name of its agent and its node.
    pub fn ip(number: usize) -> String {
        format!("10.213.0.{}", 10 + number)
    }

    /// Boots an empty server that has containerd and the package.
    pub fn add(&mut self, number: usize) -> Result<()> {
        ensure!(!self.machines.contains_key(&number), "server {number} exists");
        self.machines.insert(number, self.switch.server(number)?);
        self.power_on(number)?;
        let (binary, mirror) = (&self.package, mirror()?);
        let script = format!(
            "install_package {} {}; bridge_pods {number}",
            binary.display(),
            mirror.display()
        );
        self.run(number, &script).map(drop)
    }

    /// Adds servers. The first master runs `init`, and all others `join`, each with `--kubernetes`. Masters also get `flags`.
    pub fn install(&mut self, masters: &[usize], flags: &str, agents: &[usize]) -> Result<()> {
        let (first, others) = masters.split_first().context("a cluster needs a master")?;
        masters.iter().chain(agents).try_for_each(|number| self.add(*number))?;
        self.run(*first, &format!("mesoraft init --kubernetes {flags}"))?;
        for (numbers, role, flags) in [(others, "master", flags), (agents, "agent", "")] {
            for number in numbers {
                let token = self.run(*first, &format!("mesoraft tokens create {role} 2>/dev/null"))?;
                self.run(*number, &format!("mesoraft join --kubernetes {flags} {token}"))?;
            }
        }
        Ok(())
    }

    /// For its processes.
    pub fn machine(&self, number: usize) -> Result<&Machine> {
        self.machines.get(&number).context("there is no such server")
    }

    /// Boots a server, and starts its services.
    pub fn power_on(&mut self, number: usize) -> Result<()> {
        let machine = self.machines.get_mut(&number).context("there is no such server")?;
        machine.power_on()?;
        eventually(&format!("server {number} has booted"), || {
            let is_up = !machine.processes("sleep infinity").is_empty();
            is_up.then_some(()).context("it has not")
        })?;
        self.run(number, "start_installed_services").map(drop)
    }

    /// Kills all its processes at once.
    pub fn power_off(&mut self, number: usize) -> Result<()> {
        let machine = self.machines.get_mut(&number);
        machine.context("there is no such server")?.power_off()
    }

    /// Powers it off, and deletes its disk.
    pub fn destroy(&mut self, number: usize) -> Result<()> {
        self.power_off(number)?;
        self.machines.remove(&number);
        Ok(std::fs::remove_dir_all(self.folder.join(format!("machine-{number}")))?)
    }

    /// Runs a Bash script as root, in which every command must succeed. Returns its output, and then its errors.
    pub fn run(&self, number: usize, script: &str) -> Result<String> {
        let (vocabulary, folder) = (self.folder.join("servers.sh"), self.folder.display());
        if !vocabulary.exists() {
            std::fs::write(&vocabulary, include_str!("servers.sh"))?;
        }
        let script = format!("cd {folder}; . ./servers.sh\n{script}");
        Ok(self.machine(number)?.log_in(&script)?.trim().to_owned())
    }

    /// Creates a cluster from a master's server, without the add-ons and with the flags that a shared kernel and disk need.
    pub fn create(&self, master: usize, name: &str, flags: &str) -> Result<Api> {
        self.create_without_connecting(master, name, flags)?;
        self.connect(master, name)
    }

    /// The same for a cluster whose name only the servers can resolve.
    pub fn create_without_connecting(&self, master: usize, name: &str, flags: &str) -> Result<()> {
        // The previous release does not know this one.
        let ingress = if self.package == binary()? { ",ingress" } else { "" };
        let script = format!(
            "timeout 420 mesoraft kubernetes create {name} --version={} --pod_network=none \
             --disable_addons=coredns,metrics-server,local-path{ingress} --kubelet_config=kubelet.yaml \
             --flag=kube-proxy=--conntrack-max-per-core=0 {flags}",
            OLDER_VERSIONS[1]
        );
        self.run(master, &script).map(drop)
    }

    /// Fetches a cluster's kubeconfig, and uses its current context.
    pub fn connect(&self, master: usize, name: &str) -> Result<Api> {
        let folder = format!("cluster-{name}");
        let script = format!("mkdir -p {folder}; mesoraft kubernetes kubeconfig {name} >{folder}/kubeconfig");
        self.run(master, &script)?;
        Api::connect(self.folder.join(folder))
    }

    /// The output of `kubernetes status -o json`, whatever its exit code.
    pub fn status(&self, master: usize, name: &str) -> Result<Value> {
        let text = self.run(master, &format!("mesoraft kubernetes status {name} -o json || true"))?;
        let first = serde_json::Deserializer::from_str(&text).into_iter().next();
        first.and_then(Result::ok).context(text)
    }

    /// Checks that no service has panicked, stops everything and removes the folder.
    pub fn passed(self) -> Result<()> {
        let folder = self.folder.clone();
        for number in self.machines.keys() {
            for log in std::fs::read_dir(folder.join(format!("machine-{number}/log")))? {
                let path = log?.path();
                let has_panic =
                    path.is_file() && String::from_utf8_lossy(&std::fs::read(&path)?).contains("panicked at");
                ensure!(!has_panic, "see the panic in {}", path.display());
            }
        }
        drop(self);
        Ok(std::fs::remove_dir_all(folder)?)
    }
}

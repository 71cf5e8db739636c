//! `mesoraft local --kubernetes` with kubelets, and a registry, in a network of the test's own that has no way out.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::invariants::Sampler;
use super::stage::condition;
use super::{Api, program};
use crate::cluster::{PATIENCE, binary};
use crate::image::Layer;
use crate::node::Node;
use crate::pki::Pki;
use crate::wait::wait_for_slowly;
use crate::{http, network, processes};

/// An address of the test itself, to which the machines have no route.
pub const HOST: &str = "192.0.2.1";
/// Where the machines pull images from.
pub const REGISTRY_PORT: u16 = 5000;
const MASTER_PORTS: [u16; 3] = [5050, 5051, 5052];
/// Kubelets, runtimes and a control plane on a machine that runs other tests besides.
const BOUND: Duration = Duration::from_secs(420);

/// Waits for something that takes several programs of Kubernetes. The last error says what was seen instead.
pub fn eventually<T>(what: &str, mut condition: impl FnMut() -> Result<T>) -> Result<T> {
    println!("waiting: {what}");
    wait_for_slowly(what, BOUND, || condition().map(Some))
}

/// Waits until a text has a part.
pub fn eventually_says(part: &str, mut text: impl FnMut() -> Result<String>) -> Result<()> {
    eventually(&format!("'{part}' is said"), || {
        let text = text()?;
        ensure!(text.contains(part), "instead: {text}");
        Ok(())
    })
}

/// The elements of a JSON array that may be missing.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A JSON string that may be missing.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The number of the leading master, from 1, and its answer to a call of the operator API.
pub fn ask_leader(call: &Value) -> Result<(usize, Value)> {
    for (number, port) in (1..).zip(MASTER_PORTS) {
        match http::post_json(port, "/api/v1", call, &[]) {
            Ok(answer) if answer.status == 200 => return Ok((number, answer.json().unwrap_or_default())),
            _ => {}
        }
    }
    bail!("no master answers {call}")
}

/// The tasks that have not ended.
pub fn tasks() -> Result<Vec<Value>> {
    Ok(items(&ask_leader(&json!({"type": "GET_TASKS"}))?.1["get_tasks"]["tasks"]).to_vec())
}

/// Runs a command, which has to succeed; returns what it printed.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{command:?}: {printed}");
    Ok(printed)
}

/// Runs `mesoraft` with these words.
pub fn mesoraft(words: &str) -> Result<String> {
    output(Command::new(binary()?).args(words.split(' ')))
}

/// The words of a process's command line.
pub fn command_line(pid: u32) -> Vec<String> {
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split_terminator('\0').map(str::to_owned).collect()
}

pub(super) fn processes_below(ancestor: u32, beginning: &str) -> Vec<u32> {
    let begins = |pid: &u32| {
        let words = command_line(*pid);
        let folder = words
            .first()
            .and_then(|program| program.rfind('/'))
            .map_or(0, |end| end + 1);
        words.join(" ")[folder..].starts_with(beginning)
    };
    processes::descendants(ancestor).into_iter().filter(begins).collect()
}

pub(super) fn registry(folder: &Path, name: &str, http: &Value) -> Result<Node> {
    let storage = json!({"filesystem": {"rootdirectory": folder.join(name)}});
    let file = folder.join(format!("{name}.yml"));
    std::fs::write(
        &file,
        json!({"version": "0.1", "storage": storage, "http": http}).to_string(),
    )?;
    let arguments = vec!["serve".to_owned(), file.display().to_string()];
    Ok(Node::new(
        name,
        "docker-registry",
        arguments,
        file.with_extension("log"),
    ))
}

/// The running cluster. Members that are killed are started again. Its folder is kept unless the test has [passed](Fleet::passed).
pub struct Fleet {
    /// Data and logs.
    pub folder: PathBuf,
    /// The API server.
    pub api: Api,
    local: Node,
    registry: Node,
    sampler: Option<Sampler>,
}

impl Fleet {
    /// Moves this thread into a new network, and starts the cluster there. The registry has `busybox:1`.
    pub fn start(machines: usize) -> Result<Self> {
        Self::start_with(machines, &[])
    }

    /// The same, with further flags for `mesoraft local`.
    pub fn start_with(machines: usize, flags: &[&str]) -> Result<Self> {
        network::enter_own(HOST)?;
        let folder = tempfile::Builder::new().prefix("mesoraft-nodes-").tempdir()?.keep();
        println!("data and logs: {}", folder.display());
        let arguments = format!("local --kubernetes --nodes=kubelets --agents={machines}");
        let mut local = Node::new(
            "local",
            binary()?,
            arguments.split(' ').map(str::to_owned).collect(),
            folder.join("local.log"),
        );
        flags.iter().for_each(|flag| local.add_argument(flag));
        local.set_flag("work_dir", &folder.display().to_string());
        local.set_env("MESORAFT_KUBE", &program()?.display().to_string());
        // For a registry with TLS, which a test may add.
        Pki::for_hosts(&folder.join("pki"), HOST)?;
        local.set_env("SSL_CERT_FILE", &folder.join("pki/ca.pem").display().to_string());
        let registry = registry(&folder, "registry", &json!({"addr": format!(":{REGISTRY_PORT}")}))?;
        let mut fleet = Fleet {
            api: Api::new(folder.join("kubernetes"))?,
            folder,
            local,
            registry,
            sampler: None,
        };
        fleet.local.start()?;
        fleet.registry.start()?;
        eventually("the cluster starts", || {
            if fleet.local.is_running() {
                fleet.pid("etcd")
            } else {
                Ok(0)
            }
        })?;
        ensure!(fleet.local.is_running(), "{}", fleet.local.log_text());
        fleet.api.proxy.start()?;
        for number in 1..=machines {
            fleet.wait_for_node(&format!("agent-{number}"))?;
        }
        eventually("pods can be created", || {
            fleet
                .api
                .has_default_account()?
                .then_some(())
                .context("no service account")
        })?;
        Layer::of_busybox()?.push(REGISTRY_PORT, "library/busybox:1", &[], &["sh"])?;
        Ok(fleet)
    }

    /// The same, and the invariants are checked all the time.
    pub fn watched(machines: usize) -> Result<Self> {
        let mut fleet = Self::start(machines)?;
        fleet.sampler = Some(Sampler::start(
            fleet.local.pid().context("the cluster has ended")?,
            fleet.api.proxy_port,
        )?);
        Ok(fleet)
    }

    /// Starts a registry with TLS at [`HOST`], which alone has the image `far:1`.
    pub fn start_far_registry(&self) -> Result<Node> {
        Layer::of_busybox()?.push(REGISTRY_PORT, "far:1", &[], &["sh"])?;
        output(
            Command::new("cp")
                .args(["-rl", "registry", "far"])
                .current_dir(&self.folder),
        )?;
        std::fs::remove_dir_all(self.folder.join("registry/docker/registry/v2/repositories/far"))?;
        let own = self.folder.join("pki/master");
        let tls = json!({"certificate": own.join("cert.pem"), "key": own.join("key.pem")});
        let mut far = registry(&self.folder, "far", &json!({"addr": format!("{HOST}:443"), "tls": tls}))?;
        far.start()?;
        Ok(far)
    }

    /// Starts another process of the framework, with these flags in place of its own.
    pub fn second_framework(&self, flags: &[String]) -> Result<Node> {
        let words = command_line(self.pid("kubernetes")?);
        let is_kept = |word: &&String| {
            !word.contains("port=")
                && flags
                    .iter()
                    .all(|flag| flag.split('=').next() != word.split('=').next())
        };
        self.spawn(
            "second",
            Command::new(&words[0])
                .args(words[1..].iter().filter(is_kept))
                .args(flags),
        )
    }

    /// Waits until pods can be placed there.
    pub fn wait_for_node(&self, name: &str) -> Result<()> {
        eventually(&format!("{name} is ready"), || {
            let node = self.api.get(&format!("/api/v1/nodes/{name}"))?;
            let is_ready = ["Ready", "MesosReady"]
                .iter()
                .all(|kind| condition(&node, kind)["status"] == "True");
            ensure!(
                is_ready && items(&node["spec"]["taints"]).is_empty(),
                "{} {}",
                node["spec"],
                node["status"]["conditions"]
            );
            Ok(())
        })
    }

    /// Waits until the node's condition `MesosReady` has this text.
    pub fn node_says(&self, name: &str, part: &str) -> Result<()> {
        eventually_says(part, || {
            Ok(condition(&self.api.get(&format!("/api/v1/nodes/{name}"))?, "MesosReady").to_string())
        })
    }

    /// Waits until an event of this namespace has this text.
    pub fn event_says(&self, namespace: &str, part: &str) -> Result<()> {
        eventually_says(part, || {
            let events = self.api.get(&format!(
                "/api/v1/namespaces/{namespace}/events?fieldSelector=type%3DWarning"
            ))?;
            Ok(items(&events["items"])
                .iter()
                .map(|event| text(&event["message"]))
                .collect::<Vec<_>>()
                .join("\n"))
        })
    }

    /// Waits until exactly so many pods of the app exist, all of them ready.
    pub fn ready(&self, app: &str, count: usize) -> Result<Vec<Value>> {
        println!("waiting: {count} pods of {app}");
        self.api.wait_for_ready_within(app, count, BOUND)
    }

    /// Runs kubectl with these words.
    pub fn kubectl(&self, words: &str) -> Result<String> {
        self.api.kubectl(&words.split(' ').collect::<Vec<_>>())
    }

    /// Starts a program that runs beside the test.
    pub fn spawn(&self, name: &str, command: &Command) -> Result<Node> {
        let arguments = command.get_args().map(|word| word.display().to_string()).collect();
        let mut process = Node::new(
            name,
            command.get_program(),
            arguments,
            self.folder.join(format!("{name}.log")),
        );
        process.start()?;
        Ok(process)
    }

    /// The process of a member, such as `master-1` or `kubernetes`; `agent-1` is that whole machine.
    pub fn pid(&self, member: &str) -> Result<u32> {
        let log = self.local.log_text();
        let pid = log
            .lines()
            .rev()
            .find_map(|line| line.split_once(&format!("] {member} runs, pid "))?.1.parse().ok());
        pid.filter(|pid| processes::parent(*pid) == self.local.pid() && processes::is_alive(*pid))
            .with_context(|| format!("{member} does not run"))
    }

    /// `kill -9` of a member, as soon as it runs.
    pub fn kill(&self, member: &str) -> Result<()> {
        eventually(&format!("{member} is killed"), || {
            processes::signal(self.pid(member)?, Signal::SIGKILL)
        })
    }

    /// Makes a member fall silent, without being started again.
    pub fn pause(&self, member: &str) -> Result<()> {
        processes::signal(self.pid(member)?, Signal::SIGSTOP)
    }

    /// `kill -9` of the leading master.
    pub fn kill_leader(&self) -> Result<()> {
        let (number, _) = eventually("a master leads", || ask_leader(&json!({"type": "GET_FRAMEWORKS"})))?;
        self.kill(&format!("master-{number}"))
    }

    /// The processes of a machine whose command line, without the folder of the program, begins like this.
    pub fn processes_on(&self, machine: &str, beginning: &str) -> Result<Vec<u32>> {
        Ok(processes_below(self.pid(machine)?, beginning))
    }

    /// `kill -9` of one of them, as soon as there is one.
    pub fn kill_on(&self, machine: &str, beginning: &str) -> Result<()> {
        eventually(&format!("'{beginning}' is killed on {machine}"), || {
            processes::signal(
                *self
                    .processes_on(machine, beginning)?
                    .first()
                    .context("it does not run")?,
                Signal::SIGKILL,
            )
        })
    }

    /// Ends the cluster, which has to leave nothing behind, and checks that no invariant was ever broken.
    pub fn passed(mut self) -> Result<()> {
        self.sampler.take().map_or(Ok(()), Sampler::finish)?;
        ensure!(
            self.local.terminate(2 * PATIENCE)?.success(),
            "{}",
            self.local.log_text()
        );
        self.registry.kill9()?;
        Ok(std::fs::remove_dir_all(&self.folder)?)
    }
}

/// Saves what Kubernetes and the masters know, which the logs of a failed test do not show.
impl Drop for Fleet {
    fn drop(&mut self) {
        if !self.local.is_running() {
            return;
        }
        let objects = ["pods", "nodes", "events"].map(|kind| (kind, self.api.get(&format!("/api/v1/{kind}"))));
        for (name, list) in objects.into_iter().chain([("tasks", tasks().map(Value::from))]) {
            let file = self.folder.join(format!("{name}.json"));
            match list.and_then(|list| Ok(std::fs::write(&file, format!("{list:#}"))?)) {
                Ok(()) => eprintln!("saved {}", file.display()),
                Err(error) => eprintln!("cannot save the {name}: {error:#}"),
            }
        }
    }
}

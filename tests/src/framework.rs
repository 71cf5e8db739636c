//! A framework of `frameworks/` as a process that tests command and watch.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::cluster::{Cluster, PATIENCE, profile_folder};
use crate::journal::{Journal, wait_for_starts};
use crate::node::Node;
use crate::processes::Trace;
use crate::wait::{wait_for, wait_until};

/// A published client library, and with it the program of `frameworks/` that uses it. All programs write the same events
/// and take the same commands; `durable.py` has some more of both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// pymesos from PyPI: `durable.py`.
    Pymesos,
    /// mesos-framework from npm: `durable.js`.
    MesosFramework,
    /// mesos-go, over an API of its choice (`v0`: libprocess, `v1`: HTTP with protobuf): `clients/mesos-go/durable`.
    MesosGo(&'static str),
}

impl Library {
    /// A process that runs the library's program with these arguments.
    fn node(self, name: &str, arguments: Vec<String>, log: PathBuf) -> Result<Node> {
        let script = |name| scripts().join(name).display().to_string();
        let (program, first) = match self {
            Library::Pymesos => (python()?, script("durable.py")),
            Library::MesosFramework => (PathBuf::from("node"), script("durable.js")),
            Library::MesosGo(api) => (mesos_go("durable")?, format!("--api={api}")),
        };
        let mut words = vec![first];
        words.extend(arguments);
        let node = Node::new(name, program, words, log);
        Ok(match self {
            Library::Pymesos => node.env("PYTHONDONTWRITEBYTECODE", "1").env("PYTHONUNBUFFERED", "1"),
            Library::MesosFramework => node.env("NODE_PATH", node_modules()?.display().to_string()),
            Library::MesosGo(_) => node,
        })
    }
}

/// A running framework. Started again after [`Framework::kill9`] it takes up its old framework id and tasks.
pub struct Framework {
    node: Node,
    events: PathBuf,
    pids: PathBuf,
    agents_died: bool,
}

impl Framework {
    /// Starts a framework on pymesos against all masters of the cluster; `options` are further arguments of `durable.py`.
    /// Waits until it is subscribed.
    pub fn start(cluster: &Cluster, name: &str, options: &[&str]) -> Result<Self> {
        Self::start_with(cluster, &cluster.addresses(), name, options)
    }

    /// The same with another text that says where the masters are.
    pub fn start_with(cluster: &Cluster, masters: &str, name: &str, options: &[&str]) -> Result<Self> {
        Self::start_on(Library::Pymesos, cluster, masters, name, options)
    }

    /// Starts a framework on any library; with a list of masters it turns to the first, whoever leads.
    pub fn start_on(library: Library, cluster: &Cluster, masters: &str, name: &str, options: &[&str]) -> Result<Self> {
        Self::start_in(library, cluster.folder(), masters, name, options)
    }

    /// The same for any cluster. Its files go into `folder`.
    pub fn start_in(library: Library, folder: &Path, masters: &str, name: &str, options: &[&str]) -> Result<Self> {
        let events = folder.join(format!("{name}.events"));
        let pids = folder.join(format!("{name}.pids"));
        std::fs::create_dir_all(&pids).with_context(|| format!("cannot create {}", pids.display()))?;
        let mut arguments = vec![
            format!("--masters={masters}"),
            format!("--events={}", events.display()),
            format!("--pids={}", pids.display()),
            format!("--name={name}"),
        ];
        arguments.extend(options.iter().map(|option| (*option).to_owned()));
        let node = library.node(name, arguments, folder.join(format!("{name}.log")))?;
        let mut framework = Self {
            node,
            events,
            pids,
            agents_died: false,
        };
        framework.restart()?;
        Ok(framework)
    }

    /// Starts the process (again) and waits until it is subscribed.
    pub fn restart(&mut self) -> Result<()> {
        let position = self.journal()?.len();
        self.node.start()?;
        self.wait_for_subscription(position)?;
        Ok(())
    }

    /// Starts the process (again) without waiting for anything.
    pub fn restart_only(&mut self) -> Result<()> {
        self.node.start()
    }

    /// `kill -9` of the framework's process.
    pub fn kill9(&mut self) -> Result<()> {
        self.node.kill9()
    }

    /// Says that the scenario kills agents, which may then fail tasks that they had not started yet.
    pub fn expect_dead_agents(&mut self) {
        self.agents_died = true;
    }

    /// What it has written down so far.
    pub fn journal(&self) -> Result<Journal> {
        Journal::read(&self.events)
    }

    /// The folder in which each start of a task leaves a file.
    pub fn pids(&self) -> &Path {
        &self.pids
    }

    /// Its framework id.
    pub fn id(&self) -> Result<String> {
        let ids = self.journal()?.framework_ids();
        ensure!(ids.len() == 1, "the framework was given several ids: {ids:?}");
        ids.into_iter().next().context("the framework has no id yet")
    }

    /// Gives the framework a command (a line of its standard input).
    pub fn command(&mut self, line: &str) -> Result<()> {
        let stdin = self.node.stdin()?;
        stdin
            .write_all(format!("{line}\n").as_bytes())
            .with_context(|| format!("cannot send '{line}'"))?;
        stdin.flush()?;
        Ok(())
    }

    /// Waits for the process to end by itself, as after the command `stop`.
    pub fn wait_for_exit(&mut self) -> Result<()> {
        let status = self.node.wait_for_exit(PATIENCE)?;
        ensure!(status.success(), "{} ended with {status}", self.node.name());
        Ok(())
    }

    /// Waits for a `subscribed` event at or after `position`; returns its position.
    pub fn wait_for_subscription(&mut self, position: usize) -> Result<usize> {
        wait_for(&format!("{} is subscribed", self.node.name()), PATIENCE, || {
            if !self.node.is_running() {
                bail!("{} has ended; see {}", self.node.name(), self.node.log().display());
            }
            let journal = Journal::read(&self.events)?;
            journal.check_no_error()?;
            let found = journal
                .events("subscribed", position)
                .next()
                .map(|(position, _)| position);
            Ok(found)
        })
    }

    /// Waits until the framework has had something happen that `condition` recognises.
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut(&Journal) -> Result<bool>) -> Result<()> {
        wait_until(what, PATIENCE, || condition(&self.journal()?))
    }

    /// Waits until `count` long tasks run, according to their updates.
    pub fn wait_for_running(&self, count: usize) -> Result<()> {
        self.wait_until(&format!("{count} long tasks run"), |journal| {
            let running = journal.running_long().len();
            ensure!(running >= count, "{running} run");
            Ok(true)
        })
    }

    /// Waits until `more` short tasks have finished beyond those finished now: launches work.
    pub fn wait_for_progress(&self, more: usize) -> Result<()> {
        let before = self.journal()?.finished_short().len();
        self.wait_until(&format!("{more} more short tasks finish"), |journal| {
            let finished = journal.finished_short().len();
            ensure!(finished >= before + more, "{} finished", finished - before);
            Ok(true)
        })
    }

    /// Stops the stream of short tasks and waits until each has ended.
    pub fn wind_down(&mut self) -> Result<()> {
        let position = self.journal()?.len();
        self.command("shorts off")?;
        // Between two launches no task is open either.
        self.wait_until("the framework launches no more short tasks", |journal| {
            Ok(journal
                .events("shorts", position)
                .any(|(_, event)| event["on"] == false))
        })?;
        wait_until("every short task has ended", 2 * PATIENCE, || {
            let open = self.journal()?.open_short();
            ensure!(open.is_empty(), "still open: {open:?}");
            Ok(true)
        })
    }

    /// The process of each long task that runs.
    pub fn long_processes(&self) -> Result<BTreeMap<String, Vec<Trace>>> {
        let running = self.journal()?.running_long();
        let processes = running.into_iter().map(|task| {
            let started = wait_for_starts(&self.pids, &task)?;
            Ok((task, started))
        });
        processes.collect()
    }

    /// Checks that every long task was started exactly once and that its process runs.
    pub fn check_long(&self) -> Result<()> {
        self.journal()?.check_long_tasks(&self.pids)
    }

    /// Everything that must hold at the end of every scenario in which no task was meant to end.
    pub fn check(&self) -> Result<()> {
        let journal = self.journal()?;
        journal.check_no_error()?;
        self.id()?;
        journal.check_long_tasks(&self.pids)?;
        journal.check_short_tasks(&self.pids, self.agents_died)
    }
}

/// The folder of the programs.
pub fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("frameworks")
}

/// The interpreter that has pymesos: `MESORAFT_PYTHON`, or the one that `cargo xtask clients` has set up.
pub fn python() -> Result<PathBuf> {
    client("MESORAFT_PYTHON", "python/current/bin/python")
}

/// The folder that has mesos-framework: `MESORAFT_NODE_MODULES`, or the one that `cargo xtask clients` has set up.
pub fn node_modules() -> Result<PathBuf> {
    client("MESORAFT_NODE_MODULES", "node/current/node_modules")
}

/// The folder with the jars of Singularity: `MESORAFT_SINGULARITY`, or where `cargo xtask clients` puts them.
pub fn singularity() -> Result<PathBuf> {
    client("MESORAFT_SINGULARITY", "singularity")
}

/// The interpreter that has Toil: `MESORAFT_TOIL_PYTHON`, or the one that `cargo xtask clients` has set up.
pub fn toil_python() -> Result<PathBuf> {
    client("MESORAFT_TOIL_PYTHON", "toil/venv/bin/python")
}

/// A program made of mesos-go: `durable`, or a command that it brings, such as `msh`. In `MESORAFT_MESOS_GO`, or where `cargo xtask
/// clients` builds them.
pub fn mesos_go(program: &str) -> Result<PathBuf> {
    Ok(client("MESORAFT_MESOS_GO", "mesos-go")?.join(program))
}

/// What a variable names, or the place below `target/clients`.
pub fn client(variable: &str, place: &str) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(variable) {
        return Ok(PathBuf::from(path));
    }
    let target = profile_folder()?.parent().map(Path::to_path_buf).unwrap_or_default();
    let path = target.join("clients").join(place);
    if !path.exists() {
        bail!("{} does not exist: run `cargo xtask clients`", path.display());
    }
    Ok(path)
}

/// Between the kill of a leader and the next one: long enough for tasks to be under way, short enough for twenty.
pub const BREATH: Duration = Duration::from_millis(500);

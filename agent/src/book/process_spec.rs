//! Work orders for supervisors: command, environment, user and files of a process.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use proto::v1::tty_info::WindowSize;
use proto::v1::{CommandInfo, ContainerInfo, environment};

use super::setup::shared_memory;
use super::volumes::{self, Sandboxes};
use super::{Book, Effect, Executor, Framework, ProcessOwner, StartProcess, checks};
use crate::spec::{FILE_VERSION, Fetch, FetcherSpec, ImageSpec, Ownership, PROCESS_PATH, ProcessSpec};
use crate::store::layout::file_name;

/// Mesos's default. A longer one would only delay an executor's return.
const BACKOFF_MAX: std::time::Duration = std::time::Duration::from_secs(2);
/// Terminal of a task that does not say.
const TERMINAL_SIZE: WindowSize = WindowSize { rows: 24, columns: 80 };

impl Book {
    /// Orders the process of a task that the agent runs itself; the task gets the name of its process.
    ///
    /// Errors: a sentence for the task's status.
    pub(super) fn start_task_process(&mut self, framework: &str, executor: &str, task: &str) -> Result<(), String> {
        let process_id = self.uuid_text();
        let (Some(known), Some(agent)) = (self.frameworks.get(framework), self.agent_id()) else {
            return Ok(());
        };
        let Some(run) = known.executors.get(executor) else {
            return Ok(());
        };
        let Some(entry) = run.tasks.get(task) else {
            return Ok(());
        };
        let is_group = entry.group.is_some();
        let process_id = if is_group { process_id } else { run.container_id.clone() };
        let command = entry.info.command.clone().unwrap_or_default();
        let image = self.image(entry.info.container.as_ref(), &command)?;
        let sandboxes = self.sandboxes(known, run, agent, is_group.then_some(task));
        let mut volumes = self.container_volumes(entry.info.container.as_ref(), &sandboxes)?;
        if is_group {
            // A member has no link to its executor's volumes, but their mode applies to it.
            volumes.mount_persistent(&run.info.resources, &self.layout, false);
        }
        let has_image = image.is_some() || self.uses_containerd(entry.info.container.as_ref());
        volumes.mount_persistent(&entry.info.resources, &self.layout, has_image);
        let checks = checks::read(&entry.info)?;
        let directory = self.layout.process(framework, &run.container_id, &process_id);
        let setup = self.setup(&known.info, run, Some(&entry.info), &directory)?;
        volumes
            .volumes
            .extend(shared_memory(entry.info.container.as_ref(), &setup, image.is_some()));
        let ownership = self.ownership(known, run, &sandboxes);
        let sandbox = sandboxes.own;
        let mut variables = self.common_environment(framework, executor, &sandbox, has_image);
        variables.push(("MESOS_TASK_ID".into(), task.to_owned()));
        let role = entry
            .info
            .resources
            .iter()
            .find_map(|resource| resource.allocation_info.as_ref()?.role.clone());
        variables.push(("MESOS_ALLOCATION_ROLE".into(), role.unwrap_or_else(|| "*".into())));
        variables.push(("MESOS_CONTAINER_IP".into(), self.ip()));
        let terminal = terminal_of(entry.info.container.as_ref());
        if terminal.is_some() {
            variables.push(("TERM".into(), "xterm".into()));
        }
        variables.extend(environment_of(&command)?);
        let limits = self.task_cgroup(&process_id, run, &entry.info);
        let links = volumes::persistent(&entry.info.resources, &self.layout);
        let limit = entry
            .info
            .max_completion_time
            .map(|limit| millis(limit.nanoseconds))
            .filter(|limit| *limit > 0);
        let grace = entry
            .info
            .kill_policy
            .and_then(|policy| policy.grace_period)
            .map(|grace| millis(grace.nanoseconds));
        let spec = ProcessSpec {
            container_id: process_id.clone(),
            environment: flattened(variables),
            sandbox,
            setup,
            links,
            ownership,
            image,
            terminal,
            volumes: volumes.volumes,
            checks,
            max_completion_ms: limit,
            kill_grace_ms: grace.unwrap_or(millis_of(self.config.kill_grace_period)),
            cgroup: limits,
            ..self.command_spec(&command, known)
        };
        let spec = self.containerized(spec, run, Some(&entry.info))?;
        self.processes.insert(
            process_id.clone(),
            ProcessOwner {
                framework: framework.into(),
                executor: executor.into(),
                task: Some(task.into()),
            },
        );
        if let Some(entry) = self.task_mut(framework, task) {
            entry.process = Some(process_id);
            entry.ignored.clone_from(&spec.setup.warnings);
        }
        self.effects.push(Effect::Start(Box::new(StartProcess {
            directory,
            spec,
            secrets: volumes.secrets,
        })));
        Ok(())
    }

    /// Orders the process of a custom executor.
    ///
    /// Errors: a sentence for its tasks' statuses.
    pub(super) fn start_executor_process(&mut self, framework: &str, executor: &str) -> Result<(), String> {
        let (Some(known), Some(agent)) = (self.frameworks.get(framework), self.agent_id()) else {
            return Err("the framework is unknown".into());
        };
        let Some(run) = known.executors.get(executor) else {
            return Err("the executor is unknown".into());
        };
        let container_id = run.container_id.clone();
        let command = run.info.command.clone().unwrap_or_default();
        let image = self.image(run.info.container.as_ref(), &command)?;
        let sandboxes = self.sandboxes(known, run, agent, None);
        let mut volumes = self.container_volumes(run.info.container.as_ref(), &sandboxes)?;
        let has_image = image.is_some() || self.has_containers(run);
        let ownership = self.ownership(known, run, &sandboxes);
        volumes.mount_persistent(&run.info.resources, &self.layout, has_image);
        let sandbox = sandboxes.own;
        let mut variables = self.common_environment(framework, executor, &sandbox, has_image);
        let grace = run.info.shutdown_grace_period.map(|grace| grace.nanoseconds);
        let grace = grace.map_or(self.config.executor_shutdown_grace_period, |nanos| {
            std::time::Duration::from_millis(millis(nanos))
        });
        let mut set = |name: &str, value: String| variables.push((name.into(), value));
        set("MESOS_HTTP_COMMAND_EXECUTOR", "0".into());
        if let Some(token) = run.token {
            set("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", token.expose());
        }
        set("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", proto::duration::format(grace));
        if known.info.checkpoint.unwrap_or(false) {
            set(
                "MESOS_RECOVERY_TIMEOUT",
                proto::duration::format(self.config.recovery_timeout),
            );
            set(
                "MESOS_SUBSCRIPTION_BACKOFF_MAX",
                proto::duration::format(self.config.executor_reregistration_timeout.min(BACKOFF_MAX)),
            );
        }
        // An empty MESOS_LOCAL would count as set for some executors.
        variables.retain(|(name, value)| name != "MESOS_LOCAL" || !value.is_empty());
        variables.extend(environment_of(&command)?);
        let limits = self.executor_cgroup(run);
        let directory = self.layout.process(framework, &container_id, &container_id);
        let setup = self.setup(&known.info, run, None, &directory)?;
        volumes
            .volumes
            .extend(shared_memory(run.info.container.as_ref(), &setup, image.is_some()));
        let links = volumes::persistent(&run.info.resources, &self.layout);
        let spec = ProcessSpec {
            container_id: container_id.clone(),
            environment: flattened(variables),
            sandbox,
            setup,
            links,
            ownership,
            image,
            terminal: terminal_of(run.info.container.as_ref()),
            volumes: volumes.volumes,
            kill_grace_ms: millis_of(grace),
            cgroup: limits,
            ..self.command_spec(&command, known)
        };
        let spec = self.containerized(spec, run, None)?;
        if let Some(run) = self.executor_mut(framework, executor) {
            run.ignored.clone_from(&spec.setup.warnings);
        }
        self.processes.insert(
            container_id,
            ProcessOwner {
                framework: framework.into(),
                executor: executor.into(),
                task: None,
            },
        );
        self.effects.push(Effect::Start(Box::new(StartProcess {
            directory,
            spec,
            secrets: volumes.secrets,
        })));
        Ok(())
    }

    fn ownership(&self, framework: &Framework, run: &Executor, sandboxes: &Sandboxes) -> Ownership {
        // Later, a member may have chosen another owner.
        let unclaimed = sandboxes.persistent.iter().filter(|_| !run.has_started());
        Ownership {
            in_use: self.volumes_in_use(run),
            executor_user: self
                .user(&CommandInfo::default(), &framework.info.user)
                .filter(|_| sandboxes.parent.is_some()),
            executor_volumes: unclaimed.map(|(_, path)| path.clone()).collect(),
        }
    }

    /// What the processes of tasks and executors have in common.
    fn command_spec(&self, command: &CommandInfo, framework: &Framework) -> ProcessSpec {
        ProcessSpec {
            version: FILE_VERSION,
            shell: command.shell.unwrap_or(true),
            value: command.value.clone(),
            arguments: command.arguments.clone(),
            user: self.user(command, &framework.info.user),
            fetch: fetches(command),
            fetcher: FetcherSpec::new(&self.config.tasks, self.layout.work_dir()),
            supervisors: self.groups.supervisors.clone(),
            is_held: true,
            notify: self.layout.notify(),
            ..ProcessSpec::default()
        }
    }

    fn ip(&self) -> String {
        self.pid.split(['@', ':']).nth(1).unwrap_or_default().to_owned()
    }

    fn common_environment(
        &self,
        framework: &str,
        executor: &str,
        sandbox: &Path,
        has_image: bool,
    ) -> Vec<(String, String)> {
        let agent = self.agent_id().unwrap_or_default();
        let endpoint = self.pid.split_once('@').map(|(_, address)| address).unwrap_or_default();
        let sandbox = sandbox.display().to_string();
        let checkpoints = self
            .frameworks
            .get(framework)
            .is_some_and(|known| known.info.checkpoint());
        let mut variables = vec![("PATH".to_owned(), PROCESS_PATH.to_owned())];
        if !self.config.ip.is_unspecified() {
            // Otherwise libprocess resolves the host name, and aborts if that fails.
            variables.push(("LIBPROCESS_IP".to_owned(), self.config.ip.to_string()));
        }
        // In an image, the host's path would hide the image's own library.
        if let Some(path) = self.config.tasks.native_library.as_ref().filter(|_| !has_image) {
            variables.extend(
                ["MESOS_NATIVE_JAVA_LIBRARY", "MESOS_NATIVE_LIBRARY"]
                    .map(|name| (name.to_owned(), path.display().to_string())),
            );
        }
        variables.extend(self.config.tasks.executor_environment_variables.clone());
        let own = [
            ("MESOS_CHECKPOINT", u8::from(checkpoints).to_string()),
            ("MESOS_SANDBOX", sandbox.clone()),
            ("MESOS_DIRECTORY", sandbox),
            ("MESOS_FRAMEWORK_ID", framework.to_owned()),
            ("MESOS_EXECUTOR_ID", executor.to_owned()),
            ("MESOS_SLAVE_ID", agent.to_owned()),
            ("MESOS_SLAVE_PID", self.pid.clone()),
            ("MESOS_AGENT_ENDPOINT", endpoint.to_owned()),
            ("LIBPROCESS_PORT", "0".to_owned()),
        ];
        variables.extend(own.map(|(name, value)| (name.to_owned(), value)));
        variables
    }

    fn user(&self, command: &CommandInfo, framework_user: &str) -> Option<String> {
        let user = command.user.as_deref().unwrap_or(framework_user);
        (self.may_switch_user() && !user.is_empty()).then(|| user.to_owned())
    }

    /// The image of a container, if it comes from `--image_dir`.
    ///
    /// Errors: it asks for something that this agent does not have.
    fn image(&self, container: Option<&ContainerInfo>, command: &CommandInfo) -> Result<Option<ImageSpec>, String> {
        let refuse = |text: &str| Err(format!("Failed to launch container: {text}"));
        let Some(container) = container.filter(|_| !self.uses_containerd(container)) else {
            return Ok(None);
        };
        if container.docker.is_some() {
            return refuse("'docker' needs a container of type DOCKER");
        }
        let Some(image) = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref()) else {
            return Ok(None);
        };
        let Some(docker) = &image.docker else {
            return refuse("this agent supports only images of type DOCKER");
        };
        let Some(directory) = self.config.image_dir.clone() else {
            return refuse("this agent has no images: it was started without --image_dir or --containerd");
        };
        let mut variables = command
            .environment
            .iter()
            .flat_map(|environment| &environment.variables);
        Ok(Some(ImageSpec {
            name: docker.name.clone(),
            directory,
            store: self.layout.images(),
            keeps_path: variables.any(|variable| variable.name == "PATH"),
            replaces_cmd: command.arguments_replace_cmd(),
            default_variables: self.config.tasks.default_variables(command).into_keys().collect(),
        }))
    }

    /// The sandbox of an executor's process, or of a member of its task groups, and what else it may show.
    fn sandboxes(&self, framework: &Framework, run: &Executor, agent: &str, member: Option<&str>) -> Sandboxes {
        let sandbox = self.layout.sandbox(agent, &framework.id(), run.id(), &run.container_id);
        let Some(task) = member else {
            return Sandboxes {
                own: sandbox,
                parent: None,
                persistent: Vec::new(),
                has_many_users: false,
            };
        };
        let commands = run.tasks.values().filter_map(|entry| entry.info.command.as_ref());
        let users: BTreeSet<_> = commands
            .map(|command| self.user(command, &framework.info.user))
            .collect();
        Sandboxes {
            own: sandbox.join("tasks").join(file_name(task)),
            parent: Some(sandbox),
            persistent: volumes::persistent(&run.info.resources, &self.layout),
            has_many_users: users.len() > 1,
        }
    }
}

/// The size of the terminal that a container wants, if it wants one.
fn terminal_of(container: Option<&ContainerInfo>) -> Option<(u32, u32)> {
    let size = container?.tty_info?.window_size.unwrap_or(TERMINAL_SIZE);
    Some((size.rows, size.columns))
}

/// The variables of a command, secrets among them.
pub(crate) fn environment_of(command: &CommandInfo) -> Result<Vec<(String, String)>, String> {
    let Some(environment) = &command.environment else {
        return Ok(Vec::new());
    };
    let value = |variable: &environment::Variable| {
        if variable.r#type != Some(environment::variable::Type::Secret as i32) {
            return Ok(variable.value.clone().unwrap_or_default());
        }
        let secret = variable.secret.as_ref().and_then(|secret| secret.value.as_ref());
        let text = secret.and_then(|secret| String::from_utf8(secret.data.to_vec()).ok());
        text.ok_or_else(|| {
            format!(
                "environment variable '{}': this agent resolves secrets by value only",
                variable.name
            )
        })
    };
    environment
        .variables
        .iter()
        .map(|variable| Ok((variable.name.clone(), value(variable)?)))
        .collect()
}

/// Later values win; order is not observable.
fn flattened(variables: Vec<(String, String)>) -> Vec<(String, String)> {
    variables.into_iter().collect::<BTreeMap<_, _>>().into_iter().collect()
}

fn fetches(command: &CommandInfo) -> Vec<Fetch> {
    let fetch = |uri: &proto::v1::command_info::Uri| Fetch {
        uri: uri.value.clone(),
        executable: uri.executable.unwrap_or(false),
        extract: uri.extract.unwrap_or(true),
        output_file: uri.output_file.clone(),
        cache: uri.cache(),
    };
    command.uris.iter().map(fetch).collect()
}

/// Whole milliseconds, at least 0; a positive time shorter than one is one.
pub(super) fn millis(nanoseconds: i64) -> u64 {
    u64::try_from(nanoseconds).map_or(0, |nanoseconds| nanoseconds.div_ceil(1_000_000))
}

pub(super) fn millis_of(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

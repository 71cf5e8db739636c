//! A pod as a task group for the default executor: one task for each container.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::jiff::Timestamp;
use proto::v1::environment::Variable;
use proto::v1::value::Scalar;
use proto::v1::{
    CommandInfo, ContainerInfo, DurationInfo, Environment, ExecutorInfo, FrameworkId, Image, KillPolicy, LinuxInfo,
    NetworkInfo, TaskGroupInfo, TaskInfo, TtyInfo, container_info, executor_info, image,
};

use super::environment::{Host, expand, variables};
use super::probes::{check, direct, health_check};
use super::sources::Sources;
use super::volumes::mounts;
use super::{Intent, demand, ports, time_left, unfinished, user};
use crate::names::{ContainerTask, HOST_IMAGE, NETWORK};
use crate::pool::Pool;

/// Time between SIGTERM and SIGKILL if the pod does not say: the default of Kubernetes.
const GRACE_SECONDS: i64 = 30;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// What is launched.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) executor: ExecutorInfo,
    pub(crate) tasks: TaskGroupInfo,
}

/// Describes the pod to Mesos. Takes what it needs from the pool.
///
/// Errors: a sentence for the pod's condition; the pool may have been changed.
pub(crate) fn group(
    pod: &Pod,
    intent: &Intent,
    framework_id: &FrameworkId,
    pool: &mut Pool,
    sources: &Sources,
    host: &Host,
) -> Result<Group, String> {
    let too_little = || "the offer lacks resources that the pod requests".to_owned();
    let resources = pool.take(&demand::EXECUTOR).ok_or_else(too_little)?;
    let executor = ExecutorInfo {
        r#type: Some(executor_info::Type::Default as i32),
        executor_id: intent.attempt.to_string().into(),
        framework_id: Some(framework_id.clone()),
        resources,
        container: network(pod).map(of_network),
        ..ExecutorInfo::default()
    };
    let host = &Host {
        ports: intent.ports.clone(),
        ..host.clone()
    };
    let grace = grace(pod);
    let tasks = unfinished(pod).map(|container| {
        let task = ContainerTask {
            attempt: intent.attempt.clone(),
            container: container.name.clone(),
        };
        let demand = demand::of_container(container);
        let mut resources = pool.take(&demand).ok_or_else(too_little)?;
        let ports = ports::of_container(container, &intent.ports);
        resources.extend(pool.take_ports(&ports).ok_or_else(too_little)?);
        Ok(TaskInfo {
            name: format!("{}/{}", super::title(pod), container.name),
            task_id: task.to_string().into(),
            agent_id: intent.agent_id.as_str().into(),
            resources,
            limits: limits(container, &demand, host),
            command: Some(command(pod, container, sources, host)?),
            container: Some(container_info(pod, container, sources, host)?),
            health_check: health_check(container, &host.ports)?,
            check: check(container, &host.ports)?,
            kill_policy: Some(grace),
            ..TaskInfo::default()
        })
    });
    let tasks = tasks.collect::<Result<Vec<_>, String>>()?;
    Ok(Group {
        executor,
        tasks: TaskGroupInfo { tasks },
    })
}

/// Ends the containers when the pod's time is up, also if nobody is there to do it.
pub(crate) fn limit(tasks: &mut TaskGroupInfo, pod: &Pod, now: Timestamp) {
    let Some(left) = time_left(pod, now) else { return };
    let nanoseconds = left.max(1).saturating_mul(NANOS_PER_SECOND);
    for task in &mut tasks.tasks {
        task.max_completion_time = Some(DurationInfo { nanoseconds });
    }
}

/// How long the containers may take to end.
pub(crate) fn grace(pod: &Pod) -> KillPolicy {
    let of_deletion = pod.metadata.deletion_grace_period_seconds;
    let of_pod = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
    let seconds = of_deletion.or(of_pod).unwrap_or(GRACE_SECONDS).max(0);
    let nanoseconds = seconds.saturating_mul(NANOS_PER_SECOND);
    KillPolicy {
        grace_period: Some(DurationInfo { nanoseconds }),
    }
}

/// Limits above the requests: only those say something that the resources do not.
fn limits(container: &Container, demand: &demand::Demand, host: &Host) -> BTreeMap<String, Scalar> {
    let requested: BTreeMap<&str, f64> = demand.amounts().collect();
    let mut limits = demand::limits(container);
    if host.knows_limits {
        // Mesos takes the request for the limit of a task that names none; Kubernetes means that there is none.
        limits.entry("mem".to_owned()).or_insert(f64::INFINITY);
    }
    let above = limits
        .into_iter()
        .filter(|(name, limit)| requested.get(name.as_str()).is_some_and(|amount| limit > amount));
    above.map(|(name, value)| (name, Scalar { value })).collect()
}

fn command(pod: &Pod, container: &Container, sources: &Sources, host: &Host) -> Result<CommandInfo, String> {
    let variables = variables(pod, container, sources, host)?;
    let by_name: BTreeMap<String, String> = variables.iter().cloned().collect();
    let words = container.command.iter().chain(&container.args).flatten();
    let mut words: Vec<String> = words.map(|word| expand(word, &by_name)).collect();
    if let Some(directory) = container.working_dir.as_ref().filter(|directory| !directory.is_empty()) {
        if words.is_empty() {
            return Err(format!(
                "container '{}' sets workingDir without a command: it cannot be combined with the image's command",
                container.name
            ));
        }
        // Mesos knows no working directory but the sandbox.
        let change = ["/bin/sh", "-c", "cd \"$0\" && exec \"$@\"", directory];
        words.splice(0..0, change.map(str::to_owned));
    }
    let variables = variables.into_iter().map(|(name, value)| Variable {
        name,
        value: Some(value),
        ..Variable::default()
    });
    let environment = Some(Environment {
        variables: variables.collect(),
    });
    let is_of_image = container.image.as_deref() != Some(HOST_IMAGE) && container.working_dir.is_none();
    let command = match direct(words) {
        Some(command) if container.command.is_some() || !is_of_image => command,
        // The image has the program; arguments, if there are any, replace its own.
        given => CommandInfo {
            shell: Some(false),
            arguments: given.map_or_else(Vec::new, |given| given.arguments),
            arguments_replace_cmd: Some(true),
            ..CommandInfo::default()
        },
    };
    Ok(CommandInfo {
        environment,
        user: user::user(pod, container),
        ..command
    })
}

fn container_info(pod: &Pod, container: &Container, sources: &Sources, host: &Host) -> Result<ContainerInfo, String> {
    let image = container.image.as_deref().filter(|image| *image != HOST_IMAGE);
    let image = image.map(|name| Image {
        r#type: image::Type::Docker as i32,
        docker: Some(image::Docker {
            name: name.to_owned(),
            ..image::Docker::default()
        }),
        ..Image::default()
    });
    Ok(ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        volumes: mounts(pod, container, sources, host)?,
        mesos: image.map(|image| container_info::MesosInfo { image: Some(image) }),
        tty_info: (container.tty == Some(true)).then(TtyInfo::default),
        // Each container has limits of its own; the tasks of a group have to agree.
        linux_info: Some(LinuxInfo {
            share_cgroups: Some(false),
            ..LinuxInfo::default()
        }),
        ..ContainerInfo::default()
    })
}

/// The network that the pod gets an address of, if not its host's.
pub(crate) fn network(pod: &Pod) -> Option<&str> {
    let name = pod.metadata.annotations.as_ref()?.get(NETWORK)?;
    Some(name.as_str())
}

/// The containers of a group have the network of their executor.
fn of_network(name: &str) -> ContainerInfo {
    let network = NetworkInfo {
        name: Some(name.to_owned()),
        ..NetworkInfo::default()
    };
    ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        network_infos: vec![network],
        ..ContainerInfo::default()
    }
}

/// Whether a container of the group has a readiness check, whose result then decides.
pub(crate) fn is_checked(container: &Container) -> bool {
    container.readiness_probe.is_some()
}

#[cfg(test)]
mod tests {
    use proto::ext::enums::known;
    use serde_json::json;

    use super::*;
    use crate::names::Attempt;
    use crate::task_mode::pod::sample;

    fn intent() -> Intent {
        Intent {
            attempt: Attempt {
                pod: "u-1".to_owned(),
                number: 2,
            },
            agent_id: "a-1".to_owned(),
            ports: [("web".to_owned(), 31_005)].into(),
        }
    }

    fn built(spec: serde_json::Value) -> Result<Group, String> {
        built_of(&sample(spec))
    }

    fn built_of(pod: &Pod) -> Result<Group, String> {
        let amounts = demand::Demand {
            cpus: 4.0,
            mem: 1024.0,
            disk: 100.0,
            gpus: 0.0,
        };
        let mut pool = Pool::of(amounts, &[(31_000, 31_010)]);
        let framework_id = FrameworkId::from("f-1");
        group(
            pod,
            &intent(),
            &framework_id,
            &mut pool,
            &Sources::default(),
            &Host::default(),
        )
    }

    #[test]
    fn each_container_is_a_task_of_one_group() {
        let group = built(json!({
            "terminationGracePeriodSeconds": 5,
            "containers": [
                {"name": "a", "image": "host", "command": ["echo", "$(X)"], "env": [{"name": "X", "value": "1"}],
                 "resources": {"requests": {"cpu": "500m"}, "limits": {"cpu": "1"}}},
                {"name": "b", "image": "host", "args": ["true"], "workingDir": "/tmp"},
            ],
        }))
        .unwrap();
        assert_eq!(group.executor.executor_id.value, "u-1.2");
        assert_eq!(known(group.executor.r#type), Some(executor_info::Type::Default));
        let [a, b] = &group.tasks.tasks[..] else {
            panic!("{group:?}")
        };
        assert_eq!((a.task_id.value.as_str(), a.name.as_str()), ("u-1.2.a", "shop/web-1/a"));
        assert_eq!(a.command.as_ref().unwrap().arguments, ["echo", "1"]);
        assert_eq!(a.limits["cpus"].value, 1.0);
        assert_eq!(
            a.kill_policy.unwrap().grace_period.unwrap().nanoseconds,
            5 * NANOS_PER_SECOND
        );
        let shares = |task: &TaskInfo| task.container.as_ref()?.linux_info.as_ref()?.share_cgroups;
        assert_eq!(
            [shares(a), shares(b)],
            [Some(false); 2],
            "masters refuse limits otherwise"
        );
        let moved = ["/bin/sh", "-c", "cd \"$0\" && exec \"$@\"", "/tmp", "true"];
        assert_eq!(b.command.as_ref().unwrap().arguments, moved);
        assert!(b.limits.is_empty());
    }

    #[test]
    fn memory_is_limited_only_where_the_pod_says_so() {
        let memory = |resources, knows_limits| {
            let container = serde_json::from_value(json!({"name": "a", "resources": resources})).unwrap();
            let host = Host {
                knows_limits,
                ..Host::default()
            };
            limits(&container, &demand::of_container(&container), &host)
                .get("mem")
                .map(|limit| limit.value)
        };
        assert_eq!(memory(json!({}), true), Some(f64::INFINITY));
        assert_eq!(
            memory(json!({"requests": {"memory": "64Mi"}}), true),
            Some(f64::INFINITY)
        );
        assert_eq!(
            memory(json!({"limits": {"memory": "64Mi"}}), true),
            None,
            "its resources say it"
        );
        assert_eq!(memory(json!({}), false), None, "masters would refuse the task");
    }

    #[test]
    fn an_image_is_named_and_may_have_the_command() {
        let group = built(json!({"containers": [{"name": "a", "image": "nginx:1"}]})).unwrap();
        let task = &group.tasks.tasks[0];
        let image = task
            .container
            .as_ref()
            .unwrap()
            .mesos
            .as_ref()
            .unwrap()
            .image
            .as_ref()
            .unwrap();
        assert_eq!(image.docker.as_ref().unwrap().name, "nginx:1");
        assert_eq!(task.command.as_ref().unwrap().value, None);
        let group = built(json!({"containers": [{"name": "a", "image": "nginx:1", "args": ["-v"]}]})).unwrap();
        let command = group.tasks.tasks[0].command.as_ref().unwrap();
        assert_eq!((&command.value, command.arguments.join(" ").as_str()), (&None, "-v"));
    }

    #[test]
    fn a_network_belongs_to_the_group_a_terminal_and_ports_to_a_container() {
        let mut pod = sample(json!({"containers": [
            {"name": "a", "image": "host", "command": ["sh"], "tty": true},
            {"name": "b", "image": "host", "command": ["serve", "$(PORT)"], "ports": [{"name": "web", "containerPort": 80}],
             "readinessProbe": {"tcpSocket": {"port": 80}}, "livenessProbe": {"tcpSocket": {"port": "web"}}},
        ]}));
        pod.metadata.annotations = Some([(NETWORK.to_owned(), "blue".to_owned())].into());
        let group = built_of(&pod).unwrap();
        let networks = group.executor.container.unwrap().network_infos;
        assert_eq!(networks[0].name.as_deref(), Some("blue"));
        let [a, b] = &group.tasks.tasks[..] else { panic!() };
        assert!(a.container.as_ref().unwrap().tty_info.is_some());
        assert_eq!(b.command.as_ref().unwrap().arguments, ["serve", "31005"]);
        let port = b.resources.iter().find(|resource| resource.name == "ports").unwrap();
        assert_eq!(port.ranges.as_ref().unwrap().range[0].begin, 31_005);
        assert_eq!(b.health_check.as_ref().unwrap().tcp.as_ref().unwrap().port, 31_005);
    }

    #[test]
    fn a_pod_that_does_not_fit_is_refused() {
        let big = json!({"containers": [{"name": "a", "image": "host", "command": ["x"], "resources": {"requests": {"cpu": "5"}}}]});
        assert!(built(big).unwrap_err().contains("lacks resources"));
    }
}

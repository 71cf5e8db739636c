//! Settings that have no effect with either runtime, and the labels that show all ignored settings on the task's page.

use proto::v1::container_info::docker_info::Network;
use proto::v1::linux_info::IpcMode;
use proto::v1::{ContainerInfo, Label, TaskStatus};

use super::model::TaskEntry;
use super::setup::names_capabilities;
use crate::containers::request::{is_docker, mesos_image};

pub(super) const PREFIX: &str = "ignored a container setting: ";
/// Every status update of the task repeats them. Its `stderr` has all, in full.
const LABELS_MAX: usize = 16;
const LABEL_BYTES_MAX: usize = 200;

/// `parent` is the container of its default executor.
pub(super) fn settings(own: &ContainerInfo, parent: &ContainerInfo, uses_containerd: bool) -> Vec<String> {
    let of_executor = not_inherited(own, parent, uses_containerd)
        .map(|field| format!("{PREFIX}tasks do not inherit {field} of the default executor"));
    of_executor
        .chain(inapplicable(own, parent, uses_containerd).map(|reason| format!("{PREFIX}{reason}")))
        .collect()
}

fn not_inherited(
    own: &ContainerInfo,
    parent: &ContainerInfo,
    uses_containerd: bool,
) -> impl Iterator<Item = &'static str> {
    let [linux, outer] = [own, parent].map(|it| it.linux_info.clone().unwrap_or_default());
    let is_mounted = |path: &str| own.volumes.iter().any(|it| it.container_path == path);
    // Frameworks often repeat the tasks' settings for the executor, and then miss nothing.
    let fields = [
        (
            "'volumes'",
            parent.volumes.iter().any(|it| !is_mounted(&it.container_path)),
        ),
        (
            "'rlimit_info'",
            parent.rlimit_info.is_some() && own.rlimit_info.is_none(),
        ),
        ("'tty_info'", parent.tty_info.is_some() && own.tty_info.is_none()),
        ("'docker'", parent.docker.is_some()),
        (
            "'linux_info.seccomp'",
            outer.seccomp.is_some() && linux.seccomp.is_none(),
        ),
        (
            "the capabilities",
            names_capabilities(parent) && !names_capabilities(own),
        ),
        (
            "'linux_info.share_pid_namespace'",
            outer.share_pid_namespace == Some(false) && linux.share_pid_namespace.unwrap_or(!uses_containerd),
        ),
    ];
    fields
        .into_iter()
        .filter_map(|(field, applies)| applies.then_some(field))
}

#[allow(deprecated)]
fn inapplicable(
    own: &ContainerInfo,
    parent: &ContainerInfo,
    uses_containerd: bool,
) -> impl Iterator<Item = &'static str> {
    let outer = parent.linux_info.clone().unwrap_or_default();
    let image = mesos_image(own).filter(|_| !is_docker(own));
    let pulled = image.and_then(|it| it.docker.as_ref());
    let docker = own.docker.as_ref().filter(|_| is_docker(own));
    let networks = || own.network_infos.iter().chain(&parent.network_infos);
    let on_host = || {
        networks().filter(|it| {
            docker.map_or(it.name.is_none(), |it| {
                matches!(it.network(), Network::Host | Network::None)
            })
        })
    };
    let mut named_volumes = own
        .volumes
        .iter()
        .filter_map(|it| it.source.as_ref()?.docker_volume.as_ref());
    let reasons = [
        (
            "'linux_info.shm_size' of the default executor needs 'ipc_mode' PRIVATE",
            outer.shm_size.is_some()
                && outer.ipc_mode() != IpcMode::Private
                && (!uses_containerd || outer.ipc_mode() == IpcMode::ShareParent),
        ),
        (
            "'mesos' needs a container of type MESOS",
            is_docker(own) && mesos_image(own).is_some(),
        ),
        (
            "'docker' needs a container of type DOCKER",
            !is_docker(own) && own.docker.is_some(),
        ),
        (
            "'image.docker.credential' is obsolete; use 'config'",
            pulled.is_some_and(|it| it.credential.is_some()),
        ),
        (
            "'image.cached' and 'image.docker.config' do not apply to --image_dir",
            !uses_containerd && (image.is_some_and(|it| !it.cached()) || pulled.is_some_and(|it| it.config.is_some())),
        ),
        (
            "'driver_options' do not apply to local volumes",
            named_volumes.any(|it| it.driver_options.as_ref().is_some_and(|it| !it.parameter.is_empty())),
        ),
        (
            "'port_mappings' need a named network",
            on_host()
                .flat_map(|it| &it.port_mappings)
                .any(|it| it.host_port != it.container_port),
        ),
        (
            "'ip_addresses', 'groups' and 'labels' need a named network",
            on_host().any(|it| {
                !it.ip_addresses.is_empty()
                    || !it.groups.is_empty()
                    || it.labels.as_ref().is_some_and(|it| !it.labels.is_empty())
            }),
        ),
        (
            "the names of 'network_infos' need the Docker network mode USER",
            docker.is_some_and(|it| it.network() != Network::User) && networks().any(|it| it.name.is_some()),
        ),
        (
            "a DOCKER container takes its 'port_mappings' from 'docker'",
            docker.is_some_and(|it| it.port_mappings.is_empty()) && networks().any(|it| !it.port_mappings.is_empty()),
        ),
    ];
    reasons
        .into_iter()
        .filter_map(|(reason, applies)| applies.then_some(reason))
}

/// Later updates copy the labels of the previous one, which survives a restart of the agent.
pub(super) fn label(status: &mut TaskStatus, task: &TaskEntry, of_executor: &[String]) {
    let texts = match task.task.statuses.last() {
        Some(previous) => Vec::from_iter(previous.ignored_settings()),
        None => task
            .ignored
            .iter()
            .chain(of_executor)
            .map(|it| it.trim_start_matches(PREFIX))
            .collect(),
    };
    for text in texts.into_iter().take(LABELS_MAX) {
        status.labels.get_or_insert_default().labels.push(Label {
            key: TaskStatus::IGNORED_SETTING.to_owned(),
            value: Some(text[..text.floor_char_boundary(LABEL_BYTES_MAX)].to_owned()),
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ignored(own: &Value, parent: &Value) -> Vec<String> {
        let [own, parent] = [own, parent].map(|it| {
            let mut it = it.clone();
            it["type"] = json!(if it["docker"].is_null() { "MESOS" } else { "DOCKER" });
            proto::json::from_slice(it.to_string().as_bytes(), "ContainerInfo").unwrap()
        });
        settings(&own, &parent, is_docker(&own))
    }

    #[test]
    fn a_setting_of_the_default_executor_is_ignored_unless_the_task_has_its_own() {
        for setting in [
            json!({"volumes": [{"container_path": "/tmp", "host_path": "tmp", "mode": "RW"}]}),
            json!({"rlimit_info": {}}),
            json!({"tty_info": {}}),
            json!({"linux_info": {"seccomp": {}}}),
            json!({"linux_info": {"bounding_capabilities": {}}}),
            json!({"linux_info": {"share_pid_namespace": false}}),
        ] {
            assert_eq!(ignored(&json!({}), &setting).len(), 1, "{setting}");
            assert!(ignored(&setting, &setting).is_empty(), "{setting}");
        }
    }

    #[test]
    fn each_setting_without_an_effect_is_named() {
        let image = |docker| json!({"image": {"type": "DOCKER", "docker": docker}});
        let ports = json!([{"port_mappings": [{"host_port": 1, "container_port": 2}]}]);
        for (field, own) in [
            (
                "'mesos'",
                json!({"docker": {"image": "a"}, "mesos": image(json!({"name": "b"}))}),
            ),
            (
                "credential'",
                json!({"mesos": image(json!({"name": "b", "credential": {"principal": "p"}}))}),
            ),
            (
                "config' do",
                json!({"mesos": image(json!({"name": "b", "config": {}}))}),
            ),
            ("'port_mappings' need", json!({"network_infos": ports})),
            ("'ip_addresses'", json!({"network_infos": [{"ip_addresses": [{}]}]})),
            (
                "USER",
                json!({"docker": {"image": "a"}, "network_infos": [{"name": "n"}]}),
            ),
            (
                "from 'docker'",
                json!({"docker": {"image": "a", "network": "BRIDGE"}, "network_infos": ports}),
            ),
        ] {
            let found = ignored(&own, &json!({}));
            assert!(matches!(&found[..], [only] if only.contains(field)), "{found:?}");
        }
    }
}

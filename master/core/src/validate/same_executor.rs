//! Whether two `ExecutorInfo`s describe one executor, by the rules of Mesos.
//!
//! An unset field equals its default, most lists have no order, and fields that are not named here are ignored. Unlike
//! in Mesos, secrets count: a task must not silently run with an outdated one. Nothing large is copied, because this
//! runs once per task.

use proto::v1::container_info::DockerInfo;
use proto::v1::{CommandInfo, ContainerInfo, DiscoveryInfo, ExecutorInfo, Secret};

use crate::resources::{Descriptions, Resources};

pub(super) fn is_same(a: &ExecutorInfo, b: &ExecutorInfo) -> bool {
    same([a, b], |it| {
        (
            &it.executor_id,
            it.r#type,
            it.name(),
            it.source.as_deref().unwrap_or_default(),
            it.data(),
        )
    }) && same_part([a, b], |it| &it.command, same_command)
        && same_part([a, b], |it| &it.container, same_container)
        && same_part([a, b], |it| &it.discovery, same_discovery)
        && (a.resources == b.resources || same_resources([a, b]))
}

fn same_resources(both: [&ExecutorInfo; 2]) -> bool {
    match both.map(|it| Resources::from_proto(&it.resources).map(|all| all.unallocated())) {
        [Ok(a), Ok(b)] => Descriptions::of(&b).translate(&a).unwrap_or(a) == b,
        _ => false,
    }
}

fn same_command(both: [&CommandInfo; 2]) -> bool {
    same(both, |it| (it.value(), &it.arguments, it.user(), it.shell()))
        && same_items(both.map(|it| &it.uris), |it| {
            (&it.value, it.executable(), it.extract(), it.output_file())
        })
        && same_part(
            both,
            |it| &it.environment,
            |both| {
                same_items(both.map(|it| &it.variables), |it| {
                    (&it.name, it.value(), it.secret.as_ref().map(secret_key))
                })
            },
        )
}

fn same_container(both: [&ContainerInfo; 2]) -> bool {
    same(both, |it| (it.r#type, it.hostname()))
        && same_part(both, |it| &it.docker, same_docker)
        && same_items(both.map(|it| &it.volumes), |it| {
            let secret = it.source.as_ref().and_then(|source| source.secret.as_ref());
            (&it.container_path, it.host_path(), it.mode, secret.map(secret_key))
        })
}

fn same_docker(both: [&DockerInfo; 2]) -> bool {
    same(both, |it| {
        (&it.image, it.network(), it.privileged(), it.force_pull_image())
    }) && same_items(both.map(|it| &it.parameters), |it| (&it.key, &it.value))
        && same_items(both.map(|it| &it.port_mappings), |it| {
            (it.host_port, it.container_port, it.protocol())
        })
}

fn same_discovery(both: [&DiscoveryInfo; 2]) -> bool {
    same(both, |it| {
        (it.visibility, it.name(), it.environment(), it.location(), it.version())
    }) && same_part(
        both,
        |it| &it.labels,
        |both| same_items(both.map(|it| &it.labels), |it| (&it.key, it.value())),
    ) && same_part(
        both,
        |it| &it.ports,
        |both| {
            same_items(both.map(|it| &it.ports), |it| {
                (it.number, it.name(), it.protocol(), it.visibility() as i32)
            })
        },
    )
}

fn secret_key(secret: &Secret) -> impl Ord {
    let reference = secret.reference.as_ref().map(|it| (&it.name, &it.key));
    (reference, secret.value.as_ref().map(|it| &it.data))
}

fn same<'a, T, K: PartialEq>([a, b]: [&'a T; 2], key: impl Fn(&'a T) -> K) -> bool {
    key(a) == key(b)
}

fn same_part<T, P: Default + PartialEq>(
    both: [&T; 2],
    part: fn(&T) -> &Option<P>,
    is_same: fn([&P; 2]) -> bool,
) -> bool {
    let parts = both.map(part);
    if parts[0] == parts[1] {
        return true;
    }
    let unset = P::default();
    is_same(parts.map(|part| part.as_ref().unwrap_or(&unset)))
}

fn same_items<'a, T, K: Ord>(lists: [&'a Vec<T>; 2], key: impl Fn(&'a T) -> K) -> bool {
    same(lists, Vec::len)
        && same(lists, |list| {
            let mut keys: Vec<K> = list.iter().map(&key).collect();
            keys.sort_unstable();
            keys
        })
}

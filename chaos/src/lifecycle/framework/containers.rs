//! Puts tasks into containers that need as much of the host as possible: a network, a port mapping and mounts.

use proto::v1::container_info::{DockerInfo, MesosInfo, Type, docker_info};
use proto::v1::{
    ContainerInfo, ExecutorInfo, Image, NetworkInfo, Offer, Parameter, Resource, TaskInfo, Volume, image, value, volume,
};

use crate::lifecycle::script::STARTS_VARIABLE;

/// The default of the agent's `--sandbox_directory`.
const SANDBOX: &str = "/mnt/mesos/sandbox";

/// Makes a command task one of type DOCKER, with a port of the offer mapped to it.
pub(super) fn contain_command(task: &mut TaskInfo, image: &str, offer: &Offer) {
    let port = first_port(offer);
    let port_mappings = port.iter().map(|(port, _)| docker_info::PortMapping {
        host_port: *port,
        container_port: 80,
        protocol: None,
    });
    task.container = Some(ContainerInfo {
        r#type: Type::Docker.into(),
        docker: Some(DockerInfo {
            image: image.to_owned(),
            network: Some(docker_info::Network::Bridge.into()),
            port_mappings: port_mappings.collect(),
            // Scripts expect their persistent volume in the working directory.
            parameters: vec![Parameter {
                key: "workdir".to_owned(),
                value: SANDBOX.to_owned(),
            }],
            ..DockerInfo::default()
        }),
        volumes: starts_file(task).into_iter().collect(),
        ..ContainerInfo::default()
    });
    task.resources.extend(port.map(|(_, resource)| resource));
}

/// Gives the members of a group containers of type MESOS, which share the executor's network.
pub(super) fn contain_group(executor: &mut ExecutorInfo, tasks: &mut [TaskInfo], image: &str) {
    executor.container = Some(ContainerInfo {
        r#type: Type::Mesos.into(),
        network_infos: vec![NetworkInfo {
            name: Some("mesos-bridge".to_owned()),
            ..NetworkInfo::default()
        }],
        ..ContainerInfo::default()
    });
    let image = Image {
        r#type: image::Type::Docker.into(),
        docker: Some(image::Docker {
            name: image.to_owned(),
            ..image::Docker::default()
        }),
        ..Image::default()
    };
    for task in tasks {
        task.container = Some(ContainerInfo {
            r#type: Type::Mesos.into(),
            mesos: Some(MesosInfo {
                image: Some(image.clone()),
            }),
            volumes: starts_file(task).into_iter().collect(),
            ..ContainerInfo::default()
        });
    }
}

fn first_port(offer: &Offer) -> Option<(u32, Resource)> {
    let mut ports = offer.resources.iter().find(|it| it.name == "ports")?.clone();
    let ranges = &mut ports.ranges.as_mut()?.range;
    let begin = ranges.first()?.begin;
    *ranges = vec![value::Range { begin, end: begin }];
    Some((begin.try_into().ok()?, ports))
}

/// The mount of the host's file in which a task records its start.
fn starts_file(task: &TaskInfo) -> Option<Volume> {
    let variables = &task.command.as_ref()?.environment.as_ref()?.variables;
    let path = variables.iter().find(|it| it.name == STARTS_VARIABLE)?.value.clone()?;
    Some(Volume {
        mode: volume::Mode::Rw.into(),
        container_path: path.clone(),
        host_path: Some(path),
        ..Volume::default()
    })
}

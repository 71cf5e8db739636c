//! Forgets the values of secrets, which nobody needs to see who asks what a task is.
//!
//! A launch has to carry them to its agent. Everything that is shown of tasks goes without them, here and at agents.

use proto::v1::{CommandInfo, ContainerInfo, Secret};

/// Empties secrets among the variables of a command.
pub fn forget_in_command(command: &mut CommandInfo) {
    let environment = command.environment.iter_mut();
    let variables = environment.flat_map(|environment| &mut environment.variables);
    variables
        .filter_map(|variable| variable.secret.as_mut())
        .for_each(forget);
}

/// Empties secrets among the volumes of a container, and the registry credentials of its images.
pub fn forget_in_container(container: &mut ContainerInfo) {
    let sources = container.volumes.iter_mut().filter_map(|volume| volume.source.as_mut());
    sources.filter_map(|source| source.secret.as_mut()).for_each(forget);
    let of_volumes = container.volumes.iter_mut().map(|volume| &mut volume.image);
    let images = of_volumes.chain(container.mesos.as_mut().map(|mesos| &mut mesos.image));
    for docker in images.filter_map(|image| image.as_mut()?.docker.as_mut()) {
        docker.config.iter_mut().for_each(forget);
        #[allow(deprecated)]
        let password = docker.credential.as_mut().and_then(|it| it.secret.as_mut());
        password.into_iter().for_each(String::clear);
    }
}

fn forget(secret: &mut Secret) {
    if let Some(value) = &mut secret.value {
        value.data = Default::default();
    }
}

//! Where tasks and executors have secrets: every `Secret`, passwords of registries, and the values of all environment variables,
//! since that is where most frameworks put them.

use bytes::Bytes;
use proto::v1::{CommandInfo, ContainerInfo, ExecutorInfo, HealthCheck, Image, Secret, Task, TaskInfo};

/// One secret value.
pub(crate) enum Field<'a> {
    Text(&'a mut String),
    Bytes(&'a mut Bytes),
}

impl Field<'_> {
    pub(super) fn get(&self) -> &[u8] {
        match self {
            Field::Text(text) => text.as_bytes(),
            Field::Bytes(bytes) => bytes,
        }
    }

    pub(super) fn set(self, value: Vec<u8>) {
        match self {
            Field::Text(text) => *text = String::from_utf8_lossy(&value).into_owned(),
            Field::Bytes(bytes) => *bytes = value.into(),
        }
    }
}

/// A message that may hold secrets.
pub(crate) trait HasSecrets {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>>;
}

impl<T: HasSecrets> HasSecrets for Option<T> {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        self.iter_mut().flat_map(T::secrets)
    }
}

impl HasSecrets for TaskInfo {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        let checks = self.check.iter_mut().flat_map(|check| &mut check.command);
        checks
            .flat_map(|check| check.command.secrets())
            .chain(self.health_check.secrets())
            .chain(self.command.secrets())
            .chain(self.container.secrets())
            .chain(self.executor.secrets())
    }
}

impl HasSecrets for Task {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        self.container.secrets().chain(self.health_check.secrets())
    }
}

impl HasSecrets for ExecutorInfo {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        self.command.secrets().chain(self.container.secrets())
    }
}

impl HasSecrets for HealthCheck {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        self.command.secrets()
    }
}

impl HasSecrets for CommandInfo {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        let variables = self
            .environment
            .iter_mut()
            .flat_map(|environment| &mut environment.variables);
        variables.flat_map(|variable| {
            variable
                .secret
                .secrets()
                .chain(variable.value.as_mut().map(Field::Text))
        })
    }
}

impl HasSecrets for ContainerInfo {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        let mut fields: Vec<_> = self.mesos.iter_mut().flat_map(|mesos| mesos.image.secrets()).collect();
        for volume in &mut self.volumes {
            fields.extend(volume.image.secrets());
            let Some(source) = &mut volume.source else { continue };
            fields.extend(source.secret.secrets());
            for csi in source
                .csi_volume
                .iter_mut()
                .flat_map(|csi| &mut csi.static_provisioning)
            {
                let secrets = csi
                    .node_stage_secrets
                    .values_mut()
                    .chain(csi.node_publish_secrets.values_mut());
                fields.extend(secrets.flat_map(Secret::secrets));
            }
        }
        fields.into_iter()
    }
}

impl HasSecrets for Image {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        self.docker.iter_mut().flat_map(|docker| {
            let password = docker
                .credential
                .as_mut()
                .and_then(|credential| credential.secret.as_mut());
            docker.config.secrets().chain(password.map(Field::Text))
        })
    }
}

impl HasSecrets for Secret {
    fn secrets(&mut self) -> impl Iterator<Item = Field<'_>> {
        self.value.iter_mut().map(|value| Field::Bytes(&mut value.data))
    }
}

//! The Mesos task of a component. Its id, `COMPONENT.MEMBER.REVISION.RANDOM`, says everything that a new manager has to know.

use std::time::Duration;

use anyhow::{Context, Result};
use proto::v1::command_info::Uri;
use proto::v1::{CommandInfo, DurationInfo, ExecutorInfo, KillPolicy, Resource, TaskInfo, executor_info, value};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::Config;
use crate::component::protocol::{BACKUP, ETCDUTL};
use crate::component::{KILL_GRACE, STOP_GRACE};
use crate::fleet::{amount, rounded};
use crate::record::Record;
use crate::state::{Component, Member, Role};

/// The component, the member and the revision.
pub(super) fn parse_id(id: &str) -> Option<(Component, u64, &str)> {
    let mut parts = id.split('.');
    Some((
        Component::named(parts.next()?)?,
        parts.next()?.parse().ok()?,
        parts.next()?,
    ))
}

/// A hash of what can change about a component. A task with another one is restarted.
pub(super) fn revision(config: &Config, record: &Record, component: Component) -> Result<String> {
    let program = match component {
        Component::Framework => {
            // Keyed, because the files include a password and task ids are public.
            let key = record.secrets.seed.derive("revision");
            json!([
                key,
                config.framework_flags,
                config.framework_files,
                record.nodes_teardowns
            ])
        }
        _ => json!(record.release(record.state.version)?.files.get(component.name())),
    };
    Ok(format!(
        "{:.8x}",
        Sha256::digest(format!("{program} {}", record.state.issued_at))
    ))
}

pub(super) struct Download {
    pub(super) name: &'static str,
    pub(super) sha256: String,
    base_url: String,
}

#[derive(Clone, Copy)]
pub(super) struct Blueprint<'a> {
    pub(super) config: &'a Config,
    pub(super) record: &'a Record,
    pub(super) member: &'a Member,
    pub(super) component: Component,
}

impl Blueprint<'_> {
    pub(super) fn memory_mb(&self) -> f64 {
        (self.record.spec.member_memory_mb as f64 * self.component.percent() / 100.0).floor()
    }

    pub(super) fn downloads(&self) -> Result<Vec<Download>> {
        let release = self.record.release(self.record.state.version)?;
        let program = |name| {
            let sha256 = release
                .files
                .get(name)
                .with_context(|| format!("the release lacks {name}"))?
                .clone();
            anyhow::Ok(Download {
                name,
                sha256,
                base_url: self.config.base_url(),
            })
        };
        Ok(match (self.component, self.member.role, self.record.snapshot.clone()) {
            (Component::Framework, _, _) => Vec::new(),
            (Component::Etcd, Role::Seed, Some(snapshot)) => {
                let backup = Download {
                    name: BACKUP,
                    sha256: snapshot.sha256,
                    base_url: snapshot.base_url,
                };
                vec![program(self.component.name())?, program(ETCDUTL)?, backup]
            }
            _ => vec![program(self.component.name())?],
        })
    }

    /// Takes the task's resources out of the offered part of the reservation. `None` if they are not all there.
    pub(super) fn take(&self, offered: &mut Vec<Resource>) -> Option<Vec<Resource>> {
        let cpus = (self.record.spec.member_cpus * self.component.percent() * 10.0).floor() / 1000.0;
        let (mut rest, mut taken) = (offered.clone(), Vec::new());
        for (name, value) in [("cpus", cpus), ("mem", self.memory_mb())] {
            let (parts, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(|resource| resource.name == name);
            let left = rounded(parts.iter().map(amount).sum::<f64>() - value);
            let first = parts.first().filter(|_| left >= 0.0)?;
            let with = |value| Resource {
                scalar: Some(value::Scalar { value }),
                ..first.clone()
            };
            taken.push(with(value));
            rest = [others, vec![with(left)]].concat();
        }
        if self.component == Component::Etcd {
            taken.push(rest.iter().find(|resource| resource.disk.is_some())?.clone());
        }
        *offered = rest;
        Some(taken)
    }

    pub(super) fn task(&self, resources: Vec<Resource>) -> Result<TaskInfo> {
        let Blueprint {
            config,
            record,
            member,
            component,
        } = *self;
        let id = format!(
            "{component}.{}.{}.{:08x}",
            member.id,
            revision(config, record, component)?,
            rand::random::<u32>()
        );
        let duration = |it: Duration| DurationInfo {
            nanoseconds: it.as_nanos().try_into().unwrap_or(i64::MAX),
        };
        let uri = |Download { name, sha256, base_url }| Uri {
            value: format!("{base_url}/{sha256}/{name}"),
            executable: Some(name != BACKUP),
            cache: Some(name != BACKUP),
            extract: Some(false),
            output_file: None,
        };
        // The volume is the executor's, so that it is not offered again while etcd may still run.
        let (volumes, resources) = resources.into_iter().partition(|resource| resource.disk.is_some());
        let executor = ExecutorInfo {
            resources: volumes,
            r#type: Some(executor_info::Type::Custom.into()),
            executor_id: id.as_str().into(),
            name: Some(component.to_string()),
            command: Some(CommandInfo {
                shell: Some(false),
                value: Some(config.executor.clone()),
                arguments: [&config.executor, "kubernetes", "component"].map(str::to_owned).into(),
                uris: self.downloads()?.into_iter().map(uri).collect(),
                ..CommandInfo::default()
            }),
            shutdown_grace_period: Some(duration(2 * STOP_GRACE)),
            ..ExecutorInfo::default()
        };
        Ok(TaskInfo {
            name: format!("{component} of {}", record.spec.name),
            task_id: id.as_str().into(),
            agent_id: member.agent.as_str().into(),
            resources,
            executor: Some(executor),
            kill_policy: Some(KillPolicy {
                grace_period: Some(duration(KILL_GRACE)),
            }),
            // On an agent that caps CPU time, a throttled etcd would miss its heartbeats.
            limits: [("cpus".to_owned(), value::Scalar { value: f64::INFINITY })].into(),
            ..TaskInfo::default()
        })
    }
}

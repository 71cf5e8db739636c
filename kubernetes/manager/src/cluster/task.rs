//! The Mesos task of a component. Its id, `COMPONENT.MEMBER.REVISION.RANDOM.c[.xLIMIT_FACTOR]`, says everything that a new
//! manager has to know.

use std::time::Duration;

use anyhow::{Context, Result};
use kubernetes_api::Spec;
use proto::v1::command_info::Uri;
use proto::v1::{CommandInfo, DurationInfo, ExecutorInfo, KillPolicy, Resource, TaskInfo, executor_info, value};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::Config;
use crate::component::protocol::{BACKUP, ETCDUTL};
use crate::component::{KILL_GRACE, STOP_GRACE};
use crate::fleet::{amount, rounded};
use crate::peer_address::Routes;
use crate::plan::observed::Agent;
use crate::record::Record;
use crate::sizing::{QuotaShare, Size};
use crate::state::{Component, Member, Role, State};
use crate::validate::{KUBE_PROXY, KUBELET};

/// The smallest member. A task that only reads the volume fits into the share of any etcd.
const INSPECTOR_SIZE: Size = Size {
    millicpus: 200,
    memory_mb: 1536,
    disk_mb: 0,
};

/// Whether a manager that keeps copies of the record has launched the task.
pub(super) fn expects_copy(id: &str) -> bool {
    id.split('.').nth(4) == Some("c")
}

/// The member for which a task only reads the volume on this agent.
pub(crate) fn inspector(id: &str, agent: &Agent) -> Member {
    Member::new(Member::UNKNOWN, id, agent, Role::Retired, INSPECTOR_SIZE)
}

/// The component, the member and the revision.
pub(super) fn parse_id(id: &str) -> Option<(Component, u64, &str)> {
    let mut parts = id.split('.');
    Some((
        Component::named(parts.next()?)?,
        parts.next()?.parse().ok()?,
        parts.next()?,
    ))
}

pub(super) fn limit_factor(id: &str) -> u32 {
    let factor = id.rsplit_once(".x").and_then(|(_, factor)| factor.parse().ok());
    factor.unwrap_or(1)
}

/// The settings that a component's task depends on.
pub(crate) fn inputs(spec: &Spec, size: Size, component: Component) -> Value {
    let mut of_nodes = vec![
        json!(spec.roles),
        json!(spec.attributes),
        json!(spec.kubelet_config),
        json!(spec.flags.get(KUBE_PROXY)),
    ];
    // Only if there are any, so that the tasks of 0.4.0 keep their revisions.
    of_nodes.extend(spec.flags.get(KUBELET).map(|flags| json!(flags)));
    json!([
        size.share(component),
        size.memory_mb,
        // A cluster's share is constant. With this one, the rate changes for every disk size that matters to either.
        (component == Component::ApiServer).then(|| size.events_per_second(QuotaShare::Quarter)),
        spec.flags.get(component.name()),
        spec.certificate_seconds,
        (component == Component::Framework).then_some(of_nodes),
    ])
}

/// What a task depends on once addresses have changed. Until then, it keeps the revision that 0.5.0 gave it.
pub(crate) fn address_inputs(state: &State, member: u64, component: Component) -> Option<(u32, Routes)> {
    let changes = state.active().find(|it| it.id == member)?.address_changes;
    let routes = if component == Component::Etcd {
        state.routes(member)
    } else {
        Routes::new()
    };
    (changes > 0 || !routes.is_empty()).then_some((changes, routes))
}

/// A hash of what can change about a component. A task with another one is restarted.
pub(super) fn revision(config: &Config, record: &Record, member: u64, component: Component) -> Result<String> {
    let size = record
        .state
        .members
        .iter()
        .find(|it| it.id == member)
        .map_or(Size::of(&record.spec), |it| it.size);
    let keys = record.keyring();
    let (etcd, front_proxy) = (keys.trust(|it| &it.etcd), keys.trust(|it| &it.front_proxy));
    let (kubernetes, accounts) = (keys.trust(|it| &it.kubernetes), &keys.signer.service_account_key);
    let own = match component {
        Component::Etcd => json!(etcd),
        Component::ApiServer => json!([
            [etcd, front_proxy, kubernetes],
            keys.accepted(|it| &it.service_account_key),
            record.encryption_keys(),
            record.api_names,
            record.lockout.revoked,
            record.verifies_kubelets(),
        ]),
        Component::ControllerManager => json!([front_proxy, kubernetes, accounts]),
        Component::Scheduler => json!(kubernetes),
        // The seed keeps the password in the files from being guessed, because task ids are public.
        Component::Framework => json!([
            kubernetes,
            keys.signer.seed,
            config.framework_flags,
            config.framework_files,
            record.nodes_teardowns
        ]),
    };
    let own = match (component, record.lockout.token_replaced_at) {
        (Component::Framework, at @ 1..) => json!([own, at]),
        _ => own,
    };
    let mut all = json!([
        own,
        inputs(&record.spec, size, component),
        record.release(record.state.version)?.files.get(component.name()),
        record.state.issued_at,
    ]);
    if let Some(addresses) = address_inputs(&record.state, member, component) {
        all = json!([all, addresses]);
    }
    // A restore may have lost the identity or its authority, and the masters may have other addresses.
    if let Some(id) = record
        .nodes_identity
        .as_ref()
        .filter(|_| component == Component::Framework)
    {
        all = json!([all, id, record.masters_restored_at]);
    }
    Ok(format!("{:.8}", hex::encode(Sha256::digest(all.to_string()))))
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
            (Component::Framework, _, _) | (_, Role::Retired, _) => Vec::new(),
            (Component::Etcd, Role::Seed, _) if self.record.state.is_rebuilding => {
                vec![program(self.component.name())?, program(ETCDUTL)?]
            }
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
        let [cpus, memory, _] = self.member.size.share(self.component).amounts();
        let (mut rest, mut taken) = (offered.clone(), Vec::new());
        for (name, value) in [cpus, memory] {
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
        let (revision, factor) = (
            revision(config, record, member.id, component)?,
            member.limit_factor(component),
        );
        let mut id = format!("{component}.{}.{revision}.{:08x}.c", member.id, rand::random::<u32>());
        if factor > 1 {
            id += &format!(".x{factor}");
        }
        // On an agent that caps CPU time, a throttled etcd would miss its heartbeats.
        let limits = [
            ("cpus", f64::INFINITY),
            ("mem", (member.size.memory_mb * u64::from(factor)) as f64),
        ];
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
            limits: limits
                .map(|(name, value)| (name.to_owned(), value::Scalar { value }))
                .into(),
            ..TaskInfo::default()
        })
    }
}

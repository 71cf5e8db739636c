//! The agents as the masters list them, and the reservations of a cluster on them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

use anyhow::{Context, Result, anyhow};
use client::{Operator, OperatorError};
use kubernetes_api::{NodesConfig, Spec};
use master_common::resources::is_strict_subrole;
use proto::ext::resource::scalar;
use proto::v1::master::Call;
use proto::v1::master::call::{self, Type};
use proto::v1::master::response::GetAgents;
use proto::v1::master::response::get_agents::Agent as Listed;
use proto::v1::resource::{DiskInfo, ReservationInfo, disk_info, reservation_info};
use proto::v1::{Label, Labels, Resource, Volume, value, volume};

use crate::component::protocol::VOLUME;
use crate::plan::observed::{Agent, Availability};
use crate::record::name_of;
use crate::sizing::Size;

const LABEL: &str = "mesoraft/kubernetes";

pub(crate) fn amount(resource: &Resource) -> f64 {
    resource.scalar.map_or(0.0, |scalar| scalar.value)
}

/// Mesos keeps three decimals.
pub(crate) fn rounded(amount: f64) -> f64 {
    (amount * 1000.0).round() / 1000.0
}

/// The uid of the cluster that has reserved it.
pub(crate) fn cluster_of(resource: &Resource) -> Option<&str> {
    let mut labels = resource.reservations.last()?.labels.as_ref()?.labels.iter();
    labels.find(|label| label.key == LABEL).map(Label::value)
}

pub(crate) fn is_reserved_for(resource: &Resource, uid: &str) -> bool {
    cluster_of(resource) == Some(uid)
}

/// Without the legacy reservation fields, which the masters list but do not accept beside the new ones.
fn plain(resource: &Resource) -> Resource {
    Resource {
        reservations: resource.reservations.clone(),
        ..scalar(&resource.name, amount(resource))
    }
}

/// One listing of the agents, seen from one cluster.
pub(crate) struct Fleet<'a> {
    operator: &'a Operator,
    spec: &'a Spec,
    uid: &'a str,
    /// That of the control plane.
    role: &'a str,
    listed: GetAgents,
}

impl<'a> Fleet<'a> {
    pub(crate) async fn read(
        operator: &'a Operator,
        spec: &'a Spec,
        uid: &'a str,
        role: &'a str,
    ) -> Result<Self, OperatorError> {
        Ok(Fleet {
            listed: operator.get_agents().await?,
            operator,
            spec,
            uid,
            role,
        })
    }

    pub(crate) fn recovering(&self) -> BTreeSet<String> {
        self.listed
            .recovered_agents
            .iter()
            .filter_map(|info| Some(info.id.clone()?.value))
            .collect()
    }

    pub(crate) fn agents(&self) -> BTreeMap<String, Agent> {
        let agents = self.listed.agents.iter();
        agents
            .filter_map(|listed| Some((listed.agent_info.id.clone()?.value, self.agent(listed)?)))
            .collect()
    }

    /// The names that the Nodes of the active agents have, or would have.
    pub(crate) fn active_nodes(&self) -> BTreeSet<String> {
        let active = self
            .listed
            .agents
            .iter()
            .filter(|it| it.active)
            .map(|it| &it.agent_info);
        active
            .filter_map(|info| Some(kubernetes::node_name(&info.hostname, info.port().try_into().ok()?)))
            .collect()
    }

    fn agent(&self, listed: &Listed) -> Option<Agent> {
        let info = &listed.agent_info;
        let address: SocketAddrV4 = listed.pid().split_once('@')?.1.parse().ok()?;
        let attribute = |name: &str| {
            let attribute = info.attributes.iter().rfind(|attribute| attribute.name == name)?;
            attribute
                .text
                .clone()
                .map(|text| text.value)
                .or(attribute.scalar.map(|number| number.value.to_string()))
        };
        let domain = match info.domain.clone().and_then(|domain| domain.fault_domain) {
            Some(domain) => (domain.region.name, domain.zone.name),
            None => (
                attribute("region").unwrap_or_default(),
                attribute("zone").or(attribute("rack")).unwrap_or_default(),
            ),
        };
        let has = |(name, value): (&String, &String)| attribute(name).as_ref() == Some(value);
        Some(Agent {
            hostname: info.hostname.clone(),
            ip: *address.ip(),
            domain,
            availability: match (&listed.drain_info, listed.deactivated(), listed.active) {
                (Some(_), _, _) => Availability::Draining,
                (None, true, _) => Availability::Deactivated,
                (None, false, false) => Availability::Disconnected,
                (None, false, true) => Availability::Active,
            },
            is_selected: self.spec.attributes.iter().all(has),
            is_reserved: self.own(listed).next().is_some(),
            has_volume: self.volume(listed).is_some(),
            reserved: self.reserved(listed),
            volume_mb: self.volume(listed).map_or(0, |volume| amount(volume) as u64),
            shortage: self.missing(listed).err(),
            is_full: self.is_full(listed),
        })
    }

    /// Whether another cluster of this name has a volume.
    pub(crate) fn has_namesake(&self) -> bool {
        let resources = self.listed.agents.iter().flat_map(|it| &it.total_resources);
        let mut uids = resources.filter(|it| it.disk.is_some()).filter_map(cluster_of);
        uids.any(|uid| uid != self.uid && name_of(uid) == Some(&self.spec.name))
    }

    fn is_full(&self, listed: &Listed) -> bool {
        let role = self.spec.roles.first().map_or("*", String::as_str);
        let is_usable = |it: &&Resource| {
            (it.reservations.last()).is_none_or(|top| top.role() == role || is_strict_subrole(top.role(), role))
        };
        let free = |name: &str| {
            let sum = |all: &[Resource]| -> f64 {
                all.iter()
                    .filter(|it| it.name == name)
                    .filter(is_usable)
                    .map(amount)
                    .sum()
            };
            rounded(sum(&listed.total_resources) - sum(&listed.allocated_resources))
        };
        free("cpus") < NodesConfig::NODE_MILLICORES as f64 / 1000.0 || free("mem") < NodesConfig::NODE_MEGABYTES as f64
    }

    fn own<'b>(&self, listed: &'b Listed) -> impl Iterator<Item = &'b Resource> {
        listed
            .total_resources
            .iter()
            .filter(|resource| is_reserved_for(resource, self.uid))
    }

    fn volume<'b>(&self, listed: &'b Listed) -> Option<&'b Resource> {
        self.own(listed).find(|resource| resource.disk.is_some())
    }

    fn reserved(&self, listed: &Listed) -> Size {
        let total = |name| -> f64 { self.own(listed).filter(|it| it.name == name).map(amount).sum() };
        Size {
            millicpus: (total("cpus") * 1000.0).round() as u64,
            memory_mb: total("mem").round() as u64,
            disk_mb: total("disk").round() as u64,
        }
    }

    /// An amount with the reservations that the cluster's resource of this name has.
    fn like_own(&self, listed: &Listed, name: &str, value: f64) -> Option<Resource> {
        let own = self.own(listed).find(|resource| resource.name == name)?;
        Some(Resource {
            reservations: own.reservations.clone(),
            ..scalar(name, value)
        })
    }

    fn find(&self, id: &str) -> Result<&Listed> {
        let has_id = |listed: &&Listed| listed.agent_info.id.as_ref().is_some_and(|own| own.value == id);
        self.listed
            .agents
            .iter()
            .find(has_id)
            .context("the agent is not registered")
    }

    /// The free resources that complete the reservation: unreserved ones, or those of a parent role.
    fn missing(&self, listed: &Listed) -> Result<Vec<Resource>, String> {
        let take = |(name, wanted): (&str, f64)| {
            // An addition must come from the same pool, or it would not merge with the rest.
            let pool = self.like_own(listed, name, wanted).map(|mut own| {
                own.reservations.pop();
                own.reservations
            });
            let is_plain = |it: &&Resource| {
                it.name == name && it.disk.is_none() && it.revocable.is_none() && it.provider_id.is_none()
            };
            let is_usable = |it: &&Resource| {
                let is_parent = (it.reservations.last()).is_none_or(|top| is_strict_subrole(top.role(), self.role));
                is_parent && pool.as_ref().is_none_or(|pool| *pool == it.reservations)
            };
            let pools = listed
                .total_resources
                .iter()
                .filter(is_plain)
                .filter(is_usable)
                .map(|pool| {
                    let used = listed.allocated_resources.iter().filter(is_plain);
                    let used: f64 = used.filter(|it| it.reservations == pool.reservations).map(amount).sum();
                    (rounded(amount(pool) - used), pool.reservations.clone())
                });
            match pools.max_by(|a, b| a.0.total_cmp(&b.0)).unwrap_or_default() {
                (free, reservations) if free >= wanted => Ok(Resource {
                    reservations,
                    ..scalar(name, wanted)
                }),
                (free, _) if pool.is_some() => {
                    Err(format!("has {free} {name} free, and its member needs {wanted} more"))
                }
                (free, _) => Err(format!("has {free} {name} free, and a member needs {wanted}")),
            }
        };
        let wanted = Size::of(self.spec).beyond(self.reserved(listed)).amounts().into_iter();
        wanted.filter(|(_, value)| *value > 0.0).map(take).collect()
    }

    /// Uses the operator API, which takes resources back from other frameworks' offers and says why it rejects a call.
    pub(crate) async fn reserve(&self, agent: &str, principal: Option<String>) -> Result<()> {
        let listed = self.find(agent)?;
        let label = Label {
            key: LABEL.to_owned(),
            value: Some(self.uid.to_owned()),
        };
        let reservation = ReservationInfo {
            r#type: Some(reservation_info::Type::Dynamic.into()),
            role: Some(self.role.to_owned()),
            principal: principal.clone(),
            labels: Some(Labels { labels: vec![label] }),
        };
        let mut resources = self
            .missing(listed)
            .map_err(|shortage| anyhow!("the agent {shortage}"))?;
        for resource in &mut resources {
            match self.like_own(listed, &resource.name, amount(resource)) {
                Some(addition) => *resource = addition,
                None => resource.reservations.push(reservation.clone()),
            }
        }
        let disk = self.own(listed).chain(&resources).find(|it| it.name == "disk");
        let mut volume = Resource {
            reservations: disk.context("no disk is reserved")?.reservations.clone(),
            ..scalar("disk", self.spec.member_disk_mb as f64)
        };
        if !resources.is_empty() {
            let reserve = call::ReserveResources {
                agent_id: agent.into(),
                resources,
                source: Vec::new(),
            };
            self.operator
                .call(Call {
                    reserve_resources: Some(reserve),
                    ..of(Type::ReserveResources)
                })
                .await?;
        }
        if self.volume(listed).is_some() {
            return Ok(());
        }
        volume.disk = Some(DiskInfo {
            persistence: Some(disk_info::Persistence {
                id: format!("{}-etcd", self.uid),
                principal,
            }),
            volume: Some(Volume {
                container_path: VOLUME.to_owned(),
                mode: volume::Mode::Rw.into(),
                ..Volume::default()
            }),
            source: None,
        });
        let create = call::CreateVolumes {
            agent_id: agent.into(),
            volumes: vec![volume],
        };
        self.operator
            .call(Call {
                create_volumes: Some(create),
                ..of(Type::CreateVolumes)
            })
            .await?;
        Ok(())
    }

    /// Without the legacy reservation fields.
    fn plain_volume(&self, listed: &Listed) -> Option<Resource> {
        self.volume(listed).map(|volume| Resource {
            disk: volume.disk.clone(),
            ..plain(volume)
        })
    }

    /// Grows the volume into the reservation, or shrinks it. The masters reject that while a task uses it.
    pub(crate) async fn resize_volume(&self, agent: &str, megabytes: u64) -> Result<()> {
        let volume = self.plain_volume(self.find(agent)?).context("there is no volume")?;
        let (agent_id, difference) = (Some(agent.into()), megabytes as f64 - amount(&volume));
        let call = if difference > 0.0 {
            let addition = Resource {
                reservations: volume.reservations.clone(),
                ..scalar("disk", difference)
            };
            Call {
                grow_volume: Some(call::GrowVolume {
                    agent_id,
                    volume,
                    addition,
                }),
                ..of(Type::GrowVolume)
            }
        } else {
            let subtract = value::Scalar { value: -difference };
            Call {
                shrink_volume: Some(call::ShrinkVolume {
                    agent_id,
                    volume,
                    subtract,
                }),
                ..of(Type::ShrinkVolume)
            }
        };
        Ok(self.operator.call(call).await.map(drop)?)
    }

    /// Unreserves what exceeds a member's size and is not part of the volume.
    pub(crate) async fn trim(&self, agent: &str) -> Result<()> {
        let (listed, mut kept) = (self.find(agent)?, Size::of(self.spec));
        kept.disk_mb = kept.disk_mb.max(self.volume(listed).map_or(0, |it| amount(it) as u64));
        let surplus = self.reserved(listed).beyond(kept).amounts().into_iter();
        let surplus = surplus.filter(|(_, value)| *value > 0.0);
        let resources = surplus.filter_map(|(name, value)| self.like_own(listed, name, value));
        self.unreserve(agent, resources.collect()).await
    }

    /// Also works on a drained agent, which is never offered.
    pub(crate) async fn release(&self, agent: &str) -> Result<()> {
        let listed = self.find(agent)?;
        if let Some(volume) = self.plain_volume(listed) {
            let destroy = call::DestroyVolumes {
                agent_id: agent.into(),
                volumes: vec![volume],
            };
            self.operator
                .call(Call {
                    destroy_volumes: Some(destroy),
                    ..of(Type::DestroyVolumes)
                })
                .await?;
        }
        self.unreserve(agent, self.own(listed).map(plain).collect()).await
    }

    async fn unreserve(&self, agent: &str, resources: Vec<Resource>) -> Result<()> {
        let unreserve = call::UnreserveResources {
            agent_id: agent.into(),
            resources,
        };
        self.operator
            .call(Call {
                unreserve_resources: Some(unreserve),
                ..of(Type::UnreserveResources)
            })
            .await?;
        Ok(())
    }

    /// Succeeds also if the framework does not exist.
    pub(crate) async fn tear_down(&self, framework: &str) -> Result<()> {
        let teardown = Some(call::Teardown {
            framework_id: framework.into(),
        });
        match self
            .operator
            .call(Call {
                teardown,
                ..of(Type::Teardown)
            })
            .await
        {
            Ok(_) | Err(OperatorError::Refused { status: 400, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn of(kind: Type) -> Call {
    Call {
        r#type: Some(kind.into()),
        ..Call::default()
    }
}

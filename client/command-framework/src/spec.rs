//! What a task needs, and how that becomes a launch within an offer.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use master_common::resources::{Entry, Resources};
use proto::ext::resource::ranges;
use proto::v1::environment::Variable;
use proto::v1::resource::ReservationInfo;
use proto::v1::{
    AgentId, Attribute, CommandInfo, ContainerInfo, Environment, Image, Offer, TaskId, TaskInfo, container_info, image,
};

/// A command to run once.
#[derive(Clone, Debug, Default)]
pub struct TaskSpec {
    /// Unique within the framework.
    pub id: String,
    /// Shared by the instances of one command; the id by default.
    pub name: Option<String>,
    /// One shell command, or a program and its arguments. If it is empty, the image's own program runs.
    pub command: Vec<String>,
    /// Its variables; `PORT0` and so on are added.
    pub environment: BTreeMap<String, String>,
    /// Not allocated. Those that name no role may come from any reservation in an offer.
    pub resources: Resources,
    /// How many free ports it needs besides `resources`.
    pub ports: usize,
    /// Names and values, all of which its agent must have. `hostname`, `@region` and `@zone` count as attributes.
    pub attributes: Vec<(String, String)>,
    /// The image of its container, as Docker names it; without one it sees the files of its host.
    pub image: Option<String>,
    /// The user of the framework that [`Framework::start_for`](crate::Framework::start_for) starts; this process's by default.
    pub user: Option<String>,
}

/// The part of an offer that one task gets.
#[derive(Debug, Default)]
pub(super) struct Share {
    resources: Resources,
    ports: Vec<u64>,
}

impl TaskSpec {
    /// A task for any agent, without an image, variables or further ports.
    pub fn new(id: String, command: Vec<String>, resources: Resources) -> TaskSpec {
        TaskSpec {
            id,
            command,
            resources,
            ..TaskSpec::default()
        }
    }

    /// Whether the agent has the attributes. Offer constraints cannot decide this, since they ignore numbers.
    pub(super) fn accepts_agent(&self, offer: &Offer) -> bool {
        self.attributes.iter().all(|(name, value)| {
            let mut named = offer.attributes.iter().filter(|attribute| attribute.name == *name);
            named.any(|attribute| has_value(attribute, value))
                || (name == "hostname" && offer.hostname == *value)
                || offer.domain.as_ref().and_then(|domain| domain.attribute(name)) == Some(value)
        })
    }

    /// Removes the task's share from `available`, if all of it is there. Reservations are used first, because no other
    /// role can use them.
    pub(super) fn take_from(&self, available: &mut Resources) -> Option<Share> {
        let mut free = available.ranges("ports");
        free.subtract(&self.resources.ranges("ports"));
        let ports: Vec<u64> = free
            .intervals()
            .iter()
            .flat_map(|&(first, last)| first..=last)
            .take(self.ports)
            .collect();
        let is_reserved = |entry: &Entry| entry.kind().reservation_role().is_some();
        let mut rest = available.clone();
        if ports.len() < self.ports || !rest.subtract(&self.resources.filter(is_reserved)) {
            return None;
        }
        let mut missing = self.resources.filter(|entry| !is_reserved(entry));
        for &port in &ports {
            missing.add(&Resources::from_proto(&[ranges("ports", &[(port, port)])]).ok()?);
        }
        let mut stacks: Vec<_> = rest
            .to_proto()
            .into_iter()
            .map(|resource| resource.reservations)
            .collect();
        stacks.sort_by_key(|stack| Reverse(stack.len()));
        stacks.dedup();
        for stack in stacks {
            missing = rest.take_available(&with_reservations(&missing, &stack)?);
        }
        let mut resources = available.clone();
        (missing.is_empty() && resources.subtract(&rest)).then(|| {
            *available = rest;
            Share { resources, ports }
        })
    }

    pub(super) fn task_info(&self, task_id: &str, agent_id: &AgentId, role: &str, share: &Share) -> TaskInfo {
        let ports = share.ports.iter().enumerate();
        let mut environment = self.environment.clone();
        environment.extend(ports.map(|(index, port)| (format!("PORT{index}"), port.to_string())));
        let variables = environment.into_iter().map(|(name, value)| Variable {
            name,
            value: Some(value),
            ..Variable::default()
        });
        let environment = Environment {
            variables: variables.collect(),
        };
        let shell = self.command.len() == 1;
        TaskInfo {
            name: self.name.as_ref().unwrap_or(&self.id).clone(),
            task_id: TaskId::from(task_id),
            agent_id: agent_id.clone(),
            resources: share.resources.allocated_to(role).to_proto(),
            command: Some(CommandInfo {
                shell: Some(shell),
                value: self.command.first().cloned(),
                arguments: if shell { Vec::new() } else { self.command.clone() },
                environment: (!environment.variables.is_empty()).then_some(environment),
                ..CommandInfo::default()
            }),
            container: self.image.as_deref().map(container_of),
            ..TaskInfo::default()
        }
    }
}

/// The same amounts under another stack of reservations; `None` if that makes them invalid.
pub(super) fn with_reservations(resources: &Resources, stack: &[ReservationInfo]) -> Option<Resources> {
    let mut items = resources.to_proto();
    for item in &mut items {
        item.reservations = stack.to_vec();
    }
    Resources::from_proto(&items).ok()
}

fn has_value(attribute: &Attribute, value: &str) -> bool {
    let mut intervals = attribute.ranges.iter().flat_map(|ranges| &ranges.range);
    attribute.text.as_ref().is_some_and(|text| text.value == value)
        || attribute
            .scalar
            .as_ref()
            .is_some_and(|scalar| value.parse() == Ok(scalar.value))
        || value
            .parse::<u64>()
            .is_ok_and(|number| intervals.any(|range| (range.begin..=range.end).contains(&number)))
}

fn container_of(image: &str) -> ContainerInfo {
    let image = Image {
        r#type: image::Type::Docker as i32,
        docker: Some(image::Docker {
            name: image.to_owned(),
            ..image::Docker::default()
        }),
        ..Image::default()
    };
    ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        mesos: Some(container_info::MesosInfo { image: Some(image) }),
        ..ContainerInfo::default()
    }
}

//! What the allocator has to know about agents and frameworks, taken from their wire descriptions.

use master_common::framework_roles;
use proto::v1::scheduler::offer_constraints::RoleConstraints;
use proto::v1::scheduler::{self};
use proto::v1::{self, agent_info, framework_info};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::resources::{thousandths_from_f64, thousandths_to_f64};

/// What decides whether an agent may be offered to a framework, apart from its resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentFacts {
    /// The host name, for the whitelist and offer constraints.
    pub hostname: String,
    /// The region of the agent's fault domain.
    pub region: Option<String>,
    /// The zone of the agent's fault domain.
    pub zone: Option<String>,
    /// The first attribute of each name: its text, or None when it is not a text.
    pub attributes: BTreeMap<String, Option<String>>,
    /// Capability MULTI_ROLE.
    pub multi_role: bool,
    /// Capability HIERARCHICAL_ROLE.
    pub hierarchical_role: bool,
}

impl AgentFacts {
    /// Takes the facts from an agent's description and its capabilities.
    pub fn from_info(info: &v1::AgentInfo, capabilities: &[agent_info::Capability]) -> Self {
        use agent_info::capability::Type;
        let has = |wanted: Type| capabilities.iter().any(|capability| capability.r#type() == wanted);
        let domain = info.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
        let mut attributes = BTreeMap::new();
        for attribute in &info.attributes {
            let text = attribute.text.as_ref().map(|text| text.value.clone());
            attributes.entry(attribute.name.clone()).or_insert(text);
        }
        AgentFacts {
            hostname: info.hostname.clone(),
            region: domain.map(|domain| domain.region.name.clone()),
            zone: domain.map(|domain| domain.zone.name.clone()),
            attributes,
            multi_role: has(Type::MultiRole),
            hierarchical_role: has(Type::HierarchicalRole),
        }
    }
}

/// The least that an offer must hold, as alternatives: one of them has to be met in full. No alternative: anything goes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MinAllocatable(pub Vec<BTreeMap<String, i64>>);

impl MinAllocatable {
    /// Mesos's default, `cpus:0.01|mem:32`.
    pub fn mesos_default() -> Self {
        let one = |name: &str, thousandths| BTreeMap::from([(name.to_owned(), thousandths)]);
        MinAllocatable(vec![one("cpus", 10), one("mem", 32_000)])
    }

    /// True when one alternative is met by the sums of scalars by name, in thousandths.
    pub(super) fn is_met(&self, amount_of: impl Fn(&str) -> i64) -> bool {
        self.0.is_empty()
            || self
                .0
                .iter()
                .any(|set| set.iter().all(|(name, least)| amount_of(name) >= *least))
    }
}

/// The format of `--min_allocatable_resources`: `cpus:0.1;mem:64|disk:1000`. An empty text is no minimum.
impl FromStr for MinAllocatable {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = |text, separator| str::split(text, separator).map(str::trim).filter(|it| !it.is_empty());
        let alternative = |text| {
            let mut quantities = BTreeMap::new();
            for item in parts(text, ';') {
                let quantity = item.split_once(':').and_then(|(name, amount)| {
                    let amount = thousandths_from_f64(amount.trim().parse().ok()?);
                    (amount >= 0 && !name.trim().is_empty()).then(|| (name.trim().to_owned(), amount))
                });
                let (name, amount) =
                    quantity.ok_or_else(|| format!("'{item}' is not NAME:AMOUNT, such as cpus:0.1"))?;
                let sum: &mut i64 = quantities.entry(name).or_default();
                *sum = sum.saturating_add(amount);
            }
            Ok(quantities)
        };
        parts(text, '|')
            .map(alternative)
            .collect::<Result<_, _>>()
            .map(MinAllocatable)
    }
}

impl fmt::Display for MinAllocatable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let alternatives = self.0.iter().map(|quantities| {
            let items = quantities
                .iter()
                .map(|(name, it)| format!("{name}:{}", thousandths_to_f64(*it)));
            Vec::from_iter(items).join(";")
        });
        formatter.write_str(&Vec::from_iter(alternatives).join("|"))
    }
}

/// What decides what a framework is offered.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FrameworkFacts {
    /// The roles it is subscribed to.
    pub roles: BTreeSet<Arc<str>>,
    /// Those it does not want offers for now.
    pub suppressed: BTreeSet<Arc<str>>,
    /// Capability REVOCABLE_RESOURCES.
    pub revocable_resources: bool,
    /// Capability GPU_RESOURCES.
    pub gpu_resources: bool,
    /// Capability SHARED_RESOURCES.
    pub shared_resources: bool,
    /// Capability RESERVATION_REFINEMENT.
    pub reservation_refinement: bool,
    /// Capability MULTI_ROLE.
    pub multi_role: bool,
    /// Capability REGION_AWARE.
    pub region_aware: bool,
    /// Its own least offers by role (`FrameworkInfo.offer_filters`).
    pub min_allocatable: BTreeMap<String, MinAllocatable>,
    /// Which agents it wants, by role.
    pub constraints: BTreeMap<String, RoleConstraints>,
}

impl FrameworkFacts {
    /// Takes the facts from a framework's description and its subscription.
    pub fn from_info(
        info: &v1::FrameworkInfo,
        suppressed_roles: &[String],
        constraints: Option<&scheduler::OfferConstraints>,
    ) -> Self {
        use framework_info::capability::Type;
        let has = |wanted: Type| info.capabilities.iter().any(|capability| capability.r#type() == wanted);
        let min_allocatable = info.offer_filters.iter().filter_map(|(role, filters)| {
            let least = filters.min_allocatable_resources.as_ref()?;
            let sets = least.quantities.iter().map(|set| {
                let amounts = set.quantities.iter();
                amounts
                    .map(|(name, amount)| (name.clone(), thousandths_from_f64(amount.value)))
                    .collect()
            });
            Some((role.clone(), MinAllocatable(sets.collect())))
        });
        FrameworkFacts {
            roles: framework_roles(info).into_iter().map(Arc::from).collect(),
            suppressed: suppressed_roles.iter().map(|role| Arc::from(role.as_str())).collect(),
            revocable_resources: has(Type::RevocableResources),
            gpu_resources: has(Type::GpuResources),
            shared_resources: has(Type::SharedResources),
            reservation_refinement: has(Type::ReservationRefinement),
            multi_role: has(Type::MultiRole),
            region_aware: has(Type::RegionAware),
            min_allocatable: min_allocatable.collect(),
            constraints: constraints.map(|all| all.role_constraints.clone()).unwrap_or_default(),
        }
    }
}

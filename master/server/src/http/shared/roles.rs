//! Roles as readers see them: those somebody subscribes to, holds or has reserved something for, and those with a quota
//! or a weight, with their ancestors and the roles of `--roles`.

use std::collections::{BTreeMap, BTreeSet};

use authorization::Rights;
use master_core::allocator::DEFAULT_WEIGHT;
use master_core::ids::FrameworkId;
use master_core::registry::Quota;
use master_core::resources::Resources;
use proto::limits::ROLE_LEVELS_MAX;

use super::reservations::reserved_by_role;
use super::view::View;
use crate::leadership::views::sums::Sums;

/// One role.
#[derive(Clone, Default)]
pub(crate) struct Role<'a> {
    /// Frameworks that subscribe to it or hold something in it.
    pub(crate) frameworks: Vec<&'a FrameworkId>,
    /// What its tasks and executors use.
    pub(crate) allocated: Sums,
    /// What is offered to its frameworks.
    pub(crate) offered: Sums,
    /// What is reserved for it.
    pub(crate) reserved: Sums,
    /// What counts against its quota: allocations that are not revocable, and unused reservations.
    pub(crate) consumed: Sums,
    /// What an operator set.
    weight: Option<f64>,
    /// What it is guaranteed and limited to.
    pub(crate) quota: Option<&'a Quota>,
}

impl Role<'_> {
    /// Its weight, set or not.
    pub(crate) fn weight(&self) -> f64 {
        self.weight.unwrap_or(DEFAULT_WEIGHT)
    }

    /// Allocated and offered.
    pub(crate) fn held(&self) -> Sums {
        [&self.allocated, &self.offered].into_iter().sum()
    }
}

/// Roles by name.
pub(crate) struct Roles<'a> {
    roles: BTreeMap<String, Role<'a>>,
    rights: &'a Rights,
}

impl<'a> Roles<'a> {
    /// Gathers them from frameworks, offers, reservations, quotas and weights.
    pub(crate) fn new(view: &'a View<'a>) -> Roles<'a> {
        let mut roles: BTreeMap<String, Role<'a>> = BTreeMap::new();
        for framework in view.state.registry.frameworks() {
            let framework = view.framework(framework);
            let id = &framework.framework.id;
            let subscribed = framework.framework.roles();
            let in_use = view.used_by(&framework);
            let used = in_use.allocation_roles();
            let offered = framework.offered.allocation_roles();
            let names = subscribed
                .into_iter()
                .chain(used.iter().map(|role| &**role))
                .chain(offered.iter().map(|role| &**role));
            let mut seen = BTreeSet::new();
            for name in names.filter(|name| seen.insert((*name).to_owned())) {
                let role = roles.entry(name.to_owned()).or_default();
                role.frameworks.push(id);
                let allocated = part_of(&in_use, name);
                role.allocated.add_quantities(&allocated);
                role.consumed
                    .add_quantities(&allocated.filter(|entry| !entry.kind().is_revocable()));
                role.offered.add_quantities(&part_of(&framework.offered, name));
            }
        }
        for agent in view.agents() {
            for (name, part) in reserved_by_role(&agent.agent.total) {
                let used = agent
                    .agent
                    .used
                    .filter(|entry| entry.kind().reservation_role() == Some(name))
                    .unallocated();
                let role = roles.entry(name.to_owned()).or_default();
                role.reserved.add_quantities(&part);
                let mut unused = part;
                unused.take_available(&used);
                role.consumed.add_quantities(&unused);
            }
        }
        let registry = &view.state.registry;
        for quota in registry.quotas() {
            roles.entry(quota.role.to_string()).or_default().quota = Some(quota);
        }
        for weight in registry.weights() {
            roles.entry(weight.role.to_string()).or_default().weight = Some(weight.weight);
        }
        for name in &view.state.configured_roles {
            roles.entry(name.clone()).or_default();
        }
        Roles {
            roles,
            rights: &view.rights,
        }
    }

    /// Those that the caller may see, in the order of their names. Amounts include all descendants, hidden ones too.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Role<'a>)> {
        let names: BTreeSet<&str> = self.roles.keys().flat_map(|name| lineage(name)).collect();
        let visible = names.into_iter().filter(|name| self.rights.sees_role(name));
        visible.map(|name| (name, self.with_descendants(name)))
    }

    fn with_descendants(&self, name: &str) -> Role<'a> {
        let mut role = self.roles.get(name).cloned().unwrap_or_default();
        // `0` follows `/` in ASCII.
        for (_, below) in self.roles.range(format!("{name}/")..format!("{name}0")) {
            role.allocated.merge(&below.allocated);
            role.offered.merge(&below.offered);
            role.reserved.merge(&below.reserved);
            role.consumed.merge(&below.consumed);
        }
        role
    }
}

/// A role's ancestors and the role. Earlier releases accepted any depth, so the number of ancestors needs a limit.
fn lineage(role: &str) -> impl Iterator<Item = &str> {
    let ancestors = role.match_indices('/').map(|(end, _)| &role[..end]);
    ancestors.take(ROLE_LEVELS_MAX - 1).chain([role])
}

/// What of `resources` is allocated to the role, without saying so.
fn part_of(resources: &Resources, role: &str) -> Resources {
    resources
        .filter(|entry| entry.kind().allocation_role() == Some(role))
        .unallocated()
}

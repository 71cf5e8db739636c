//! The tree of roles.

use std::collections::BTreeMap;

use authorization::Action;
use master_core::allocator::DEFAULT_WEIGHT;
use master_core::registry;
use master_core::resources::thousandths_to_f64;
use pages::view::{Amounts, Role, Roles};

use super::scene::Scene;
use super::totals::AgentTotals;
use crate::actor::reply::Answer;
use crate::leadership::views::sums::Sums;

/// Levels of the tree above a role that are shown: a name may have any number.
const DEPTH_MAX: usize = 16;

#[derive(Default)]
struct Node {
    used: Sums,
    offered: Sums,
    reserved: Sums,
    frameworks: usize,
}

#[derive(Default)]
struct Tree<'a>(BTreeMap<&'a str, Node>);

impl<'a> Tree<'a> {
    /// Applies `change` to the role and those above it, and returns the role.
    fn upwards(&mut self, role: &'a str, change: impl Fn(&mut Node)) -> &mut Node {
        for (end, _) in role.match_indices('/').take(DEPTH_MAX) {
            change(self.0.entry(&role[..end]).or_default());
        }
        let node = self.0.entry(role).or_default();
        change(node);
        node
    }

    fn gather(scene: &'a Scene, totals: &'a AgentTotals) -> Self {
        let (mut tree, registry) = (Tree::default(), &scene.registry);
        for (role, sums) in &totals.used {
            tree.upwards(role, |node| node.used.merge(sums));
        }
        for (role, sums) in &totals.reserved {
            tree.upwards(role, |node| node.reserved.merge(sums));
        }
        for ((_, role), sums) in &scene.census.offered {
            tree.upwards(role, |node| node.offered.merge(sums));
        }
        for role in scene.frameworks().flat_map(|framework| framework.roles()) {
            tree.upwards(role, |_| {}).frameworks += 1;
        }
        for role in registry
            .quotas()
            .map(|quota| &quota.role)
            .chain(registry.weights().map(|weight| &weight.role))
        {
            tree.upwards(role, |_| {});
        }
        tree
    }
}

fn units(amounts: &registry::Amounts) -> Amounts {
    amounts
        .iter()
        .map(|(name, amount)| (name.to_string(), thousandths_to_f64(*amount)))
        .collect()
}

fn role(scene: &Scene, total: &Sums, name: &str, node: &Node) -> Role {
    let quota = scene
        .registry
        .quota(name)
        .filter(|_| scene.query.rights.allows(Action::GetQuotas, Some(name)));
    let shares = node
        .used
        .names()
        .map(|resource| (node.used.get(resource) / total.get(resource)).min(1.0));
    Role {
        name: name.to_owned(),
        weight: scene.registry.weight(name).unwrap_or(DEFAULT_WEIGHT),
        guarantees: quota.map(|quota| units(&quota.guarantees)).unwrap_or_default(),
        limits: quota.map(|quota| units(&quota.limits)).unwrap_or_default(),
        used: node.used.amounts(),
        offered: node.offered.amounts(),
        reserved: node.reserved.amounts(),
        share: shares.fold(0.0, f64::max),
        frameworks: node.frameworks,
    }
}

pub(super) fn roles(scene: &Scene) -> Result<Roles, Answer> {
    let mut roles: Vec<Role> = scene.web.agent_totals.read(|totals, _| {
        let visible = Tree::gather(scene, totals)
            .0
            .into_iter()
            .filter(|(name, _)| scene.query.rights.sees_role(name));
        visible
            .map(|(name, node)| role(scene, &totals.total, name, &node))
            .collect()
    });
    // As plain texts `a-b` would come between `a` and `a/b`.
    roles.sort_by(|one, other| one.name.split('/').cmp(other.name.split('/')));
    Ok(Roles { roles })
}

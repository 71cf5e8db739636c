//! Frameworks that want offers and could not get one even if every agent were idle.

use std::collections::BTreeMap;
use std::sync::Arc;

use authorization::Rights;
use master_core::allocator::Obstacle;
use master_core::ids::FrameworkId;
use user_text::printable;

use crate::actor::Context;
use crate::leadership::handlers::Explainer;
use crate::security::visible::Visible;

/// Agents after which a check takes no further framework. The first agent usually settles one.
const AGENTS_PER_CHECK: usize = 10_000;

/// Frameworks that get a warning of their own.
const WARNINGS_MAX: usize = 5;

const NAME_CHARS_MAX: usize = 100;

/// By framework: the number of agents for each obstacle.
pub(crate) type Causes = BTreeMap<FrameworkId, BTreeMap<Obstacle, usize>>;

impl Explainer<'_> {
    /// Goes on where the last check stopped.
    pub(crate) fn check_starvation(&mut self) {
        let known = self.context.starved_frameworks.load();
        let mut causes = Causes::clone(&known);
        causes.retain(|framework_id, _| self.frameworks.contains(framework_id));
        let (last, mut agents_seen) = (self.starvation_cursor.take(), 0);
        for (framework_id, _) in self.frameworks.iter().filter(|(id, _)| Some(*id) > last.as_ref()) {
            let mut counts = BTreeMap::new();
            let is_starved = self.allocator.obstacles(framework_id).all(|(_, obstacle)| {
                agents_seen += 1;
                obstacle
                    .map(|obstacle| *counts.entry(obstacle).or_default() += 1)
                    .is_some()
            });
            match is_starved && !counts.is_empty() {
                true => causes.insert(framework_id.clone(), counts),
                false => causes.remove(framework_id),
            };
            if agents_seen >= AGENTS_PER_CHECK {
                *self.starvation_cursor = Some(framework_id.clone());
                break;
            }
        }
        if causes != **known {
            self.context.starved_frameworks.store(Arc::new(causes));
        }
    }
}

/// For `mesoraft status`.
pub(crate) fn warnings(context: &Context, rights: &Rights) -> Vec<String> {
    let (causes, published) = (context.starved_frameworks.load(), context.published.load());
    let mut all = causes.iter().filter_map(|(id, counts)| {
        let framework = published
            .registry
            .framework(id)
            .filter(|it| rights.sees_framework(it))?;
        let reasons = counts.iter().map(|(obstacle, agents)| format!("{obstacle} ({agents})"));
        Some(format!(
            "framework {} ({id}) wants offers but cannot get any from any agent: {}; see `mesoraft explain`",
            printable(&framework.info.name, NAME_CHARS_MAX),
            Vec::from_iter(reasons).join(", ")
        ))
    });
    let mut warnings = Vec::from_iter(all.by_ref().take(WARNINGS_MAX));
    match all.count() {
        0 => {}
        others => warnings.push(format!("{others} more frameworks cannot get any offer")),
    }
    warnings
}

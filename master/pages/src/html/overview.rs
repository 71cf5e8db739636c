//! The overview.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{Page, Visit, charts, masters, parts, tasks, usage};
use crate::page::OverviewPage;
use crate::view::{AgentState, FrameworkState};
use crate::{path, text};

/// How many are in the state that they should be in, and how many in others.
fn census<S: Ord + ToString>(
    label: &str,
    page: &str,
    counts: &BTreeMap<S, u64>,
    usual: &S,
    more: &[(u64, &str)],
) -> Markup {
    let others = counts.iter().filter(|(state, _)| *state != usual);
    let others =
        others.map(|(state, count)| format!("{} {}", text::number(*count), text::constant(&state.to_string())));
    let more = more.iter().filter(|(count, _)| *count > 0);
    let others = more
        .map(|(count, what)| format!("{} {what}", text::number(*count)))
        .chain(others);
    let figure = html! {
        (text::number(counts.get(usual).copied().unwrap_or(0))) " " small { (text::constant(&usual.to_string())) }
    };
    parts::tile(label, page, figure, others.collect::<Vec<_>>().join(", "))
}

impl Page for OverviewPage {
    fn title(&self) -> String {
        "Overview".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let problems = [
            (self.unhealthy_tasks, "unhealthy"),
            (self.failed_tasks, "failed in the last hour"),
        ];
        html! {
            (parts::problems(&self.problems, "The cluster is healthy.", visit))
            div.tiles {
                (masters::tiles(self.leader.as_ref(), &self.quorum, visit))
                (census("Agents", path::AGENTS, &self.agents, &AgentState::Active, &[]))
                (census("Frameworks", path::FRAMEWORKS, &self.frameworks, &FrameworkState::Connected, &[]))
                (census("Tasks", path::TASKS, &self.tasks, &"TASK_RUNNING".to_owned(), &problems))
            }
            @if !self.problem_tasks.is_empty() { (tasks::problems(&self.problem_tasks, visit)) }
            h2 { "Resources" }
            div.cards {
                @if self.resources.is_empty() { p.card.dim { "No agent is registered." } }
                @for amounts in &self.resources {
                    @let allocated = usage::allocated(&amounts.name, &self.measured_allocation);
                    @let used = usage::summary(&amounts.name, self.usage.as_ref(), allocated);
                    (charts::card(amounts, &charts::history(amounts, &self.history, visit.now), &used))
                }
            }
            (usage::notes(&self.usage))
            @if let Some(region) = &self.local_region {
                h2 { "Fault domains" }
                dl.card.facts {
                    (parts::fact("Local region", parts::name(region)))
                    @for (node_id, location) in &self.master_locations {
                        (parts::fact(&format!("Master {node_id}"), parts::name(&location.to_string())))
                    }
                }
            }
        }
    }
}

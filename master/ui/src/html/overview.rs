//! The overview.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{Page, Visit, charts, masters, parts, tasks, usage};
use crate::view::{AgentState, FrameworkState, OverviewPage};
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
        let OverviewPage {
            base: view,
            extra: workload,
        } = self;
        let problems = [
            (workload.unhealthy_tasks, "unhealthy"),
            (workload.failed_tasks, "failed in the last hour"),
        ];
        html! {
            (parts::problems(&view.problems, "The cluster is healthy.", visit))
            div.tiles {
                (masters::tiles(view.leader.as_ref(), &view.quorum, visit))
                (census("Agents", path::AGENTS, &view.agents, &AgentState::Active, &[]))
                (census("Frameworks", path::FRAMEWORKS, &view.frameworks, &FrameworkState::Connected, &[]))
                (census("Tasks", path::TASKS, &view.tasks, &"TASK_RUNNING".to_owned(), &problems))
            }
            @if !workload.problem_tasks.is_empty() { (tasks::problems(&workload.problem_tasks, visit)) }
            h2 { "Resources" }
            div.cards {
                @if view.resources.is_empty() { p.card.dim { "No agent is registered." } }
                @for amounts in &view.resources {
                    @let allocated = usage::allocated(&amounts.name, &workload.measured_allocation);
                    @let used = usage::summary(&amounts.name, workload.usage.as_ref(), allocated);
                    (charts::card(amounts, &charts::history(amounts, &view.history, visit.now), &used))
                }
            }
            (usage::notes(&workload.usage))
            @if let Some(region) = &workload.local_region {
                h2 { "Fault domains" }
                dl.card.facts {
                    (parts::fact("Local region", parts::name(region)))
                    @for (node_id, location) in &workload.master_locations {
                        (parts::fact(&format!("Master {node_id}"), parts::name(&location.to_string())))
                    }
                }
            }
        }
    }
}

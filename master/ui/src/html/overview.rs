//! The overview.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{Page, Visit, charts, masters, parts};
use crate::view::{AgentState, FrameworkState, Overview};
use crate::{path, text};

/// How many are in the state that they should be in, and how many in others.
fn census<S: Ord + ToString>(label: &str, page: &str, counts: &BTreeMap<S, u64>, usual: &S) -> Markup {
    let others = counts.iter().filter(|(state, _)| *state != usual);
    let others =
        others.map(|(state, count)| format!("{} {}", text::number(*count), text::constant(&state.to_string())));
    let figure = html! {
        (text::number(counts.get(usual).copied().unwrap_or(0))) " " small { (text::constant(&usual.to_string())) }
    };
    parts::tile(label, page, figure, others.collect::<Vec<_>>().join(", "))
}

impl Page for Overview {
    fn title(&self) -> String {
        "Overview".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        html! {
            (parts::problems(&self.problems, "The cluster is healthy.", visit))
            div.tiles {
                (masters::tiles(self.leader.as_ref(), &self.quorum, visit))
                (census("Agents", path::AGENTS, &self.agents, &AgentState::Active))
                (census("Frameworks", path::FRAMEWORKS, &self.frameworks, &FrameworkState::Connected))
                (census("Tasks", path::TASKS, &self.tasks, &"TASK_RUNNING".to_owned()))
            }
            h2 { "Resources" }
            div.cards {
                @if self.resources.is_empty() { p.card.dim { "No agent is registered." } }
                @for usage in &self.resources {
                    (charts::card(usage, &charts::history(usage, &self.history, visit.now)))
                }
            }
        }
    }
}

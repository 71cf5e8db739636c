//! The page that says what a change would do, and asks before it is made.

use maud::{Markup, html};

use super::parts::{field, prose};
use super::{Page, Visit};
use crate::path;
use crate::view::{Action, Preview, Word};

fn verb(action: Action) -> &'static str {
    match action {
        Action::Drain => "Drain",
        Action::Deactivate => "Deactivate",
        Action::Reactivate => "Reactivate",
        Action::MarkGone => "Mark gone",
        Action::Teardown => "Tear down",
        Action::Kill => "Kill",
        Action::Quota => "Set quota",
        Action::Weight => "Set weight",
    }
}

fn ends_tasks(action: Action) -> bool {
    matches!(
        action,
        Action::Drain | Action::MarkGone | Action::Teardown | Action::Kill
    )
}

/// Leads to the preview.
pub(super) fn button(action: Action, id: &str, framework: &str) -> Markup {
    let preview = path::with(
        path::ACTION,
        &[("action", action.word()), ("id", id), ("framework", framework)],
    );
    html! { a.button.danger[ends_tasks(action)] href=(preview) { (verb(action)) "…" } }
}

fn hidden(parameters: &[&str], visit: &Visit<'_>) -> Markup {
    html! { @for parameter in parameters { input type="hidden" name=(parameter) value=(visit.get(parameter)); } }
}

impl Page for Preview {
    fn title(&self) -> String {
        format!("{}: {}", verb(self.action), self.subject)
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let has_values = matches!(self.action, Action::Quota | Action::Weight);
        html! {
            // One form for both buttons: what is set is what stands in the fields.
            form action=(path::ACTION) {
                (hidden(&["action", "id", "framework"], visit))
                div.row {
                    @if self.action == Action::Quota {
                        (field("Guarantee", "guarantees", "None; such as cpus:4;mem:8192", visit))
                        (field("Limit", "limits", "None; such as cpus:8;mem:16384", visit))
                        label.check { input type="checkbox" name="force" value="true" checked[visit.get("force") == "true"]; "Force" }
                    }
                    @if self.action == Action::Weight { (field("Weight", "weight", "1", visit)) }
                    @if has_values { button { "Preview" } }
                }
                @if let Some(refusal) = &self.refusal {
                    p.callout.bad { (prose(refusal)) }
                } @else {
                    ul.card { @for sentence in &self.consequences { li { (prose(sentence)) } } }
                }
                p.row {
                    @if self.refusal.is_none() {
                        button.primary.danger[ends_tasks(self.action)] formmethod="post" { (verb(self.action)) }
                    }
                    a.button href=(self.page) { "Cancel" }
                }
            }
        }
    }
}

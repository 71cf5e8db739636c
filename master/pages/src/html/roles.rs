//! The tree of roles.

use maud::{Markup, html};

use super::parts::{self, amounts, name};
use super::{Page, Visit, charts};
use crate::path;
use crate::view::{Action, Role, Roles, Usage, Word};

fn cells(role: &Role) -> Markup {
    let depth = role.name.matches('/').count();
    let change = |action: Action| path::with(path::ACTION, &[("action", action.word()), ("id", &role.name)]);
    let share = Usage {
        total: 1.0,
        used: role.share,
        ..Usage::default()
    };
    html! {
        td.subject {
            @if depth > 0 { span.dim aria-hidden="true" { ("\u{2003}".repeat(depth.min(8) - 1)) "└ " } }
            strong { (name(&role.name)) }
        }
        td { (format!("{:.1}%", role.share * 100.0)) (charts::bar(&share)) }
        td { (role.weight) }
        @for held in [&role.guarantees, &role.limits, &role.used, &role.offered, &role.reserved] { td { (amounts(held)) } }
        td { (role.frameworks) }
        td.links {
            // Only top-level roles other than the default one can have a quota.
            @if depth == 0 && role.name != "*" { a href=(change(Action::Quota)) { "Quota" } }
            a href=(change(Action::Weight)) { "Weight" }
            a href=(path::with(path::WHY_NOT, &[("role", &role.name)])) { "Why not?" }
        }
    }
}

impl Page for Roles {
    fn title(&self) -> String {
        "Roles".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let headings = [
            "Role",
            "Share",
            "Weight",
            "Guarantee",
            "Limit",
            "Allocated",
            "Offered",
            "Reserved",
            "Frameworks",
            "Actions",
        ];
        html! {
            p.lead { "A role's share is the largest fraction of any resource that is allocated to it. Amounts include its subroles." }
            (parts::table(&headings, &self.roles, "No role is in use.", cells))
            form.row action=(path::ACTION) data-keep {
                (parts::field("Another role", "id", "Name", visit))
                button name="action" value=(Action::Quota) { "Set quota…" }
                button name="action" value=(Action::Weight) { "Set weight…" }
            }
        }
    }
}

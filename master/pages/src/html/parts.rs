//! What several pages are made of.

use maud::{Markup, PreEscaped, Render, html};

use super::Visit;
use crate::view::{Amounts, List, Named, Problem, Severity, Time};
use crate::{path, text};

/// Characters shown of a name; JSON has all of it.
const NAME_CHARACTERS_MAX: usize = 80;
/// The same for ids, messages and values.
const PROSE_CHARACTERS_MAX: usize = 1000;

/// A name that somebody else chose.
pub(super) fn name(given: &str) -> Markup {
    html! { bdi { (user_text::printable(given, NAME_CHARACTERS_MAX)) } }
}

/// Longer text that holds what somebody else chose.
pub(super) fn prose(given: &str) -> Markup {
    html! { bdi { (user_text::printable(given, PROSE_CHARACTERS_MAX)) } }
}

pub(super) fn code(given: &str) -> Markup {
    html! { code { (prose(given)) } }
}

/// The value, or a dash.
pub(super) fn optional(value: Option<impl Render>) -> Markup {
    html! { @if let Some(value) = value { (value) } @else { span.dim.none { "–" } } }
}

pub(super) fn amounts(amounts: &Amounts) -> Markup {
    optional((!amounts.is_empty()).then(|| name(&text::amounts(amounts))))
}

/// A link to the page of an agent or a framework.
pub(super) fn link(page: &str, named: &Named) -> Markup {
    html! { a href=(path::with(page, &[("id", &named.id)])) { (name(named.label())) } }
}

pub(super) fn time(at: Time, visit: &Visit<'_>) -> Markup {
    html! { span.time title=(text::date(at)) { (text::relative(at, visit.now)) } }
}

/// A state, in a color that says how good it is.
pub(super) fn badge(state: &str) -> Markup {
    let word = text::constant(state);
    let tone = match word.as_str() {
        "running" | "active" | "connected" | "leader" | "healthy" | "fits" | "offered" => "good",
        "failed" | "error" | "lost" | "dropped" | "unreachable" | "disconnected" | "unhealthy" | "full" => "bad",
        "finished" | "killed" | "removed" | "gone" | "follower" | "learner" | "added" | "updated" => "plain",
        _ => "warn",
    };
    html! { span.badge.(tone) { (word) } }
}

/// Repeats the escaped headings in the cells: narrow screens show each row as a block, without the table's head.
fn labeled(cells: &Markup, labels: &[String]) -> Markup {
    let cells = cells.0.split("<td").skip(1).zip(labels);
    PreEscaped(
        cells
            .flat_map(|(cell, label)| ["<td data-label=\"", label, "\"", cell])
            .collect(),
    )
}

/// A table, or the sentence `empty`.
pub(super) fn table<T>(headings: &[&str], items: &[T], empty: &str, cells: impl Fn(&T) -> Markup) -> Markup {
    let labels: Vec<String> = headings.iter().map(|heading| heading.render().into_string()).collect();
    html! {
        @if items.is_empty() {
            p.card.dim { (empty) }
        } @else {
            div.table tabindex="0" {
                table {
                    thead { tr { @for heading in headings { th scope="col" { (heading) } } } }
                    tbody { @for item in items { tr { (labeled(&cells(item), &labels)) } } }
                }
            }
        }
    }
}

pub(super) fn pager<T>(list: &List<T>, visit: &Visit<'_>) -> Markup {
    let end = list.offset + list.items.len();
    let number = |value: usize| text::number(value as u64);
    let previous = list.offset.min(list.total).saturating_sub(list.limit);
    html! {
        p.row {
            @if !list.items.is_empty() {
                span.dim { (number(list.offset + 1)) "–" (number(end)) " of " (number(list.total)) }
            }
            @if list.offset > 0 { a.button rel="prev" href=(visit.with("offset", &previous.to_string())) { "Previous" } }
            @if end < list.total { a.button rel="next" href=(visit.with("offset", &end.to_string())) { "Next" } }
        }
    }
}

/// One entry of a `dl.facts`.
pub(super) fn fact(label: &str, value: impl Render) -> Markup {
    html! { div { dt { (label) } dd { (value) } } }
}

/// Labels or attributes.
pub(super) fn pairs<'a>(pairs: impl Iterator<Item = (&'a String, &'a String)>) -> Markup {
    html! { @for (key, value) in pairs { code.pair { (name(key)) "=" (name(value)) } " " } }
}

/// A text field that shows what the page was asked with.
pub(super) fn field(label: &str, parameter: &str, example: &str, visit: &Visit<'_>) -> Markup {
    html! { label.wide { (label) input name=(parameter) value=(visit.get(parameter)) placeholder=(example); } }
}

/// A choice among words; the empty one stands for all.
pub(super) fn choice<'a>(
    label: &str,
    parameter: &str,
    words: impl Iterator<Item = &'a str>,
    visit: &Visit<'_>,
) -> Markup {
    html! {
        label { (label)
            select name=(parameter) {
                @for word in words {
                    option value=(word) selected[visit.get(parameter) == word] {
                        @if word.is_empty() { "all" } @else { (text::constant(word)) }
                    }
                }
            }
        }
    }
}

/// The form above a list: a search, and a choice among the words of `W`.
pub(super) fn filter<W: crate::view::Word>(example: &str, label: &str, visit: &Visit<'_>) -> Markup {
    let words = std::iter::once("").chain(W::ALL.iter().map(|word| word.word()));
    html! {
        form.row role="search" data-keep {
            (field("Search", "q", example, visit))
            (choice(label, &label.to_lowercase(), words, visit))
            button { "Filter" }
        }
    }
}

/// What needs attention, or the sentence `well`.
pub(super) fn problems(problems: &[Problem], well: &str, visit: &Visit<'_>) -> Markup {
    html! {
        section aria-label="Health" {
            @if problems.is_empty() { p.callout.good { strong { (well) } } }
            @for problem in problems {
                p.callout.(if problem.severity == Severity::Critical { "bad" } else { "warn" }) {
                    strong { (prose(&problem.text)) } " " (problem.advice) " "
                    @if problem.page != visit.path { a href=(problem.page) { "Details" } }
                }
            }
        }
    }
}

/// A large figure with a line below it.
pub(super) fn tile(label: &str, page: &str, figure: impl Render, below: impl Render) -> Markup {
    html! { a.card.tile href=(page) { span.dim { (label) } strong { (figure) } span.dim { (below) } } }
}

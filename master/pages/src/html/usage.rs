//! Actual usage beside the allocation.

use maud::{Markup, html};

use super::{charts, parts};
use crate::text;
use crate::view::{Amounts, Measurement};

/// `0.3 of 2` above a bar; a dash in place of the usage if nothing runs.
pub(super) fn cell(resource: &str, usage: Option<&Measurement>, allocated: f64) -> Markup {
    html! {
        span.figure title=[usage.and_then(|usage| usage.note.as_ref())] {
            (usage.map_or_else(|| "–".to_owned(), |usage| text::used(resource, usage)))
            span.dim { " of " (text::amount(resource, allocated)) }
        }
        @if let Some(usage) = usage { (charts::meter(usage.get(resource).unwrap_or(0.0), allocated)) }
    }
}

pub(super) fn allocated(resource: &str, allocation: &Amounts) -> f64 {
    allocation.get(resource).copied().unwrap_or(0.0)
}

/// The last line of a resource's card, if that resource is measured.
pub(super) fn summary(resource: &str, usage: Option<&Measurement>, allocated: f64) -> Markup {
    html! {
        @if let Some(usage) = usage.filter(|_| Measurement::RESOURCES.contains(&resource)) {
            p.spread.usage {
                strong { (text::used(resource, usage)) " used" }
                span.dim { "of " (text::amount(resource, allocated)) " allocated" }
            }
            (charts::meter(usage.get(resource).unwrap_or(0.0), allocated))
        }
    }
}

/// Always one element, so that the elements after it keep their positions in a live update.
pub(super) fn notes<'a>(usages: impl IntoIterator<Item = &'a Measurement>) -> Markup {
    html! { p.dim.notes { @for note in text::usage_notes(usages) { (parts::prose(&note)) br; } } }
}

//! Bars and charts, as SVG: their sizes are attributes, which the content security policy allows.

use maud::{Markup, html};

use crate::text;
use crate::view::{Failover, Sample, Time, Usage};

/// How far back the picture of the leaderships goes: a week.
const TIMELINE_MICROS: u64 = 7 * 86_400 * 1_000_000;

fn percent(part: f64, whole: f64) -> f64 {
    if whole > 0.0 {
        (part / whole * 1000.0).clamp(0.0, 1000.0).round() / 10.0
    } else {
        0.0
    }
}

/// Actual usage as a part of the allocation, which it may exceed.
pub(super) fn meter(used: f64, allocated: f64) -> Markup {
    html! {
        svg.bar viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true" {
            rect.measured.over[used > allocated] width=(percent(used, allocated)) height="1" {}
        }
    }
}

/// Allocated, offered and free, side by side.
pub(super) fn bar(usage: &Usage) -> Markup {
    html! {
        svg.bar viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true" {
            rect.offered width=(percent(usage.used + usage.offered, usage.total)) height="1" {}
            rect.used width=(percent(usage.used, usage.total)) height="1" {}
        }
    }
}

/// One resource in figures, around a picture of it.
pub(super) fn card(usage: &Usage, picture: &Markup, footer: &Markup) -> Markup {
    let amount = |value| text::amount(&usage.name, value);
    html! {
        div.card {
            p.spread {
                strong { (super::parts::name(&usage.name)) }
                span.dim { (percent(usage.used, usage.total).round()) "% of " (amount(usage.total)) }
            }
            (picture)
            p.legend {
                span.used { (amount(usage.used)) " allocated" }
                span.offered { (amount(usage.offered)) " offered" }
                span.free { (amount(usage.free())) " free" }
            }
            (footer)
        }
    }
}

/// One resource from the first sample until now.
pub(super) fn history(current: &Usage, samples: &[Sample], now: Time) -> Markup {
    let none = Usage::default();
    let start = samples.first().map_or(now, |sample| sample.at);
    let mut points = Vec::new();
    for sample in samples {
        let usage = sample.resources.iter().find(|usage| usage.name == current.name);
        let x = percent(sample.at.saturating_sub(start) as f64, now.saturating_sub(start) as f64);
        points.push((x, usage.unwrap_or(&none)));
    }
    if points.is_empty() {
        points.push((0.0, current));
    }
    points.push((100.0, current));
    let top = points.iter().map(|(_, usage)| usage.total).fold(0.0, f64::max);
    let area = |height: fn(&Usage) -> f64| {
        let corners = points
            .iter()
            .map(|(x, usage)| format!("{x},{:.0} ", 100.0 - percent(height(usage), top)));
        format!("0,100 {}100,100", corners.collect::<String>())
    };
    html! {
        svg.history viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label="Allocation over time" {
            polygon.free points=(area(|usage| usage.total)) {}
            polygon.offered points=(area(|usage| usage.used + usage.offered)) {}
            polygon.used points=(area(|usage| usage.used)) {}
        }
        (axis(start, now))
    }
}

fn axis(start: Time, now: Time) -> Markup {
    html! { p.spread.axis { span { (text::relative(start, now)) } span { "now" } } }
}

/// Who led when: a lane for each master. `leaderships` has the newest first.
pub(super) fn timeline(leaderships: &[Failover], now: Time) -> Markup {
    let Some(oldest) = leaderships.last() else {
        return html! {};
    };
    let start = oldest.elected_at.max(now.saturating_sub(TIMELINE_MICROS));
    let x = |at: Time| percent(at.saturating_sub(start) as f64, now.saturating_sub(start) as f64);
    let lost_at = |next: &Failover| next.elected_at.saturating_sub(next.leaderless_micros.unwrap_or(0));
    let ends = std::iter::once(now).chain(leaderships.iter().map(lost_at));
    let mut lanes = std::collections::BTreeMap::<u64, Vec<_>>::new();
    for (leadership, end) in leaderships.iter().zip(ends).filter(|(_, end)| *end >= start) {
        lanes.entry(leadership.node_id).or_default().push((leadership, end));
    }
    html! {
        div.card.timeline {
            @for (node_id, spans) in lanes {
                span { "Master " (node_id) }
                svg viewBox="0 0 100 1" preserveAspectRatio="none" role="img" aria-label=(text::count(spans.len() as u64, "term")) {
                    @for (leadership, end) in spans {
                        // Even the shortest leadership stays visible.
                        @let left = x(leadership.elected_at).min(99.7);
                        rect.used x=(left) width=(format!("{:.1}", (x(end) - left).max(0.3))) height="1" {
                            title { "Term " (leadership.term) ", from " (text::date(leadership.elected_at)) }
                        }
                    }
                }
            }
            span {}
            (axis(start, now))
        }
    }
}

//! What happened lately.

use maud::{Markup, html};

use super::parts::{self, link};
use super::{Page, Visit};
use crate::view::{Event, EventKind, Events};
use crate::{path, text};

fn subject(event: &Event) -> Markup {
    match (event.kind, &event.framework) {
        (EventKind::Task, Some(framework)) => html! {
            a href=(path::with(path::TASK, &[("framework", &framework.id), ("id", &event.subject.id)])) {
                (parts::name(event.subject.label()))
            }
            @if event.subject.label() != event.subject.id { " " code.dim { (parts::name(&event.subject.id)) } }
            span.dim { " of " } (link(path::FRAMEWORK, framework))
        },
        (EventKind::Agent, _) => link(path::AGENT, &event.subject),
        _ => link(path::FRAMEWORK, &event.subject),
    }
}

impl Page for Events {
    fn title(&self) -> String {
        "Events".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let headings = ["Time", "Kind", "Subject", "Change", "Message"];
        html! {
            (parts::filter::<EventKind>("Part of a name, id, state or message", "Kind", visit))
            (parts::table(&headings, &self.events, "No events found.", |event| html! {
                td.time { (text::date(event.at)) }
                td { (event.kind) }
                td.subject { (subject(event)) }
                td { (parts::badge(&event.change)) }
                td { @if !event.message.is_empty() { (parts::prose(&event.message)) } }
            }))
            p.dim { "Newest first, out of the latest " (text::count(self.searched as u64, "event")) "." }
        }
    }
}

//! A directory of a sandbox, and a file.

use maud::{Markup, html};

use super::parts::{self, name, optional};
use super::tasks::{label, url};
use super::{Page, Visit};
use crate::view::{Directory, File, FilePart, TaskRow};
use crate::{ansi, path, text};

/// The text of a file. If it `follows`, the script appends what is written behind it.
pub(super) fn viewer(task: &TaskRow, file: &str, part: Option<&FilePart>, follows: bool) -> Markup {
    let source = follows.then(|| url(path::DOWNLOAD, task, &[("path", file), ("follow", "true")]));
    html! {
        pre #log tabindex="0" data-follow=[source] data-offset=[part.map(|part| part.end)] {
            // Browsers drop one line break at the start of this element.
            "\n"
            // The script turns the hidden sequences into colors.
            @for (plain, sequence) in ansi::split(part.map_or("", |part| &part.text)) {
                (plain) @if !sequence.is_empty() { span hidden { (sequence) } }
            }
        }
    }
}

/// Links to the task and to each directory above `inner`.
fn trail(task: &TaskRow, inner: &str) -> Markup {
    let steps: Vec<&str> = inner.split('/').collect();
    html! {
        span.wide {
            a href=(url(path::TASK, task, &[])) { (name(label(task))) } " / "
            a href=(url(path::FILES, task, &[])) { "sandbox" }
            @for end in 1..steps.len() {
                " / " a href=(url(path::FILES, task, &[("path", &steps[..end].join("/"))])) { (name(steps[end - 1])) }
            }
        }
    }
}

impl Page for Directory {
    fn title(&self) -> String {
        if self.path.is_empty() {
            "Sandbox".to_owned()
        } else {
            self.path.clone()
        }
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let headings = ["Name", "Size", "Modified", "Mode"];
        html! {
            p.row { (trail(&self.task, &self.path)) }
            (parts::table(&headings, &self.entries.items, "This directory is empty.", |entry| html! {
                @let inner = format!("{}/{}", self.path, entry.name);
                @let page = if entry.is_directory { path::FILES } else { path::FILE };
                td.subject {
                    a href=(url(page, &self.task, &[("path", inner.trim_start_matches('/'))])) {
                        (name(&entry.name)) @if entry.is_directory { "/" }
                    }
                }
                td { (optional((!entry.is_directory).then(|| text::bytes(entry.size as f64)))) }
                td { (optional(entry.modified_at.map(|at| parts::time(at, visit)))) }
                td { code { (format!("{:04o}", entry.mode & 0o7777)) } }
            }))
            (parts::pager(&self.entries, visit))
        }
    }
}

impl Page for File {
    fn title(&self) -> String {
        self.part.path.clone()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let part = &self.part;
        let earlier = part.offset.saturating_sub(FilePart::BYTES_MAX);
        let follows = part.end >= part.size || visit.get("offset").is_empty();
        html! {
            p.row {
                (trail(&self.task, &part.path))
                @if part.offset > 0 {
                    span.dim { "from byte " (text::number(part.offset)) }
                    a.button href=(visit.with("offset", &earlier.to_string())) { "Earlier" }
                }
                @if !follows {
                    a.button href=(visit.with("offset", &part.end.to_string())) { "Later" }
                    a.button href=(visit.with("offset", "")) { "End" }
                }
                a.button href=(url(path::DOWNLOAD, &self.task, &[("path", &part.path)])) { "Download" }
            }
            p #log-notice .callout.warn role="status" {}
            (viewer(&self.task, &part.path, Some(part), follows))
        }
    }
}

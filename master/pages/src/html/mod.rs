//! Views as HTML, one file for each page.
//!
//! `maud` escapes whatever is put into a template. No page has inline scripts or styles, so the content security policy can
//! forbid both. An element with `data-keep` is left alone by live updates.

mod action;
mod agents;
mod charts;
mod events;
mod failovers;
mod files;
mod frameworks;
mod kubernetes;
mod masters;
mod overview;
mod parts;
mod roles;
mod tasks;
mod usage;
mod why_not;
mod zookeeper;

use std::collections::BTreeMap;

use maud::{DOCTYPE, Markup, html};

use crate::path;
use crate::view::{Masters, Time};

/// The files that pages refer to: path, media type, content.
pub const ASSETS: [(&str, &str, &str); 3] = [
    (
        path::STYLE,
        "text/css; charset=utf-8",
        include_str!("../../assets/style.css"),
    ),
    (
        path::SCRIPT,
        "text/javascript; charset=utf-8",
        include_str!("../../assets/live.js"),
    ),
    (path::ICON, "image/svg+xml", include_str!("../../assets/icon.svg")),
];

const NAVIGATION: [(&str, &str); 11] = [
    (path::OVERVIEW, "Overview"),
    (path::MASTERS, "Masters"),
    (path::FAILOVERS, "Failovers"),
    (path::AGENTS, "Agents"),
    (path::FRAMEWORKS, "Frameworks"),
    (path::TASKS, "Tasks"),
    (path::ROLES, "Roles"),
    (path::WHY_NOT, "Why not?"),
    (path::EVENTS, "Events"),
    (path::KUBERNETES, "Kubernetes"),
    (path::ZOOKEEPER, "ZooKeeper"),
];

/// A view that can be shown.
pub trait Page {
    /// Its heading.
    fn title(&self) -> String;

    /// What follows the heading.
    fn content(&self, visit: &Visit<'_>) -> Markup;
}

/// What a page was asked with, and when.
#[derive(Clone, Copy, Debug)]
pub struct Visit<'a> {
    /// One of [`path`].
    pub path: &'a str,
    /// The query.
    pub parameters: &'a BTreeMap<String, String>,
    /// By the master's clock.
    pub now: Time,
}

impl Visit<'_> {
    fn get(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }

    /// This page, from its beginning, with one parameter changed.
    fn with(&self, name: &str, value: &str) -> String {
        let all = self
            .parameters
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        let mut parameters: Vec<_> = all.filter(|(key, _)| *key != name && *key != "offset").collect();
        parameters.push((name, value));
        path::with(self.path, &parameters)
    }

    fn section(&self) -> &str {
        match self.path {
            path::AGENT => path::AGENTS,
            path::FRAMEWORK => path::FRAMEWORKS,
            path::TASK | path::TASKS_BY_NAME | path::FILES | path::FILE => path::TASKS,
            path::ZOOKEEPER_SESSIONS => path::ZOOKEEPER,
            other => other,
        }
    }
}

/// What surrounds every page.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    /// The cluster's name.
    pub cluster: &'a str,
    /// `host:port` of the masters, to which the page turns when its own stops answering.
    pub masters: &'a [String],
    /// The page asks for updates.
    pub is_live: bool,
}

fn main_part(page: &dyn Page, visit: &Visit<'_>) -> Markup {
    html! {
        h1 { (parts::name(&page.title())) }
        (page.content(visit))
    }
}

/// Makes every link to a [`path`] relative, in one place so that no template can forget it. Quotes in text and in
/// attribute values are escaped, so the pattern only matches the start of an attribute's value.
fn with_relative_links(markup: Markup, visit: &Visit<'_>) -> String {
    let (markup, root) = (markup.into_string(), path::relative(visit.path, path::OVERVIEW));
    let mut pieces = markup.split("=\"/");
    let mut page = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let is_link = [" href", " src", " action", " data-follow"]
            .iter()
            .any(|name| page.ends_with(name));
        page.extend([
            "=\"",
            if is_link && !piece.starts_with('/') { &root } else { "/" },
            piece,
        ]);
    }
    page
}

/// What a live update carries: the inside of `<main>`.
pub fn fragment(page: &dyn Page, visit: &Visit<'_>) -> String {
    with_relative_links(main_part(page, visit), visit)
}

/// A whole page.
pub fn document(page: &dyn Page, visit: &Visit<'_>, frame: &Frame<'_>) -> String {
    let markup = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (user_text::printable(&page.title(), 60)) " · " (frame.cluster) }
                link rel="icon" href=(path::ICON);
                link rel="stylesheet" href=(path::STYLE);
                script defer src=(path::SCRIPT) {}
            }
            body data-masters=(frame.masters.join(" ")) data-live[frame.is_live] {
                a.skip href="#main" { "Skip to content" }
                header {
                    a.brand href=(path::OVERVIEW) { img src=(path::ICON) alt="" width="22" height="22"; (frame.cluster) }
                    nav aria-label="Pages" {
                        @for (target, label) in NAVIGATION {
                            a href=(target) aria-current=[(target == visit.section()).then_some("page")] { (label) }
                        }
                    }
                    button #live type="button" title="Pause or resume updates" hidden {}
                }
                p #notice role="status" {}
                main #main { (main_part(page, visit)) }
            }
        }
    };
    with_relative_links(markup, visit)
}

/// Stands in for a page that cannot be shown.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Such as `Not Found`.
    pub title: String,
    /// The cause.
    pub text: String,
    /// What this master knows, if the cause is that none leads.
    pub masters: Option<Masters>,
}

impl Page for Failure {
    fn title(&self) -> String {
        self.title.clone()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        html! {
            p.callout.plain { (parts::prose(&self.text)) }
            // A mistyped question can be corrected where it stands.
            @if visit.path == path::WHY_NOT { (why_not::form(visit)) }
            @if let Some(masters) = &self.masters { (masters.content(visit)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_to_own_pages_become_relative() {
        let visit = Visit {
            path: path::TASKS,
            parameters: &BTreeMap::new(),
            now: 0,
        };
        let markup = html! { a href="/" { " href=\"/x" } a href="//other/ui" {} input value="/x"; };
        assert_eq!(
            with_relative_links(markup, &visit),
            r#"<a href="../"> href=&quot;/x</a><a href="//other/ui"></a><input value="/x">"#
        );
    }
}

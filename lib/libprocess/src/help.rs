//! `/help`: the endpoints of a port, generated from its routing table.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{HttpRequest, HttpResponse, Routes, percent};

/// Descriptions by actor and by path within the actor.
type Index<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'static str>>;

impl<T> Routes<T> {
    /// Responds to `/help`, `/help/ACTOR` or `/help/ACTOR/ENDPOINT` with Markdown, or with JSON for `?format=json`.
    pub fn help(&self, request: &HttpRequest, describe: impl Fn(&T) -> &'static str) -> HttpResponse {
        let Ok(path) = percent::decode(&request.path) else {
            return HttpResponse::status(400);
        };
        let mut topic = path.trim_matches('/').splitn(3, '/').skip(1);
        let (wanted_actor, wanted_name) = (topic.next(), topic.next());
        let mut index = Index::new();
        for (actor, name, handler) in self.entries() {
            if wanted_actor.is_none_or(|wanted| wanted == actor)
                && wanted_name.is_none_or(|wanted| name.strip_prefix('/') == Some(wanted))
            {
                index.entry(actor).or_default().insert(name, describe(handler));
            }
        }
        if index.is_empty() {
            return HttpResponse::text(400, "Unknown help topic. /help lists all endpoints.\n");
        }
        let mut query = request.query.iter().flat_map(|query| query.split('&'));
        if query.any(|pair| pair == "format=json") {
            HttpResponse::ok("application/json", to_json(&index).to_string())
        } else {
            HttpResponse::text(200, to_markdown(&index))
        }
    }
}

fn to_json(index: &Index<'_>) -> Value {
    let processes = index.iter().map(|(actor, endpoints)| {
        let endpoints = endpoints.iter().map(|(&name, text)| {
            let name = if name.is_empty() { "/" } else { name };
            json!({"name": name, "text": text})
        });
        json!({"id": actor, "endpoints": Value::from_iter(endpoints)})
    });
    json!({"processes": Value::from_iter(processes)})
}

fn to_markdown(index: &Index<'_>) -> String {
    let mut page = String::from("# Endpoints\n\n");
    for (actor, endpoints) in index {
        page.extend(
            endpoints
                .iter()
                .map(|(name, text)| format!("* `/{actor}{name}`: {text}\n")),
        );
    }
    page
}

//! What a page is asked for, and by whom.

use std::sync::Arc;

use authorization::Rights;
use libprocess::{HttpRequest, percent};
use pages::path;
use pages::view::{List, Word};

use super::refusal;
use crate::actor::reply::Answer;
use crate::health::Responses;
use crate::http::shared::answer::{Parameters, parameters};
use crate::http::shared::caller::Caller;

/// Rows of a list unless `limit` says otherwise.
const LIMIT: usize = 50;
/// The largest `limit`.
const LIMIT_MAX: usize = 1000;

/// Whether every master answers this page from what it knows itself.
pub(super) fn is_local(page: &str) -> bool {
    matches!(page, path::MASTERS | path::FAILOVERS)
}

/// The form of the answer, by `Accept`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Html,
    Json,
    Live,
}

impl Format {
    pub(super) fn of(request: &HttpRequest) -> Format {
        match request.headers.get("Accept").unwrap_or_default() {
            accept if accept.contains("text/event-stream") => Format::Live,
            accept if accept.contains("application/json") => Format::Json,
            _ => Format::Html,
        }
    }
}

/// One request. Not `Debug`: it holds a credential.
#[derive(Clone)]
pub(super) struct Query {
    pub(super) path: String,
    pub(super) parameters: Parameters,
    pub(super) format: Format,
    /// Whether usage and the causes of failures are included. JSON clients opt in, since usage costs requests to agents.
    pub(super) with_details: bool,
    pub(super) rights: Rights,
    /// The header, for agents that ask who reads their files and statistics.
    pub(super) authorization: Option<String>,
    /// The masters as this reader may see them, for the pages that show their health.
    pub(super) masters: Arc<Responses>,
}

impl Query {
    pub(super) fn read(request: &HttpRequest, caller: &Caller) -> Result<Query, Answer> {
        crate::http::shared::limits::check_form(&request.body).map_err(|it| refusal(it.status(), it.to_string()))?;
        let parameters = match request.method {
            "POST" => percent::decode_query(&String::from_utf8_lossy(&request.body))
                .map_err(|error| refusal(400, format!("The form cannot be read: {error}")))?,
            _ => parameters(request),
        };
        let mut query = Query {
            path: request.path.clone(),
            parameters,
            format: Format::of(request),
            with_details: Format::of(request) != Format::Json,
            rights: caller.rights.clone(),
            authorization: request.headers.get("Authorization").map(str::to_owned),
            masters: Arc::default(),
        };
        query.with_details |= query.flag("details")?;
        Ok(query)
    }

    /// A copy without path and parameters, for work that outlasts the request.
    pub(super) fn reader(&self) -> Query {
        Query {
            path: String::new(),
            parameters: Parameters::new(),
            rights: self.rights.clone(),
            authorization: self.authorization.clone(),
            masters: Arc::default(),
            ..*self
        }
    }

    /// An empty parameter counts as absent: forms send all their fields.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.parameters
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, Answer> {
        self.get(name).ok_or_else(|| missing(name))
    }

    fn parsed<T>(&self, name: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Answer> {
        let wrong = |value| {
            refusal(
                400,
                format!("The parameter '{name}' must be {expected}, not '{value}'."),
            )
        };
        self.get(name)
            .map(|value| parse(value).ok_or_else(|| wrong(value)))
            .transpose()
    }

    pub(super) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Answer> {
        self.parsed(name, "a whole number of 0 or more", |value| value.parse().ok())
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, Answer> {
        Ok(self
            .parsed(name, "true or false", |value| value.parse().ok())?
            .unwrap_or(false))
    }

    pub(super) fn word<W: Word>(&self, name: &str) -> Result<Option<W>, Answer> {
        let words: Vec<_> = W::ALL.iter().map(|word| word.word()).collect();
        self.parsed(name, &format!("one of {}", words.join(", ")), |value| {
            W::ALL.iter().copied().find(|word| word.word() == value)
        })
    }

    pub(super) fn search(&self) -> Search {
        Search(self.get("q").unwrap_or_default().trim().to_lowercase())
    }

    pub(super) fn window(&self) -> Result<Window, Answer> {
        let within = |value: &str| value.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
        Ok(Window {
            offset: self.number("offset")?.unwrap_or(0),
            limit: self
                .parsed("limit", &format!("between 1 and {LIMIT_MAX}"), within)?
                .unwrap_or(LIMIT),
        })
    }
}

pub(super) fn missing(name: &str) -> Answer {
    refusal(400, format!("The parameter '{name}' is missing."))
}

/// A part of a text, in lower case; the empty one is found everywhere.
#[derive(Debug, Default)]
pub(super) struct Search(pub(super) String);

impl Search {
    pub(super) fn finds(&self, texts: &[&str]) -> bool {
        self.0.is_empty() || texts.iter().any(|text| text.to_lowercase().contains(&self.0))
    }
}

/// The part of a list that is shown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) offset: usize,
    pub(super) limit: usize,
}

impl Window {
    /// For a list within another page.
    pub(super) const EXCERPT: Window = Window { offset: 0, limit: 20 };

    pub(super) fn list<T>(self, total: usize, items: impl Iterator<Item = T>) -> List<T> {
        List {
            total,
            offset: self.offset,
            limit: self.limit,
            items: items.collect(),
        }
    }

    /// How many items there are, and those of this window in ascending order. One pass, and only the window is sorted.
    pub(super) fn select<T: Ord>(self, items: impl Iterator<Item = T>) -> (usize, Vec<T>) {
        let end = self.offset.saturating_add(self.limit);
        let (mut total, mut kept, mut bound) = (0, Vec::new(), None);
        let cut = |kept: &mut Vec<T>| {
            kept.select_nth_unstable(end);
            kept.truncate(end + 1);
            kept.pop()
        };
        for item in items {
            total += 1;
            if bound.as_ref().is_none_or(|bound| item < *bound) {
                kept.push(item);
                if kept.len() > end.saturating_mul(4) {
                    bound = cut(&mut kept);
                }
            }
        }
        if kept.len() <= self.offset {
            return (total, Vec::new());
        }
        if kept.len() > end {
            cut(&mut kept);
        }
        kept.select_nth_unstable(self.offset);
        let mut shown = kept.split_off(self.offset);
        shown.sort_unstable();
        (total, shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_shows_what_sorting_everything_would() {
        let items = || (0..1000).map(|number| number * 7919 % 613);
        let mut sorted: Vec<usize> = items().collect();
        sorted.sort_unstable();
        for offset in [0, 1, 50, 990, 1000, usize::MAX] {
            for limit in [1, 50, 1000] {
                let expected = sorted.iter().copied().skip(offset).take(limit).collect();
                assert_eq!(Window { offset, limit }.select(items()), (1000, expected));
            }
        }
    }
}

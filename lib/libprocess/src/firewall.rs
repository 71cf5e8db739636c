//! `--firewall_rules`: endpoints that answer `403` to everybody.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde_json::{Value, json};

use crate::{HttpResponse, Routes};

/// Those of Apache's masters and agents. One file of rules may serve for all of them.
const OTHER_ACTORS: [&str; 9] = [
    "__processes__",
    "containerizer",
    "master",
    "memory-profiler",
    "monitor",
    "profiler",
    "registrar",
    "slave",
    "system",
];

/// The disabled endpoints, written as `{"disabled_endpoints":{"paths":["/files/browse"]}}`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Firewall {
    paths: BTreeSet<String>,
}

impl Firewall {
    /// Whether nothing is disabled.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// The response to a request for a disabled endpoint. A rule covers every path that leads to the same handler, so
    /// that `/state/x` is no way around `/state`. One that ends in `*` covers every path that begins like it.
    pub fn reject<T: PartialEq>(&self, routes: &Routes<T>, path: &str) -> Option<HttpResponse> {
        let leads_to = |handler: &T| routes.lookup(path).is_some_and(|(other, _)| other == handler);
        let covers = |listed: &String| match (listed.strip_suffix('*'), routes.lookup(listed)) {
            (Some(prefix), _) => {
                begins_with(routes, routes.split(path), prefix) || beginning_with(routes, prefix).any(leads_to)
            }
            (None, Some((handler, ""))) => leads_to(handler),
            (None, _) => routes.split(listed) == routes.split(without_trailing_slashes(path)),
        };
        let is_disabled = self.paths.iter().any(covers);
        is_disabled.then(|| HttpResponse::text(403, format!("Endpoint '{path}' is disabled")))
    }

    /// A warning for each rule that names an endpoint of another kind of process.
    ///
    /// Errors: another rule matches no endpoint, so what its author meant would stay enabled.
    pub fn check<T>(&self, routes: &Routes<T>) -> Result<Vec<String>, String> {
        let matches = |listed: &str| {
            let prefix = listed.strip_suffix('*');
            let path = prefix.unwrap_or(listed);
            // The route of an actor itself is found for any path.
            let is_found = routes
                .lookup(path)
                .is_some_and(|(_, rest)| rest.len() <= 1 || rest != routes.split(path).1);
            (is_found && !path.contains(['*', '?']))
                || prefix.is_some_and(|it| beginning_with(routes, it).next().is_some())
        };
        let judge = |path: &String| {
            let actor = path.split('/').nth(1).unwrap_or_default();
            let is_foreign =
                routes.split(path).1 == path && OTHER_ACTORS.iter().any(|it| actor.split('(').next() == Some(it));
            let text = format!("{path:?} matches no endpoint");
            match is_foreign {
                true => Ok(format!("--firewall_rules: {text}, so it disables nothing")),
                false => Err(format!("{text}; correct or remove it")),
            }
        };
        self.paths.iter().filter(|listed| !matches(listed)).map(judge).collect()
    }
}

fn begins_with<T>(routes: &Routes<T>, (actor, inner): (&str, &str), prefix: &str) -> bool {
    let (named, beginning) = routes.split(prefix);
    prefix == "/" || (actor == named && inner.starts_with(beginning))
}

fn beginning_with<'a, T>(routes: &'a Routes<T>, prefix: &'a str) -> impl Iterator<Item = &'a T> {
    routes
        .entries()
        .filter_map(|(actor, inner, handler)| begins_with(routes, (actor, inner), prefix).then_some(handler))
}

fn without_trailing_slashes(path: &str) -> &str {
    Some(path.trim_end_matches('/'))
        .filter(|it| !it.is_empty())
        .unwrap_or("/")
}

impl FromStr for Firewall {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        /// A misspelled key would disable nothing.
        fn only<'a>(object: &'a Value, key: &str) -> Result<Option<&'a Value>, String> {
            let object = object
                .as_object()
                .ok_or_else(|| format!("expected an object with '{key}'"))?;
            match object.keys().find(|other| *other != key) {
                Some(other) => Err(format!("unknown field '{other}', expected '{key}'")),
                None => Ok(object.get(key)),
            }
        }
        let rules: Value = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
        let endpoints = only(&rules, "disabled_endpoints")?;
        let Some(paths) = endpoints.map(|it| only(it, "paths")).transpose()?.flatten() else {
            return Ok(Firewall::default());
        };
        let paths: Vec<String> = user_text::json::list(paths).map_err(|error| format!("'paths': {error}"))?;
        let paths = paths.iter().map(|path| format!("/{}", path.trim_matches('/')));
        Ok(Firewall { paths: paths.collect() })
    }
}

impl fmt::Display for Firewall {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        json!({"disabled_endpoints": {"paths": self.paths}}).fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_covers_every_spelling_of_its_endpoint_and_nothing_else() {
        let routes = Routes::new("master")
            .route("/master/api/v1", "operator")
            .route("/master/api/v1/scheduler", "scheduler")
            .route("/files/browse", "browse")
            .route("/files/browse.json", "browse")
            .route("/ui", "pages");
        let rules = r#"{"disabled_endpoints": {"paths": ["/api/v1", "files/browse/", "/ui/agents", "/"]}}"#;
        let firewall: Firewall = rules.parse().unwrap();
        for path in [
            "/",
            "/api/v1",
            "/master/api/v1/x",
            "/%6Daster/api/v1",
            "/files/browse.json",
            "/ui/agents/",
        ] {
            assert_eq!(firewall.reject(&routes, path).map(|it| it.status), Some(403), "{path}");
        }
        for path in ["/api/v1/scheduler", "/ui/tasks", "/nothing"] {
            assert!(firewall.reject(&routes, path).is_none(), "{path}");
        }
        assert_eq!(firewall.to_string().parse(), Ok(firewall));
    }

    #[test]
    fn a_final_star_covers_a_prefix_and_a_rule_without_effect_is_reported() {
        let routes = Routes::new("master")
            .route("/files/read", 1)
            .route("/master/read", 1)
            .route("/master/state", 2);
        let rules = r#"{"disabled_endpoints": {"paths": ["/files/*", "/*/state", "/staet"]}}"#;
        let firewall: Firewall = rules.parse().unwrap();
        let is_disabled = ["/files/read", "/read", "/state"].map(|path| firewall.reject(&routes, path).is_some());
        assert_eq!(is_disabled, [true, true, false]);
        let check = |path| {
            json!({"disabled_endpoints": {"paths": [path]}})
                .to_string()
                .parse::<Firewall>()?
                .check(&routes)
        };
        for typo in ["/*/state", "/staet", "/master/staet"] {
            assert!(check(typo).unwrap_err().contains(typo));
        }
        assert_eq!(
            [check("/files/*"), check("/profiler/start")].map(|it| it.unwrap().len()),
            [0, 1]
        );
    }

    #[test]
    fn rules_that_would_disable_nothing_by_mistake_are_rejected() {
        for rules in [
            r#"{"disabled_endpoint": {}}"#,
            r#"{"disabled_endpoints": {"paths": 1}}"#,
            "[]",
            "/a",
        ] {
            assert!(rules.parse::<Firewall>().is_err(), "{rules}");
        }
        assert_eq!("{}".parse(), Ok(Firewall::default()));
    }

    #[test]
    fn one_path_stands_for_a_list_of_it() {
        let [one, list] = [r#""/a""#, r#"["/a"]"#].map(|paths| {
            format!(r#"{{"disabled_endpoints": {{"paths": {paths}}}}}"#)
                .parse::<Firewall>()
                .unwrap()
        });
        assert_eq!(one, list);
    }
}
